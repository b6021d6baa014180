//! A prune of release 0.5.0 or earlier replaced chains before all targets had the moved data. If that data is lost, a
//! target may still keep the replaced sectors ([`keeps_replaced_sectors`]). This module gives the checkpoints their
//! former chains back.
//!
//! The zone has dropped those chains and the keys of their sectors. The owner's key opens the sectors, and the older
//! zone metadata among them has the chains.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_model::commands::Command;
use zoneward_model::limits::ADOPT_MAX;
use zoneward_model::planning::offline_backup::import::OfflineImportBatch;
use zoneward_model::planning::rotation::WholeBackupFinder;
use zoneward_model::records::{Checkpoint, Copy, CopyState, RebasedChain, State};
use zoneward_model::retention::deletion::keeps_replaced_sectors;
use zoneward_model::retention::redundancy;
use zoneward_sectors::format::sector_reader::ExpectedSector;
use zoneward_sectors::ids::{CopyId, LayerId, SectorId, SourceId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::system::{OpenTarget, RecoveryTargets, any_sector, open_sector, system_in};

/// Chains in one command. Each may bring layers.
const CHAINS_EACH: usize = 16;

/// The replaced sectors that some targets have kept.
#[derive(Default)]
struct KeptSectors {
    /// The records that their copies of content get.
    content: BTreeMap<SectorId, Vec<Copy>>,
    /// The copies of zone metadata, each with the time it was written.
    systems: Vec<(u64, TargetId, CopyId)>,
}

/// Reverts the chains that are not complete on the `usable` targets. Returns how many checkpoints are complete again.
/// The zone must have the feature level of [`Command::RevertPrune`].
pub fn revert_prunes(zone: &mut Zone, owner: &OwnerKeys, usable: &BTreeSet<TargetId>) -> Result<usize, ZoneError> {
    let mut opened = RecoveryTargets::new();
    for (id, target) in zone.targets().iter().filter(|(id, _)| keeps_replaced_sectors(zone.state(), **id)) {
        opened.insert(*id, OpenTarget::new(target.describe(), zone.keys().alias(*id), target.clone()));
    }
    let targets = Vec::from_iter(opened.keys().copied());
    let incomplete_before = count_incomplete(zone.state(), usable);
    let mut kept = open_kept_sectors(zone, &opened, owner)?;
    kept.systems.sort_by_key(|system| Reverse(*system));
    for (_, target, copy) in &kept.systems {
        let Some(open) = opened.get(target) else { continue };
        let Some((header, _, reader)) = any_sector(open, *copy, owner, true) else { continue };
        if let Ok(system) = system_in(&header, &reader, open, &opened, owner)
            && system.is_by_member()
        {
            revert_to(zone, &system.state, &kept, usable, &targets)?;
        }
    }
    // A target that still lacks moved data keeps its old sectors for another try.
    let done = Vec::from_iter(targets.into_iter().filter(|target| !keeps_replaced_sectors(zone.state(), *target)));
    if !done.is_empty() {
        zone.propose(Command::RevertPrune { layers: Vec::new(), chains: Vec::new(), targets: done, is_last: true })?;
    }
    Ok(incomplete_before.saturating_sub(count_incomplete(zone.state(), usable)))
}

/// Reverts the chains that the available targets cannot restore, in a zone that has one node again.
pub(super) fn after_recovery(zone: &mut Zone, owner: &OwnerKeys) -> Result<(), ZoneError> {
    let available = zone.targets().keys().copied().collect();
    if count_incomplete(zone.state(), &available) == 0 {
        return Ok(());
    }
    if zone.state().feature_level() < redundancy::LEVEL {
        zone.propose(zone.state().upgrade(redundancy::LEVEL))?;
    }
    revert_prunes(zone, owner, &available).map(drop)
}

fn count_incomplete(state: &State, usable: &BTreeSet<TargetId>) -> usize {
    let mut within = WholeBackupFinder::on(state, |target| usable.contains(&target));
    state.history().filter(|checkpoint| !checkpoint.chains().all(|(_, chain)| within.holds(chain))).count()
}

/// Opens the released content and all zone metadata on these targets. A damaged or missing copy is skipped.
fn open_kept_sectors(zone: &Zone, opened: &RecoveryTargets, owner: &OwnerKeys) -> Result<KeptSectors, ZoneError> {
    let state = zone.state();
    let mut kept = KeptSectors::default();
    for (target, open) in opened {
        for (id, len) in open.target.list(open.alias)?.sectors {
            let known = state.copies.get(&id).filter(|copy| copy.target == *target);
            let released = known.filter(|copy| copy.unneeded.is_some() && copy.stored_len == len);
            // The zone metadata from before the prune may still be in use, or no longer be recorded.
            let is_content = known.and_then(|copy| state.sectors.get(&copy.sector)).is_some_and(|it| !it.system);
            if is_content && released.is_none() {
                continue;
            }
            let header_hash = released.map(|copy| copy.header_hash);
            let expected = ExpectedSector { sector: released.map(|copy| copy.sector), header_hash, raw_id: None };
            let (_, dek, reader) = match open_sector(open, id, owner, &expected, false) {
                Err(e) if e.is_damage() || released.is_none() => continue,
                opened => opened?,
            };
            if reader.trailer().system {
                kept.systems.push((reader.trailer().created_ms, *target, id));
            } else if let Some(copy) = released {
                let sealed_dek = STANDARD.encode(zone.keys().seal_dek(id, &dek));
                let record = Copy { state: CopyState::Stored, sealed_dek, ..copy.clone() };
                kept.content.entry(copy.sector).or_default().push(record);
            }
        }
    }
    Ok(kept)
}

/// Gives incomplete chains the form that they have in a `former` state, as far as the kept sectors complete that.
fn revert_to(
    zone: &mut Zone,
    former: &State,
    kept: &KeptSectors,
    usable: &BTreeSet<TargetId>,
    targets: &[TargetId],
) -> Result<(), ZoneError> {
    let chains = chains_to_revert(zone.state(), former, kept, usable);
    let (needed, is_known) = former.needed_by(chains.iter().flat_map(|rebased| &rebased.new));
    let mut sectors = Vec::from_iter(kept.content.keys().filter_map(|id| former.sectors.get(id)));
    sectors.retain(|sector| sector.is_sealed() && (!is_known || needed.contains(&sector.id)));
    for some in sectors.chunks(ADOPT_MAX) {
        let mut parcel = OfflineImportBatch::default();
        for sector in some {
            for copy in kept.content.get(&sector.id).into_iter().flatten() {
                let is_keyless = sector.write_only && copy.stored_id.is_some();
                let sealed_dek = if is_keyless { String::new() } else { copy.sealed_dek.clone() };
                parcel.copies.push(Copy { sealed_dek, ..copy.clone() });
            }
            parcel.sectors.push((*sector).clone());
        }
        zone.propose(Command::Adopt { parcel: Box::new(parcel) })?;
    }
    for some in chains.chunks(CHAINS_EACH) {
        let mut ids = BTreeSet::from_iter(some.iter().flat_map(|rebased| &rebased.new));
        ids.retain(|id| !zone.state().layers.contains_key(id));
        let layers = ids.into_iter().filter_map(|id| former.layers.get(id)).cloned().collect();
        zone.propose(Command::RevertPrune {
            layers,
            chains: some.to_vec(),
            targets: targets.to_vec(),
            is_last: false,
        })?;
    }
    Ok(())
}

/// The longest come first, because a replacement also applies to each chain that begins with the replaced one.
fn chains_to_revert(
    state: &State,
    former: &State,
    kept: &KeptSectors,
    usable: &BTreeSet<TargetId>,
) -> Vec<RebasedChain> {
    let mut sectors = state.sectors_on(|target| usable.contains(&target));
    let mut at_present = WholeBackupFinder::new(state, sectors.clone());
    sectors.extend(kept.content.keys());
    let mut with_kept = WholeBackupFinder::new(former, sectors);
    let mut found = BTreeMap::new();
    for checkpoint in state.history() {
        let Some(before) = former.checkpoints.get(&checkpoint.id).filter(|it| it.is_complete()) else { continue };
        for (source, present, earlier) in chain_pairs(checkpoint, before) {
            if !at_present.holds(present) && with_kept.holds(earlier) {
                found.insert((Reverse(present.len()), source, present), earlier);
            }
        }
    }
    let rebased = |((_, source, old), new): ((_, _, &Vec<_>), &Vec<_>)| RebasedChain {
        source,
        old: old.clone(),
        new: new.clone(),
        erased: None,
    };
    found.into_iter().map(rebased).collect()
}

/// Each chain of a checkpoint, with the one that had the same content `before`.
fn chain_pairs<'a>(
    checkpoint: &'a Checkpoint,
    before: &'a Checkpoint,
) -> Vec<(SourceId, &'a Vec<LayerId>, &'a Vec<LayerId>)> {
    let mut pairs = Vec::new();
    for task in &checkpoint.tasks {
        if let Some(earlier) = before.task(task.source) {
            pairs.push((task.source, &task.layers, &earlier.layers));
        }
    }
    for fold in &checkpoint.folds {
        if let Some(earlier) = before.folds.iter().find(|it| it.source == fold.source && it.runs == fold.runs) {
            pairs.push((fold.source, &fold.layers, &earlier.layers));
        }
    }
    pairs
}
