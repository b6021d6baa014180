//! The first phase of a rollback, and the only one that needs the targets. It restores the checkpoint into the folder
//! `new` beside the current files, and reads it back to verify it.
//!
//! The current files are not touched, so a failure here costs nothing. A single entry that fails stops the rollback:
//! the swap must never replace a complete tree with an incomplete one.

use std::os::fd::AsFd;

use rustix::fs::{Mode, open, openat};
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::restore::{RestoreError, RestoreProgress, RestoreReport, RestoreSettings};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;

use super::intent_log::{RollbackLog, Swap};
use super::locations::SourceLocations;
use super::swap::{LIST, NEW, OLD, failed, make_dir, names};
use super::{RollbackError, plan};
use crate::pipeline::{ChunkRequest, Destination, ForeignParts, Safeguards};
use crate::planning::filter::WantedEntries;
use crate::safeguards::torn::TornFiles;
use crate::{HeldSource, OwnerMapping, sources_of};

/// Stages all sources of a rollback. The files of an earlier run are compared, and not restored again.
pub(super) fn stage(
    zone: &Zone,
    intent_log: &RollbackLog,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RestoreReport, RollbackError> {
    let held = sources_of(zone, intent_log.checkpoint);
    let places = SourceLocations::new(zone, intent_log.checkpoint)?;
    let sources = Vec::from_iter(intent_log.swaps.iter().map(|swap| swap.source));
    let mapping = places.owner_mapping(&sources);
    let mut total = RestoreReport::default();
    for swap in &intent_log.swaps {
        let held = held.iter().find(|held| held.source == swap.source);
        let held = held.ok_or(RollbackError::NoCheckpoint(intent_log.seq))?;
        total.add(&stage_source(&places, swap, held, mapping, threads, progress)?);
        if total.failed_count > 0 {
            return Err(RollbackError::Incomplete(Box::new(total)));
        }
    }
    Ok(total)
}

fn stage_source(
    places: &SourceLocations<'_>,
    swap: &Swap,
    held: &HeldSource,
    mapping: OwnerMapping,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RestoreReport, RollbackError> {
    let dir = swap.dir.path();
    let kept = swap.kept();
    let place = open(&dir, LIST, Mode::empty()).map_err(failed("open", &dir))?;
    make_dir(place.as_fd(), swap.folder.as_str()).map_err(failed("make", &kept))?;
    let folder = openat(&place, swap.folder.as_str(), LIST, Mode::empty()).map_err(failed("open", &kept))?;
    for name in [OLD, NEW] {
        make_dir(folder.as_fd(), name).map_err(failed("make", &kept))?;
    }
    let new = openat(&folder, NEW, LIST, Mode::empty()).map_err(failed("open", &kept))?;
    let fresh = names(new.as_fd()).map_err(failed("list", &kept))?.is_empty();
    let fingerprint_key = *places.zone.keys().fingerprint_key();
    let settings = RestoreSettings { threads, verify: true, fresh, fingerprint_key };
    let opener = places.zone.opener();
    let wanted = |path: &[u8]| plan::goes_along(swap, path);
    let entries = places.region(&opener, held, wanted)?.map(|reported| reported.map(|reported| reported.entry));
    // Ancestors do not exist yet, and are restored as they were.
    let entries = WantedEntries::new(entries, |path, _| wanted(path)).map(|wish| wish.map(|wish| wish.entry.into()));
    // A source's directory stays, and gets its attributes after the swap.
    let stays = |wish: &ChunkRequest| swap.only.is_none() && matches!(wish, Ok(wish) if wish.entry.path.is_empty());
    let top = swap.only.as_ref().map_or(&[][..], |name| &name.0);
    let within = places.within(held);
    let safeguards = Safeguards {
        foreign: ForeignParts::all_if(places.is_foreign(held.source)?, &held.path),
        fetched: Vec::new(),
        owners: Some(places.owners(&opener, held, mapping)),
        // The files stay below their own parent folders.
        closed_parents: None,
        torn: TornFiles::with_intact_versions((places.zone, &opener), places.checkpoint, Vec::new(), within, top),
    };
    let to = Destination { root: &ExtractRoot::at(new).with_older(place), top, settings, has: &|_| false };
    let mut report =
        safeguards.restore(entries.filter(|wish| !stays(wish)), to, &opener, progress).map_err(of_restore)?;
    report.bad_copies = opener.take_reported();
    Ok(report)
}

fn of_restore(e: RestoreError) -> RollbackError {
    match e {
        RestoreError::Catalog(e) => ZoneError::Catalogs(CatalogsError::from(e)).into(),
        e => ZoneError::from(e).into(),
    }
}
