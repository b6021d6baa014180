//! How a simulated process sends commands: to the leader, like the product's nodes. If it gets no answer, it first
//! checks whether the command took effect, and only then sends it again.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use zoneward_base::ids::NodeId;
use zoneward_model::RefusalCode;
use zoneward_model::commands::idempotency::took_effect;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::records::State;

use super::device::Device;
use super::net::Net;
use crate::raft::{Consensus, EntryResult, ProposeError};

/// The answer to a command.
pub enum Said {
    Done(EntryResult),
    /// Nothing was done.
    Not,
    Unknown,
}

/// Why a step cannot continue.
#[derive(Debug)]
pub enum Lost {
    /// The zone refused a command.
    Refused(RefusalCode),
    /// Something that the step needs no longer exists.
    Gone,
}

/// One start of a node's process.
#[derive(Clone)]
pub struct Reporter {
    pub node: Consensus,
    pub net: Arc<Net>,
    /// Number of the start.
    pub life: u64,
    pub device: Arc<Device>,
    /// How many times calmer the zone is than the busiest.
    pub calm: u64,
}

impl Reporter {
    pub fn me(&self) -> NodeId {
        self.node.node()
    }

    pub fn state(&self) -> Arc<State> {
        self.node.view()
    }

    /// The time as this node knows it.
    pub fn now_ms(&self) -> u64 {
        self.device.stamp(&self.node)
    }

    /// True if this node knows a command of a higher level, and has heard that all others do.
    pub fn may_propose(&self, command: &Command) -> bool {
        !self.device.old && self.device.clock.all_speak(&self.node, command.level())
    }

    pub async fn pause(&self, from_ms: u64, to_ms: u64) {
        sleep(Duration::from_millis(from_ms + self.net.roll(to_ms - from_ms))).await;
    }

    /// Sends a command once, to the leader.
    pub async fn say(&self, command: &Command) -> Said {
        let Ok(entry) = CommandEntry::new(self.now_ms(), self.me(), command) else { return Said::Not };
        for _ in 0..20 {
            let leader = match self.node.propose_entry(entry.clone()).await {
                Ok(reply) => return Said::Done(reply),
                Err(ProposeError::NotLeader { leader }) => leader,
                Err(ProposeError::Busy) => None,
                Err(_) => return Said::Unknown,
            };
            if let Some(leader) = leader.filter(|id| *id != self.me()) {
                match self.net.forward(self.me(), leader, entry.clone()).await {
                    Some(Ok(reply)) => return Said::Done(reply),
                    Some(Err(ProposeError::NotLeader { .. } | ProposeError::Busy)) => {}
                    _ => return Said::Unknown,
                }
            }
            self.pause(100, 400).await;
        }
        Said::Not
    }

    /// Sends a command until it is known to count or to be refused. Afterwards this node has applied it. Like the
    /// product, it repeats the command if the outcome is unknown. If the repeated one is refused, the first one may
    /// have counted.
    pub async fn insist(&self, command: &Command) -> Result<(), Lost> {
        let mut maybe = false;
        loop {
            match self.say(command).await {
                Said::Done(reply) => {
                    self.until(reply.revision).await;
                    let Some(refused) = reply.refused else { return Ok(()) };
                    if maybe && took_effect(&*self.linearizable().await, self.me(), command) {
                        return Ok(());
                    }
                    return Err(Lost::Refused(refused.code));
                }
                Said::Not => {}
                Said::Unknown => maybe = true,
            }
            self.pause(100, 600).await;
        }
    }

    async fn linearizable(&self) -> Arc<State> {
        loop {
            match self.node.linearizable().await {
                Ok(state) => return state,
                Err(_) => self.pause(100, 600).await,
            }
        }
    }

    /// Waits until this node has applied an entry. It polls, because the order in which waiters of a channel wake does
    /// not depend on the seed.
    async fn until(&self, revision: u64) {
        while self.state().revision < revision {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// A new number in the form of an id.
    pub fn fresh(&self) -> [u8; 16] {
        let mut id = [0; 16];
        for part in id.chunks_mut(4) {
            part.copy_from_slice(&(self.net.roll(1 << 31) as u32).to_be_bytes());
        }
        id
    }
}
