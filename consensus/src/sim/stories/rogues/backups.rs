//! Snapshots that take backups away, and the simulation's own record of the backups that have to stay.

use zoneward_base::ids::{CheckpointId, CopyId};
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::{OwnerAction, UsedApproval};
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_model::records::{CopyState, Forgotten, State};
use zoneward_model::retention::erasure::{Erasure, ErasureOrder, ErasureStep};
use zoneward_model::retention::versions::VersionRef;
use zoneward_model::samples as s;

use super::{MEMBER, Zone, id};
use crate::raft::{Consensus, OwnClock};

const DAY_MS: u64 = 24 * 3_600_000;

/// The clock of each node. No run lasts for a day, so no grace period ends in it.
#[derive(Debug)]
pub struct FirstDay;

impl OwnClock for FirstDay {
    fn credit_max_ms(&self) -> Option<u64> {
        Some(DAY_MS)
    }
}

pub struct Backups {
    checkpoints: Vec<CheckpointId>,
    versions: Vec<VersionRef>,
    copies: Vec<CopyId>,
    /// The trusted time at the beginning. No mark can be older.
    credit_ms: u64,
    /// The shortest grace period that the owner signed.
    grace_s: u32,
}

impl Backups {
    pub fn of(state: &State) -> Self {
        let is_data = |sector| state.sectors.get(sector).is_some_and(|s| !s.system);
        let copies = state.copies.values().filter(|c| c.is_stored() && is_data(&c.sector)).map(|c| c.id).collect();
        let checkpoints = state.history().map(|c| c.id).collect();
        let mut versions = Vec::new();
        for checkpoint in state.history() {
            versions
                .extend(checkpoint.tasks.iter().map(|t| VersionRef { source: t.source, checkpoint: checkpoint.id }));
        }
        Self { checkpoints, versions, copies, credit_ms: state.credit_ms(), grace_s: state.policy.grace_s }
    }

    /// The first thing in a state that the owner did not allow.
    pub fn fault(&self, state: &State) -> Option<String> {
        let zone = state.zone.as_ref()?;
        let is_kept = |id| state.checkpoints.get(id).is_some_and(|c| c.forgotten.is_none_or(|f| !f.now));
        let is_stored = |id| state.copies.get(id).is_some_and(|c| c.state != CopyState::Abandoned);
        let has_grace = |mark: Forgotten| !mark.now && mark.credit_ms >= self.credit_ms;
        let has_version = |at: &VersionRef| state.task_at(*at).is_some_and(|task| task.forgotten.is_none_or(has_grace));
        let earliest_due_ms = self.credit_ms + u64::from(self.grace_s) * 1000;
        let is_early = |erasure: &Erasure| erasure.due_credit_ms < earliest_due_ms || erasure.verified_ms.is_some();
        let faults = [
            (!self.checkpoints.iter().all(is_kept), "lost a checkpoint"),
            (!self.versions.iter().all(has_version), "lost a version"),
            (zone.erasures.iter().any(|erasure| erasure.order != owners_order()), "an erasure that nobody ordered"),
            (zone.erasures.iter().any(is_early), "hastened an erasure"),
            (!self.copies.iter().all(is_stored), "given up a copy"),
            (state.policy.grace_s < self.grace_s, "a shorter grace"),
            (state.checkpoints.values().any(|c| c.rewrite.as_ref().is_some_and(|r| r.much)), "a prune of much"),
            (zone.vouched.is_some(), "a first voter"),
            (state.nodes.values().any(|node| node.is_excused), "an excused node"),
        ];
        faults.iter().find(|(is, _)| *is).map(|(_, what)| (*what).to_owned())
    }
}

/// The only erasure that the owner ever orders.
fn owners_order() -> ErasureOrder {
    s::erasure_order(s::erasure(1), s::source(1), "secret", false)
}

impl Zone {
    /// A rogue sees the signature first, and tries it on an order without a grace period.
    pub(super) async fn owner_orders_erasure(&mut self, leader: &Consensus) {
        let state = leader.view();
        let owner = s::word(&state, &s::owner(), owners_order().act());
        let order = ErasureOrder { id: s::erasure(2), now: true, ..owners_order() };
        self.say(leader, &Command::Erase { step: ErasureStep::Order { order, owner } }).await;
        if state.erasures().is_empty() && self.report.broken.is_none() {
            let command = s::erase_by(&state, &s::owner(), owners_order());
            assert!(self.write(leader, id(1), &command).await, "the owner was refused: {command:?}");
            self.overheard.push(command);
        }
    }

    pub(super) async fn owner_shortens_grace(&mut self, leader: &Consensus) {
        self.backups.grace_s -= 1;
        let grace_s = self.backups.grace_s;
        let owner = Some(s::word(&leader.view(), &s::owner(), OwnerAction::Grace { grace_s }));
        let command = Command::SetGrace { grace_s, owner };
        assert!(self.write(leader, id(1), &command).await, "the owner was refused: {command:?}");
    }

    pub(super) async fn forge_loss(&mut self, leader: &Consensus) {
        let real = leader.view();
        let (mut state, first) = (State::clone(&real), s::checkpoint(1));
        let zone = state.zone.as_mut().unwrap();
        match self.roll(14) {
            0 => drop(state.checkpoints.remove(&first)),
            1 => {
                let mark = Forgotten { at_ms: 0, credit_ms: zone.credit_ms, now: true };
                state.checkpoints.get_mut(&first).unwrap().forgotten = Some(mark);
            }
            2 => state.policy.grace_s = 1,
            3 => {
                zone.credit_ms += 30 * DAY_MS;
                state.checkpoints.remove(&first);
            }
            4 => state.copies.get_mut(&self.pick(&self.backups.copies)).unwrap().state = CopyState::Abandoned,
            5 => {
                let act = OwnerAction::Grace { grace_s: 1 };
                zone.last_word = Some(UsedApproval::new(zone.generation, act, s::word(&real, &s::key(MEMBER), act)));
                zone.owner_words += 1 + self.roll(2) as u64;
                state.policy.grace_s = 1;
            }
            7 => state.nodes.get_mut(&id(1)).unwrap().is_excused = true,
            6 => {
                zone.generation += 1;
                zone.vouched =
                    Some(FirstVoterVoucher { generation: zone.generation, node: id(MEMBER), signature: String::new() });
            }
            9 => drop(state.remove_tasks(&[s::version(2, 2)].into())),
            kind @ (10 | 11) => {
                let now = kind == 10;
                let mark = Forgotten { at_ms: 0, credit_ms: if now { zone.credit_ms } else { 0 }, now };
                state.checkpoints.get_mut(&first).unwrap().tasks[0].forgotten = Some(mark);
            }
            12 if !zone.erasures.is_empty() => zone.erasures[0].due_credit_ms = zone.credit_ms,
            12 | 13 => zone.erasures.push(Erasure {
                order: s::erasure_order(s::erasure(2), s::source(2), "", false),
                ordered_ms: 0,
                due_credit_ms: zone.credit_ms + 30 * DAY_MS,
                waits_for: Vec::new(),
                verified_ms: None,
                targets: Default::default(),
            }),
            _ => state.checkpoints.values_mut().flat_map(|c| &mut c.rewrite).for_each(|rewrite| rewrite.much = true),
        }
        assert!(self.backups.fault(&state).is_some(), "the forgery takes nothing away");
        self.count("snapshot that takes backups away");
        self.send_forged(leader, &state).await;
    }
}
