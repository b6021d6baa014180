//! An intruder on a node can delete backups, but a target with a lock keeps their sectors for some time. This file
//! finds those backups in the earlier states that the target still has.
//!
//! The intruder can also sign heads and states, with any date. So no head is read, and the states are ordered by the
//! time at which the target got them. Each backup is taken from the first state that has all of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zoneward_model::planning::rotation::WholeBackupFinder;
use zoneward_model::records::{Checkpoint, CopyState, State};
use zoneward_sectors::ids::{CheckpointId, CopyId, ZoneAlias};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::{Target, UndeletedTarget};
use zoneward_zone::storage::copy_reader::Targets;

use super::find_copies::adopt;
use super::system::{OpenTarget, RecoveryTargets, SystemData, any_sector, keys_of, system_in};
use super::{FoundState, RecoverError};

pub struct DeletedBackup {
    pub checkpoint: Checkpoint,
    /// When the target got the state that this backup is taken from.
    pub stored_ms: u64,
    /// The target has each of its sectors.
    pub is_whole: bool,
    /// An alarm has flagged it, in its own state or in a later one.
    pub is_suspect: bool,
    /// The system sector to restore it from.
    system: CopyId,
}

pub struct DeletedBackups {
    /// In the order in which the target got them.
    pub backups: Vec<DeletedBackup>,
    /// Sectors that could not be read. They may hold further backups.
    pub unread: u64,
}

/// Opens every sector, and lists the backups of all states.
pub fn kept_backups(
    target: &Arc<UndeletedTarget>,
    alias: ZoneAlias,
    owner: &OwnerKeys,
) -> Result<DeletedBackups, RecoverError> {
    let open = OpenTarget::new(target.describe(), alias, target.clone());
    let mut listed = target.sectors(alias)?;
    // An intruder's junk comes last, and so cannot use up the timeout before the real sectors are read.
    listed.sort_by_key(|sector| sector.stored_ms);
    let mut sectors = BTreeSet::new();
    let mut states = BTreeSet::new();
    let mut unread = 0;
    for sector in listed {
        let Some((_, _, reader)) = any_sector(&open, sector.copy, owner, false) else {
            unread += 1;
            continue;
        };
        let trailer = reader.trailer();
        sectors.insert(trailer.sector);
        if trailer.system {
            // A bucket reports whole seconds. Within one second, the sector's own time gives the order.
            let second_ms = sector.stored_ms.saturating_add(999);
            states.insert((trailer.created_ms.clamp(sector.stored_ms, second_ms), sector.copy));
        }
    }
    let mut backups = BTreeMap::<CheckpointId, DeletedBackup>::new();
    for (stored_ms, system) in states {
        let state = match read_state(target, alias, system, owner) {
            Ok(read) if read.is_by_member() => read.state,
            _ => {
                unread += 1;
                continue;
            }
        };
        let first_doubted = first_doubted_seq(&state);
        let mut within = WholeBackupFinder::new(&state, sectors.clone());
        for checkpoint in state.complete() {
            let first = || DeletedBackup {
                checkpoint: checkpoint.clone(),
                stored_ms,
                is_whole: false,
                is_suspect: false,
                system,
            };
            let backup = backups.entry(checkpoint.id).or_insert_with(first);
            let may_be_doubted = first_doubted.is_some_and(|seq| checkpoint.seq >= seq);
            if !backup.is_suspect && may_be_doubted {
                backup.is_suspect = !state.alarms_in(checkpoint).is_empty();
            }
            if !backup.is_whole && checkpoint.tasks.iter().all(|task| within.holds(&task.layers)) {
                *backup = DeletedBackup {
                    checkpoint: checkpoint.clone(),
                    stored_ms,
                    is_whole: true,
                    is_suspect: backup.is_suspect,
                    system,
                };
            }
        }
    }
    let mut backups = Vec::from_iter(backups.into_values());
    backups.sort_by_key(|backup| (backup.stored_ms, backup.checkpoint.seq));
    Ok(DeletedBackups { backups, unread })
}

/// No alarm of the state flags a backup with a lower number. `None` if there is no alarm.
fn first_doubted_seq(state: &State) -> Option<u64> {
    let alarms = state.alarms();
    let numbers = alarms.iter().map(|alarm| match alarm.good {
        Some(good) => good.seq,
        None => alarm.seq,
    });
    numbers.min()
}

fn read_state(
    target: &Arc<UndeletedTarget>,
    alias: ZoneAlias,
    copy: CopyId,
    owner: &OwnerKeys,
) -> Result<SystemData, RecoverError> {
    let open = OpenTarget::new(target.describe(), alias, target.clone());
    let (header, _, reader) = any_sector(&open, copy, owner, true).ok_or(RecoverError::NothingFound)?;
    system_in(&header, &reader, &open, &RecoveryTargets::new(), owner)
}

impl DeletedBackup {
    /// The zone's state with this backup. Only this target is available.
    pub fn state(
        &self,
        target: &Arc<UndeletedTarget>,
        alias: ZoneAlias,
        owner: &OwnerKeys,
    ) -> Result<FoundState, RecoverError> {
        let mut system = read_state(target, alias, self.system, owner)?;
        let target: Arc<dyn Target> = target.clone();
        let opened = RecoveryTargets::from([(target.id(), OpenTarget::new(target.describe(), alias, target.clone()))]);
        let keys = keys_of(&system)?;
        adopt(&mut system.state, &opened, owner, &keys);
        // Otherwise a restore would try the other targets first, and warn of each copy there.
        let here = system.state.sectors_on(|id| id == target.id());
        for copy in system.state.copies.values_mut() {
            if copy.is_stored() && copy.target != target.id() && here.contains(&copy.sector) {
                copy.state = CopyState::Lost;
            }
        }
        Ok(FoundState {
            exported_user: system.exported_user().map(str::to_owned),
            state: system.state,
            head: None,
            time_ms: system.time_ms,
            notes: Vec::new(),
            notices: None,
            lone_signer: None,
            offline_backups: Vec::new(),
            fallbacks: Vec::new(),
            behind: Default::default(),
            seen_heads: Default::default(),
            available: BTreeSet::from([target.id()]),
            devices: system.devices,
            head_text: None,
            secret: system.secret,
            targets: Targets::from([(target.id(), target)]),
        })
    }
}
