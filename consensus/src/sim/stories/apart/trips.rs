//! A laptop makes offline backups while the zone backs up, forgets and prunes. Only states take part, and no raft.
//!
//! - X4: each offline backup is whole after its adoption, and is adopted once. The newest checkpoint has the newest reading.
//! - X5: no record of a removed device, or for another's source, is admitted.
//! - X7: a history that adopts another one has the backups of both.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, CopyId, LayerId, SectorId, SourceId};
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{CommandOutcome, apply};
use zoneward_model::planning::offline_backup::import::{admit, commands};
use zoneward_model::planning::offline_backup::{depart, held_chains, record, unheld};
use zoneward_model::records::{
    CheckpointKind, CopyState, Forgotten, LayerPart, RebasedChain, State, TaskState, TaskStats,
};
use zoneward_model::samples as s;
use zoneward_model::sources::continuous::ContinuousStep;

use super::{Failure, demand};
use crate::sim::net::{Net, n};
use crate::sim::zone;

pub(super) const NAS: u64 = 1;
pub(super) const LAPTOP: u64 = 2;

pub(super) struct Trip<'a> {
    dice: &'a Net,
    /// Counts up with each id and each command. It is the time too.
    pub tick: u64,
    /// The sectors whose files the zone has deleted.
    deleted: BTreeSet<SectorId>,
    /// The checkpoint that read the content of a chain which ends with this layer.
    content: BTreeMap<LayerId, CheckpointId>,
}

/// Returns the number of offline backups.
pub(super) fn trip(dice: &Net) -> Result<u64, Failure> {
    let mut trip = Trip::new(dice);
    let mut home = trip.found();
    let pruning = (dice.roll(3) == 0).then(|| trip.begin_prune(&mut home, &[]));
    let (mut private, mut records) = (depart(&home, n(LAPTOP)), Vec::new());
    pruning.into_iter().for_each(|checkpoint| trip.store(&mut home, NAS, checkpoint));
    for _ in 0..=dice.roll(5) {
        let checkpoint = trip.back_up(&mut private, LAPTOP);
        records.push((checkpoint, record(&private, &private.checkpoints[&checkpoint])));
        trip.tidy(&mut home, &[LAPTOP]);
    }
    let mut newest = records[records.len() - 1].0;
    forgeries(&mut trip, &home, &private, &records[0].1)?;
    if dice.roll(3) == 0 {
        // The records are on several targets, and the later ones are found first.
        records.reverse();
    } else if dice.roll(2) == 0 {
        newest = trip.back_up(&mut home, LAPTOP);
    }
    for (checkpoint, record) in &records {
        trip.adopt(&mut home, record)?;
        demand(home.checkpoints.contains_key(checkpoint), "X4", "a side backup is not adopted")?;
        let layers = home.checkpoints.get(checkpoint).into_iter().flat_map(|c| &c.tasks).flat_map(|t| &t.layers);
        demand(
            home.needed_by(layers).0.is_disjoint(&trip.deleted),
            "X4",
            "a side backup needs a sector that was deleted",
        )?;
    }
    let chain = home.base_chain(zone::own_source(LAPTOP), CheckpointKind::Incremental);
    demand(chain.last().and_then(|l| trip.content.get(l)) == Some(&newest), "X4", "an older reading is the newest")?;
    trip.tidy(&mut home, &[]);
    let before: Vec<_> = home.checkpoints.keys().copied().collect();
    // A target that was away still has all files.
    records.iter().try_for_each(|(_, record)| trip.adopt(&mut home, record))?;
    demand(home.checkpoints.keys().eq(&before), "X4", "a forgotten side backup is adopted again")?;
    reunite(&mut trip, home)?;
    Ok(records.len() as u64)
}

/// Both histories back up, and the one that counts adopts the other's backups.
fn reunite(trip: &mut Trip<'_>, mut kept: State) -> Result<(), Failure> {
    let mut other = kept.clone();
    let own = trip.back_up(&mut kept, 1 + trip.dice.roll(2));
    let theirs: Vec<_> = (0..=trip.dice.roll(3)).map(|_| trip.back_up(&mut other, 1 + trip.dice.roll(2))).collect();
    theirs.iter().try_for_each(|id| trip.adopt(&mut kept, &record(&other, &other.checkpoints[id])))?;
    let is_whole = |id: &CheckpointId| {
        let layers = kept.checkpoints.get(id).map(|c| c.tasks.iter().flat_map(|t| &t.layers));
        layers.is_some_and(|layers| kept.needed_by(layers).0.is_subset(&kept.sectors_on(|_| true)))
    };
    demand(theirs.iter().chain([&own]).all(is_whole), "X7", "a reunion loses a backup")
}

fn forgeries(trip: &mut Trip<'_>, home: &State, private: &State, true_one: &State) -> Result<(), Failure> {
    demand(admit(home, n(LAPTOP), true_one).is_ok(), "X4", "a true record is refused")?;
    demand(admit(home, n(NAS), true_one).is_err(), "X5", "a record counts that another device sealed")?;
    let (mut without, mut stolen) = (home.clone(), private.clone());
    trip.say(&mut without, NAS, Command::RemoveNode { node: n(LAPTOP) });
    demand(admit(&without, n(LAPTOP), true_one).is_err(), "X5", "a record of a removed device counts")?;
    let checkpoint = trip.back_up(&mut stolen, NAS);
    let forged = record(&stolen, &stolen.checkpoints[&checkpoint]);
    demand(admit(home, n(LAPTOP), &forged).is_err(), "X5", "a record counts for the source of another device")?;
    let mut mixed = stolen.checkpoints[&checkpoint].clone();
    mixed.tasks.iter_mut().for_each(|t| t.state = TaskState::Done);
    let admitted = admit(home, n(LAPTOP), &record(&stolen, &mixed));
    let read: Vec<_> = admitted.iter().flat_map(|a| a.checkpoints.values()).flat_map(|c| &c.tasks).collect();
    let is_own = read.iter().map(|t| t.source).eq([zone::own_source(LAPTOP)]);
    demand(is_own, "X5", "a record with two sources does not count for the own one alone")
}

impl<'a> Trip<'a> {
    pub fn new(dice: &'a Net) -> Self {
        Self { dice, tick: 1000, deleted: BTreeSet::new(), content: BTreeMap::new() }
    }

    pub fn fresh(&mut self) -> [u8; 16] {
        self.tick += 1;
        n(self.tick).0
    }

    pub fn offer(&mut self, state: &mut State, by: u64, command: &Command) -> CommandOutcome {
        self.tick += 1;
        let outcome = apply(state, state.revision + 1, self.tick, n(by), command).0;
        self.deleted.extend(state.copies.values().filter(|c| c.state == CopyState::Abandoned).map(|c| c.sector));
        outcome
    }

    pub fn say(&mut self, state: &mut State, by: u64, command: Command) {
        assert_eq!(self.offer(state, by, &command), CommandOutcome::Done, "{command:?}");
    }

    /// Two devices with a source each, and some backups.
    pub fn found(&mut self) -> State {
        let mut state = State::default();
        let first = [zone::create(), zone::add_node(NAS), zone::add_node(LAPTOP), s::add_target(1, None)];
        first.into_iter().chain(zone::own_sources(2, false)).for_each(|command| self.say(&mut state, NAS, command));
        for device in [NAS, LAPTOP] {
            self.say(&mut state, device, Command::StartNode { incarnation: 1, version: "1".into() });
            self.back_up(&mut state, device);
        }
        for _ in 0..self.dice.roll(6) {
            self.back_up(&mut state, 1 + self.dice.roll(2));
        }
        state
    }

    /// Writes a layer into a sector of its own. It names content in some of `known`.
    pub fn layer(
        &mut self,
        state: &mut State,
        by: u64,
        (checkpoint, source, full): (CheckpointId, SourceId, bool),
        mut known: BTreeSet<SectorId>,
    ) -> LayerId {
        let (layer, sector, copy) = (LayerId(self.fresh()), SectorId(self.fresh()), CopyId(self.fresh()));
        known.retain(|_| self.dice.roll(2) == 0);
        let mut all =
            [s::open_layer(0, 0, 0, full), s::open_sector(0, 0, false, 1), s::open_copy(0, 0, 1), s::seal(0, 0, &[])];
        for command in &mut all {
            match command {
                Command::OpenLayer { .. } => *command = Command::OpenLayer { layer, checkpoint, source, full },
                Command::OpenSector { sector: s, checkpoint: c, .. } => (*s, *c) = (sector, checkpoint),
                Command::OpenCopy { sector: s, copy: k, .. } => (*s, *k) = (sector, copy),
                Command::SealSector { sector: s, copy: k, parts, refs, .. } => {
                    (*s, *k, *parts) = (sector, copy, vec![(layer, LayerPart { sector, ..s::part(0, 0) })]);
                    *refs = [(layer, known.clone())].into();
                }
                _ => {}
            }
        }
        all.into_iter().for_each(|command| self.say(state, by, command));
        layer
    }

    pub fn finish_task(&mut self, state: &mut State, by: u64, checkpoint: CheckpointId, source: SourceId) {
        let (stats, warnings) = (TaskStats::default(), Vec::new());
        self.say(state, by, Command::FinishTask { checkpoint, source, stats, warnings, ground: None, entries: 3 });
    }

    pub fn store(&mut self, state: &mut State, by: u64, checkpoint: CheckpointId) {
        self.say(state, by, Command::StoreCheckpoint { checkpoint });
    }

    /// Backs up a device's source. Equal content may be in any sector that the device may build on.
    pub fn back_up(&mut self, state: &mut State, device: u64) -> CheckpointId {
        let (checkpoint, source) = (CheckpointId(self.fresh()), zone::own_source(device));
        let (checkpoint_kind, sources) = (CheckpointKind::Incremental, vec![source]);
        self.say(state, device, Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false });
        let (full, unheld) = (state.base_chain(source, checkpoint_kind).is_empty(), unheld(state));
        let known = state.sectors.keys().copied().filter(|id| !unheld.contains(id)).collect();
        let layer = self.layer(state, device, (checkpoint, source, full), known);
        self.content.insert(layer, checkpoint);
        if state.sources[&source].continuous {
            let step = ContinuousStep::Read { read_ms: self.tick, log: None };
            self.say(state, device, Command::Continuous { checkpoint, source, step });
        }
        self.finish_task(state, device, checkpoint, source);
        self.store(state, device, checkpoint);
        checkpoint
    }

    /// Writes the newest chains again, except those of absent devices. The prune is not stored yet.
    fn begin_prune(&mut self, state: &mut State, absent: &[u64]) -> CheckpointId {
        let checkpoint = CheckpointId(self.fresh());
        let held = held_chains(state, &absent.iter().map(|id| n(*id)).collect());
        self.say(state, NAS, Command::OpenRewrite { checkpoint, max_waste: Some(10), owner: None });
        for source in [NAS, LAPTOP].map(zone::own_source) {
            let old = state.base_chain(source, CheckpointKind::Incremental);
            if !held.iter().any(|(_, chain)| *chain == old) {
                let new = self.layer(state, NAS, (checkpoint, source, true), state.needed_by(&old).0);
                self.content.insert(new, self.content[&old[old.len() - 1]]);
                self.say(
                    state,
                    NAS,
                    Command::Rebase {
                        checkpoint,
                        chains: vec![RebasedChain { source, old, new: vec![new], erased: None }],
                    },
                );
            }
            self.finish_task(state, NAS, checkpoint, source);
        }
        checkpoint
    }

    /// Backs up the NAS, has the owner forget most older backups at once, and prunes in half of the cases.
    fn tidy(&mut self, state: &mut State, absent: &[u64]) {
        let newest = self.back_up(state, NAS);
        for c in state.checkpoints.values_mut().filter(|c| c.id != newest && self.dice.roll(4) != 0) {
            c.forgotten = Some(Forgotten { at_ms: self.tick, credit_ms: 0, now: true });
        }
        if self.dice.roll(2) == 0 {
            let prune = self.begin_prune(state, absent);
            self.store(state, NAS, prune);
        } else {
            self.back_up(state, NAS);
        }
    }

    pub fn adopt(&mut self, state: &mut State, record: &State) -> Result<(), Failure> {
        for command in commands(state, record, &[], CheckpointId(self.fresh())) {
            let outcome = self.offer(state, NAS, &command);
            demand(outcome == CommandOutcome::Done, "X4", format!("an adoption is refused: {outcome:?}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::net::FAIR;

    #[test]
    fn the_chain_of_an_absent_device_stays_held_whatever_it_does_not_know() {
        let dice = Net::new(1, FAIR);
        let mut trip = Trip::new(&dice);
        let (home, source) = (trip.found(), zone::own_source(LAPTOP));
        let held = |home: &State| held_chains(home, &[n(LAPTOP)].into());
        let before = held(&home);
        assert_eq!(before, [(n(LAPTOP), home.base_chain(source, CheckpointKind::Incremental))]);
        let mut without = home.clone();
        trip.say(&mut without, NAS, Command::RemoveSource { source });
        assert_eq!(held(&without), before);
    }
}
