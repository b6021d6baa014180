//! Everything that reads backups back: restores, the history of files, mounts, rollbacks, mirrors, recovery and
//! exports.
//!
//! A restore writes over people's present files, and its input may be damaged. So it first plans which sources it reads
//! and where each goes, and then restores one group of nested sources at a time. An unreadable catalog stops no other
//! source. `--delete` acts last, and not at all if a catalog failed while its group was being restored.
//!
//! Start at [`restore_checkpoint`] in this file. It drives `plan` and `work`, and serves `stored_files` and `undo`. A
//! module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `tree` | a checkpoint as one tree of paths, also where sources are nested |
//! | `moment`, `planning::point_in_time` | a point in time as a checkpoint; the state that a request asks for |
//! | `safeguards::remote_files` | owners and modes for files that came from another computer |
//! | `history`, `mount` | the versions of files, and search; checkpoints as a file system |
//! | `recover`, `salvage` | a lost zone from its targets; files from sectors whose catalogs are destroyed |
//! | `unreferenced` | the sectors on the targets that no state, head or offline backup refers to |
//! | `safeguards::restored_links`, `safeguards::symlink_claims`, `safeguards::destination`, `safeguards::unmounted_disks` | where a restore may write |
//! | `planning::in_place`, `planning::source_destinations`, `planning::plan` | which sources a restore reads, and where each goes |
//! | `planning::filter`, `safeguards::origin`, `safeguards::owners` | which entries come back, and with which rights and owners |
//! | `safeguards::private_parents`, `safeguards::torn` | the protection of parent folders that are not restored; intact versions of torn files |
//! | `pipeline` | the safeguards that all entries pass before they are written |
//! | `safeguards::stored_on_disk`, `safeguards::content_check` | the files on disk that a checkpoint holds already; reading them to be sure |
//! | `safeguards::parent_access`, `strays` | the folders above a destination; the files that `--delete` puts aside |
//! | `ransomware_leftovers` | the corrupted files that an undo puts aside |
//! | `work` | restores the branches of a plan |
//! | `planning::size`, `planning::dry_run`, `planning::dry_run_summary` | a restore's totals, and its dry run |
//! | `stored_files`, `from_image` | restores for the kinds of sources, and out of a disk image |
//! | `undo` | gives the files that ransomware has corrupted their good versions |
//! | `rollback`, `mirror` | swaps sources for a checkpoint; keeps a folder, or the images of disks, equal to one |
//! | `users` | export and import of a user |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod from_image;
pub mod history;
pub mod mirror;
pub mod moment;
pub mod mount;
mod pipeline;
pub mod planning;
mod ransomware_leftovers;
pub mod recover;
pub mod rollback;
pub mod safeguards;
pub mod salvage;
pub mod stored_files;
mod strays;
pub mod tree;
pub mod undo;
pub mod unreferenced;
pub mod users;
mod work;

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use zoneward_backup::ransomware::CorruptedFile;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::sources::names;
use zoneward_model::sources::partial_backups::RemainingFiles;
use zoneward_sectors::extract::Overwrite;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SourceId};
use zoneward_sectors::restore::{RestoreError, RestoreProgress, RestoreReport};
pub use zoneward_sectors::tree::accounts::OwnerMapping;
use zoneward_sources::link::follow;
use zoneward_sources::live_path;
use zoneward_sources::sanity::note_back;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::util::log::{chain, dropped};
use zoneward_zone::util::paths::{absolute, is_within};

pub use crate::planning::dry_run::{DryRunReport, DryRunSink, predict_checkpoint};
use crate::planning::plan::RestorePlan;
use crate::safeguards::parent_access::ParentAccess;
use tree::Subtrees;
use work::RestoreRun;

/// Decides by its name, and by whether it is a directory, if an entry is wanted.
pub type EntryFilter<'a> = &'a (dyn Fn(&[u8], bool) -> bool + Sync);

pub struct RestoreRequest<'a> {
    pub checkpoint: CheckpointId,
    /// Below this directory; `None` restores in place.
    pub to: Option<PathBuf>,
    /// The name of the stored folder that `to` stands for. With `None`, each file gets its whole path below `to`.
    pub base: Option<&'a [u8]>,
    /// Only paths in these names can be wanted, and the rest of the catalogs is not read. Empty means no limit.
    pub within: &'a [Vec<u8>],
    pub wanted: EntryFilter<'a>,
    pub options: RestoreOptions,
    pub threads: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    /// In place, files of a disk that is missing may go to the system's disk.
    pub other_disk: bool,
    pub overwrite: Overwrite,
    /// A replaced file is put aside even if a checkpoint holds it.
    pub keep_replaced: bool,
    /// Puts aside the files in the requested directories that the checkpoint does not hold.
    pub delete: bool,
    /// Files of other nodes keep their special rights too, and files from closed folders keep their modes.
    pub as_stored: bool,
    pub owners: OwnerMapping,
    pub verify: bool,
}

impl RestoreRequest<'_> {
    /// The paths of a source that `within` names.
    fn subtrees_of(&self, held: &HeldSource) -> Subtrees {
        if self.within.is_empty() || self.within.iter().any(|name| is_within(&held.name, name)) {
            return Subtrees::all();
        }
        let inside = self.within.iter().filter(|name| is_within(name, &held.name));
        Subtrees::new(inside.map(|name| tree::below(name, &held.name).to_vec()))
    }

    /// The location in the checkpoint's tree that the destination stands for.
    fn base_place(&self) -> Vec<u8> {
        match self.base {
            Some(base) if self.to.is_some() => names::inside(base),
            _ => Vec::new(),
        }
    }
}

impl std::fmt::Debug for RestoreRequest<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RestoreRequest({})", self.checkpoint)
    }
}

/// A source of a checkpoint, with its catalog's chain.
#[derive(Clone, Debug)]
pub struct HeldSource {
    pub source: SourceId,
    pub path: Vec<u8>,
    /// The path as this node shows it: `laptop:/home/ann` if it could be mistaken for another node's.
    pub name: Vec<u8>,
    pub layers: Vec<LayerId>,
    pub priority: i32,
}

impl HeldSource {
    /// Whether the whole source is wanted. It tries a name that no file can have: a request for some paths or patterns
    /// rejects that.
    pub fn is_all_wanted(&self, wanted: EntryFilter<'_>) -> bool {
        wanted(&absolute(&self.name, b"\0"), false)
    }
}

/// The sources a checkpoint holds, most important first.
pub fn sources_of(zone: &Zone, checkpoint: CheckpointId) -> Vec<HeldSource> {
    held_by(zone.state(), zone.node(), checkpoint)
}

/// The sources of which a checkpoint holds only a part, as far as they overlap these names. No name means all.
pub fn parts_among(zone: &Zone, checkpoint: CheckpointId, names: &[Vec<u8>]) -> Vec<(HeldSource, RemainingFiles)> {
    let Some(record) = zone.state().checkpoints.get(&checkpoint) else { return Vec::new() };
    let mut parts = Vec::new();
    for held in sources_of(zone, checkpoint) {
        let Some(rest) = record.rest_of(held.source) else { continue };
        let overlaps = |name: &Vec<u8>| name == b"/" || is_within(name, &held.name) || is_within(&held.name, name);
        if names.is_empty() || names.iter().any(overlaps) {
            parts.push((held, rest));
        }
    }
    parts
}

/// Like [`sources_of`], for any state, with the names that node `me` shows.
pub fn held_by(state: &State, me: NodeId, checkpoint: CheckpointId) -> Vec<HeldSource> {
    let Some(record) = state.checkpoints.get(&checkpoint) else { return Vec::new() };
    let mut all = Vec::new();
    for task in &record.tasks {
        if task.layers.is_empty() {
            continue;
        }
        let Some(source) = state.source_ever(task.source) else { continue };
        all.push(HeldSource {
            source: task.source,
            path: source.path.clone(),
            name: state.name_on(me, source),
            layers: task.layers.clone(),
            priority: source.priority,
        });
    }
    all.sort_by(|a, b| b.priority.cmp(&a.priority).then_with(|| a.name.cmp(&b.name)));
    all
}

/// Restores the wanted entries of a checkpoint. `each` gets the report of every source, or group of nested sources, as
/// soon as that is done. After an error it still learns which files were put aside.
pub fn restore_checkpoint(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    progress: &RestoreProgress,
    each: &mut dyn FnMut(&RestoreReport),
) -> Result<(), ZoneError> {
    restore_by_source(zone, request, progress, each, &mut |_, _| {})
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupStage {
    Begun,
    /// Their files can be used. `failed` entries are not among them.
    Ended {
        failed: u64,
    },
}

/// Like [`restore_checkpoint`]. `reached` is called when each group of sources begins and ends.
pub fn restore_by_source(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    progress: &RestoreProgress,
    each: &mut dyn FnMut(&RestoreReport),
    reached: &mut dyn FnMut(&[SourceId], GroupStage),
) -> Result<(), ZoneError> {
    restore_over_corruption(zone, request, &[], progress, each, reached)
}

/// Like [`restore_by_source`]. In an undo of one source, the leftovers of its `ruined` files are moved outside of it.
fn restore_over_corruption(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    ruined: &[CorruptedFile],
    progress: &RestoreProgress,
    each: &mut dyn FnMut(&RestoreReport),
    reached: &mut dyn FnMut(&[SourceId], GroupStage),
) -> Result<(), ZoneError> {
    let opener = zone.opener();
    let plan = RestorePlan::new(zone, &opener, request)?;
    // The sources that cannot be restored are reported first. The others are restored all the same.
    for held in plan.closed.iter().chain(plan.stay.iter().map(|(held, _)| held)) {
        reached(&[held.source], GroupStage::Ended { failed: 1 });
    }
    for held in &plan.closed {
        let mut report = RestoreReport::default();
        report.leave_out(&held.name, Text::of(&SectorReadError::OwnerOnly));
        each(&report);
    }
    for (held, why) in &plan.stay {
        let mut report = RestoreReport::default();
        report.leave_out(&held.name, why.clone());
        each(&report);
    }
    for (held, e) in &plan.unread {
        reached(&[held.source], GroupStage::Ended { failed: 1 });
        let mut report = RestoreReport::default();
        report.leave_unread(&held.name, chain(e), e.is_damage());
        each(&report);
    }
    let mut run = RestoreRun::new(zone, request, &opener, &plan);
    run.ruined = ruined;
    let mut tell = |mut report: RestoreReport| {
        report.bad_copies = opener.take_reported();
        for moved in &mut report.put_aside {
            moved.from = below(run.dir, &moved.from);
            moved.to = below(run.dir, &moved.to);
        }
        for folder in report.homes.iter_mut().chain(&mut report.left_by_cut) {
            *folder = below(run.dir, folder);
        }
        each(&report);
    };
    let mut to_clear_of_strays = Vec::new();
    let mut ways = Vec::new();
    let mut first_catalog_error = None;
    for branch in &plan.branches {
        let mut report = RestoreReport::default();
        let sources: Vec<_> = branch.sources().map(|held| held.source).collect();
        reached(&sources, GroupStage::Begun);
        let done = zone.stoppable_read(&progress.stop, || run.restore(branch, progress, &mut report, &mut ways));
        if done.is_ok() {
            reached(&sources, GroupStage::Ended { failed: report.failed_count });
        }
        let is_restored_in_place = request.to.is_none() && matches!(done, Ok(Some(_)));
        // A file that stayed may be an older copy, whatever its time says.
        let has_every_file = report.failed_count == 0 && report.stayed == 0;
        if is_restored_in_place && has_every_file {
            let is_whole = |held: &&HeldSource| held.is_all_wanted(request.wanted);
            let back = Vec::from_iter(branch.sources().filter(is_whole).map(|held| held.source));
            dropped("record that sources were restored", note_back(zone, &back));
        }
        let intact = Vec::from_iter(report.torn.iter().filter_map(|file| file.intact.clone()));
        tell(report);
        match done {
            Ok(Some(place)) if request.options.delete => to_clear_of_strays.push((branch, place, intact)),
            Ok(_) => {}
            // A catalog that cannot be read stops no other source.
            Err(e @ (ZoneError::Catalogs(_) | ZoneError::Restore(RestoreError::Catalog(_)))) => {
                first_catalog_error = first_catalog_error.or(Some(e));
            }
            Err(e) => return Err(e),
        }
    }
    // A later path may begin in a folder of an earlier one, which must belong to the user by then.
    for way in &ways {
        if let Some(folder) = ParentAccess::hand_over(way) {
            tell(RestoreReport { roots_only: Some(folder.into_os_string().into_vec()), ..RestoreReport::default() });
        }
    }
    if let Some(e) = first_catalog_error {
        return Err(e);
    }
    // The target of a followed link must stay, whichever source it is in. Only now are all such links known.
    for (branch, place, intact) in &to_clear_of_strays {
        let mut report = RestoreReport::default();
        let done = run.put_strays_aside(branch, place, intact, &mut report);
        tell(report);
        done?;
    }
    Ok(())
}

/// A local time, for the name of a folder: `2026-12-18_0115`.
fn date(ms: u64) -> String {
    match jiff::Timestamp::from_millisecond(ms as i64) {
        Ok(t) => t.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d_%H%M").to_string(),
        Err(_) => "unknown".into(),
    }
}

fn below(dir: &Path, path: &[u8]) -> Vec<u8> {
    absolute(dir.as_os_str().as_bytes(), path)
}

/// A source's location, relative to the restore's root.
fn place_of(zone: &Zone, request: &RestoreRequest<'_>, held: &HeldSource) -> Result<Vec<u8>, ZoneError> {
    match request.to {
        Some(_) => Ok(names::inside(&held.name)),
        None => match behind_link(zone, request.checkpoint, held) {
            Some(place) => Ok(place),
            None => place_here(zone, held),
        },
    }
}

/// The target of a source that is a symbolic link. `None` if the link is newer than the backup.
fn behind_link(zone: &Zone, checkpoint: CheckpointId, held: &HeldSource) -> Option<Vec<u8>> {
    let link = live_path(zone.state(), zone.node(), &held.path)?;
    if !link.is_symlink() {
        return None;
    }
    let led = follow(&link).ok()?;
    let task = zone.state().checkpoints.get(&checkpoint)?.task(held.source)?;
    if led.made_ms? > task.as_of_ms {
        return None;
    }
    Some(names::inside(led.path.as_os_str().as_bytes()))
}

/// Where a source is on this node, from `/` on.
pub(crate) fn place_here(zone: &Zone, held: &HeldSource) -> Result<Vec<u8>, ZoneError> {
    let path = || PathBuf::from(OsString::from_vec(held.path.clone()));
    let place = live_path(zone.state(), zone.node(), &held.path).ok_or_else(|| ZoneError::Unmapped { path: path() })?;
    // Links above a source are followed, as in its backup. A newer link in its own place is judged during the restore.
    let place = match (place.parent(), place.file_name()) {
        (Some(above), Some(name)) => real(above).join(name),
        _ => place,
    };
    Ok(names::inside(place.as_os_str().as_bytes()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
