//! A restore overwrites data that people care about, so a request must be checked before the first file is touched.
//!
//! [`CheckedRestore::new`] does that: it resolves the destination, and for a restore in place it refuses to write the
//! files of another node, or to treat a database or a bucket as a folder. The plan can then be previewed, or run.
//!
//! A command runs its [`CheckedRestore`] itself. REST and the console hand theirs to the node's restorer, which
//! outlives them. Both paths end in one executor, which validates the [`destination`].

mod selection;

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::MemberState;
use zoneward_model::sources::partial_backups::RemainingFiles;
use zoneward_model::sources::path_clashes::meet;
use zoneward_restore::history::{History, SourceOrder};
use zoneward_restore::planning::in_place;
use zoneward_restore::safeguards::destination;
use zoneward_restore::{
    DryRunReport, DryRunSink, GroupStage, HeldSource, RestoreOptions, RestoreRequest, predict_checkpoint,
    restore_by_source, sources_of,
};
use zoneward_sectors::extract::ExtractError;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::restore::{RestoreError, RestoreProgress, RestoreReport};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::kinds::bucket::restore::{BucketRestore, KeyPreview, restore as restore_bucket};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within as within;

pub use self::selection::{FileSelection, missing};
use crate::Reporter;
use crate::errors::{Failure, exit, table};
use crate::i18n::next_commands;
use crate::paths::stored_names::{absolute, listed, name, one_name};
use crate::text::units::{bytes, plural, show_path};

pub struct CheckedRestore {
    checkpoint: CheckpointId,
    selection: FileSelection,
    /// `None`: in place.
    to: Option<PathBuf>,
    /// The stored folder that `to` stands for, with [`RestorePlace::Instead`].
    base: Option<Vec<u8>>,
    options: RestoreOptions,
    /// The buckets to restore in place. A plan that has any has nothing else.
    pub buckets: Vec<HeldSource>,
}

/// The destination of the files.
#[derive(Clone, Copy, Debug)]
pub enum RestorePlace<'a> {
    /// Each file is restored to its original path.
    Own,
    /// Each file gets its full path below this folder.
    Below(&'a Path),
    /// The folder stands for a typed path of the backup, or for a file's parent folder.
    Instead { to: &'a Path, of: &'a Path },
}

impl CheckedRestore {
    pub fn new(
        zone: &Zone,
        checkpoint: CheckpointId,
        selection: FileSelection,
        place: RestorePlace<'_>,
        options: RestoreOptions,
        reporter: &dyn Reporter,
    ) -> Result<Self, Failure> {
        let mut plan = Self { checkpoint, selection, to: None, base: None, options, buckets: Vec::new() };
        plan.warn_of_parts(zone, reporter);
        if let RestorePlace::Instead { of, .. } = place {
            plan.base = Some(base(zone, checkpoint, of)?);
        }
        if let RestorePlace::Below(to) | RestorePlace::Instead { to, .. } = place {
            plan.to = Some(absolute(to)?);
            plan.with_request(|request| destination::check_request(zone, request))?;
            return Ok(plan);
        }
        plan.buckets = buckets(zone, checkpoint, plan.selection.paths())?;
        if plan.buckets.is_empty() {
            check_devices(reporter, zone, checkpoint, &plan.selection)?;
        }
        Ok(plan)
    }

    pub(crate) fn warn_of_parts(&self, zone: &Zone, reporter: &dyn Reporter) {
        for (held, rest) in zoneward_restore::parts_among(zone, self.checkpoint, self.selection.paths()) {
            reporter.warn(&only_part(&show_path(&held.name), rest));
        }
    }

    /// `None`: in place.
    pub fn to(&self) -> Option<&Path> {
        self.to.as_deref()
    }

    pub fn with_request<T>(&self, work: impl FnOnce(&RestoreRequest<'_>) -> T) -> T {
        work(&RestoreRequest {
            checkpoint: self.checkpoint,
            to: self.to.clone(),
            base: self.base.as_deref(),
            within: self.selection.paths(),
            wanted: &|path, is_dir| self.selection.wants(path, is_dir),
            options: self.options,
            threads: crate::process::machine::threads(),
        })
    }

    /// A dry run: reports what would happen to each path, and fails where the restore would.
    pub fn predict(
        &self,
        zone: &Zone,
        progress: &RestoreProgress,
        each: &mut DryRunSink<'_>,
    ) -> Result<DryRunReport, Failure> {
        if let Some((_, source)) = self.to().and_then(destination::obstacle) {
            let what = "create the restore destination";
            let why = match source.kind() {
                std::io::ErrorKind::PermissionDenied => ExtractError::NotPermitted { what, source },
                _ => ExtractError::Io { what, source },
            };
            return Err(ZoneError::from(RestoreError::from(why)).into());
        }
        self.with_request(|request| predict_checkpoint(zone, request, progress, each)).map_err(not_restored)
    }

    /// Restores the files. The report is filled also if that fails. `reached` is called as each group of sources
    /// begins and ends.
    pub fn run(
        &self,
        zone: &Zone,
        progress: &RestoreProgress,
        report: &mut RestoreReport,
        reached: &mut dyn FnMut(&[SourceId], GroupStage),
    ) -> Result<(), Failure> {
        self.with_request(|request| restore_by_source(zone, request, progress, &mut |more| report.add(more), reached))
            .map_err(not_restored)
    }

    /// Like [`Self::run`], for buckets. With `preview` it changes nothing.
    pub fn run_buckets(
        &self,
        zone: &Zone,
        preview: Option<KeyPreview<'_>>,
        progress: &RestoreProgress,
        report: &mut RestoreReport,
    ) -> Result<(), Failure> {
        let RestoreOptions { overwrite, delete, verify, .. } = self.options;
        for HeldSource { source, path, name, layers, .. } in &self.buckets {
            // A source inside this one restores its own part.
            let inner: Vec<_> =
                self.buckets.iter().filter(|other| other.name != *name && within(&other.name, name)).collect();
            let wanted = &|name: &[u8], is_folder| {
                self.selection.wants(name, is_folder) && !inner.iter().any(|other| within(name, &other.name))
            };
            let request = BucketRestore { source: *source, path, name, layers, wanted, overwrite, delete, verify };
            restore_bucket(zone, &request, preview, progress, report)?;
        }
        Ok(())
    }
}

/// The warning for a source of which a backup is only a part.
pub fn only_part(name: &str, rest: RemainingFiles) -> Text {
    let files = plural(rest.files, "file", "files");
    t!("this checkpoint contains only part of {name}: it is missing {files} ({})", bytes(rest.bytes))
}

pub fn exit_code(report: &RestoreReport) -> i32 {
    if report.damage_count > 0 {
        exit::DAMAGE
    } else if report.unreachable_count > 0 {
        exit::TARGET
    } else if report.failed_count + report.flaws_count > 0 {
        exit::INCOMPLETE
    } else {
        exit::OK
    }
}

/// The stored folder that `--to` stands for with `CP:PATH`: the path itself, or a file's parent folder.
fn base(zone: &Zone, checkpoint: CheckpointId, path: &Path) -> Result<Vec<u8>, Failure> {
    let mut top = name(zone, &[checkpoint], one_name(zone, &[checkpoint], path)?)?;
    let leads_to_source = sources_of(zone, checkpoint).iter().any(|h| h.name != top && within(&h.name, &top));
    let history = History::new(zone);
    // An outer source may hold a link where an inner one has a folder.
    let has_more = || history.list(checkpoint, std::slice::from_ref(&top), SourceOrder::ByPath).nth(1).is_some();
    let is_file = match history.item(checkpoint, &top)? {
        Some(item) => item.meta.kind != EntryKind::Dir,
        None => false,
    };
    if is_file && !(leads_to_source && has_more()) {
        top.truncate(top.iter().rposition(|b| *b == b'/').unwrap_or(0));
        // The parent of `stream://NAME` is `stream:`.
        top.pop_if(|last| *last == b'/');
    }
    Ok(top)
}

/// The buckets that these names mean. Programs may be using a bucket, so it is never restored implicitly.
fn buckets(zone: &Zone, checkpoint: CheckpointId, names: &[Vec<u8>]) -> Result<Vec<HeldSource>, Failure> {
    let count = names.iter().filter(|name| zone.state().bucket_of(name).is_some()).count();
    if count == 0 {
        return Ok(Vec::new());
    }
    if count < names.len() {
        return Err(Failure::new(table::WORKLOAD_UNFIT, "buckets and folders must be restored separately"));
    }
    let mut all = in_place::choose(zone, checkpoint, names).buckets;
    all.retain(|held| names.iter().any(|name| within(name, &held.name) || within(&held.name, name)));
    Ok(all)
}

/// Names the sources of other nodes that a restore in place skips. Refuses if a path means only such sources, or if the
/// files of two nodes would go to one path.
fn check_devices(
    reporter: &dyn Reporter,
    zone: &Zone,
    checkpoint: CheckpointId,
    selection: &FileSelection,
) -> Result<(), Failure> {
    let paths = selection.paths();
    let choice = in_place::choose(zone, checkpoint, paths);
    if !choice.colliding.is_empty() {
        return Err(Failure::new(table::DEVICE_NEEDED, "files from several nodes would be restored to the same path")
            .why(listed(choice.colliding.iter().map(|h| &h.name)))
            .help("specify paths from only one node, or restore with --to DIR; nothing was changed"));
    }
    // A source that cannot be restored in place is an error if it was named, and a warning if everything was requested.
    let wants_everything = paths.iter().all(|path| path == b"/");
    let is_named = |held: &HeldSource| paths.iter().any(|path| within(path, &held.name));
    if !choice.workloads.is_empty() {
        let names = listed(choice.workloads.iter().map(|h| &h.name));
        let is_remote =
            |held: &HeldSource| zone.state().source_ever(held.source).is_some_and(|source| source.is_remote());
        let text = if choice.workloads.iter().all(is_remote) {
            t!("Zoneward never writes to these sources. Restore them with --to DIR: {names}")
        } else {
            t!("these are not folders, and need zoneward restore with --into or --to: {names}")
        };
        if choice.workloads.iter().any(is_named) {
            return Err(Failure::new(table::WORKLOAD_UNFIT, text));
        }
        if wants_everything {
            reporter.warn(&text);
        }
    }
    for bucket in &choice.buckets {
        let text = only_by_itself(bucket);
        if is_named(bucket) {
            return Err(Failure::new(table::WORKLOAD_UNFIT, text));
        }
        if wants_everything {
            reporter.warn(&text);
        }
    }
    for path in paths.iter().filter(|path| *path != b"/") {
        let has_own = choice.taken.iter().any(|held| meet(path, &held.name));
        let is_meant = |held: &&HeldSource| within(path, &held.name) || (!has_own && within(&held.name, path));
        if let Some(held) = choice.refused.iter().find(is_meant) {
            return Err(of_other_node(zone, held));
        }
    }
    let skipped = if wants_everything { &choice.left } else { &choice.refused };
    if skipped.is_empty() {
        return Ok(());
    }
    let skipped = listed(skipped.iter().map(|h| &h.name));
    if choice.taken.is_empty() {
        return Err(Failure::new(table::DEVICE_NEEDED, "the checkpoint contains no sources from this node")
            .help(t!("restore these on their own nodes, or with --to DIR: {skipped}")));
    }
    reporter.say(&t!("sources of other nodes are not restored in place on this node: {skipped}"));
    Ok(())
}

/// The refusal to restore the source of another node in place.
fn of_other_node(zone: &Zone, held: &HeldSource) -> Failure {
    let state = zone.state();
    let nodes = state.source_ever(held.source).map(|source| source.nodes.clone()).unwrap_or_default();
    let names = Text::join(nodes.iter().map(|id| state.label(*id)), ", ");
    let is_present = |id: &NodeId| state.nodes.get(id).is_some_and(|node| node.standing != MemberState::Faulty);
    let help = if nodes.iter().any(is_present) {
        t!("run this command on {names}, or restore with --to DIR; nothing was changed")
    } else {
        t!("restore with --to DIR, or first let this node replace the lost one: zoneward node replace OLD NEW")
    };
    Failure::new(table::SOURCE_OF_OTHER_DEVICE, t!("{} is a source on {names}", show_path(&held.path)))
        .why("files are restored in place only on their own node")
        .help(help)
}

/// Translates a restore's error. A disk that is not mounted gets help that fits a restore.
fn not_restored(e: ZoneError) -> Failure {
    match e {
        ZoneError::SourceMoved { .. } => Failure::new(table::SOURCE_MOVED, Text::of(&e))
            .help("mount it, or confirm that this is intended: --allow-other-disk; nothing was changed"),
        e => e.into(),
    }
}

pub(crate) fn only_by_itself(bucket: &HeldSource) -> Text {
    t!(
        "a bucket must be restored in place separately: zoneward restore latest {} --in-place",
        next_commands::path(&bucket.name)
    )
}
