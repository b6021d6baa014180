//! Restoring checkpoints: which entries, to where, from which copies.
//!
//! Start at [`restore_checkpoint`]; [`destination`] judges where it may write. On it stand [`in_place`], [`rollback`] and
//! [`mirror`]. [`recover`] finds a lost zone on a target. [`history`], [`moment`] and [`mount`] read the past.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod claims;
pub mod destination;
mod disks;
pub mod dry_run_summary;
mod filter;
pub mod from_image;
pub mod history;
pub mod in_place;
pub mod mirror;
pub mod moment;
pub mod mount;
mod newest;
mod origin;
mod owners;
mod plan;
pub mod recover;
mod restored_links;
pub mod rollback;
pub mod salvage;
pub mod size;
mod source_places;
pub mod stored_files;
mod strays;
pub mod tree;
pub mod undo;
pub mod users;
mod way_in;
pub mod when;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_backup::ruin::RuinedFile;
use zoneward_consensus::model::State;
use zoneward_consensus::names;
use zoneward_sectors::above::{self, Above};
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::entry::{Entry, Kind, is_at_or_below};
use zoneward_sectors::extract::{Aside, ExtractRoot, Extractor, Overwrite};
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SourceId};
use zoneward_sectors::restore::{
    Fate, Progress, RestoreError, RestoreReport, Settings, Wish, WithoutRights, dry_run, restore,
};
use zoneward_sectors::sector_reader::SectorReadError;
use zoneward_sources::folder::link::follow;
use zoneward_sources::live_path;
use zoneward_sources::sanity::note_back;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{Catalogs, above_of};
use zoneward_zone::clock::now_ms;
use zoneward_zone::copy_reader::Opener;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::log::{chain, dropped};
use zoneward_zone::paths::absolute;

use crate::tree::Branch;
pub use filter::Filter;
use newest::WithNewest;
use owners::Owners;
use plan::Plan;
use strays::{in_use, strays_of};
use way_in::WayIn;

/// Decides by name whether an entry is wanted; true for directories above what is wanted too.
pub type Wanted<'a> = &'a (dyn Fn(&[u8], bool) -> bool + Sync);

/// The selection and options of a restore.
pub struct RestoreRequest<'a> {
    pub checkpoint: CheckpointId,
    /// Below this directory; `None` restores in place.
    pub to: Option<PathBuf>,
    /// The name of the stored folder that `to` stands for. With `None`, each file gets its whole path below `to`.
    pub base: Option<&'a [u8]>,
    /// Names: nothing is wanted that does not lie in them; everything may be, if there are none. Other sources are not
    /// opened.
    pub within: &'a [Vec<u8>],
    pub wanted: Wanted<'a>,
    pub options: Options,
    pub threads: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// In place, what lay on a disk that is not there may go to the system's.
    pub other_disk: bool,
    /// The rule for existing files.
    pub overwrite: Overwrite,
    /// A replaced file is put aside even if a checkpoint holds it.
    pub keep_replaced: bool,
    /// Puts aside what lies in the directories that were asked for, and not in the checkpoint.
    pub delete: bool,
    /// Files of other devices keep their special rights too.
    pub as_stored: bool,
    /// Owners and groups get the numbers that their names have on this system.
    pub owners_by_name: bool,
    pub verify: bool,
}

impl RestoreRequest<'_> {
    /// The place in the checkpoint's tree that the destination stands for.
    fn base_place(&self) -> Vec<u8> {
        self.base.filter(|_| self.to.is_some()).map(names::inside).unwrap_or_default()
    }
}

impl std::fmt::Debug for RestoreRequest<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RestoreRequest({})", self.checkpoint)
    }
}

/// A source of a checkpoint, with its catalog's chain.
#[derive(Clone, Debug)]
pub struct Held {
    pub source: SourceId,
    pub path: Vec<u8>,
    /// The path as this device shows it: `laptop:/home/ann` if it could be taken for another device's.
    pub name: Vec<u8>,
    pub layers: Vec<LayerId>,
    pub priority: i32,
}

impl Held {
    /// A request for some paths or patterns wants no other name in the source.
    pub fn is_all_wanted(&self, wanted: Wanted<'_>) -> bool {
        wanted(&absolute(&self.name, b"\0"), false)
    }
}

/// The sources a checkpoint holds, most important first.
pub fn sources_of(zone: &Zone, checkpoint: CheckpointId) -> Vec<Held> {
    held_by(zone.state(), zone.node(), checkpoint)
}

/// The same, of a state, with the names that device `me` shows.
pub fn held_by(state: &State, me: NodeId, checkpoint: CheckpointId) -> Vec<Held> {
    let Some(c) = state.checkpoints.get(&checkpoint) else { return Vec::new() };
    let mut all: Vec<Held> = c
        .tasks
        .iter()
        .filter(|t| !t.layers.is_empty())
        .filter_map(|t| {
            let s = state.source_ever(t.source)?;
            Some(Held {
                source: t.source,
                path: s.path.clone(),
                name: state.name_on(me, s),
                layers: t.layers.clone(),
                priority: s.priority,
            })
        })
        .collect();
    all.sort_by(|a, b| b.priority.cmp(&a.priority).then_with(|| a.name.cmp(&b.name)));
    all
}

/// Restores what is wanted of a checkpoint. `each` is told of the figures of every source, or group of sources that lie in
/// each other, as it is done; of one that ends with an error it is told what was put aside.
pub fn restore_checkpoint(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    progress: &Progress,
    each: &mut dyn FnMut(&RestoreReport),
) -> Result<(), ZoneError> {
    restore_by_source(zone, request, progress, each, &mut |_, _| {})
}

/// How far a restore is with some sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Begun,
    /// Their files can be used. `failed` entries are not among them.
    Ended {
        failed: u64,
    },
}

/// Like [`restore_checkpoint`]. `reached` hears of each group of sources when it begins and ends.
pub fn restore_by_source(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    progress: &Progress,
    each: &mut dyn FnMut(&RestoreReport),
    reached: &mut dyn FnMut(&[SourceId], Stage),
) -> Result<(), ZoneError> {
    restore_over_ruin(zone, request, &[], progress, each, reached)
}

/// Like [`restore_by_source`]. In an undo of one source, the remains of its `ruined` files are put aside outside of it.
fn restore_over_ruin(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    ruined: &[RuinedFile],
    progress: &Progress,
    each: &mut dyn FnMut(&RestoreReport),
    reached: &mut dyn FnMut(&[SourceId], Stage),
) -> Result<(), ZoneError> {
    let opener = zone.opener();
    let plan = Plan::new(zone, &opener, request)?;
    for held in plan.closed.iter().chain(plan.stay.iter().map(|(held, _)| held)) {
        reached(&[held.source], Stage::Ended { failed: 1 });
    }
    for held in &plan.closed {
        // The others are restored all the same.
        let mut report = RestoreReport::default();
        report.leave_out(&held.name, SectorReadError::OwnerOnly.to_string());
        each(&report);
    }
    for (held, why) in &plan.stay {
        let mut report = RestoreReport::default();
        report.leave_out(&held.name, why.clone());
        each(&report);
    }
    for (held, e) in &plan.unread {
        reached(&[held.source], Stage::Ended { failed: 1 });
        let mut report = RestoreReport::default();
        report.leave_unread(&held.name, chain(e), e.is_damage());
        each(&report);
    }
    let work = Work { ruined, ..Work::new(zone, request, &opener, &plan) };
    let mut tell = |mut report: RestoreReport| {
        report.bad_copies = opener.take_told();
        for moved in &mut report.put_aside {
            moved.from = below(work.dir, &moved.from);
            moved.to = below(work.dir, &moved.to);
        }
        let folders = report.homes.iter_mut().chain(&mut report.left_by_cut);
        folders.for_each(|folder| *folder = below(work.dir, folder));
        each(&report);
    };
    let (mut restored, mut ways, mut unread) = (Vec::new(), Vec::new(), None);
    for branch in &plan.branches {
        let mut report = RestoreReport::default();
        let sources: Vec<_> = branch.sources().map(|held| held.source).collect();
        reached(&sources, Stage::Begun);
        let done = work.restore(branch, progress, &mut report, &mut ways);
        if done.is_ok() {
            reached(&sources, Stage::Ended { failed: report.failed_count });
        }
        // A file that stayed may be an older copy, whatever its time says.
        if request.to.is_none() && matches!(done, Ok(Some(_))) && report.failed_count == 0 && report.stayed == 0 {
            let is_whole = |held: &&Held| held.is_all_wanted(request.wanted);
            let back = Vec::from_iter(branch.sources().filter(is_whole).map(|held| held.source));
            dropped("note that sources are back", note_back(zone, &back));
        }
        tell(report);
        match done {
            // A catalog that cannot be read stops no other source.
            Err(e @ (ZoneError::Catalogs(_) | ZoneError::Restore(RestoreError::Catalog(_)))) => {
                unread = unread.or(Some(e))
            }
            done => restored.extend(done?.filter(|_| request.options.delete).map(|place| (branch, place))),
        }
    }
    // A later way may begin in a folder of an earlier one, which has to be the user's by then.
    for folder in ways.iter().filter_map(WayIn::hand_over) {
        tell(RestoreReport { roots_only: Some(folder.into_os_string().into_vec()), ..RestoreReport::default() });
    }
    unread.map_or(Ok(()), Err)?;
    // Only now all links are known that lead to something: that stays, in whichever source it lies.
    for (branch, place) in &restored {
        let mut report = RestoreReport::default();
        let done = work.put_strays_aside(branch, place, &mut report);
        tell(report);
        done?;
    }
    Ok(())
}

/// A restore under way.
struct Work<'a> {
    zone: &'a Zone,
    request: &'a RestoreRequest<'a>,
    opener: &'a Opener,
    plan: &'a Plan,
    aside: Arc<Aside>,
    needed: Vec<PathBuf>,
    /// The directory that nothing leaves.
    dir: &'a Path,
    was_empty: bool,
    /// `dir` exists and stands for a stored folder. It keeps its own mode and owner: it may be `/tmp`, or a home.
    keeps_dir: bool,
    /// Empty unless this is an undo in place.
    ruined: &'a [RuinedFile],
}

impl<'a> Work<'a> {
    fn new(zone: &'a Zone, request: &'a RestoreRequest<'a>, opener: &'a Opener, plan: &'a Plan) -> Self {
        let dir = request.to.as_deref().unwrap_or(Path::new("/"));
        let was_empty = request.to.is_some() && is_empty_dir(dir);
        let aside = Arc::new(Aside::new(&date(now_ms())));
        let keeps_dir = request.base.is_some() && request.to.is_some() && dir.exists();
        Self { zone, request, opener, plan, aside, needed: in_use(zone), dir, was_empty, keeps_dir, ruined: &[] }
    }

    /// The wanted entries of a branch, and the folders above them.
    fn wishes<'w>(
        &self,
        branch: &'w Branch,
        wanted: Wanted<'w>,
    ) -> Result<impl Iterator<Item = Result<Wish, CatalogError>> + use<'w>, ZoneError> {
        let keeps_top = self.keeps_dir && branch.top.is_empty();
        let spare = move |wish: Wish| Wish { above: wish.above || (keeps_top && wish.entry.path.is_empty()), ..wish };
        let entries = entries_of(self.zone.catalogs(self.opener), branch)?;
        Ok(Filter::new(entries, &branch.top, wanted).map(move |wish| wish.map(spare)))
    }

    /// Takes the special rights from wishes that lie in a source of another device.
    fn guarded<'w>(
        &self,
        branch: &'w Branch,
        wishes: impl Iterator<Item = Result<Wish, CatalogError>> + 'w,
        filter: &'w mut WithoutRights,
    ) -> Result<impl Iterator<Item = Result<Wish, CatalogError>> + 'w, ZoneError> {
        let doubted = branch.sources().map(|held| held.source).filter(|_| !self.request.options.as_stored);
        let foreign = origin::foreign(self.zone, doubted)?;
        let tops = branch.sources().zip(branch.tops()).filter(|(held, _)| foreign.contains(&held.source));
        let tops: Vec<Vec<u8>> = tops.filter_map(|(_, at)| branch.relative(&at)).collect();
        let mut passes = move |wish: &mut Wish| {
            !tops.iter().any(|top| is_at_or_below(&wish.entry.path, top)) || filter.pass(&branch.top, &mut wish.entry)
        };
        Ok(wishes.filter_map(move |wish| wish.map(|mut wish| passes(&mut wish).then_some(wish)).transpose()))
    }

    fn owners<'w>(&'w self, branch: &'w Branch) -> Owners<'w> {
        let sources = branch.tops().into_iter().zip(branch.sources());
        let sources = sources.filter_map(|(at, held)| Some((branch.relative(&at)?, held)));
        Owners::new(self.zone.state(), self.opener, self.request.options.owners_by_name, sources)
    }

    /// Restores one branch, and answers where. Where nothing of it is wanted, nothing is made.
    fn restore(
        &self,
        branch: &Branch,
        progress: &Progress,
        report: &mut RestoreReport,
        ways: &mut Vec<WayIn>,
    ) -> Result<Option<ExtractRoot>, ZoneError> {
        let (zone, request, top) = (self.zone, self.request, &branch.top[..]);
        let catalogs = zone.catalogs(self.opener);
        let wanted = by_name(branch, request.wanted);
        let mut entries = self.wishes(branch, &wanted)?.peekable();
        let Some(first) = entries.peek() else { return Ok(None) };
        // With `CP:FILE` the destination stands for the folder around the file, which is not restored.
        let is_stored = !top.is_empty() || !first.as_ref().is_ok_and(|w| w.above || !w.entry.path.is_empty());
        ways.extend(request.to.as_deref().and_then(|to| WayIn::to(to, top, is_stored)));
        // A disk may take the name of one source for another's.
        let fresh = self.was_empty && is_empty_dir(&self.dir.join(OsStr::from_bytes(top)));
        let place = self.over(ExtractRoot::open(self.dir).map_err(RestoreError::from)?, branch);
        let (mut known, unread) =
            self.missing_above(branch).map_or_else(|e| (Vec::new(), Some(e)), |known| (known, None));
        let mut owners = self.owners(branch);
        known.iter_mut().try_for_each(|(_, folder)| owners.pass_above(folder))?;
        let place = place.with_known_parents(known);
        let entries = WithNewest::new(entries, zone, catalogs, request, branch, fresh);
        let mut filter = WithoutRights::default();
        let entries = self.guarded(branch, entries, &mut filter)?.map(|wish| owners.pass_wish(wish?));
        let done = restore(entries, top, &place, self.opener, &settings(zone, request, fresh), progress);
        let done = done.map(|all| *report = all);
        // Also after a failure: once a file is back, nothing ties its remains to it.
        undo::put_remains_aside(&place, top, self.ruined, report);
        if done.is_err() || !self.ruined.is_empty() {
            report.tell_aside(&place);
        }
        done?;
        report.limits.add(&filter.taken);
        report.owners = owners.warnings();
        if let Some(e) = unread {
            report.warn(
                top,
                format!("the folders above it are made with mode 755, because theirs cannot be read: {}", chain(&e)),
            );
        }
        Ok(Some(place))
    }

    /// The stored modes and owners of the folders above a branch, if a restore in place has to make any. Those of another
    /// device count as special rights.
    fn missing_above(&self, branch: &Branch) -> Result<Vec<(Vec<u8>, Above)>, ZoneError> {
        let is_there = self.dir.join(OsStr::from_bytes(&branch.top)).parent().is_none_or(Path::is_dir);
        let Some(held) = branch.outermost().filter(|_| self.request.to.is_none() && !is_there) else {
            return Ok(Vec::new());
        };
        if !self.request.options.as_stored && !origin::foreign(self.zone, [held.source].into_iter())?.is_empty() {
            return Ok(Vec::new());
        }
        let all = above_of(self.zone.state(), self.opener, &held.layers)?;
        Ok(above::placed(&names::inside(&held.name), &branch.top, &all))
    }

    /// Puts aside what lies in what was asked for of a branch, and not in the checkpoint.
    fn put_strays_aside(
        &self,
        branch: &Branch,
        place: &ExtractRoot,
        report: &mut RestoreReport,
    ) -> Result<(), ZoneError> {
        let catalogs = self.zone.catalogs(self.opener);
        let put_aside = &mut |extractor: &mut Extractor<'_>, at: &[u8]| {
            if extractor.is_led_to(at) {
                return;
            }
            if let Err(e) = extractor.put_aside(at) {
                report.leave_out(at, e.to_string());
            }
        };
        let lying = (branch, &self.plan.unknown[..]);
        let shut = strays_of(self.zone, catalogs, self.request, lying, self.dir, place, put_aside);
        report.tell_aside(place);
        shut?.iter().for_each(|(at, why)| report.leave_out(at, why.to_string()));
        Ok(())
    }

    /// Applies the request's rule for existing files. A restore in place puts them aside in the source, any other in
    /// the destination folder.
    fn over(&self, place: ExtractRoot, branch: &Branch) -> ExtractRoot {
        let place = place.with_overwrite(self.request.options.overwrite).with_needed(self.needed.clone());
        let place = place.with_link_policy(self.plan.ways.clone());
        match self.request.to {
            Some(_) => place.with_aside(self.aside.clone(), b""),
            None if !self.ruined.is_empty() => {
                place.with_aside(self.aside.clone(), split(&branch.top).0).with_plain_parents()
            }
            None => place.with_aside(self.aside.clone(), &branch.top).with_tops(branch.tops()).with_plain_parents(),
        }
    }
}

/// Gets a path as it is stored, its fate, and what is to be there.
pub type Foretold<'a> = dyn FnMut(&[u8], Fate, Option<&Wish>) + 'a;

/// The findings that a restore would report beside the fates of paths.
#[derive(Debug, Default)]
pub struct Foresight {
    /// Folders with what earlier restores had put aside, which were cut before they could tell it.
    pub left_by_cut: BTreeSet<Vec<u8>>,
    /// Users and groups whose files would not get their name, in words.
    pub owners: BTreeSet<String>,
}

/// Tells what a restore would do with each path, and changes nothing. `each` gets the path as it is stored, and the place
/// where what is there would be kept as a path of this machine.
pub fn foresee_checkpoint(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    progress: &Progress,
    each: &mut Foretold<'_>,
) -> Result<Foresight, ZoneError> {
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    let plan = Plan::to_look(zone, &opener, request)?;
    let closed = || Fate::Cannot(SectorReadError::OwnerOnly.to_string());
    for held in plan.closed.iter().filter(|held| !catalogs.are_open(&held.layers)) {
        each(&held.name, closed(), None);
    }
    for (held, why) in &plan.stay {
        each(&held.name, Fate::Cannot(why.clone()), None);
    }
    plan.unread.iter().for_each(|(held, e)| each(&held.name, Fate::Cannot(chain(e)), None));
    for branch in &plan.shut {
        let wanted = by_name(branch, request.wanted);
        for wish in Filter::new(entries_of(catalogs, branch)?, &branch.top, &wanted) {
            let wish = wish?;
            if !wish.above {
                each(&branch.name(&wish.entry.path), closed(), Some(&wish));
            }
        }
    }
    let work = Work::new(zone, request, &opener, &plan);
    let dir = work.dir;
    let (mut places, mut met, mut told) = (Vec::new(), BTreeSet::new(), Foresight::default());
    let here = |fate| match fate {
        Fate::Replaces { kept: Some(to) } => Fate::Replaces { kept: Some(below(dir, &to)) },
        Fate::Goes { kept } => Fate::Goes { kept: below(dir, &kept) },
        fate => fate,
    };
    for branch in &plan.branches {
        let top = &branch.top[..];
        let place = ExtractRoot::look(dir).map_err(RestoreError::from)?.map(|place| work.over(place, branch));
        let wanted = by_name(branch, request.wanted);
        let entries = work.wishes(branch, &wanted)?;
        let entries = WithNewest::new(entries, zone, catalogs, request, branch, place.is_none());
        let mut filter = WithoutRights::default();
        let mut owners = work.owners(branch);
        let entries = work.guarded(branch, entries, &mut filter)?.map(|wish| owners.pass_wish(wish?));
        let settings = settings(zone, request, false);
        let around = dry_run(entries, top, place.as_ref(), &settings, progress, &mut |path, wish, fate| {
            let wish = wish.filter(|wish| !wish.above);
            // Of folders above what is wanted only that is told which changes something else.
            if wish.is_some() || !matches!(fate, Fate::New | Fate::Same) {
                each(&branch.name(path), here(fate), wish);
            }
        })?;
        told.owners.extend(owners.warnings());
        told.left_by_cut.extend(around.left_by_cut.iter().map(|folder| below(dir, folder)));
        for (path, fate) in around.above {
            // Several sources may lie below it.
            if met.insert(path.clone()) {
                each(&below(dir, &path), here(fate), None);
            }
        }
        places.extend(place.filter(|_| request.options.delete).map(|place| (branch, place)));
    }
    for (branch, place) in &places {
        let shut = strays_of(zone, catalogs, request, (branch, &plan.unknown), dir, place, &mut |extractor, at| {
            if extractor.is_led_to(at) {
                return;
            }
            let fate = match extractor.would_put_aside(at) {
                Ok(to) => Fate::Goes { kept: below(dir, &to.unwrap_or_default()) },
                Err(e) => Fate::Cannot(e.to_string()),
            };
            each(&below(dir, at), fate, None);
        })?;
        shut.iter().for_each(|(at, why)| each(&below(dir, at), Fate::Cannot(why.to_string()), None));
    }
    Ok(told)
}

/// The entries of a branch, with paths relative to its top.
fn entries_of(catalogs: Catalogs<'_>, branch: &Branch) -> Result<Lines, ZoneError> {
    let told = branch.entries_to_restore(&branch.top, catalogs)?;
    // The destination stays a folder, even if an outer source holds a link on the way to an inner one there.
    let is_root = branch.top.is_empty();
    let replaces_root = move |e: &Entry| is_root && e.path.is_empty() && e.meta.kind != Kind::Dir;
    Ok(Box::new(told.map(|told| told.map(|t| t.entry)).filter(move |e| !e.as_ref().is_ok_and(replaces_root))))
}

type Lines = Box<dyn Iterator<Item = Result<Entry, CatalogError>> + Send>;

/// Whether a place in a branch is wanted under one of its names.
fn by_name<'a>(branch: &'a Branch, wanted: Wanted<'a>) -> impl Fn(&[u8], bool) -> bool + Sync + 'a {
    move |place, is_dir| {
        let place = place.strip_prefix(b"/").unwrap_or(place);
        branch.names(place).any(|name| wanted(&name, is_dir))
    }
}

fn settings(zone: &Zone, request: &RestoreRequest<'_>, fresh: bool) -> Settings {
    let fingerprint_key = *zone.keys().fingerprint_key();
    Settings { threads: request.threads, verify: request.options.verify, fresh, fingerprint_key }
}

/// A moment in local time, for the name of a folder: `2026-12-18_0115`.
fn date(ms: u64) -> String {
    match jiff::Timestamp::from_millisecond(ms as i64) {
        Ok(t) => t.to_zoned(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d_%H%M").to_string(),
        Err(_) => "unknown".into(),
    }
}

fn below(dir: &Path, path: &[u8]) -> Vec<u8> {
    absolute(dir.as_os_str().as_bytes(), path)
}

/// A source's place inside the directory that nothing leaves.
fn place_of(zone: &Zone, request: &RestoreRequest<'_>, held: &Held) -> Result<Vec<u8>, ZoneError> {
    match request.to {
        Some(_) => Ok(names::inside(&held.name)),
        None => behind_link(zone, request.checkpoint, held).map_or_else(|| place_here(zone, held), Ok),
    }
}

/// Where a source lies that is a link, if that led there when it was read.
fn behind_link(zone: &Zone, checkpoint: CheckpointId, held: &Held) -> Option<Vec<u8>> {
    let link = live_path(zone.state(), zone.node(), &held.path)?;
    let led = link.is_symlink().then(|| follow(&link).ok()).flatten()?;
    let task = zone.state().checkpoints.get(&checkpoint)?.tasks.iter().find(|t| t.source == held.source)?;
    let was_led = led.made_ms.is_some_and(|made| made <= task.as_of_ms);
    was_led.then(|| names::inside(led.path.as_os_str().as_bytes()))
}

/// Where a source lies on this node, from `/` on.
pub(crate) fn place_here(zone: &Zone, held: &Held) -> Result<Vec<u8>, ZoneError> {
    let path = || PathBuf::from(OsString::from_vec(held.path.clone()));
    let place = live_path(zone.state(), zone.node(), &held.path).ok_or_else(|| ZoneError::Unmapped { path: path() })?;
    // Links above a source are followed, as its backup did. One in its own place that is newer is judged when it is met.
    let place = match (place.parent(), place.file_name()) {
        (Some(above), Some(name)) => real(above).join(name),
        _ => place,
    };
    Ok(names::inside(place.as_os_str().as_bytes()))
}

fn is_empty_dir(dir: &Path) -> bool {
    match std::fs::read_dir(dir) {
        Ok(mut rd) => rd.next().is_none(),
        Err(e) => e.kind() == std::io::ErrorKind::NotFound,
    }
}
