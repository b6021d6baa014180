//! Judges a state that no vouched head names. Any node can seal one, also a stolen node (`docs/dev/format.md` §8.2).

use std::collections::BTreeSet;

use zoneward_backup::heads::headchain::{Chain, SignedHead, Voters, follow};
use zoneward_consensus::heads::is_majority;
use zoneward_consensus::mandate::behind;
use zoneward_sectors::ids::NodeId;

use super::system::System;
use crate::users::export;

/// How far a state can be believed, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Backing {
    /// Nothing tells its signers from a thief.
    Lone,
    /// Most gave its signers a mandate, in a removal that the owner never confirmed.
    Mandated,
    /// Most signed or seconded it.
    Signed,
}

impl System {
    /// The number of its roster; 0 without one.
    pub fn serial(&self) -> u64 {
        self.state.roster().map_or(0, |roster| roster.serial)
    }

    /// False if its roster lacks the node that sealed it.
    pub fn is_by_member(&self) -> bool {
        self.state.roster().is_none_or(|roster| roster.seat(self.sealer).is_some())
    }

    /// The user whose export this state says it is. An export has no voters, and nobody vouches for its head.
    pub fn exported_user(&self) -> Option<&str> {
        let is_plain = self.state.zone.as_ref().is_some_and(|z| z.vouched.is_none() && z.roster.is_none());
        let is_export = self.state.nodes.values().map(|n| &*n.name).eq([export::NAME]) && self.state.users.len() == 1;
        self.state.users.values().next().filter(|_| is_plain && is_export).map(|user| &*user.name)
    }

    /// Higher for a state that counts first. Its sealer chooses the time, and cannot raise the rest.
    pub fn rank(&self) -> (u64, u32, usize, u64) {
        let (generation, handovers) = self.voters().map_or((0, 0), |v| v.standing.progress());
        (self.serial(), generation, handovers, self.time_ms)
    }

    /// The voters that the owner's word leads to, in a zone with a roster.
    pub fn voters(&self) -> Option<Voters> {
        let zone = self.state.zone.as_ref().filter(|z| z.roster.is_some())?;
        let handovers = self.state.head.as_ref().map_or(&[][..], |head| &head.handovers);
        follow(&Chain::of(zone.id, zone.vouched.as_ref()?, handovers), &zone.owner_signer()?)
    }

    /// How most of the voters, or most of the devices on the roster, stand behind this state. A zone without a roster
    /// cannot tell, and comes back as in the first release.
    pub fn backing(&self, head: Option<&SignedHead>) -> Backing {
        let Some(roster) = self.state.roster().filter(|_| head.is_none_or(|h| h.standing.is_none())) else {
            return Backing::Signed;
        };
        let seats: BTreeSet<NodeId> = roster.seats.iter().map(|seat| seat.node).collect();
        let by = |nodes| self.backing_by(nodes, head, Some(self.sealer));
        self.voters().as_ref().map_or(Backing::Lone, |voters| by(&voters.nodes)).max(by(&seats))
    }

    /// How most of these nodes stand behind this state, by its head and its sealer.
    pub fn backing_by(&self, nodes: &BTreeSet<NodeId>, head: Option<&SignedHead>, sealer: Option<NodeId>) -> Backing {
        let signers = head.into_iter().flat_map(|h| h.signers.union(&h.seconds)).chain(&sealer);
        let signers: BTreeSet<NodeId> = signers.copied().collect();
        let is_seated = |id: &NodeId| self.state.roster().is_some_and(|roster| roster.seat(*id).is_some());
        let are_most = |by: &BTreeSet<NodeId>| is_majority(nodes, &by.iter().copied().filter(is_seated).collect());
        let mandates = [self.state.mandates(), head.map_or(&[], |h| &h.mandates)].concat();
        if are_most(&signers) {
            Backing::Signed
        } else if are_most(&behind(&self.state, &mandates, signers)) {
            Backing::Mandated
        } else {
            Backing::Lone
        }
    }
}
