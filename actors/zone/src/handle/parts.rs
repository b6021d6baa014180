//! The keys, identity and caches that all handles of one process share.
//!
//! A daemon makes a handle for each piece of work, and loading the keys may take a TPM a second. So they are loaded
//! once. Before the zone's secret is read, the state is checked against the owner's roster, and a witness is refused.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_model::membership::roster::{self, RosterRole};
use zoneward_model::records::State;
use zoneward_sectors::catalog::SectorTable;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::keys::owner::OwnerPublic;
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecrets};
use zoneward_sectors::tree::extents::ExtentsSpill;
use zoneward_transport::identity::NodeIdentity;

use super::Zone;
use crate::Authority;
use crate::errors::ZoneError;
use crate::home::allowlist::Consent;
use crate::home::{StateDir, files, io_at};
use crate::keys::at_rest;
use crate::storage::copy_reader::{PrivateCopies, SuspectCopies, Targets};
use crate::storage::speed_limits::SpeedLimiter;

#[derive(Clone)]
pub struct ZoneParts {
    pub home: Arc<StateDir>,
    pub keys: Arc<ZoneKeys>,
    pub identity: Arc<NodeIdentity>,
    owner: Arc<OwnerPublic>,
    pub pace: Arc<SpeedLimiter>,
    table: SectorTable,
    pub suspects: Arc<SuspectCopies>,
}

impl ZoneParts {
    /// Loads the parts from a state directory whose zone has this state.
    pub fn of(home: Arc<StateDir>, state: &State) -> Result<Self, ZoneError> {
        let zone = state.zone.as_ref().ok_or(ZoneError::Unfinished)?;
        let owner = owner_of(zone)?;
        let identity = at_rest::identity(&home, owner.sign_public())?;
        check_roster(&home, state, identity.node())?;
        if is_witness(state, identity.node()) {
            return Err(ZoneError::Witness);
        }
        let identity = Arc::new(identity);
        let secrets = ZoneSecrets::from_json(&at_rest::read(&home, &home.zone_secret())?)?;
        let keys = Arc::new(ZoneKeys::derive(zone.id, secrets, zone.secret_epoch));
        let owner = Arc::new(owner);
        let table = SectorTable::new(ExtentsSpill::to(home.index()));
        let pace = Arc::new(SpeedLimiter::default());
        pace.set(&state.policy);
        Ok(Self { home, keys, identity, owner, pace, table, suspects: Arc::default() })
    }

    /// A handle that works under a lease, or under none, with these targets.
    pub fn handle(
        &self,
        authority: Arc<dyn Authority>,
        epoch: Option<u64>,
        targets: Targets,
    ) -> Result<Zone, ZoneError> {
        let state = authority.view();
        // The owner may have changed the keys since the parts were loaded.
        let owner = match &state.zone {
            Some(zone) if zone.owner_fingerprint != self.owner.fingerprint() => Arc::new(owner_of(zone)?),
            _ => self.owner.clone(),
        };
        let flow = self.pace.flow();
        let targets = targets.into_iter().map(|(id, target)| (id, flow.govern(target))).collect();
        Ok(Zone {
            home: self.home.clone(),
            authority,
            state,
            epoch,
            left_behind: None,
            owner_keys: None,
            private: PrivateCopies::default(),
            keys: self.keys.clone(),
            identity: self.identity.clone(),
            owner,
            pace: self.pace.clone(),
            flow,
            targets,
            unreachable: Arc::default(),
            borrowed: Vec::new(),
            suspects: self.suspects.clone(),
            table: self.table.clone(),
        })
    }

    /// The paths that this node lets the zone back up.
    pub fn consent<'a>(&'a self, state: &'a State) -> Consent<'a> {
        Consent { home: self.home.dir(), state, me: self.identity.node() }
    }

    pub fn owner(&self) -> &OwnerPublic {
        &self.owner
    }
}

impl Zone {
    pub(crate) fn parts(&self) -> ZoneParts {
        ZoneParts {
            home: self.home.clone(),
            keys: self.keys.clone(),
            identity: self.identity.clone(),
            owner: self.owner.clone(),
            pace: self.pace.clone(),
            table: self.table.clone(),
            suspects: self.suspects.clone(),
        }
    }
}

/// The owner's public keys, as the zone knows them now.
fn owner_of(zone: &zoneward_model::records::ZoneRecord) -> Result<OwnerPublic, ZoneError> {
    let bad_key = |what| ZoneError::State { what };
    let spki = STANDARD.decode(&zone.owner_public).map_err(|_| bad_key("the owner's public key"))?;
    let sign = STANDARD.decode(&zone.owner_sign_public).map_err(|_| bad_key("the owner's signing key"))?;
    let sign: [u8; 32] = sign.try_into().map_err(|_| bad_key("the owner's signing key"))?;
    OwnerPublic::new(&spki, sign).map_err(|_| bad_key("the owner's public key"))
}

/// Whether the node's own record or the roster calls it a witness.
fn is_witness(state: &State, me: NodeId) -> bool {
    let Some(node) = state.nodes.get(&me) else { return false };
    state.role_by_record(node) == RosterRole::Witness || state.role(node.id) == Some(RosterRole::Witness)
}

/// Refuses a state that the owner did not sign. This node's certificate has proved the state's signing key.
fn check_roster(home: &StateDir, state: &State, me: NodeId) -> Result<(), ZoneError> {
    // A node that is not in its state yet is still catching up, and can do nothing with it.
    if !state.nodes.contains_key(&me) {
        return Ok(());
    }
    // A node that joins gets its first state from another node, which could leave the roster out. Any roster that has
    // this node is at least as new as the one that let it in.
    let marker = files::ON_ROSTER.path(home.dir());
    let needs_roster = marker.try_exists().map_err(io_at("look for", &marker))?;
    Ok(roster::check(state, needs_roster)?)
}
