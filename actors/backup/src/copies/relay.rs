//! Copies a sector that the zone has no key to, and so cannot re-encrypt: the stored bytes go to another target
//! unchanged.
//!
//! Each piece is verified against its hash before it is sent, so damage never spreads. Any node can resume an
//! interrupted copy, but only from a copy with the same bytes. If the copy that is read proves damaged, it is marked,
//! and the next one is tried.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{Copy as BackupCopy, CopyState};
use zoneward_sectors::format::header::Header;
use zoneward_sectors::format::sector_writer::SectorOut;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_targets::BeginOptions;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::copies::copy_sector::{CopyProgress, UnfinishedCopyPolicy};
use crate::copies::keyless::{CopyReadProgress, SealedCopy};
use crate::copies::new_copy::TargetOut;

/// Makes or resumes a copy of a sector on `target`, with the same bytes as a stored copy. Returns the bytes sent.
pub(crate) fn relay_sector(
    zone: &mut Zone,
    sector: SectorId,
    target: TargetId,
    progress: &CopyProgress,
    unfinished: UnfinishedCopyPolicy,
) -> Result<u64, ZoneError> {
    let mut tried = BTreeSet::new();
    let mut why = Vec::new();
    let mut damage = false;
    let mut owner_only = false;
    while let Some(from) = next_source(zone, sector, target, &tried) {
        tried.insert(from.id);
        match relay_from(zone, &from, target, progress, unfinished) {
            Err(ZoneError::Read(e)) => {
                let name = zone.state().targets.get(&from.target).map_or("", |t| &t.name);
                why.push(t!("copy {} on target {name}: {}", from.id, chain(&e)));
                damage |= e.is_damage();
                owner_only |= e.is_owner_only();
                let is_stored = zone.state().copies.get(&from.id).is_some_and(BackupCopy::is_stored);
                if e.is_damage() && is_stored {
                    zone.propose(Command::MarkCopy { copy: from.id, state: CopyState::Damaged })?;
                }
            }
            done => return done,
        }
    }
    if why.is_empty() {
        why.push(t!("it has no stored copy, or none whose stored content is known"));
    }
    let why = t!("cannot relay sector {sector}: {}", Text::join(why.iter(), "; "));
    Err(NoReadableCopy { why, damage, owner_only }.into())
}

fn begun(zone: &Zone, sector: SectorId, target: TargetId) -> Option<BackupCopy> {
    let open = |c: &&BackupCopy| c.target == target && c.state == CopyState::Open;
    zone.state().copies.of(sector).find(open).cloned()
}

/// The next copy to read. One with the same bytes as the unfinished copy is best, and then one in a local directory.
fn next_source(zone: &Zone, sector: SectorId, target: TargetId, tried: &BTreeSet<CopyId>) -> Option<BackupCopy> {
    let state = zone.state();
    let begun_header = begun(zone, sector, target).map(|copy| copy.header_hash);
    let cost = |copy: &&BackupCopy| {
        let can_resume = begun_header == Some(copy.header_hash);
        let is_local = state.targets.get(&copy.target).is_some_and(|known| known.url.starts_with("file:"));
        (!can_resume, !is_local, copy.id)
    };
    let verifiable = state.copies.of(sector).filter(|copy| copy.is_stored() && copy.stored_id.is_some());
    verifiable.filter(|copy| !tried.contains(&copy.id)).min_by_key(cost).cloned()
}

fn relay_from(
    zone: &mut Zone,
    from: &BackupCopy,
    target: TargetId,
    progress: &CopyProgress,
    unfinished: UnfinishedCopyPolicy,
) -> Result<u64, ZoneError> {
    let opener = zone.opener();
    let mut sealed = SealedCopy::of(&opener, from)?;
    let len = sealed.layout().file_len();
    progress.total.store(len, Ordering::Relaxed);
    progress.done.store(0, Ordering::Relaxed);
    let home = zone.home.clone();
    if !sealed.with_table(&home, &CopyReadProgress { done: None, stop: Some(&progress.stop) })? {
        return Err(ZoneError::Interrupted);
    }
    let (copy, out, held) = open_on(zone, from, target)?;
    let sent = match send(&sealed, &out, held, progress) {
        Ok(sent) => sent,
        Err(e) => {
            unfinished.apply(zone, copy, &out, &e)?;
            return Err(e);
        }
    };
    fsx::point("relay-seal:before");
    out.seal(len)?;
    fsx::point("relay-seal:after");
    zone.propose(Command::StoreCopy { copy, stored_len: len, stored_id: from.stored_id })?;
    fsx::point("relay-recorded:after");
    Ok(sent)
}

/// Opens the copy that is to be written. Also returns how many of its bytes the target has already.
fn open_on(
    zone: &mut Zone,
    from: &BackupCopy,
    target: TargetId,
) -> Result<(CopyId, std::sync::Arc<TargetOut>, u64), ZoneError> {
    let bad = || ZoneError::State { what: "the header of a copy" };
    let used = STANDARD.decode(&from.header).map_err(|_| bad())?;
    if Header::from_used(&used).map_err(|_| bad())?.hash() != from.header_hash {
        return Err(bad());
    }
    let mut known = begun(zone, from.sector, target);
    if let Some(other) = &known
        && other.header_hash != from.header_hash
    {
        // It was begun with other bytes, and no copy with those can be read any more.
        zone.propose(Command::AbandonCopy { copy: other.id })?;
        known = None;
    }
    let (copy, alias) = match &known {
        Some(known) => (known.id, known.alias),
        None => {
            let copy = CopyId::random();
            let alias = zone.keys().alias(target);
            fsx::point("open-relay:before");
            zone.propose(Command::OpenCopy {
                copy,
                sector: from.sector,
                target,
                alias,
                header: from.header.clone(),
                header_hash: from.header_hash,
                sealed_dek: String::new(),
                relayed: Some(from.named()),
            })?;
            fsx::point("open-relay:after");
            (copy, alias)
        }
    };
    let opened = zone.target(target).ok_or_else(|| ZoneError::NoTarget(t!("it is unreachable")))?;
    let incoming = opened.begin(alias, copy, BeginOptions { epoch: zone.epoch(), ..BeginOptions::default() })?;
    // A target that cannot resume gets the same bytes again.
    let held = if known.is_some() && opened.capabilities().resume { incoming.offset() } else { 0 };
    Ok((copy, TargetOut::new(incoming, None), held))
}

/// Sends the pieces that the target lacks, in order. `SealedCopy::read` verifies each one first.
fn send(sealed: &SealedCopy, out: &TargetOut, held: u64, progress: &CopyProgress) -> Result<u64, ZoneError> {
    let layout = sealed.layout();
    // Complete pieces only: a partial one is resent.
    let first = (0..layout.pieces()).find(|k| layout.piece(*k).end > held).unwrap_or(layout.pieces());
    let from = layout.piece(first).start;
    progress.begin_at(from);
    let mut buf = Vec::new();
    let _ahead = sealed.announce(first..layout.pieces());
    for piece in first..layout.pieces() {
        if progress.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        sealed.read(piece, &mut buf)?;
        fsx::point("relay-piece:before");
        let written = out.write_at(layout.piece(piece).start, &buf);
        written.map_err(|e| ZoneError::Write(e.into()))?;
        progress.count_sent(buf.len());
    }
    Ok(layout.file_len() - from)
}
