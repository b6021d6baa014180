//! Reads a copy that was stored without a stored id, and records one. The zone needs it to verify and relay the copy
//! after it has forgotten its key.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use zoneward_consensus::audits::Found;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Copy as BackupCopy, CopyState};
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::sector_reader::{SEGMENTS_AHEAD, SectorReadError};
use zoneward_sectors::sector_writer::first_piece;
use zoneward_sectors::stream::{Piece, stored_id};

use super::audit::{judge, weigh};
use crate::copies::copy_sector::CopyProgress;
use crate::copies::keyless::keep;
use crate::zone::Zone;
use crate::zone::copy_reader::Opener;
use crate::zone::errors::ZoneError;

/// Whether a copy awaits its id, and this node can give it one.
pub(super) fn is_due(zone: &Zone, copy: &BackupCopy) -> bool {
    zone.state().spares_hashes() && zone.state().awaits_id(copy) && zone.target(copy.target).is_some()
}

/// Identifies each copy that is due. One that turns out damaged or gone is marked, so that it is made anew. Answers the
/// targets that failed, with the reason; they are not asked twice.
pub fn identify_all(zone: &mut Zone, progress: &CopyProgress) -> Result<BTreeMap<TargetId, String>, ZoneError> {
    let due: Vec<BackupCopy> = zone.state().copies.values().filter(|c| is_due(zone, c)).cloned().collect();
    let (opener, mut failed) = (zone.opener(), BTreeMap::new());
    let total = due.iter().map(|c| c.stored_len).sum();
    progress.total.store(total, Ordering::Relaxed);
    for copy in due {
        if failed.contains_key(&copy.target) {
            continue;
        }
        let Some(found) = read_and_record(zone, &opener, &copy, progress)? else { continue };
        let state = match weigh(zone, &copy, found, &progress.stop).ok_or(ZoneError::Interrupted)? {
            Found::Whole { .. } | Found::Misproved { .. } => continue,
            Found::Wrong { .. } => CopyState::Damaged,
            Found::Gone { .. } => CopyState::Lost,
            Found::Silent { why } => {
                failed.insert(copy.target, why);
                continue;
            }
        };
        unless_overtaken(zone.propose(Command::MarkCopy { copy: copy.id, state }))?;
    }
    Ok(failed)
}

/// Identifies one copy in place of its audit, and answers as that would.
pub(super) fn identify(
    zone: &mut Zone,
    opener: &Opener,
    copy: &BackupCopy,
    progress: &CopyProgress,
) -> Result<Option<Found>, ZoneError> {
    progress.total.fetch_add(copy.stored_len, Ordering::Relaxed);
    read_and_record(zone, opener, copy, progress)
}

fn read_and_record(
    zone: &mut Zone,
    opener: &Opener,
    copy: &BackupCopy,
    progress: &CopyProgress,
) -> Result<Option<Found>, ZoneError> {
    let pieces = match pieces_of(opener, copy, progress) {
        Ok(pieces) => pieces.ok_or(ZoneError::Interrupted)?,
        // That is this zone's own trouble.
        Err(e @ SectorReadError::Key) => return Err(e.into()),
        Err(e) => return Ok(judge(zone, copy, &e)),
    };
    unless_overtaken(zone.propose(Command::IdentifyCopy { copy: copy.id, stored_id: stored_id(&pieces) }))?;
    keep(&zone.home, &pieces);
    Ok(Some(Found::Whole { all: true }))
}

/// A copy may be pruned or replaced while it is read.
fn unless_overtaken<T>(proposed: Result<T, ZoneError>) -> Result<(), ZoneError> {
    match proposed {
        Err(e) if !e.is_refusal() => Err(e),
        _ => Ok(()),
    }
}

/// The hashes of a copy's pieces, each taken from the very bytes that were verified. `None`: it was stopped.
fn pieces_of(opener: &Opener, copy: &BackupCopy, p: &CopyProgress) -> Result<Option<Vec<Piece>>, SectorReadError> {
    let (header, reader) = opener.copy(copy)?;
    let (reader, layout) = (reader.comparing(opener.fingerprint_key())?, reader.layout());
    if layout.file_len() != copy.stored_len {
        return Err(SectorReadError::Length(layout.file_len()));
    }
    let (mut pieces, mut sealed, mut plain) = (vec![first_piece(&header)], Vec::new(), Vec::new());
    let ahead = reader.announce(0..layout.segments(), SEGMENTS_AHEAD);
    for i in 0..layout.segments() {
        if p.stop.load(Ordering::Relaxed) {
            return Ok(None);
        }
        plain.resize(layout.segment_len(i), 0);
        reader.read_segment(i, &mut sealed, &mut plain)?;
        pieces.push(blake3::hash(&sealed).into());
        p.done.fetch_add(sealed.len() as u64, Ordering::Relaxed);
    }
    drop(ahead);
    pieces.push(reader.last_piece()?);
    Ok(Some(pieces))
}
