//! The first phase of a rollback or an undo, and the only one that needs the targets. It restores the checkpoint's
//! version of the changed paths beside the current files, and reads it back to verify it.
//!
//! The current files are not touched, so a failure here costs nothing. A single entry that fails stops the rollback:
//! the swap must never replace a complete tree with an incomplete one.

use std::os::fd::AsFd;

use rustix::fs::{Mode, open, openat};
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::restore::{RestoreError, RestoreProgress, RestoreReport, RestoreSettings, WantedEntry};
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::changes::{self, Changes, ComparisonDepth, Direction};
use super::intent_log::{RollbackLog, Swap, SwapStep};
use super::locations::SourceLocations;
use super::space::SpaceAndEntries;
use super::swap::{LIST, NEW, OLD, failed, make_dir, names};
use super::{RollbackError, RollbackReport};
use crate::pipeline::{ChunkRequest, Destination, ForeignParts, Placement, Safeguards};
use crate::safeguards::torn::TornFiles;
use crate::tree::join;
use crate::{HeldSource, OwnerMapping, sources_of};

/// Restores the changed paths of all sources into `new`. The files of an earlier run are compared, and not restored
/// again.
pub(super) fn for_rollback(
    zone: &Zone,
    intent_log: &mut RollbackLog,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RollbackReport, RollbackError> {
    let held = sources_of(zone, intent_log.checkpoint);
    let places = SourceLocations::new(zone, intent_log.checkpoint)?;
    let mapping = places.owner_mapping(&intent_log.sources());
    let mut report = RollbackReport::default();
    for index in 0..intent_log.swaps.len() {
        let swap = &intent_log.swaps[index];
        let held = held.iter().find(|held| held.source == swap.source);
        let stored =
            StoredSource { places: &places, held: held.ok_or(RollbackError::NoCheckpoint(intent_log.seq))?, mapping };
        if !swap.changes.is_current {
            intent_log.swaps[index].changes = stored.compare_all(swap, Direction::Rollback, progress)?;
            intent_log.write(&zone.home)?;
        }
        let swap = &intent_log.swaps[index];
        make_folders(swap)?;
        report.restored.add(&stored.restore(swap, Direction::Rollback, threads, progress)?);
    }
    Ok(report)
}

/// Completes `old` for an undo. A file that the rollback left in place was as in the checkpoint. If it has changed
/// since, that version is restored, so that the undo does not mix two states.
/// Hard links into `old` would not avoid this: an edit changes both names, and the new ctime would make the next backup
/// read every file.
pub(super) fn for_undo(
    zone: &Zone,
    intent_log: &mut RollbackLog,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RollbackReport, RollbackError> {
    let mut report = RollbackReport::default();
    let left_files = |swap: &Swap| swap.step == SwapStep::Swapped && !swap.changes.replaced_before(swap.top());
    if !intent_log.swaps.iter().any(left_files) {
        return Ok(report);
    }
    let held = sources_of(zone, intent_log.checkpoint);
    let places = SourceLocations::new(zone, intent_log.checkpoint)?;
    let mapping = places.owner_mapping(&intent_log.sources());
    for index in 0..intent_log.swaps.len() {
        let swap = &intent_log.swaps[index];
        if !left_files(swap) {
            continue;
        }
        // On another disk, every file would count as changed.
        if !swap.kept().is_dir() {
            return Err(RollbackError::Gone { folder: swap.kept() });
        }
        let held = held.iter().find(|held| held.source == swap.source);
        let stored = held.map(|held| StoredSource { places: &places, held, mapping });
        match stored {
            Some(stored) if stored.has_all_files(swap)? => {
                intent_log.swaps[index].changes = stored.compare_all(swap, Direction::Undo, progress)?;
                intent_log.write(&zone.home)?;
                report.restored.add(&stored.restore(&intent_log.swaps[index], Direction::Undo, threads, progress)?);
            }
            _ => {
                report.told.push(t!(
                    "checkpoint {} no longer has all files of {}, so only the files that the rollback replaced were \
                     put back. Later changes to other files remain",
                    intent_log.seq,
                    swap.path.path().display()
                ));
                intent_log.swaps[index].changes.keep_later_changes();
            }
        }
    }
    Ok(report)
}

fn make_folders(swap: &Swap) -> Result<(), RollbackError> {
    let dir = swap.dir.path();
    let kept = swap.kept();
    let place = open(&dir, LIST, Mode::empty()).map_err(failed("open", &dir))?;
    make_dir(place.as_fd(), swap.folder.as_str()).map_err(failed("make", &kept))?;
    let folder = openat(&place, swap.folder.as_str(), LIST, Mode::empty()).map_err(failed("open", &kept))?;
    for name in [OLD, NEW] {
        make_dir(folder.as_fd(), name).map_err(failed("make", &kept))?;
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct Totals {
    pub files: u64,
    pub bytes: u64,
    pub unchanged_bytes: u64,
    /// The space that the changed paths need.
    pub needs: SpaceAndEntries,
}

/// The checkpoint's version of one source, with the sources inside it.
pub(super) struct StoredSource<'a> {
    pub places: &'a SourceLocations<'a>,
    pub held: &'a HeldSource,
    pub mapping: OwnerMapping,
}

impl StoredSource<'_> {
    /// The entries that a swap may move. Those under a name that stays are left out.
    fn entries<'s>(
        &self,
        opener: &SectorOpener,
        swap: &'s Swap,
    ) -> Result<impl Iterator<Item = ChunkRequest> + use<'s>, ZoneError> {
        let may_move = move |path: &[u8]| {
            let first = path.split(|byte| *byte == b'/').next().unwrap_or(path);
            swap.only.is_some() || path.is_empty() || swap.moves(first)
        };
        let all = self.places.region(opener, self.held, may_move)?;
        let all = all.map(|reported| reported.map(|reported| WantedEntry::from(reported.entry)));
        Ok(all.filter(move |wanted| !matches!(wanted, Ok(wanted) if !may_move(&wanted.entry.path))))
    }

    fn safeguards<'s>(&'s self, opener: &'s SectorOpener, swap: &Swap) -> Result<Safeguards<'s>, ZoneError> {
        let places = self.places;
        let within = places.within(self.held);
        Ok(Safeguards::new(
            ForeignParts::all_if(places.is_foreign(self.held.source)?, &self.held.path),
            Vec::new(),
            places.owners(opener, self.held, self.mapping),
            Placement::BelowOwnParents,
            TornFiles::with_intact_versions((places.zone, opener), places.checkpoint, Vec::new(), within, swap.top()),
        )?)
    }

    pub fn compare(
        &self,
        swap: &Swap,
        how: (Direction, ComparisonDepth),
        progress: &RestoreProgress,
    ) -> Result<Changes, RollbackError> {
        let opener = self.places.zone.opener();
        let mut safeguards = self.safeguards(&opener, swap)?;
        let stored = safeguards.pass(self.entries(&opener, swap)?);
        changes::compare(swap, how, stored, self.places.zone.keys().fingerprint_key(), progress)
    }

    /// Compares during the staging, whose `progress` counts only the restored bytes.
    fn compare_all(&self, swap: &Swap, to: Direction, progress: &RestoreProgress) -> Result<Changes, RollbackError> {
        let uncounted = RestoreProgress { stop: progress.stop.clone(), ..RestoreProgress::default() };
        self.compare(swap, (to, ComparisonDepth::AllContent), &uncounted)
    }

    pub fn totals(&self, swap: &Swap) -> Result<Totals, ZoneError> {
        let mut totals = Totals::default();
        for wanted in self.entries(&self.places.zone.opener(), swap)? {
            let entry = wanted?.entry;
            let bytes = if entry.meta.kind == EntryKind::File { entry.meta.size } else { 0 };
            totals.files += u64::from(matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink));
            totals.bytes += bytes;
            if swap.changes.touches(&join(swap.top(), &entry.path)) {
                totals.needs.add(SpaceAndEntries::of(&entry));
            } else {
                totals.unchanged_bytes += bytes;
            }
        }
        Ok(totals)
    }

    /// Whether it still has the files that it had for the rollback. One that was erased since would look like a new
    /// file, and be moved aside.
    fn has_all_files(&self, swap: &Swap) -> Result<bool, ZoneError> {
        let totals = self.totals(swap)?;
        Ok(totals.files == swap.files && totals.bytes == swap.bytes)
    }

    fn restore(
        &self,
        swap: &Swap,
        direction: Direction,
        threads: usize,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, RollbackError> {
        let dir = swap.dir.path();
        let kept = swap.kept();
        let place = open(&dir, LIST, Mode::empty()).map_err(failed("open", &dir))?;
        let folder = openat(&place, swap.folder.as_str(), LIST, Mode::empty()).map_err(failed("open", &kept))?;
        let side = if direction == Direction::Undo { OLD } else { NEW };
        let side = openat(&folder, side, LIST, Mode::empty()).map_err(failed("open", &kept))?;
        let fresh = names(side.as_fd()).map_err(failed("list", &kept))?.is_empty();
        let fingerprint_key = *self.places.zone.keys().fingerprint_key();
        let settings = RestoreSettings { threads, verify: true, fresh, fingerprint_key };
        let opener = self.places.zone.opener();
        let stays = |entry: &Entry| {
            let path = join(swap.top(), &entry.path);
            // The swap's directory gets its attributes after the swap.
            path.is_empty() || !swap.changes.needs_stored(direction, &path)
        };
        let to = Destination { root: &ExtractRoot::at(side).with_older(place), top: swap.top(), settings, has: &stays };
        let entries = self.entries(&opener, swap)?;
        let mut report = self.safeguards(&opener, swap)?.restore(entries, to, &opener, progress).map_err(of_restore)?;
        report.bad_copies = opener.take_reported();
        if report.failed_count > 0 {
            return Err(RollbackError::Incomplete(Box::new(report)));
        }
        Ok(report)
    }
}

fn of_restore(e: RestoreError) -> RollbackError {
    match e {
        RestoreError::Catalog(e) => ZoneError::Catalogs(CatalogsError::from(e)).into(),
        e => ZoneError::from(e).into(),
    }
}
