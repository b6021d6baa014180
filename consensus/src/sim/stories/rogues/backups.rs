//! Snapshots that take backups away, and the simulation's own record of the backups that have to stay.

use zoneward_base::ids::{CheckpointId, CopyId};
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::{OwnerAction, UsedApproval};
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_model::records::{CopyState, Forgotten, State};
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
    copies: Vec<CopyId>,
    /// The shortest grace period that the owner signed.
    grace_s: u32,
}

impl Backups {
    pub fn of(state: &State) -> Self {
        let is_data = |sector| state.sectors.get(sector).is_some_and(|s| !s.system);
        let copies = state.copies.values().filter(|c| c.is_stored() && is_data(&c.sector)).map(|c| c.id).collect();
        Self { checkpoints: state.complete().iter().map(|c| c.id).collect(), copies, grace_s: state.policy.grace_s }
    }

    /// The first thing in a state that the owner did not allow.
    pub fn fault(&self, state: &State) -> Option<String> {
        let zone = state.zone.as_ref()?;
        let is_kept = |id| state.checkpoints.get(id).is_some_and(|c| c.forgotten.is_none_or(|f| !f.now));
        let is_stored = |id| state.copies.get(id).is_some_and(|c| c.state != CopyState::Abandoned);
        let faults = [
            (!self.checkpoints.iter().all(is_kept), "lost a checkpoint"),
            (!self.copies.iter().all(is_stored), "given up a copy"),
            (state.policy.grace_s < self.grace_s, "a shorter grace"),
            (state.checkpoints.values().any(|c| c.rewrite.as_ref().is_some_and(|r| r.much)), "a prune of much"),
            (zone.vouched.is_some(), "a first voter"),
            (state.nodes.values().any(|node| node.is_excused), "an excused node"),
        ];
        faults.iter().find(|(is, _)| *is).map(|(_, what)| (*what).to_owned())
    }
}

impl Zone {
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
        match self.roll(9) {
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
            _ => state.checkpoints.values_mut().flat_map(|c| &mut c.rewrite).for_each(|rewrite| rewrite.much = true),
        }
        assert!(self.backups.fault(&state).is_some(), "the forgery takes nothing away");
        self.count("snapshot that takes backups away");
        self.send_forged(leader, &state).await;
    }
}
