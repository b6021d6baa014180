//! The commands that bring in a backup which was made outside the log: a side backup, or one of another history. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, NodeId, SectorId};

use super::Order;
use crate::command::Command;
use crate::limits::ADOPT_MAX;
use crate::model::{Checkpoint, Copy, CopyState, Layer, RawSector, Source, State, Task};
use crate::planted::{Bug, planted};

/// One piece of an adoption. Only the last piece has the backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Parcel {
    pub sectors: Vec<RawSector>,
    /// The copies of these sectors.
    pub copies: Vec<Copy>,
    pub backup: Option<Backup>,
    /// Files that nothing needs once a head includes the backup.
    pub leftovers: Vec<Copy>,
    /// Copies of known sectors, on a target that was removed and is back. Needs [`FOUND_LEVEL`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<Copy>,
}

pub const FOUND_LEVEL: u32 = 5;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backup {
    pub checkpoint: Checkpoint,
    pub layers: Vec<Layer>,
    /// Sources that were added outside the log.
    pub sources: Vec<Source>,
    /// Sources that the zone has removed meanwhile.
    pub former: Vec<Source>,
    /// The id of the checkpoint that repeats the zone's newer readings, if it has any.
    pub repeat: CheckpointId,
}

/// Why a record is not adopted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Foreign {
    #[error("its device does not belong to the zone")]
    Device,
    #[error("it has a source that its device does not read alone")]
    Source,
    #[error("it is no side backup of this zone")]
    Form,
}

/// Checks a record that this node sealed, and returns the part that counts. That lacks the sources which the node does not
/// read alone: one that has moved to another device must not take the backups of the others with it.
pub fn admit(zone: &State, sealer: NodeId, record: &State) -> Result<State, Foreign> {
    let id = |state: &State| state.zone.as_ref().map(|z| z.id);
    let is_own = record.departure().is_some_and(|d| d.device == sealer) && id(zone) == id(record);
    let only =
        record.checkpoints.values().next().filter(|c| is_own && record.checkpoints.len() == 1 && c.is_complete());
    let checkpoint = only.ok_or(Foreign::Form)?;
    let is_own =
        |t: &Task| zone.source_ever(t.source).or(record.sources.get(&t.source)).is_some_and(|s| s.is_only_on(sealer));
    let mut own = checkpoint.clone();
    own.tasks.retain(is_own);
    match () {
        () if planted(Bug::AnyRecordAdopted) => Ok(record.clone()),
        () if !zone.takes_records_of(sealer) => Err(Foreign::Device),
        () if own.tasks.is_empty() && !checkpoint.tasks.is_empty() => Err(Foreign::Source),
        () => Ok(super::record(record, &own)),
    }
}

/// The commands that adopt the checkpoint of a [`super::record`], and then have `leftovers` deleted. The record's copies
/// must be marked as lost where their targets lack them. A backup that the zone has, or has had, is left out.
pub fn commands(zone: &State, record: &State, leftovers: &[Copy], repeat: CheckpointId) -> Vec<Command> {
    let mut parcels = Vec::new();
    let checkpoints = record.checkpoints.values().map(|c| ordered(record, c));
    for checkpoint in checkpoints.filter(|c| is_lacking(zone, record, c)) {
        // The zone gives up its own unfinished checkpoint of this id, so that one's records are sent too.
        let is_new =
            |s: &&RawSector| !zone.sectors.get(&s.id).is_some_and(|s| s.is_sealed() && s.checkpoint != checkpoint.id);
        let new: Vec<RawSector> = record.sectors.values().filter(is_new).cloned().collect();
        let first = parcels.len();
        parcels.extend(new.chunks(ADOPT_MAX).map(|sectors| {
            let is_of_them = |c: &&Copy| sectors.iter().any(|s| s.id == c.sector);
            let copies = record.copies.values().filter(is_of_them).cloned().collect();
            Parcel { sectors: sectors.to_vec(), copies, ..Parcel::default() }
        }));
        let is_new = |l: &&Layer| l.checkpoint == checkpoint.id || !zone.layers.contains_key(&l.id);
        let layers = record.layers.values().filter(is_new).cloned().collect();
        let unknown = record.sources.values().filter(|s| zone.source_ever(s.id).is_none()).cloned();
        // The state of a recovery may be older than the departure. It has removed nothing since then.
        let is_new =
            |s: &Source| record.departure().is_none_or(|d| s.added_ms >= d.at_ms || zone.revision < d.revision);
        let (sources, former) = unknown.partition(is_new);
        let backup = Some(Backup { checkpoint, layers, sources, former, repeat });
        let last = if parcels.len() > first { parcels.pop() } else { None }.unwrap_or_default();
        parcels.push(Parcel { backup, ..last });
    }
    let is_adopted = !parcels.is_empty();
    let unknown: Vec<Copy> = leftovers.iter().filter(|c| !zone.copies.contains_key(&c.id)).cloned().collect();
    parcels.extend(unknown.chunks(ADOPT_MAX).map(|some| Parcel { leftovers: some.to_vec(), ..Parcel::default() }));
    let running = record.checkpoints.keys().filter(|id| zone.checkpoints.get(id).is_some_and(Checkpoint::is_running));
    let given_up = running.filter(|_| is_adopted).map(|id| Command::AbandonCheckpoint { checkpoint: *id });
    given_up.chain(parcels.into_iter().map(|parcel| Command::Adopt { parcel: Box::new(parcel) })).collect()
}

/// The checkpoint of a record, with the order of its readings.
fn ordered(record: &State, checkpoint: &Checkpoint) -> Checkpoint {
    let mut checkpoint = checkpoint.clone();
    if let Some(departure) = record.departure() {
        let order = Order { after_ms: departure.at_ms, nth: checkpoint.seq };
        checkpoint.tasks.iter_mut().for_each(|t| t.side = Some(order));
    }
    checkpoint
}

/// True if the zone does not have a backup, and has not forgotten it. Its own sectors tell: the zone knows them, or has
/// deleted them.
fn is_lacking(zone: &State, record: &State, checkpoint: &Checkpoint) -> bool {
    if checkpoint.tasks.is_empty() || zone.checkpoints.get(&checkpoint.id).is_some_and(Checkpoint::is_complete) {
        return false;
    }
    let own: BTreeSet<SectorId> =
        record.sectors.values().filter(|s| s.checkpoint == checkpoint.id).map(|s| s.id).collect();
    let stored = record.sectors_on(|t| zone.targets.contains_key(&t));
    if own.is_empty() {
        // A prune has written it again. Or nothing had changed, and it is worth having only as the newest reading.
        let is_freed = zone.copies.values().any(|c| c.unneeded.is_some() && record.sectors.contains_key(&c.sector));
        let is_other = !is_freed && record.layers.keys().any(|id| !zone.layers.contains_key(id));
        let is_newer = |t: &Task| zone.newest_task(t.source).is_none_or(|known| known.order() < t.order());
        return (is_other || checkpoint.tasks.iter().all(is_newer))
            && record.sectors.keys().all(|id| stored.contains(id));
    }
    let came_early = |id| zone.zone.iter().any(|z| z.awaited.contains(&id) || z.overtaken.contains(&checkpoint.id));
    let is_known = |id: &SectorId| zone.sectors.contains_key(id) && !came_early(*id);
    let is_freed = |c: &Copy| c.state == CopyState::Abandoned && c.unneeded.is_some() && own.contains(&c.sector);
    // A checkpoint that the zone knows as unfinished was finished in another history.
    let was_known = !zone.checkpoints.contains_key(&checkpoint.id)
        && (own.iter().any(is_known) || zone.copies.values().any(is_freed));
    (!was_known || planted(Bug::AdoptedTwice)) && !own.is_disjoint(&stored)
}
