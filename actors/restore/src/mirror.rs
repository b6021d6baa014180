//! Keeps a standby copy of a source: a folder that equals one checkpoint, and follows newer ones. This file
//! has the mirror of a folder, and `images` that of a disk or a machine.
//!
//! A program may take the folder over at any time, so it must never be half updated. An update builds the next version
//! beside the folder, and swaps the two with a rename. Somebody may have saved files in the old tree, so that is
//! compared with its checkpoint. Files that no checkpoint holds are put aside, and only the rest is ever deleted.
//!
//! Unchanged files are hard links between the versions, so an edit in place shows in the older ones too. An update
//! knows them by size and time, and only `verify` reads them.
//!
//! The intent log must be durable before an exchange and before a deletion. The tree that is being built holds only
//! stored content, and after a crash each of its files is checked again.

mod access;
mod build;
mod changed_paths;
mod compare;
mod images;
mod last_good;
mod layout;
pub mod moving;
mod tree;
mod verify;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use zoneward_base::message::{Text, messages};
use zoneward_model::limits::MIRROR_LIST_MAX;
use zoneward_model::sources::mirrors::{MirrorReport, MirrorVersion, Verification};
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sectors::scan::walk::ScanScope;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::StateDirError;
use zoneward_zone::home::mirrors::{
    MirrorContent, MirrorExchange, MirrorLock, MirrorLog, MirrorRecords, MirrorSubtree, OlderVersion, VerificationLog,
    VersionStage,
};
use zoneward_zone::util::log::{chain, dropped};

use self::access::MirrorAccess;
use self::build::{Built, Donors};
pub use self::changed_paths::UpdateTrail;
pub use self::compare::{Divergence, PathSample};
use self::compare::{SourceCatalogs, TreeAction};
pub use self::images::image_divergence;
use self::layout::{MirrorPlace, NEXT};
pub use self::layout::{WORK_SUFFIX, work_path};
pub use self::verify::VerificationStep;
use crate::OwnerMapping;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error("cannot {what} {path}")]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    /// The folder cannot be a mirror as it is.
    #[error("{0}")]
    Unfit(Text),
    #[error("not all files could be fetched: {}", .0.failed.first().map_or_else(Text::default, |(at, why)| t!("{}: {why}", show_path(at))))]
    Incomplete(Box<RestoreReport>),
    /// The update is then repeated without a focus.
    #[error("an older version of the mirror has been modified")]
    Unexpected,
}

impl MirrorError {
    fn is_no_space(&self) -> bool {
        match self {
            Self::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            Self::Incomplete(report) => report.no_room,
            _ => false,
        }
    }
}

impl From<StateDirError> for MirrorError {
    fn from(e: StateDirError) -> Self {
        Self::Zone(e.into())
    }
}

impl From<CatalogError> for MirrorError {
    fn from(e: CatalogError) -> Self {
        Self::Zone(e.into())
    }
}

fn failed<E: Into<io::Error>>(what: &'static str, path: &Path) -> impl FnOnce(E) -> MirrorError + use<E> {
    let path = path.to_owned();
    move |e| MirrorError::Io { what, path, source: e.into() }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct VersionRetention {
    /// So many of the newest versions stay.
    pub newest: usize,
    /// Those of checkpoints before this one stay too.
    pub before_seq: u64,
    /// So does the last good version of an alarm, whichever checkpoint it came from.
    pub good: Option<LayerId>,
}

impl VersionRetention {
    /// Whether an older tree stays. `newer_kept` counts the newer trees that stay. `is_good`: it has the version
    /// `good`.
    fn keeps(self, older: &OlderVersion, newer_kept: usize, is_good: bool) -> bool {
        // Only a tree that an update has built is known to equal its checkpoint.
        if !older.content.is_built || older.stage == VersionStage::Leaving {
            return false;
        }
        newer_kept < self.newest || older.content.version.seq < self.before_seq || is_good
    }
}

#[derive(Debug)]
pub struct UpdateRequest {
    pub version: MirrorVersion,
    pub keep: VersionRetention,
    pub as_stored: bool,
    pub owners: OwnerMapping,
    pub threads: usize,
}

#[derive(Debug, Default)]
pub struct MirrorUpdate {
    /// `None` if the folder was right already.
    pub written: Option<RestoreReport>,
    /// The torn files, the warnings about owners, and whether the folder was closed, for all paths that were looked at.
    pub findings: RestoreReport,
    /// The files that were in no checkpoint, by their new paths.
    pub put_aside: PathSample,
    /// Why older trees could not be checked or deleted. The next update tries again.
    pub untidy: Option<Text>,
    /// Only the paths that backups have changed were looked at.
    pub is_focused: bool,
}

impl MirrorUpdate {
    /// Adds what an update just before this one has written and put aside.
    pub fn add_earlier(&mut self, earlier: Self) {
        if let Some(written) = &earlier.written {
            self.written.get_or_insert_default().add(written);
        }
        self.put_aside.count += earlier.put_aside.count;
        self.put_aside.first.splice(..0, earlier.put_aside.first);
    }
}

/// The trees of one source on this node, locked.
#[derive(Debug)]
pub struct MirrorTrees {
    source: SourceId,
    records: MirrorRecords,
    intent_log: MirrorLog,
    _lock: LockedFile,
}

impl MirrorTrees {
    /// `None` while somebody else holds the lock.
    pub fn try_lock(home: &Path, source: SourceId) -> Result<Option<Self>, StateDirError> {
        let records = MirrorRecords::of(home, source);
        let Some(lock) = records.try_lock(MirrorLock::Files)? else { return Ok(None) };
        Ok(Some(Self { source, intent_log: records.intent_log()?, records, _lock: lock }))
    }

    fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.intent_log.path))
    }

    fn save(&self) -> Result<(), StateDirError> {
        self.records.set_intent_log(&self.intent_log)
    }

    /// Makes a folder and its work folder, where they are missing. Fails if no update could replace that folder.
    pub fn prepare(path: &Path) -> Result<(), MirrorError> {
        MirrorPlace::make(path)?.current().map(drop)
    }

    /// Fails if a mount keeps a folder from being replaced. Changes nothing.
    pub fn check_place(path: &Path) -> Result<(), MirrorError> {
        layout::split(path).map(drop)
    }

    /// Makes a folder a mirror, which updates may write. Its content is roughly `holds`, but none of its files is
    /// trusted.
    pub fn follow(&mut self, path: &Path, holds: Option<MirrorVersion>) -> Result<(), MirrorError> {
        let place = MirrorPlace::make(path)?;
        if self.path() == path {
            self.settle(&place)?;
        } else {
            self.intent_log = MirrorLog { path: path.as_os_str().as_bytes().to_vec(), ..MirrorLog::default() };
        }
        self.intent_log.follows = true;
        self.intent_log.current = holds.map(|version| MirrorContent { version, is_built: false });
        self.intent_log.waits_in_turn = None;
        self.records.set_verifications(&VerificationLog::default())?;
        Ok(self.save()?)
    }

    /// The last complete verification since the folder has become a mirror.
    pub fn verified(&self) -> Result<Option<Verification>, StateDirError> {
        Ok(self.records.verifications()?.last)
    }

    /// Notes that only a manual takeover is allowed in this turn.
    pub fn wait_for_person(&mut self, turn: u64) -> Result<(), StateDirError> {
        self.intent_log.waits_in_turn = Some(turn);
        self.save()
    }

    /// Ends the updates, before a program writes the folder. Older versions share files with it, so they must go.
    pub fn go_live(&mut self) -> Result<(), MirrorError> {
        if !self.intent_log.follows {
            return Ok(());
        }
        self.settle(&MirrorPlace::open(self.path())?)?;
        self.intent_log.follows = false;
        if self.intent_log.images.is_some() {
            self.distrust_images();
        }
        for older in &mut self.intent_log.older {
            if older.stage == VersionStage::Unsorted {
                older.content.is_built = false;
            }
            older.stage = VersionStage::Leaving;
        }
        Ok(self.save()?)
    }

    /// Finishes or undoes an update that a crash has interrupted.
    pub fn recover(&mut self) -> Result<(), MirrorError> {
        self.settle(&self.followed()?)
    }

    /// Fails unless the folder is a mirror, and its files are there.
    pub fn require_present(&mut self) -> Result<(), MirrorError> {
        self.recover()?;
        let is_torn = self.intent_log.images.is_some() && self.intent_log.current.is_none();
        if is_torn || self.followed()?.current()?.walk(None)?.next().is_none() {
            return Err(MirrorError::Unfit(t!("the mirror {} is empty", self.path().display())));
        }
        Ok(())
    }

    /// Fails unless the folder still has each file of its backup, by size and time. It needs no target.
    pub fn require_whole(&self, zone: &Zone, stop: &AtomicBool) -> Result<(), MirrorError> {
        let opener = zone.opener();
        let stored = SourceCatalogs { zone, opener: &opener, source: self.source, stop, focus: None };
        let tree = self.followed()?.current()?;
        let differs = || MirrorError::Unfit(t!("the mirror {} differs from its checkpoint", self.path().display()));
        let held = self.intent_log.current.ok_or_else(differs)?;
        let is_whole = match &self.intent_log.images {
            Some(images) => held.is_built && images::has_stamps(&tree, images),
            None => stored.is_whole(&tree, held)?,
        };
        if is_whole { Ok(()) } else { Err(differs()) }
    }

    fn followed(&self) -> Result<MirrorPlace, MirrorError> {
        if !self.intent_log.follows {
            return Err(MirrorError::Unfit(t!("this folder has not been set up as a mirror on this node")));
        }
        MirrorPlace::open(self.path())
    }

    /// Forgets all trees. Their files stay, except for undo logs, which nothing could use.
    pub fn forget(&mut self) -> Result<(), StateDirError> {
        if self.intent_log.images.is_some() {
            let tidied = MirrorPlace::open(self.path()).and_then(|place| {
                self.settle(&place)?;
                self.intent_log.older.clear();
                self.delete_unused_logs(&place)
            });
            dropped("tidy a removed mirror", tidied);
        }
        self.intent_log = MirrorLog::default();
        self.save()
    }

    /// The state's record of the trees, without the outcome of an update.
    pub fn report(&self) -> MirrorReport {
        let work = work_path(self.path());
        let shown = |name: &str| show_path(work.join(name).as_os_str().as_bytes());
        let kept = self.intent_log.older.iter().filter(|older| older.stage == VersionStage::Kept).take(MIRROR_LIST_MAX);
        let aside = if self.intent_log.path.is_empty() { Vec::new() } else { layout::aside_names(&work) };
        MirrorReport {
            holds: self.intent_log.current.map(|content| content.version),
            kept: kept.map(|older| (older.content.version, shown(&older.name))).collect(),
            put_aside: aside.iter().rev().take(MIRROR_LIST_MAX).map(|name| shown(name)).collect(),
            ..MirrorReport::default()
        }
    }

    /// Brings the folder to a version. It stays as it is until the exchange. With a new trail, all its files are
    /// compared.
    pub fn update(
        &mut self,
        zone: &Zone,
        request: &UpdateRequest,
        trail: &mut UpdateTrail,
        progress: &RestoreProgress,
    ) -> Result<MirrorUpdate, MirrorError> {
        let place = self.followed()?;
        self.settle(&place)?;
        let opener = zone.opener();
        let stored = SourceCatalogs { zone, opener: &opener, source: self.source, stop: &progress.stop, focus: None };
        if self.intent_log.images.is_some() {
            return self.update_images(&stored, &place, request, progress);
        }
        let layers = self.layers(&stored);
        let access = self.access(&stored, request)?;
        let is_own_log = match trail.after.take() {
            Some((intent_log, as_stored)) => intent_log == self.intent_log && as_stored == request.as_stored,
            None => false,
        };
        let has_same_owners = self.intent_log.owners_mark == Some(access.owners_mark);
        let is_trail_valid =
            is_own_log && has_same_owners && self.all(&place).is_ok_and(|all| trail.is_untouched(&all));
        if !is_trail_valid {
            trail.apart.clear();
        }
        let next = place.next()?.inode()?;
        let focus = match self.intent_log.current {
            Some(held) if held.is_built && self.intent_log.spare.is_some() => {
                trail.focus(&stored, next, [held.version, request.version], layers.clone())?
            }
            _ => None,
        };
        let mut updated = MirrorUpdate::default();
        if let Some(focus) = &focus {
            let stored = SourceCatalogs { focus: Some(focus), ..stored };
            match self.advance((&stored, &place), (request, &access), trail, progress, &mut updated) {
                Ok(()) => updated.is_focused = true,
                Err(e) if matches!(e, MirrorError::Unexpected) || e.is_no_space() => trail.apart.clear(),
                Err(e) => return Err(e),
            }
        }
        if !updated.is_focused {
            // This reads the catalogs several times, and the next version shares most of their layers.
            zone.catalogs(&opener).keep(stored.layers(request.version).unwrap_or_default())?;
            self.advance((&stored, &place), (request, &access), trail, progress, &mut updated)?;
        }
        if !has_same_owners {
            self.intent_log.owners_mark = Some(access.owners_mark);
            self.save()?;
        }
        for layer in layers.difference(&self.layers(&stored)) {
            zone.catalogs(&opener).release(*layer);
        }
        // Whoever has changed one file may have changed others.
        let is_clean = updated.put_aside.count == 0 && updated.untidy.is_none();
        let used_focus = if updated.is_focused { focus.as_ref() } else { None };
        let seen = SourceCatalogs { focus: used_focus, ..stored };
        // The update is done. Without stamps, the next one compares everything.
        let is_stamped = self.all(&place).and_then(|all| trail.stamp(&seen, request.version, &all)).unwrap_or(false);
        if is_clean && is_stamped {
            trail.after = Some((self.intent_log.clone(), request.as_stored));
        }
        Ok(updated)
    }

    /// The folder and the trees beside it.
    fn all(&self, place: &MirrorPlace) -> Result<Vec<tree::DiskTree>, MirrorError> {
        let names = self.intent_log.older.iter().map(|older| &*older.name).chain([NEXT]);
        names.filter_map(|name| place.older(name).transpose()).chain([place.current()]).collect()
    }

    /// Builds the next tree, puts it in the folder's place, and tidies the older ones.
    fn advance(
        &mut self,
        (stored, place): (&SourceCatalogs<'_>, &MirrorPlace),
        (request, access): (&UpdateRequest, &MirrorAccess),
        trail: &mut UpdateTrail,
        progress: &RestoreProgress,
        updated: &mut MirrorUpdate,
    ) -> Result<(), MirrorError> {
        self.settle(place)?;
        let version = request.version;
        let held = self.intent_log.current.unwrap_or(MirrorContent { version, is_built: false });
        let aside = &mut updated.put_aside;
        let built = self.build_next((stored, place), (request, access), trail, progress, aside)?;
        updated.findings = built.findings;
        let inode = place.next()?.inode()?;
        if let Some((written, step)) = built.written {
            trail.exchange(place.current()?.inode()?, inode, step);
            let old_name = place.free_name(&held.version.seq.to_string());
            let old = OlderVersion { name: old_name.clone(), content: held, stage: VersionStage::Unsorted };
            self.intent_log.exchange = Some(MirrorExchange { new: version, inode, old });
            self.save()?;
            fsx::point("mirror-before-exchange");
            let exchanged = place.exchange(&old_name);
            fsx::point("mirror-after-exchange");
            // Even a failed exchange may have moved a tree.
            self.settle(place)?;
            exchanged?;
            updated.written = Some(written);
        } else {
            // The folder is right as it is. The next tree was not finished: its folders lack their modes and times.
            if stored.focus.is_none() {
                trail.apart.remove(&inode);
            }
            let content = Some(MirrorContent { version, is_built: true });
            if held.version != version {
                self.intent_log.current = content;
            }
            self.intent_log.spare = content;
            self.intent_log.begun.clear();
            self.save()?;
        }
        let tidied = self.tidy((stored, place), request.keep, trail, aside);
        updated.untidy = tidied.err().map(|e| chain(&e));
        Ok(())
    }

    /// Builds a version in the next tree. On a full disk the older versions make space, except those from before an
    /// alarm.
    fn build_next(
        &mut self,
        (stored, place): (&SourceCatalogs<'_>, &MirrorPlace),
        (request, access): (&UpdateRequest, &MirrorAccess),
        trail: &mut UpdateTrail,
        progress: &RestoreProgress,
        aside: &mut PathSample,
    ) -> Result<Built, MirrorError> {
        let held = self.intent_log.current.unwrap_or(MirrorContent { version: request.version, is_built: false });
        let build = |trees: &mut Self, aside: &mut PathSample| {
            trees.sort_spare(stored, place, aside)?;
            let kept = trees.older_with(stored, place, request.version.layer)?;
            let has_same_owners = trees.intent_log.owners_mark == Some(access.owners_mark);
            let donors = Donors { held, has_same_owners, kept: kept.as_ref().map(|(_, tree)| tree) };
            build::build(stored, place, donors, (request, access), progress)
        };
        match build(self, aside) {
            Err(e) if e.is_no_space() && stored.focus.is_none() && !self.intent_log.older.is_empty() => {
                self.tidy((stored, place), VersionRetention { newest: 0, ..request.keep }, trail, aside)?;
                build(self, aside)
            }
            built => built,
        }
    }

    /// The catalog layers that the trees are compared with.
    fn layers(&self, stored: &SourceCatalogs<'_>) -> BTreeSet<LayerId> {
        let older = self.intent_log.older.iter().map(|older| older.content);
        let all = older.chain(self.intent_log.current).chain(self.intent_log.spare);
        all.filter_map(|content| stored.layers(content.version)).flatten().copied().collect()
    }

    /// Deletes the older trees of a folder that has become live. Of the last `good` version, the files that differ
    /// stay.
    pub fn clear(&mut self, zone: &Zone, good: Option<LayerId>, progress: &RestoreProgress) -> Result<(), MirrorError> {
        if !self.intent_log.follows && self.intent_log.images.is_some() {
            // The user may have deleted the work folder, or moved the live disks elsewhere.
            let has_work_folder = work_path(self.path()).exists();
            return if has_work_folder { self.delete_unused_logs(&MirrorPlace::open(self.path())?) } else { Ok(()) };
        }
        if self.intent_log.follows || self.intent_log.current.is_none() {
            return Ok(());
        }
        let place = MirrorPlace::open(self.path())?;
        let opener = zone.opener();
        let stored = SourceCatalogs { zone, opener: &opener, source: self.source, stop: &progress.stop, focus: None };
        self.sort_spare(&stored, &place, &mut PathSample::default())?;
        place.remove(NEXT)?;
        if let Some(good) = good {
            self.detach_good(&stored, &place, good)?;
        }
        self.tidy(
            (&stored, &place),
            VersionRetention { good, ..VersionRetention::default() },
            &mut UpdateTrail::default(),
            &mut PathSample::default(),
        )?;
        if self.intent_log.older.is_empty() {
            self.intent_log.current = None;
        }
        Ok(self.save()?)
    }

    /// Records an exchange that has happened, and forgets one that has not. It is idempotent, and also runs after a
    /// crash.
    fn settle(&mut self, place: &MirrorPlace) -> Result<(), MirrorError> {
        if self.intent_log.images.is_some() {
            return self.settle_images(place, &mut PathSample::default());
        }
        let Some(MirrorExchange { new, inode, old }) = self.intent_log.exchange.clone() else { return Ok(()) };
        if place.finish_exchange(inode, &old.name)? {
            self.intent_log.current = Some(MirrorContent { version: new, is_built: true });
            self.intent_log.older.insert(0, old);
            self.intent_log.spare = None;
            self.intent_log.begun.clear();
        }
        self.intent_log.exchange = None;
        Ok(self.save()?)
    }

    /// Puts aside the files that somebody has saved into the spare tree, before an update builds there.
    fn sort_spare(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        aside: &mut PathSample,
    ) -> Result<(), MirrorError> {
        let Some(content) = self.intent_log.spare else { return Ok(()) };
        let mut aside_folder = place.aside_folder(aside);
        let older = self.intent_log.older.iter().filter_map(|older| place.older(&older.name).transpose());
        let older = &older.collect::<Result<Vec<_>, _>>()?;
        let mut begun = ScanScope::default();
        for subtree in &self.intent_log.begun {
            begun.add_below(&subtree.0);
        }
        let planned_action = TreeAction::Spare { older, begun: &begun };
        compare::sort_out(stored, (&place.next()?, content), &place.current()?, planned_action, &mut aside_folder)?;
        aside_folder.sync()?;
        match stored.focus {
            Some(focus) => {
                self.intent_log.begun = focus.scope.subtrees().map(|path| MirrorSubtree(path.to_vec())).collect()
            }
            None => {
                self.intent_log.spare = None;
                self.intent_log.begun.clear();
            }
        }
        Ok(self.save()?)
    }

    /// Puts aside the files of older trees that no checkpoint holds, and deletes the trees that are not kept. One of
    /// those may become the spare tree.
    fn tidy(
        &mut self,
        (stored, place): (&SourceCatalogs<'_>, &MirrorPlace),
        keep: VersionRetention,
        trail: &mut UpdateTrail,
        aside: &mut PathSample,
    ) -> Result<(), MirrorError> {
        let current = place.current()?;
        let mut kept = 0;
        for older in self.intent_log.older.clone() {
            let name = &older.name;
            let content = older.content;
            let is_good = keep.good.is_some_and(|layer| stored.ends_with(content.version, layer));
            let tree = place.older(name)?;
            let stays = tree.is_some() && keep.keeps(&older, kept, is_good);
            if stays {
                kept += 1;
                if older.stage == VersionStage::Kept {
                    continue;
                }
            } else {
                self.set_stage(name, VersionStage::Leaving)?;
            }
            if let Some(tree) = tree {
                let mut aside_folder = place.aside_folder(aside);
                let planned_action = if stays {
                    TreeAction::Kept
                } else if content.is_built && self.intent_log.follows && !place.has(NEXT) {
                    TreeAction::BecomesSpare
                } else {
                    TreeAction::Deleted
                };
                let inode = tree.inode()?;
                // A tree that is deleted is compared in full.
                if matches!(planned_action, TreeAction::Deleted) {
                    trail.apart.remove(&inode);
                }
                let focus = if trail.apart.contains_key(&inode) { stored.focus } else { None };
                let stored = &SourceCatalogs { focus, ..*stored };
                compare::sort_out(stored, (&tree, content), &current, planned_action, &mut aside_folder)?;
                aside_folder.sync()?;
                fsx::point("mirror-after-sorting");
                let is_reused = matches!(planned_action, TreeAction::BecomesSpare) && place.make_next(name)?;
                if is_reused {
                    self.intent_log.spare = Some(content);
                    self.intent_log.begun.clear();
                } else if !stays {
                    place.remove(name)?;
                }
            }
            if stays {
                self.set_stage(name, VersionStage::Kept)?;
            } else {
                self.forget_older(name)?;
            }
        }
        Ok(())
    }

    fn set_stage(&mut self, name: &str, stage: VersionStage) -> Result<(), StateDirError> {
        for older in &mut self.intent_log.older {
            if older.name == name {
                older.stage = stage;
            }
        }
        self.save()
    }

    fn forget_older(&mut self, name: &str) -> Result<(), StateDirError> {
        self.intent_log.older.retain(|older| older.name != name);
        self.save()
    }
}

/// Compares a folder that was live with its last backup, and that with the newest one. Changes nothing.
pub fn divergence(
    zone: &Zone,
    source: SourceId,
    path: &Path,
    (last, newest): (MirrorVersion, MirrorVersion),
    progress: &RestoreProgress,
) -> Result<Divergence, MirrorError> {
    let opener = zone.opener();
    let stored = SourceCatalogs { zone, opener: &opener, source, stop: &progress.stop, focus: None };
    compare::divergence(&stored, &layout::look(path)?, last, newest)
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::CheckpointId;

    use super::*;

    #[test]
    fn a_built_tree_stays_if_it_is_among_the_newest_or_from_before_an_alarm() {
        let keep = VersionRetention { newest: 2, before_seq: 5, good: None };
        for (seq, is_built, stage, newer_kept, is_good, stays) in [
            (9, true, VersionStage::Unsorted, 1, false, true),
            (9, true, VersionStage::Kept, 2, false, false),
            (9, true, VersionStage::Kept, 2, true, true),
            (5, true, VersionStage::Kept, 2, false, false),
            (4, true, VersionStage::Kept, 2, false, true),
            (4, false, VersionStage::Unsorted, 0, true, false),
            (4, true, VersionStage::Leaving, 0, true, false),
        ] {
            let version = MirrorVersion { checkpoint: CheckpointId([1; 16]), seq, layer: LayerId([2; 16]) };
            let older = OlderVersion { name: String::new(), content: MirrorContent { version, is_built }, stage };
            assert_eq!(keep.keeps(&older, newer_kept, is_good), stays, "{older:?} {newer_kept} {is_good}");
        }
    }
}
