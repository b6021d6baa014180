//! A node reads a source, runs a command or writes a folder only with the user's consent. The successor of a lost node
//! should get that consent without asking for all of it again.
//!
//! Any node can change the state and the description of a loss, so neither grants anything. Consent comes only from the
//! settings that the lost node has signed, or from a user on the successor itself. The exception is reading: the
//! successor may read a source that the lost node has stored, unless that node had closed it.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::records::{MemberState, Source, State};
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::{admission, allowed};
use zoneward_zone::device_records::{DeviceRecords, DeviceSettings};
use zoneward_zone::errors::ZoneError;

/// The settings of each node that has signed any.
#[derive(Default)]
pub(super) struct SignedSettings(pub BTreeMap<NodeId, DeviceSettings>);

impl SignedSettings {
    pub fn of(state: &State, records: &DeviceRecords) -> Self {
        let owner = state.zone.as_ref().and_then(|zone| zone.owner_signer()).unwrap_or_default();
        Self(records.0.keys().filter_map(|id| Some((*id, records.settings(*id, &owner)?))).collect())
    }

    /// Like [`Self::of`], with the sources that this node allows now. Its record may be some seconds old.
    pub fn seen_from(here: ReadingDevice<'_>, records: &DeviceRecords) -> Self {
        if records.losses().next().is_none() {
            return Self::default();
        }
        let mut all = Self::of(here.state, records);
        // A list that cannot be read allows nothing.
        let sources = allowed::in_force(here).unwrap_or_default().into_iter();
        all.0.entry(here.node).or_default().permits =
            sources.map(|source| allowed::permit(here.state, here.node, source)).collect();
        all
    }

    /// The settings of a lost node. One that is still active in the zone is not lost, whatever a record says.
    pub fn of_lost(&self, state: &State, device: NodeId) -> Option<&DeviceSettings> {
        match state.nodes.get(&device).map(|node| node.standing) {
            None | Some(MemberState::Faulty | MemberState::Standby) => self.0.get(&device),
            Some(_) => None,
        }
    }

    pub fn permits(&self, device: NodeId, permit: &Digest) -> bool {
        self.0.get(&device).is_some_and(|settings| settings.permits.contains(permit))
    }
}

/// The consent that a recovered node inherits from the nodes that it replaces.
pub struct InheritedConsent {
    /// The sources that it may read without asking.
    pub readable: BTreeSet<SourceId>,
    /// Folders with another node's files, which the replaced one had not allowed. The recovery does not write them.
    pub held_back: BTreeSet<SourceId>,
}

impl InheritedConsent {
    /// `state` is that of the lost zone. Without `replaces`, all nodes are replaced.
    pub fn of(state: &State, records: &DeviceRecords, replaces: Option<NodeId>) -> Self {
        let signed = SignedSettings::of(state, records);
        let stored = admission::stored_by_replaced(state, replaces);
        let is_replaced = |device: NodeId| replaces.is_none_or(|lost| lost == device);
        let mut consent = Self { readable: BTreeSet::new(), held_back: BTreeSet::new() };
        for source in state.sources_ever() {
            let readers = Vec::from_iter(signed.0.iter().filter(|(id, _)| source.is_on(**id) && is_replaced(**id)));
            let was_stored = stored.contains(&source.id);
            if was_stored && !was_closed(state, source, &readers) {
                consent.readable.insert(source.id);
                continue;
            }
            let may_be_written = if was_stored {
                // It was closed, but its files are those of a node that it is on.
                source.grounds.keys().any(|reader| source.is_on(*reader))
            } else {
                readers.iter().any(|(id, _)| signed.permits(**id, &allowed::permit(state, **id, source)))
            };
            if !may_be_written {
                consent.held_back.insert(source.id);
            }
        }
        consent
    }
}

/// Whether the consent to a source was revoked. Release 0.4.0 signed no closed sources, so its refusals count too.
fn was_closed(state: &State, source: &Source, readers: &[(&NodeId, &DeviceSettings)]) -> bool {
    let all_closed = !readers.is_empty() && readers.iter().all(|(_, settings)| settings.closed.contains(&source.id));
    all_closed || admission::last_refusal(state, source.id) == Some(ZoneError::PATH_NOT_ALLOWED)
}
