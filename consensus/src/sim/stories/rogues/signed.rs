//! The simulation's own record of what the owner signed. It uses none of the roster's checks.

use std::collections::BTreeMap;

use zoneward_base::ids::{Digest, NodeId};
use zoneward_model::commands::Command;
use zoneward_model::records::{MemberState, State};

#[derive(Debug, PartialEq)]
struct Keys {
    signer: String,
    fingerprint: Digest,
    public: String,
    file: Option<Digest>,
}

struct Device {
    key: String,
    is_witness: bool,
    is_wiped: bool,
}

pub struct Signed {
    serial: u64,
    keys: Keys,
    devices: BTreeMap<NodeId, Device>,
}

fn keys_of(state: &State) -> Option<Keys> {
    let z = state.zone.clone()?;
    let file = z.owner_files.last().copied();
    Some(Keys { signer: z.owner_sign_public, fingerprint: z.owner_fingerprint, public: z.owner_public, file })
}

impl Signed {
    /// The zone as its first signature has it.
    pub fn of(state: &State) -> Self {
        let devices = state.nodes.values().map(|n| {
            (
                n.id,
                Device { key: n.public_key.clone(), is_witness: n.standing == MemberState::Witness, is_wiped: false },
            )
        });
        Self { serial: 1, keys: keys_of(state).unwrap(), devices: devices.collect() }
    }

    pub fn sign(&mut self, state: &State, command: Option<&Command>) {
        self.serial += 1;
        // The signature confirms the wipes that members asked for.
        for asked in state.nodes.values().filter(|n| n.wipe.is_some()) {
            self.devices.get_mut(&asked.id).unwrap().is_wiped = true;
        }
        match command.cloned() {
            Some(Command::AddNode { node, public_key: key, .. }) => {
                self.devices.insert(node, Device { key, is_witness: false, is_wiped: false });
            }
            Some(Command::RemoveNode { node }) => drop(self.devices.remove(&node)),
            Some(Command::WipeNode { node }) => self.devices.get_mut(&node).unwrap().is_wiped = true,
            Some(Command::SetOwnerKey { fingerprint, public }) => {
                (self.keys.fingerprint, self.keys.public) = (fingerprint, public);
            }
            Some(Command::SetOwnerFile { now, .. }) => self.keys.file = Some(now),
            _ => {}
        }
    }

    /// Takes a device out without the owner. True if it was in.
    pub fn cut_off(&mut self, node: NodeId) -> bool {
        self.devices.remove(&node).is_some()
    }

    /// The first thing in a state that the owner did not sign.
    pub fn fault(&self, state: &State) -> Option<String> {
        let (serial, keys) = (state.roster().map(|r| r.serial), keys_of(state));
        if serial != Some(self.serial) || keys.as_ref() != Some(&self.keys) {
            return Some(format!("roster {serial:?} with {keys:?}, not {} with {:?}", self.serial, self.keys));
        }
        let odd = state.nodes.values().find(|n| {
            self.devices.get(&n.id).is_none_or(|d| {
                let has_role =
                    n.standing == MemberState::Faulty || (n.standing == MemberState::Witness) == d.is_witness;
                d.key != n.public_key || d.is_wiped != state.must_wipe(n.id) || !has_role
            })
        });
        odd.map(|n| format!("{n:?}"))
    }
}
