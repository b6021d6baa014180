//! The zone must know which files on its targets hold good data, whenever a writer is interrupted.
//!
//! So a sector and each of its copies are recorded as open before they are written, and count only once they are sealed
//! or stored. Reports on them count only under the lease of their work. No copy is opened on a target that has another
//! one of its sector, nor in the same failure domain, unless both are swapped disks. A copy that is abandoned keeps its
//! record until its file is deleted, so that no file is left behind. Audits mark stored copies as damaged or lost.

use std::collections::BTreeMap;

use zoneward_base::ids::{CopyId, Digest, LayerId, SectorId, TargetId};
use zoneward_base::message::Text;

use super::{ApplyResult, Refusal, StateChange, StateRow, is_plain_text, leases};
use crate::commands::Command;
use crate::health::audits::{AuditResult, AuditedCopy, SILENT_MAX};
use crate::limits::{COPIES_MAX, ISSUE_LEN_MAX};
use crate::planning::work::Work;
use crate::planted::{Bug, planted};
use crate::records::system_data::{SystemForm, changes};
use crate::records::{
    CheckpointState, Copy, CopyFault, CopySilence, CopyState, LayerPart, RawSector, SectorState, Source, State,
};
use crate::sources::target_choice::copies_within;

pub fn open(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::OpenSector {
        sector,
        checkpoint,
        class_log2,
        system,
        copies_wanted,
        targets,
        assigned,
        min_priority,
        write_only,
        form,
    } = command
    else {
        return Err(Refusal::Unknown("the command"));
    };
    if change.state.sectors.contains_key(sector) {
        return Err(Refusal::Exists("the sector"));
    }
    let parent = change.state.checkpoints.get(checkpoint).ok_or(Refusal::Unknown("the checkpoint"))?;
    // System data describes a finished checkpoint. Content belongs to a running one.
    let takes_sector = if *system { parent.is_complete() } else { parent.state == CheckpointState::Running };
    if !takes_sector {
        return Err(Refusal::State("the checkpoint"));
    }
    if !(12..=36).contains(class_log2) || *copies_wanted == 0 {
        return Err(Refusal::Range("the sector's class or number of copies"));
    }
    if let Some(form) = *form {
        if !*system {
            return Err(Refusal::State("the zone metadata sector"));
        }
        changes::open(change, *sector, form, *copies_wanted)?;
    }
    let base = match *form {
        Some(SystemForm::Difference { base }) => Some(base),
        Some(SystemForm::Whole { .. }) | None => None,
    };
    let record = RawSector {
        id: *sector,
        checkpoint: *checkpoint,
        class_log2: *class_log2,
        system: *system,
        state: SectorState::Open,
        raw_id: None,
        raw_len: 0,
        tar_len: 0,
        index: (0, 0),
        seek_table: (0, 0),
        entries: 0,
        min_priority: *min_priority,
        copies_wanted: *copies_wanted,
        targets: targets.clone(),
        assigned: assigned.clone(),
        created_ms: change.now,
        staged: BTreeMap::new(),
        lease: change.lease,
        write_only: *write_only,
        base,
    };
    change.state.sectors.insert(*sector, record);
    change.rows.insert(StateRow::Sector(*sector));
    Ok(())
}

pub fn open_copy(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::OpenCopy { copy, sector, target, alias, header, header_hash, sealed_dek, relayed } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    if change.state.copies.contains_key(copy) {
        return Err(Refusal::Exists("the copy"));
    }
    let raw = change.state.sectors.get(sector).ok_or(Refusal::Unknown("the sector"))?;
    // The first copy of a sector belongs to the node that packs it, a further one to the node that holds the copying
    // work.
    let epoch = if raw.is_sealed() {
        change.state.lease_of(&Work::Copy { sector: *sector, target: *target }).map(|lease| lease.epoch)
    } else {
        raw.lease
    };
    leases::held(change, epoch)?;
    if !change.state.targets.contains_key(target) {
        return Err(Refusal::Unknown("the target"));
    }
    place_free(change, *sector, *target, None)?;
    let stored_id = crate::commands::apply::sources::write_only::may_open(change, command)?;
    let new = Copy::new(*copy, *sector, (*target, *alias), (header.clone(), *header_hash));
    let record = Copy {
        sealed_dek: sealed_dek.clone(),
        stored_id,
        relayed: *relayed,
        opened_ms: change.now,
        lease: change.lease,
        ..new
    };
    change.state.copies.insert(*copy, record);
    change.rows.insert(StateRow::Copy(*copy));
    Ok(())
}

/// Refuses a copy of a sector on a target if another copy, except `own`, has that target or its failure domain.
pub(super) fn place_free(
    change: &StateChange<'_>,
    sector: SectorId,
    target: TargetId,
    own: Option<CopyId>,
) -> ApplyResult {
    for other in change.state.copies.of(sector) {
        let counts = holds_space(other.state) && change.state.stays(other) && Some(other.id) != own;
        if counts && change.state.exclude_each_other(other.target, target) {
            return Err(Refusal::SameTarget);
        }
    }
    Ok(())
}

pub(super) fn is_sealed(state: &State, sector: SectorId) -> bool {
    state.sectors.get(&sector).is_some_and(RawSector::is_sealed)
}

/// True if a copy in this state occupies its target.
fn holds_space(state: CopyState) -> bool {
    matches!(state, CopyState::Open | CopyState::Stored)
}

/// Records that a sector and its first copy are complete, and adds its catalog parts to their layers.
pub fn seal(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::SealSector {
        sector,
        raw_id,
        raw_len,
        tar_len,
        index,
        seek_table,
        entries,
        parts,
        refs,
        copy,
        stored_len,
        stored_id,
    } = command
    else {
        return Err(Refusal::Unknown("the command"));
    };
    let raw = change.state.sectors.get(sector).ok_or(Refusal::Unknown("the sector"))?;
    let first_copy = change.state.copies.get(copy).ok_or(Refusal::Unknown("the copy"))?;
    if raw.state != SectorState::Open || first_copy.state != CopyState::Open {
        return Err(Refusal::State("the sector"));
    }
    if first_copy.sector != *sector {
        return Err(Refusal::Differs("the copy's sector"));
    }
    leases::held(change, raw.lease)?;
    if *raw_len > 1 << raw.class_log2 {
        return Err(Refusal::Range("the sector's length"));
    }
    parts_fit(change, raw, *tar_len, parts)?;
    let has_part = |layer: &LayerId| parts.iter().any(|(of, _)| of == layer);
    if !refs.keys().all(has_part) {
        return Err(Refusal::Differs("a layer's content"));
    }
    let is_known = |id: &SectorId| *id == *sector || is_sealed(change.state, *id);
    if !refs.values().flatten().all(is_known) {
        return Err(Refusal::Unknown("a sector that holds content"));
    }
    for (layer, part) in parts {
        if let Some(record) = change.state.layers.get_mut(layer) {
            record.parts.push(*part);
            if let Some(all) = &mut record.refs
                && let Some(more) = refs.get(layer)
            {
                all.extend(more.iter().copied().filter(|id| id != sector));
            }
            change.rows.insert(StateRow::Layer(*layer));
        }
    }
    if let Some(raw) = change.state.sectors.get_mut(sector) {
        raw.state = SectorState::Sealed;
        raw.raw_id = Some(*raw_id);
        raw.raw_len = *raw_len;
        raw.tar_len = *tar_len;
        raw.index = *index;
        raw.seek_table = *seek_table;
        raw.entries = *entries;
        raw.lease = None;
    }
    change.rows.insert(StateRow::Sector(*sector));
    changes::count_sent(change, *sector);
    set_stored(change, *copy, *stored_len, *stored_id);
    Ok(())
}

/// Checks that the parts continue their layers without a gap, are in this sector, and belong to its checkpoint.
fn parts_fit(
    change: &StateChange<'_>,
    sector: &RawSector,
    tar_len: u64,
    parts: &[(LayerId, LayerPart)],
) -> ApplyResult {
    let mut next_numbers: BTreeMap<LayerId, usize> = BTreeMap::new();
    for (id, part) in parts {
        let layer = change.state.layers.get(id).ok_or(Refusal::Unknown("a layer"))?;
        let next_number = next_numbers.entry(*id).or_insert(layer.parts.len());
        let belongs_here = part.sector == sector.id && layer.checkpoint == sector.checkpoint;
        if !belongs_here || usize::try_from(part.part) != Ok(*next_number) {
            return Err(Refusal::Differs("a part of a layer"));
        }
        let end = part.offset.checked_add(part.length).ok_or(Refusal::Range("a part of a layer"))?;
        if end > tar_len {
            return Err(Refusal::Range("a part of a layer"));
        }
        *next_number += 1;
    }
    Ok(())
}

fn set_stored(change: &mut StateChange<'_>, copy: CopyId, stored_len: u64, stored_id: Option<Digest>) {
    if let Some(record) = change.state.copies.get_mut(&copy) {
        record.state = CopyState::Stored;
        record.stored_len = stored_len;
        record.stored_id = stored_id;
        record.stored_ms = change.now;
        record.lease = None;
        change.rows.insert(StateRow::Copy(copy));
    }
}

pub fn store_copy(
    change: &mut StateChange<'_>,
    copy: CopyId,
    stored_len: u64,
    stored_id: Option<Digest>,
) -> ApplyResult {
    let record = change.state.copies.get(&copy).ok_or(Refusal::Unknown("the copy"))?;
    let has_sealed_sector = is_sealed(change.state, record.sector) || planted(Bug::CopyBeforeSeal);
    if record.state != CopyState::Open || !has_sealed_sector {
        return Err(Refusal::State("the copy"));
    }
    // A relayed copy has the same bytes as the copy that it came from.
    if record.relayed.is_some() && record.stored_id != stored_id {
        return Err(Refusal::Differs("the stored bytes of the copy"));
    }
    leases::held(change, record.lease)?;
    set_stored(change, copy, stored_len, stored_id);
    Ok(())
}

/// The copies of a sector that are not abandoned yet. Each may have left a file on its target.
pub(super) fn copies_in_use(state: &State, sector: SectorId) -> Vec<CopyId> {
    state.copies.of(sector).filter(|copy| copy.state != CopyState::Abandoned).map(|copy| copy.id).collect()
}

/// Removes a sector. The records of its copies stay until their files are deleted.
pub(super) fn give_up(change: &mut StateChange<'_>, sector: SectorId) {
    for copy in copies_in_use(change.state, sector) {
        if let Some(record) = change.state.copies.get_mut(&copy) {
            record.state = CopyState::Abandoned;
            record.lease = None;
            // Nobody opens this copy any more.
            record.sealed_dek.clear();
            change.rows.insert(StateRow::Copy(copy));
        }
    }
    change.state.sectors.remove(&sector);
    change.rows.insert(StateRow::Sector(sector));
}

pub fn abandon(change: &mut StateChange<'_>, sector: SectorId) -> ApplyResult {
    let raw = change.state.sectors.get(&sector).ok_or(Refusal::Unknown("the sector"))?;
    if raw.is_sealed() {
        return Err(Refusal::State("the sector"));
    }
    leases::held(change, raw.lease)?;
    give_up(change, sector);
    Ok(())
}

/// Abandons an open copy. For a copy that is abandoned already, it reports that the file is deleted.
pub fn abandon_copy(change: &mut StateChange<'_>, copy: CopyId) -> ApplyResult {
    let lease = change.state.copies.get(&copy).ok_or(Refusal::Unknown("the copy"))?.lease;
    if lease.is_some() {
        leases::held(change, lease)?;
    }
    let record = change.state.copies.get_mut(&copy).ok_or(Refusal::Unknown("the copy"))?;
    match record.state {
        CopyState::Open => {
            record.state = CopyState::Abandoned;
            record.sealed_dek.clear();
        }
        CopyState::Abandoned => {
            super::retention::erasure::before_removal(change, &[copy]);
            change.state.copies.remove(&copy);
        }
        _ => return Err(Refusal::State("the copy")),
    }
    change.rows.insert(StateRow::Copy(copy));
    Ok(())
}

/// Removes the records of copies whose files are deleted. Refused unless each is abandoned, or has left already.
pub fn removed_copies(change: &mut StateChange<'_>, copies: &[CopyId]) -> ApplyResult {
    for copy in copies.iter().filter_map(|id| change.state.copies.get(id)) {
        if copy.state != CopyState::Abandoned {
            return Err(Refusal::State("the copy"));
        }
        if copy.lease.is_some() {
            leases::held(change, copy.lease)?;
        }
    }
    super::retention::erasure::before_removal(change, copies);
    for copy in copies {
        if change.state.copies.remove(copy).is_some() {
            change.rows.insert(StateRow::Copy(*copy));
        }
    }
    Ok(())
}

pub fn staged(change: &mut StateChange<'_>, sector: SectorId, copy: CopyId) -> ApplyResult {
    leases::held(change, change.state.lease_of(&Work::Stage { sector }).map(|lease| lease.epoch))?;
    let record = change.state.copies.get(&copy).ok_or(Refusal::Unknown("the copy"))?;
    if record.sector != sector || !record.is_stored() {
        return Err(Refusal::State("the copy"));
    }
    let node = change.node;
    let raw = change.state.sectors.get_mut(&sector).ok_or(Refusal::Unknown("the sector"))?;
    raw.staged.insert(node, copy);
    change.rows.insert(StateRow::Sector(sector));
    Ok(())
}

pub fn unstaged(change: &mut StateChange<'_>, sector: SectorId) -> ApplyResult {
    let node = change.node;
    let raw = change.state.sectors.get_mut(&sector).ok_or(Refusal::Unknown("the sector"))?;
    if raw.staged.remove(&node).is_some() {
        change.rows.insert(StateRow::Sector(sector));
    }
    Ok(())
}

/// Marks a finished copy as damaged or lost, or as stored again.
pub fn mark(change: &mut StateChange<'_>, copy: CopyId, state: CopyState) -> ApplyResult {
    let record = change.state.copies.get(&copy).ok_or(Refusal::Unknown("the copy"))?;
    let allowed = matches!(state, CopyState::Stored | CopyState::Damaged | CopyState::Lost);
    if record.is_open() || !allowed {
        return Err(Refusal::State("the copy"));
    }
    // It was lost or damaged when the zone deleted its key. No audit could verify it, and no copy be relayed from it.
    if state == CopyState::Stored && record.is_unverifiable() {
        return Err(Refusal::State("the copy"));
    }
    // Another copy may have taken its place since this one was abandoned as lost.
    if state == CopyState::Stored {
        place_free(change, record.sector, record.target, Some(copy))?;
    }
    if let Some(record) = change.state.copies.get_mut(&copy) {
        record.state = state;
        if state == CopyState::Stored {
            record.silent = None;
            record.trouble = None;
        } else if record.trouble.is_none() {
            let trouble = match state {
                CopyState::Damaged => "wrong bytes were read: it is damaged",
                _ => "its target does not list it",
            };
            // Nodes of the previous release store the same plain text.
            record.trouble = Some(CopyFault::Other(Text::plain(trouble)));
        }
        change.rows.insert(StateRow::Copy(copy));
    }
    Ok(())
}

pub fn raise_copies(change: &mut StateChange<'_>, sectors: &[SectorId], copies: u8) -> ApplyResult {
    if copies > COPIES_MAX {
        return Err(Refusal::Range("the number of copies"));
    }
    for id in sectors {
        if let Some(sector) = change.state.sectors.get_mut(id)
            && sector.copies_wanted < copies
        {
            sector.copies_wanted = copies;
            change.rows.insert(StateRow::Sector(*id));
        }
    }
    Ok(())
}

/// Gives a source's new choice of targets to its older sectors. The plan then makes the copies that they lack there.
pub(super) fn follow_choice(change: &mut StateChange<'_>, source: &Source) {
    let wanted = change.state.copies_wanted(source);
    for id in change.state.following_choice(source) {
        if let Some(sector) = change.state.sectors.get_mut(&id) {
            sector.targets.clone_from(&source.targets);
            sector.copies_wanted = copies_within(&sector.targets, sector.copies_wanted.max(wanted));
            change.rows.insert(StateRow::Sector(id));
        }
    }
}

/// Records the results of an audit. A result for a copy that is no longer stored is ignored.
pub fn audited(change: &mut StateChange<'_>, results: &[AuditedCopy]) -> ApplyResult {
    for result in results {
        let target = change.state.copies.get(&result.copy).ok_or(Refusal::Unknown("the copy"))?.target;
        let work = Work::Audit { target, copy: result.copy };
        leases::held(change, change.state.lease_of(&work).map(|lease| lease.epoch))?;
        let is_valid = match &result.found {
            AuditResult::Whole { .. } | AuditResult::Gone { why: CopyFault::Archived } => true,
            AuditResult::Misproved { why }
            | AuditResult::Wrong { why }
            | AuditResult::Gone { why: CopyFault::Other(why) }
            | AuditResult::Silent { why } => is_plain_text(why.english(), ISSUE_LEN_MAX),
        };
        if !is_valid {
            return Err(Refusal::Range("the description of a copy's problem"));
        }
    }
    let silence_ms = u64::from(change.state.policy.audits.silence_s) * 1000;
    for result in results {
        if let Some(copy) = change.state.copies.get_mut(&result.copy)
            && copy.is_stored()
        {
            record_audit(copy, &result.found, change.now, silence_ms);
            change.rows.insert(StateRow::Copy(result.copy));
        }
    }
    Ok(())
}

/// A copy that does not answer counts as lost after [`SILENT_MAX`] tries that span at least `silence_ms`.
fn record_audit(copy: &mut Copy, found: &AuditResult, now_ms: u64, silence_ms: u64) {
    match found {
        AuditResult::Whole { all } => {
            copy.verified_ms = Some(now_ms);
            copy.audited_ms = Some(now_ms);
            if *all {
                copy.read_ms = Some(now_ms);
            }
            copy.silent = None;
            copy.trouble = None;
        }
        AuditResult::Misproved { why } => {
            copy.verified_ms = Some(now_ms);
            copy.audited_ms = Some(now_ms);
            copy.read_ms = Some(now_ms);
            copy.silent = None;
            copy.trouble = Some(why.clone().into());
        }
        AuditResult::Wrong { why } => {
            copy.state = CopyState::Damaged;
            copy.trouble = Some(why.clone().into());
        }
        AuditResult::Gone { why } => {
            copy.state = CopyState::Lost;
            copy.trouble = Some(why.clone());
        }
        AuditResult::Silent { why } => {
            let before = copy.silent.unwrap_or(CopySilence { tries: 0, first_ms: now_ms, last_ms: now_ms });
            let silent = CopySilence { tries: before.tries.saturating_add(1), last_ms: now_ms, ..before };
            copy.silent = Some(silent);
            copy.trouble = Some(why.clone().into());
            if silent.tries >= SILENT_MAX && now_ms.saturating_sub(silent.first_ms) >= silence_ms {
                copy.state = CopyState::Lost;
            }
        }
    }
}

pub fn verified(change: &mut StateChange<'_>, copies: &[CopyId], read: bool, sampled: bool) -> ApplyResult {
    for copy in copies {
        if let Some(record) = change.state.copies.get_mut(copy)
            && !record.is_open()
        {
            record.verified_ms = Some(change.now);
            if read {
                record.read_ms = Some(change.now);
            }
            if read || sampled {
                record.audited_ms = Some(change.now);
                record.silent = None;
            }
            change.rows.insert(StateRow::Copy(*copy));
        }
    }
    Ok(())
}
