//! A node that cannot reach its zone backs up outside the log ([`crate::planning::offline_backup`]). This module adds
//! such a backup to the state afterwards.
//!
//! The backup arrives in batches: its sectors first, and the checkpoint with the last one. Until then the sectors are
//! marked as awaited, so garbage collection spares them. Two nodes may send the same batch, and the second must do no
//! harm. The imported checkpoint gets the next number, but the zone may have read one of its sources later. Then a
//! synthetic checkpoint follows, so that the newest checkpoint still has the newest reading of each source.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, SectorId, SourceId};

use super::checkpoints::carried;
use super::{ApplyResult, Refusal, StateChange, StateRow, leases, parallel, sectors, sources};
use crate::commands::apply::retention::forget;
use crate::limits::{ADOPT_MAX, WARNINGS_MAX};
use crate::planning::offline_backup::import::{ImportedBackup, OfflineImportBatch};
use crate::planning::work::Work;
use crate::planted::{Bug, planted};
use crate::records::{
    Checkpoint, CheckpointKind, CheckpointState, Copy, CopyState, RawSector, Rewrite, Source, State, Task, TaskState,
};

pub fn adopt(change: &mut StateChange<'_>, parcel: &OfflineImportBatch) -> ApplyResult {
    check(change.state, parcel)?;
    // Another node may have been faster.
    let is_adopted = has_backup_of(change.state, parcel);
    if !is_adopted && let Some(backup) = &parcel.backup {
        check_backup(change.state, parcel, backup)?;
    }
    parallel::separate(change)?;
    if !is_adopted {
        put_sectors(change, parcel);
        if let Some(backup) = &parcel.backup {
            put_backup(change, backup);
        }
    }
    put_leftovers(change, &parcel.leftovers);
    for copy in &parcel.found {
        put_found(change, copy);
    }
    Ok(())
}

fn has_backup_of(state: &State, parcel: &OfflineImportBatch) -> bool {
    let Some(backup) = &parcel.backup else { return false };
    state.checkpoints.get(&backup.checkpoint.id).is_some_and(Checkpoint::is_complete)
}

/// Records files that no backup needs. Each is deleted once its target shows the head of the newest checkpoint.
fn put_leftovers(change: &mut StateChange<'_>, leftovers: &[Copy]) {
    let unneeded = Some(change.state.newest().map_or(0, |newest| newest.seq));
    for copy in leftovers {
        if !change.state.targets.contains_key(&copy.target) {
            continue;
        }
        let record =
            Copy { state: CopyState::Abandoned, sealed_dek: String::new(), lease: None, unneeded, ..copy.clone() };
        change.state.copies.insert_new(copy.id, record);
        change.rows.insert(StateRow::Copy(copy.id));
    }
}

/// Records a copy that was found on its target, unless its sector is gone or has got another copy there meanwhile.
fn put_found(change: &mut StateChange<'_>, found: &Copy) {
    let is_wanted = sectors::is_sealed(change.state, found.sector)
        && change.state.targets.contains_key(&found.target)
        && !change.state.copies.contains_key(&found.id)
        && sectors::place_free(change, found.sector, found.target, None).is_ok();
    if !is_wanted {
        return;
    }
    let new = Copy::new(found.id, found.sector, (found.target, found.alias), (found.header.clone(), found.header_hash));
    let record = Copy {
        state: CopyState::Stored,
        sealed_dek: found.sealed_dek.clone(),
        stored_len: found.stored_len,
        opened_ms: change.now,
        stored_ms: change.now,
        ..new
    };
    change.state.copies.insert(found.id, record);
    change.rows.insert(StateRow::Copy(found.id));
}

fn check(state: &State, parcel: &OfflineImportBatch) -> ApplyResult {
    if parcel.found.iter().any(Copy::is_keyless) {
        return Err(Refusal::State("the copy"));
    }
    let longest_list = parcel.sectors.len().max(parcel.leftovers.len()).max(parcel.found.len());
    // An import may store two checkpoints.
    if longest_list > ADOPT_MAX || state.next_seq.checked_add(2).is_none() {
        return Err(Refusal::Range("the size of an offline backup import"));
    }
    if parcel.sectors.iter().any(|sector| !sector.is_sealed() || sector.system || sector.copies_wanted == 0) {
        return Err(Refusal::State("the sector"));
    }
    for copy in &parcel.copies {
        let contradicts_record = match state.copies.get(&copy.id) {
            Some(known) => known.sector != copy.sector || known.target != copy.target,
            None => false,
        };
        if contradicts_record || copy.is_open() || !has_sector(parcel, copy.sector) {
            return Err(Refusal::State("the copy"));
        }
    }
    Ok(())
}

fn has_sector(parcel: &OfflineImportBatch, id: SectorId) -> bool {
    parcel.sectors.iter().any(|sector| sector.id == id)
}

fn check_backup(state: &State, parcel: &OfflineImportBatch, backup: &ImportedBackup) -> ApplyResult {
    let ImportedBackup { checkpoint, sources, former, repeat, .. } = backup;
    let read: BTreeSet<SourceId> = checkpoint.tasks.iter().map(|t| t.source).collect();
    let is_done = checkpoint.tasks.iter().all(|t| t.state == TaskState::Done && t.warnings.len() <= WARNINGS_MAX);
    let has_source_twice = read.len() != checkpoint.tasks.len();
    if !is_done || has_source_twice || checkpoint.kind == CheckpointKind::Synthetic {
        return Err(Refusal::State("the checkpoint"));
    }
    let is_running = state.checkpoints.get(&checkpoint.id).is_some_and(Checkpoint::is_running);
    if is_running || *repeat == checkpoint.id || state.checkpoints.contains_key(repeat) {
        return Err(Refusal::Exists("the checkpoint"));
    }
    forget::tags_ok(&checkpoint.tags)?;
    let brought = || sources.iter().chain(former);
    if brought().any(|s| !s.name().is_valid() || !read.contains(&s.id)) {
        return Err(Refusal::Range("the source's path"));
    }
    if !read.iter().all(|id| state.source_ever(*id).is_some() || brought().any(|s| s.id == *id)) {
        return Err(Refusal::Unknown("a source"));
    }
    check_chains(state, parcel, backup)
}

/// Refuses a backup that could not be restored, because the zone would lack one of its layers or sectors.
fn check_chains(state: &State, parcel: &OfflineImportBatch, backup: &ImportedBackup) -> ApplyResult {
    let is_available = |id: &SectorId| sectors::is_sealed(state, *id) || has_sector(parcel, *id);
    for (source, chain) in backup.checkpoint.chains() {
        for id in chain {
            let layer = state.layers.get(id).or_else(|| backup.layers.iter().find(|layer| layer.id == *id));
            let layer = layer.ok_or(Refusal::Unknown("a layer"))?;
            if layer.source != source {
                return Err(Refusal::Differs("a layer chain"));
            }
            let mut needed = layer.parts.iter().map(|part| &part.sector).chain(layer.refs.iter().flatten());
            if !needed.all(is_available) {
                return Err(Refusal::Unknown("a sector that holds content"));
            }
        }
    }
    Ok(())
}

/// Records the sectors that the zone lacks. They are kept until their backup follows.
fn put_sectors(change: &mut StateChange<'_>, parcel: &OfflineImportBatch) {
    for sector in &parcel.sectors {
        if sectors::is_sealed(change.state, sector.id) {
            continue;
        }
        let created_ms = sector.created_ms.min(change.now);
        let record = RawSector { staged: BTreeMap::new(), lease: None, created_ms, ..sector.clone() };
        change.state.sectors.insert(sector.id, record);
        if let Some(zone) = &mut change.state.zone {
            zone.awaited.insert(sector.id);
        }
        change.rows.insert(StateRow::Sector(sector.id));
        for copy in &parcel.copies {
            if copy.sector == sector.id && change.state.targets.contains_key(&copy.target) {
                change.state.copies.insert(copy.id, unaudited(copy, change.now));
                change.rows.insert(StateRow::Copy(copy.id));
            }
        }
    }
}

/// The record of an imported copy. The zone has not checked its file yet.
fn unaudited(copy: &Copy, now_ms: u64) -> Copy {
    Copy {
        opened_ms: copy.opened_ms.min(now_ms),
        stored_ms: copy.stored_ms.min(now_ms),
        verified_ms: None,
        read_ms: None,
        audited_ms: None,
        silent: None,
        lease: None,
        unneeded: None,
        ..copy.clone()
    }
}

fn put_backup(change: &mut StateChange<'_>, backup: &ImportedBackup) {
    put_sources(change, backup);
    let in_chains: BTreeSet<_> = backup.checkpoint.tasks.iter().flat_map(|task| &task.layers).collect();
    for layer in backup.layers.iter().filter(|layer| in_chains.contains(&layer.id)) {
        change.state.layers.insert_new(layer.id, layer.clone());
        change.rows.insert(StateRow::Layer(layer.id));
    }
    let needed = change.state.needed_by(in_chains).0;
    settle_sectors(change.state, backup.checkpoint.id, &needed);

    let mut adopted = backup.checkpoint.clone();
    for task in &mut adopted.tasks {
        task.as_of_ms = task.as_of_ms.min(change.now);
        read_again(change, task);
    }
    let mut newer_readings = Vec::new();
    for source in change.state.sources.keys() {
        let Some(known) = carried(change.state, *source) else { continue };
        match adopted.task(*source).map(Task::order) {
            None => adopted.tasks.push(known),
            Some(order) if order < known.order() => newer_readings.push(known),
            Some(_) => {}
        }
    }
    adopted.tasks.sort_by_key(|task| task.source);
    adopted.started_ms = adopted.started_ms.min(change.now);
    adopted.finished_ms = adopted.finished_ms.map(|finished_ms| finished_ms.min(change.now));
    adopted.refused.retain(|refused| change.state.sources.contains_key(&refused.source));
    store(change, adopted.clone());
    crate::commands::apply::retention::alarms::judge(change, adopted.id);
    if !newer_readings.is_empty() && !planted(Bug::OlderReadingWins) {
        repeat_newer_readings(change, backup.repeat, adopted, &newer_readings);
    }
}

/// Adds the backup's sources that the zone does not know.
fn put_sources(change: &mut StateChange<'_>, backup: &ImportedBackup) {
    for source in &backup.sources {
        if change.state.source_ever(source.id).is_some() {
            continue;
        }
        // The zone may have got another source of this path meanwhile.
        if sources::put(change, source).is_err() {
            put_former(change, source);
        }
    }
    for source in &backup.former {
        if change.state.source_ever(source.id).is_none() {
            put_former(change, source);
        }
    }
}

fn put_former(change: &mut StateChange<'_>, source: &Source) {
    change.state.former.insert(source.id, source.clone());
    change.rows.insert(StateRow::Former(source.id));
}

/// Stores a synthetic checkpoint after the imported one, with each source's newest reading.
fn repeat_newer_readings(change: &mut StateChange<'_>, id: CheckpointId, adopted: Checkpoint, newer_readings: &[Task]) {
    let mut tasks = Vec::new();
    for task in &adopted.tasks {
        if change.state.sources.contains_key(&task.source) {
            let newest = newer_readings.iter().find(|newer| newer.source == task.source).unwrap_or(task);
            tasks.push(newest.carried());
        }
    }
    let checkpoint = Checkpoint {
        id,
        kind: CheckpointKind::Synthetic,
        started_ms: change.now,
        finished_ms: Some(change.now),
        tasks,
        refused: Vec::new(),
        tags: BTreeSet::new(),
        rewrite: Some(Rewrite::default()),
        ..adopted
    };
    store(change, checkpoint);
}

/// Ends the wait for the sectors that an imported backup needs, and notes the earlier backups they belong to.
fn settle_sectors(state: &mut State, adopted: CheckpointId, needed: &BTreeSet<SectorId>) {
    let Some(zone) = &mut state.zone else { return };
    let brought = zone.awaited.intersection(needed).filter_map(|id| state.sectors.get(id));
    zone.overtaken.extend(brought.map(|s| s.checkpoint).filter(|id| !state.checkpoints.contains_key(id)));
    zone.overtaken.retain(|id| *id != adopted && state.sectors.of(*id).next().is_some());
    zone.awaited.retain(|id| !needed.contains(id));
}

/// Makes a running checkpoint reread a source, if its own reading may be older than the imported one.
fn read_again(change: &mut StateChange<'_>, adopted: &Task) {
    let Some(id) = change.state.reading(adopted.source).map(|running| running.id) else { return };
    let work = Work::Pack { checkpoint: id, source: adopted.source };
    let after_ms = adopted.order().after_ms;
    leases::end_all(change, |lease| lease.work.contains(&work) && lease.since_ms <= after_ms);
    let Some(running) = change.state.checkpoints.get_mut(&id) else { return };
    for task in &mut running.tasks {
        if task.source == adopted.source && task.state == TaskState::Done && task.as_of_ms <= after_ms {
            task.state = TaskState::Running;
            change.rows.insert(StateRow::Checkpoint(id));
        }
    }
}

/// Makes a checkpoint the newest.
fn store(change: &mut StateChange<'_>, mut checkpoint: Checkpoint) {
    change.state.next_seq += 1;
    checkpoint.seq = change.state.next_seq;
    checkpoint.state = CheckpointState::Stored;
    checkpoint.forgotten = None;
    checkpoint.forgotten_sources.clear();
    for task in checkpoint.tasks.iter_mut().filter(|task| task.state == TaskState::Done) {
        task.forgotten = None;
        super::retention::erasure::reopen(change, task.source, task.as_of_ms);
    }
    checkpoint.stamped_ms = None;
    checkpoint.credit_ms = change.state.credit_ms();
    if checkpoint.kind != CheckpointKind::Synthetic {
        checkpoint.rewrite = None;
    }
    change.rows.insert(StateRow::Checkpoint(checkpoint.id));
    change.state.checkpoints.insert(checkpoint.id, checkpoint);
}
