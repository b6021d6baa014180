//! Changes of the zone's membership that the owner signs.
//!
//! A stolen node must not be able to add or remove nodes, so the owner signs the list of nodes, the roster. The
//! signature covers the roster as it will be after the change. If another change comes first, the zone refuses the
//! command, and it is signed again on the newer state.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_consensus::force_quorum;
use zoneward_consensus::store::StoreError;
use zoneward_model::commands::Command;
use zoneward_model::commands::idempotency::took_effect;
use zoneward_model::membership::roster;
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;

use crate::Zone;
use crate::errors::ZoneError;

/// Attempts to sign a roster while other changes come first.
const TRIES: usize = 5;

impl Zone {
    /// The nodes in raft's membership, each with whether it votes; `None` if the state is only read.
    pub fn members(&self) -> Result<Option<BTreeMap<NodeId, bool>>, ZoneError> {
        self.authority.members()
    }

    /// Fails if other nodes vote. Without a daemon, this state directory's state may then be behind the targets for a
    /// good reason.
    pub fn must_decide_alone(&self) -> Result<(), ZoneError> {
        if self.state.awaits_upgrade() {
            return Err(StoreError::AwaitsUpgrade.into());
        }
        let Some(members) = self.members()? else { return Ok(()) };
        let others_vote = members.iter().any(|(id, votes)| *votes && *id != self.node());
        if others_vote {
            return Err(StoreError::Clustered(members.len()).into());
        }
        Ok(())
    }

    /// Changes the zone with the owner's signature over the roster afterwards. Without a command, it confirms the
    /// roster. A zone that has none gets one, so all its nodes must support that feature level.
    pub fn propose_signed(&mut self, owner: &dyn Signer, command: Option<Command>) -> Result<(), ZoneError> {
        let mut tries = 0;
        loop {
            self.state = self.authority.confirmed_view()?;
            if let Some(command) = &command
                && took_effect(&self.state, self.node(), command)
            {
                return Ok(());
            }
            let signed = roster::by_owner(&self.state, owner, self.node(), command.clone());
            tries += 1;
            match self.propose(signed.map_err(StoreError::Refused)?) {
                Err(e) if e.is_refusal() && tries < TRIES => {}
                done => return done,
            }
        }
    }

    /// Makes a change that needs the owner's signature if the zone has a roster.
    pub fn propose_as_owner(&mut self, owner: &dyn Signer, command: Command) -> Result<(), ZoneError> {
        self.refresh();
        match self.state.roster() {
            Some(_) => self.propose_signed(owner, Some(command)),
            None => self.propose(command),
        }
    }

    /// Begins the next generation of heads with this node as its first voter.
    pub fn vouch_anew(&mut self, owner: &dyn Signer, node: NodeId) -> Result<(), ZoneError> {
        let zone = self.state.zone.as_ref().ok_or(ZoneError::Unfinished)?;
        let generation = zone.generation.saturating_add(1);
        let signature = STANDARD.encode(owner.sign(&force_quorum::message(zone.id, generation, node)));
        self.propose(Command::VouchAnew { word: FirstVoterVoucher { generation, node, signature } })
    }
}
