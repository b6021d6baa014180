//! Any node can seal a state, also a stolen node. If no vouched head names a state, a recovery needs another measure of
//! trust (`docs/dev/format.md` §8.2).
//!
//! This file counts the nodes that signed the state or its head, and those that gave the signers a mandate. It compares
//! them with a majority of the voters, or of the roster that the owner signed. Only nodes on that roster count.

use std::collections::BTreeSet;

use zoneward_backup::heads::headchain::{SignatureChain, SignedHead, TrustedVoters, follow};
use zoneward_model::membership::mandate::behind;
use zoneward_model::records::heads::is_majority;
use zoneward_sectors::ids::NodeId;

use super::system::SystemData;

/// The name of the only node and the only target of a user's export.
pub(crate) const EXPORT_NAME: &str = "export";

/// How far a state can be trusted, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StateTrust {
    /// No quorum backs it, so its signers may be stolen nodes.
    Lone,
    /// A quorum gave its signers a mandate, in a removal that the owner never confirmed.
    Mandated,
    /// A quorum signed or seconded it.
    Signed,
}

impl SystemData {
    /// The number of its roster; 0 without one.
    pub fn serial(&self) -> u64 {
        self.state.roster().map_or(0, |roster| roster.serial)
    }

    /// False if its roster lacks the node that sealed it.
    pub fn is_by_member(&self) -> bool {
        self.state.roster().is_none_or(|roster| roster.seat(self.sealer).is_some())
    }

    /// The user whose export this state claims to be. An export has no voters, and nobody vouches for its head.
    pub fn exported_user(&self) -> Option<&str> {
        let zone = self.state.zone.as_ref()?;
        if zone.vouched.is_some() || zone.roster.is_some() {
            return None;
        }
        let has_only_export_node = self.state.nodes.values().map(|node| &*node.name).eq([EXPORT_NAME]);
        if !has_only_export_node || self.state.users.len() != 1 {
            return None;
        }
        self.state.users.values().next().map(|user| &*user.name)
    }

    /// Orders states: the highest rank wins. The time comes last, because the sealer can forge only that.
    pub fn rank(&self) -> (u64, u32, usize, u64) {
        let (generation, handovers) = match self.voters() {
            Some(voters) => voters.standing.progress(),
            None => (0, 0),
        };
        (self.serial(), generation, handovers, self.time_ms)
    }

    /// The voters that the chain of signatures from the owner leads to. `None` in a zone without a roster.
    pub fn voters(&self) -> Option<TrustedVoters> {
        let zone = self.state.zone.as_ref().filter(|zone| zone.roster.is_some())?;
        let handovers = match &self.state.head {
            Some(head) => &head.handovers[..],
            None => &[],
        };
        follow(&SignatureChain::of(zone.id, zone.vouched.as_ref()?, handovers), &zone.owner_signer()?)
    }

    /// The better of two backings: by the voters, and by the nodes on the roster. A vouched head needs no such check. A
    /// zone without a roster cannot make it, and is trusted as in the first release.
    pub fn backing(&self, head: Option<&SignedHead>) -> StateTrust {
        let Some(roster) = self.state.roster() else { return StateTrust::Signed };
        let is_vouched = head.is_some_and(|head| head.standing.is_some());
        if is_vouched {
            return StateTrust::Signed;
        }
        let by_voters = match self.voters() {
            Some(voters) => self.backing_by(&voters.nodes, head, Some(self.sealer)),
            None => StateTrust::Lone,
        };
        let seats: BTreeSet<NodeId> = roster.seats.iter().map(|seat| seat.node).collect();
        by_voters.max(self.backing_by(&seats, head, Some(self.sealer)))
    }

    /// How a majority of these nodes backs this state, by its head and its sealer.
    pub fn backing_by(
        &self,
        nodes: &BTreeSet<NodeId>,
        head: Option<&SignedHead>,
        sealer: Option<NodeId>,
    ) -> StateTrust {
        let mut signers: BTreeSet<NodeId> = sealer.into_iter().collect();
        let mut mandates = self.state.mandates().to_vec();
        if let Some(head) = head {
            signers.extend(head.signers.union(&head.seconds));
            mandates.extend_from_slice(&head.mandates);
        }
        let is_seated = |id: &NodeId| self.state.roster().is_some_and(|roster| roster.seat(*id).is_some());
        let are_most = |by: &BTreeSet<NodeId>| is_majority(nodes, &by.iter().copied().filter(is_seated).collect());
        if are_most(&signers) {
            StateTrust::Signed
        } else if are_most(&behind(&self.state, &mandates, signers)) {
            StateTrust::Mandated
        } else {
            StateTrust::Lone
        }
    }
}
