//! An offline backup, or one of another history, is on the targets but is not in the zone's log. This module checks the
//! record of such a backup, and turns it into the commands that import it.
//!
//! A node's record counts only for the sources that it reads alone. A command has a limited size, so the sectors are
//! sent in batches, and the checkpoint comes with the last one. A backup that the zone has imported and then forgotten
//! must not come back.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, NodeId, SectorId};
use zoneward_base::message::messages;

use super::ReadingOrder;
use crate::commands::Command;
use crate::limits::ADOPT_MAX;
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, Copy, CopyState, Layer, RawSector, Source, State, Task};

/// One batch of an import. Only the last batch has the backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OfflineImportBatch {
    pub sectors: Vec<RawSector>,
    pub copies: Vec<Copy>,
    pub backup: Option<ImportedBackup>,
    /// Files that nothing needs once a head includes the backup.
    pub leftovers: Vec<Copy>,
    /// Copies of known sectors, on a target that was removed and is back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<Copy>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedBackup {
    pub checkpoint: Checkpoint,
    pub layers: Vec<Layer>,
    /// Sources that were added outside the log.
    pub sources: Vec<Source>,
    /// Sources that the zone has removed meanwhile.
    pub former: Vec<Source>,
    /// The id of the checkpoint that repeats the zone's newer readings, if it has any.
    pub repeat: CheckpointId,
}

#[messages]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportRefusal {
    #[error("its node does not belong to the zone")]
    Device,
    #[error("it contains a source that does not belong to its node alone")]
    Source,
    #[error("it is not an offline backup of this zone")]
    Form,
}

/// Checks a record that the node `sealer` sealed, and returns the part that counts. That lacks the sources which the
/// node does not read alone: one that has moved to another node must not take the backups of the others with it.
pub fn admit(zone: &State, sealer: NodeId, record: &State) -> Result<State, ImportRefusal> {
    let zone_id = |state: &State| state.zone.as_ref().map(|zone| zone.id);
    let departure = record.departure().ok_or(ImportRefusal::Form)?;
    if departure.device != sealer || zone_id(zone) != zone_id(record) {
        return Err(ImportRefusal::Form);
    }
    let checkpoint = record.checkpoints.values().next().ok_or(ImportRefusal::Form)?;
    if record.checkpoints.len() != 1 || !checkpoint.is_complete() {
        return Err(ImportRefusal::Form);
    }
    if planted(Bug::AnyRecordAdopted) {
        return Ok(record.clone());
    }
    if !zone.takes_records_of(sealer) {
        return Err(ImportRefusal::Device);
    }
    let mut own = checkpoint.clone();
    own.tasks.retain(|task| {
        let source = zone.source_ever(task.source).or(record.sources.get(&task.source));
        source.is_some_and(|source| source.is_only_on(sealer))
    });
    if own.tasks.is_empty() && !checkpoint.tasks.is_empty() {
        return Err(ImportRefusal::Source);
    }
    Ok(super::record(record, &own))
}

/// The commands that import the checkpoint of a [`super::record`], and then have `leftovers` deleted. The record's
/// copies must be marked as lost where their targets lack them. A backup that the zone has, or has had, is skipped.
pub fn commands(zone: &State, record: &State, leftovers: &[Copy], repeat: CheckpointId) -> Vec<Command> {
    let mut parcels = Vec::new();
    for checkpoint in record.checkpoints.values() {
        let checkpoint = ordered(record, checkpoint);
        if is_lacking(zone, record, &checkpoint) {
            let mut own = sector_parcels(zone, record, checkpoint.id);
            let last = own.pop().unwrap_or_default();
            own.push(OfflineImportBatch { backup: Some(backup_of(zone, record, checkpoint, repeat)), ..last });
            parcels.append(&mut own);
        }
    }
    let mut commands = Vec::new();
    if !parcels.is_empty() {
        // The zone may know the checkpoint as an unfinished one.
        for id in record.checkpoints.keys() {
            if zone.checkpoints.get(id).is_some_and(Checkpoint::is_running) {
                commands.push(Command::AbandonCheckpoint { checkpoint: *id });
            }
        }
    }
    let unknown: Vec<Copy> = leftovers.iter().filter(|copy| !zone.copies.contains_key(&copy.id)).cloned().collect();
    parcels.extend(
        unknown
            .chunks(ADOPT_MAX)
            .map(|some| OfflineImportBatch { leftovers: some.to_vec(), ..OfflineImportBatch::default() }),
    );
    commands.extend(parcels.into_iter().map(|parcel| Command::Adopt { parcel: Box::new(parcel) }));
    commands
}

/// The sectors of a record that the zone lacks, with their copies.
fn sector_parcels(zone: &State, record: &State, checkpoint: CheckpointId) -> Vec<OfflineImportBatch> {
    // The zone abandons its own unfinished checkpoint of this id, so that one's records are sent too.
    let is_new = |sector: &&RawSector| match zone.sectors.get(&sector.id) {
        Some(known) => !known.is_sealed() || known.checkpoint == checkpoint,
        None => true,
    };
    let new: Vec<RawSector> = record.sectors.values().filter(is_new).cloned().collect();
    let mut parcels = Vec::new();
    for sectors in new.chunks(ADOPT_MAX) {
        let is_of_them = |copy: &&Copy| sectors.iter().any(|sector| sector.id == copy.sector);
        let copies = record.copies.values().filter(is_of_them).cloned().collect();
        parcels.push(OfflineImportBatch { sectors: sectors.to_vec(), copies, ..OfflineImportBatch::default() });
    }
    parcels
}

/// A checkpoint with the layers and sources that the zone lacks.
fn backup_of(zone: &State, record: &State, checkpoint: Checkpoint, repeat: CheckpointId) -> ImportedBackup {
    let is_new = |layer: &&Layer| layer.checkpoint == checkpoint.id || !zone.layers.contains_key(&layer.id);
    let layers = record.layers.values().filter(is_new).cloned().collect();
    let unknown = record.sources.values().filter(|source| zone.source_ever(source.id).is_none()).cloned();
    let (former, sources) = unknown.partition(|source| was_removed(zone, record, source));
    ImportedBackup { checkpoint, layers, sources, former, repeat }
}

/// True if the zone lacks a source of the record because it has removed it since the departure.
fn was_removed(zone: &State, record: &State, source: &Source) -> bool {
    let Some(departure) = record.departure() else { return false };
    // The state of a recovery may be older than the departure. It has removed nothing since then.
    source.added_ms < departure.at_ms && zone.revision >= departure.revision
}

/// The checkpoint of a record, with the order of its readings.
fn ordered(record: &State, checkpoint: &Checkpoint) -> Checkpoint {
    let mut checkpoint = checkpoint.clone();
    if let Some(departure) = record.departure() {
        let order = ReadingOrder { after_ms: departure.at_ms, nth: checkpoint.seq };
        for task in &mut checkpoint.tasks {
            task.side = Some(order);
        }
    }
    checkpoint
}

/// True if the zone should import a backup: it does not have it, has not forgotten it, and its targets have data of it.
fn is_lacking(zone: &State, record: &State, checkpoint: &Checkpoint) -> bool {
    if checkpoint.tasks.is_empty() || zone.checkpoints.get(&checkpoint.id).is_some_and(Checkpoint::is_complete) {
        return false;
    }
    let own: BTreeSet<SectorId> =
        record.sectors.values().filter(|s| s.checkpoint == checkpoint.id).map(|s| s.id).collect();
    let stored = record.sectors_on(|target| zone.targets.contains_key(&target));
    if own.is_empty() {
        return adds_something(zone, record, checkpoint) && record.sectors.keys().all(|id| stored.contains(id));
    }
    if was_adopted(zone, checkpoint.id, &own) && !planted(Bug::AdoptedTwice) {
        return false;
    }
    !own.is_disjoint(&stored)
}

/// True if a backup without sectors of its own is worth having. A prune may have written it again, so that it has
/// layers that the zone lacks. Or nothing had changed, and it counts only as the newest reading.
fn adds_something(zone: &State, record: &State, checkpoint: &Checkpoint) -> bool {
    let is_freed =
        zone.copies.values().any(|copy| copy.unneeded.is_some() && record.sectors.contains_key(&copy.sector));
    if !is_freed && record.layers.keys().any(|id| !zone.layers.contains_key(id)) {
        return true;
    }
    let is_newest_reading = |task: &Task| match zone.newest_task(task.source) {
        Some(known) => known.order() < task.order(),
        None => true,
    };
    checkpoint.tasks.iter().all(is_newest_reading)
}

/// True if the zone has had this backup before. Its own sectors show that: the zone still knows them, or has freed
/// them.
fn was_adopted(zone: &State, checkpoint: CheckpointId, own: &BTreeSet<SectorId>) -> bool {
    // A checkpoint that the zone knows as unfinished was finished in another history.
    if zone.checkpoints.contains_key(&checkpoint) {
        return false;
    }
    // A sector may have come ahead of its backup: in an earlier batch, or with a later backup.
    let came_early = |id: &SectorId| match &zone.zone {
        Some(record) => record.awaited.contains(id) || record.overtaken.contains(&checkpoint),
        None => false,
    };
    let is_known = |id: &SectorId| zone.sectors.contains_key(id) && !came_early(id);
    let is_freed =
        |copy: &Copy| copy.state == CopyState::Abandoned && copy.unneeded.is_some() && own.contains(&copy.sector);
    own.iter().any(is_known) || zone.copies.values().any(is_freed)
}
