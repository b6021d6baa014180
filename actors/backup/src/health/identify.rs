//! Once the zone has forgotten a copy's key, it can verify and relay that copy only by its *stored id*: a hash of its
//! stored bytes. Some copies were stored without one. This module reads them while the key is still there, and records
//! their ids.
//!
//! The id is taken from the very bytes that were verified, so it never vouches for damage.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::health::audits::{AuditResult, holds_up_keys};
use zoneward_model::records::{Copy as BackupCopy, CopyState};
use zoneward_sectors::format::encryption::{PieceHash, stored_id};
use zoneward_sectors::format::sector_reader::{SEGMENTS_AHEAD, SectorReadError};
use zoneward_sectors::format::sector_writer::first_piece;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;

use super::audit::{judge_failure, spare_if_last};
use crate::copies::copy_sector::CopyProgress;
use crate::copies::keyless::keep;

pub(super) fn is_due(zone: &Zone, copy: &BackupCopy) -> bool {
    holds_up_keys(zone.state(), copy) && zone.target(copy.target).is_some()
}

#[derive(Debug, Default)]
pub struct UnidentifiedCopies {
    /// Targets that could not be read, with the reason. Each is tried once.
    pub away: BTreeMap<TargetId, Text>,
    /// Copies that are damaged or gone: their targets, and what is wrong.
    pub bad: Vec<(TargetId, Text)>,
}

/// Identifies all copies that await their ids. Bad ones are marked, so that they are rebuilt.
pub fn identify_all(zone: &mut Zone, progress: &CopyProgress) -> Result<UnidentifiedCopies, ZoneError> {
    let state = zone.state();
    let all: Vec<BackupCopy> = state.copies.values().filter(|c| holds_up_keys(state, c)).cloned().collect();
    let away = zone.unreachable().iter().filter(|u| all.iter().any(|c| c.target == u.target));
    let mut left = UnidentifiedCopies { away: away.map(|u| (u.target, chain(&u.error))).collect(), bad: Vec::new() };
    let opener = zone.opener();
    let due: Vec<_> = all.into_iter().filter(|c| is_due(zone, c)).collect();
    progress.total.store(due.iter().map(|c| c.stored_len).sum(), Ordering::Relaxed);
    for copy in due {
        if left.away.contains_key(&copy.target) {
            continue;
        }
        if let Err(e) = read_and_record(zone, &opener, &copy, progress)? {
            note_failure(zone, &copy, &e, progress, &mut left)?;
        }
    }
    Ok(left)
}

/// Adds an unreadable copy to `left`, and reports it to the zone if it is archived, damaged or gone.
fn note_failure(
    zone: &mut Zone,
    copy: &BackupCopy,
    e: &SectorReadError,
    progress: &CopyProgress,
    left: &mut UnidentifiedCopies,
) -> Result<(), ZoneError> {
    if zoneward_zone::storage::archived::is_cause(e) {
        zoneward_zone::storage::archived::mark(zone, copy.id)?;
        left.bad.push((copy.target, chain(e)));
        return Ok(());
    }
    match judge_failure(zone, copy, e) {
        Some(found @ AuditResult::Wrong { .. }) => {
            // A sector's last copies may together have all its data. Then this one still counts.
            let verdict = spare_if_last(zone, copy, found, &progress.stop).ok_or(ZoneError::Interrupted)?;
            if matches!(verdict, AuditResult::Wrong { .. }) {
                unless_overtaken(zone.propose(Command::MarkCopy { copy: copy.id, state: CopyState::Damaged }))?;
            }
            left.bad.push((copy.target, chain(e)));
        }
        Some(AuditResult::Gone { why }) => {
            unless_overtaken(zone.propose(Command::MarkCopy { copy: copy.id, state: CopyState::Lost }))?;
            left.bad.push((copy.target, why.into()));
        }
        _ => {
            left.away.insert(copy.target, chain(e));
        }
    }
    Ok(())
}

/// Identifies one copy instead of auditing it, and returns an audit's result.
pub(super) fn identify(
    zone: &mut Zone,
    opener: &SectorOpener,
    copy: &BackupCopy,
    progress: &CopyProgress,
) -> Result<Option<AuditResult>, ZoneError> {
    progress.total.fetch_add(copy.stored_len, Ordering::Relaxed);
    match read_and_record(zone, opener, copy, progress)? {
        Ok(()) => Ok(Some(AuditResult::Whole { all: true })),
        Err(e) => Ok(judge_failure(zone, copy, &e)),
    }
}

/// The inner error is the copy's or its target's.
fn read_and_record(
    zone: &mut Zone,
    opener: &SectorOpener,
    copy: &BackupCopy,
    progress: &CopyProgress,
) -> Result<Result<(), SectorReadError>, ZoneError> {
    let pieces = match pieces_of(opener, copy, progress) {
        Ok(pieces) => pieces.ok_or(ZoneError::Interrupted)?,
        // A missing key is this zone's own problem, and says nothing about the copy.
        Err(e @ SectorReadError::Key) => return Err(e.into()),
        Err(e) => return Ok(Err(e)),
    };
    unless_overtaken(zone.propose(Command::IdentifyCopy { copy: copy.id, stored_id: stored_id(&pieces) }))?;
    keep(&zone.home, &pieces);
    Ok(Ok(()))
}

/// Ignores a refusal: a copy may be pruned or replaced while it is read.
fn unless_overtaken<T>(proposed: Result<T, ZoneError>) -> Result<(), ZoneError> {
    match proposed {
        Err(e) if !e.is_refusal() => Err(e),
        _ => Ok(()),
    }
}

/// The hashes of a copy's pieces, each taken from the very bytes that were verified. `None`: it was stopped.
fn pieces_of(
    opener: &SectorOpener,
    copy: &BackupCopy,
    progress: &CopyProgress,
) -> Result<Option<Vec<PieceHash>>, SectorReadError> {
    let (header, opened) = opener.copy(copy)?;
    let reader = opened.comparing(opener.fingerprint_key())?;
    let layout = opened.layout();
    if layout.file_len() != copy.stored_len {
        return Err(SectorReadError::Length(layout.file_len()));
    }
    let mut pieces = vec![first_piece(&header)];
    let mut sealed = Vec::new();
    let mut plain = Vec::new();
    let ahead = reader.announce(0..layout.segments(), SEGMENTS_AHEAD);
    for i in 0..layout.segments() {
        if progress.stop.load(Ordering::Relaxed) {
            return Ok(None);
        }
        plain.resize(layout.segment_len(i), 0);
        reader.read_segment(i, &mut sealed, &mut plain)?;
        pieces.push(blake3::hash(&sealed).into());
        progress.done.fetch_add(sealed.len() as u64, Ordering::Relaxed);
    }
    drop(ahead);
    pieces.push(reader.last_piece()?);
    Ok(Some(pieces))
}
