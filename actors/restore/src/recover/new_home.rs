//! Turns a recovered state into the state directory of one new node, which replaces the lost ones. The owner's key
//! certifies that node, and begins a new generation with it as the only voter.
//!
//! The sources on the new machine are still empty, and a backup of them would hide the real files. So the state
//! directory gets a [`PendingRecovery`] note, which stays until the files are back.
//!
//! The rename of the state file is the commit point, and comes last. An interrupted run can be repeated.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_backup::heads::forced_start::{self, ForceQuorumState};
use zoneward_backup::heads::headchain::HeadPayload;
use zoneward_backup::journal::survey;
use zoneward_base::message::Text;
use zoneward_consensus::force_quorum;
use zoneward_consensus::store::Store;
use zoneward_model::commands::Command;
use zoneward_model::membership::roster;
use zoneward_model::records::takeover::taken_over;
use zoneward_model::records::{Head, State, TargetRecord, ZoneRecord};
use zoneward_model::retention::deletion::keeps_replaced_sectors;
use zoneward_sectors::crypto::{Signer, sha256};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, NodeId, SourceId, TargetId};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::admission;
use zoneward_transport::identity::NodeIdentity;
use zoneward_zone::device_records::{DeviceLoss, DeviceRecords};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, LoadError, StateDir, files, io_at};
use zoneward_zone::init::{TargetAccess, clear_unfinished};
use zoneward_zone::seal_credentials;
use zoneward_zone::util::clock::now_ms;

use super::target_heads::own_records;
use super::{FoundState, RecoverError, SourceFallback, StaleStateReason, pending_items};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRecovery {
    pub format: u32,
    /// Number of the checkpoint being restored.
    pub checkpoint: Option<u64>,
    pub begun_ms: u64,
    /// Why the state may not be the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<StaleStateReason>,
    /// The sources that the recovery has restored somewhere, each with the number of that backup.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored: BTreeMap<SourceId, u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallbacks: Vec<SourceFallback>,
}

/// The note of a state directory whose recovery is not finished.
pub fn pending(home: &Path) -> Result<Option<PendingRecovery>, ZoneError> {
    if !files::STATE.path(home).exists() {
        // The recovery was interrupted before its commit point.
        return Ok(None);
    }
    HomeFile::of(&files::RECOVERY, home).load().map_err(|e| match e {
        LoadError::Read(e) => e.into(),
        LoadError::Damaged(_) => ZoneError::State { what: "the record of its recovery" },
    })
}

/// Records that an unfinished recovery has restored these sources from backup `seq`.
pub fn note_restored(home: &Path, sources: &[SourceId], seq: u64) -> Result<(), ZoneError> {
    let Some(mut recovery) = pending(home)? else { return Ok(()) };
    recovery.restored.extend(sources.iter().map(|id| (*id, seq)));
    Ok(HomeFile::of(&files::RECOVERY, home).store(&recovery)?)
}

/// Ends a recovery. From now on the zone works like any other.
pub fn finish(home: &Path) -> Result<(), ZoneError> {
    let path = files::RECOVERY.path(home);
    fsx::remove_file(&path).and_then(|()| fsx::sync_dir(home)).map_err(io_at("remove", &path))?;
    Ok(())
}

/// Creates a state directory in `dir` with one new node, in place of all lost ones. If the node `replaces` only one of
/// them, the sources of the others wait for new nodes. A key file that `is_shown` by the target may be newer than the
/// state, and counts from now on.
pub fn take_over(
    dir: &Path,
    found: FoundState,
    owner: &OwnerKeys,
    (keyfile, is_shown): (&OwnerKeyFile, bool),
    from: (TargetId, &TargetAccess),
    node_name: &str,
    replaces: Option<NodeId>,
) -> Result<(), RecoverError> {
    let home = Arc::new(StateDir::create(dir).map_err(ZoneError::from)?);
    clear_unfinished(&home)?;
    let node = NodeId::random();
    let zone = found.state.zone.clone().ok_or_else(|| RecoverError::State(t!("it describes no zone")))?;
    let keys = ZoneKeys::derive(zone.id, found.secret.clone(), zone.secret_epoch);
    let head = found.head.as_ref().zip(found.head_text.as_ref()).map(|(head, text)| head_record(head, text));
    let newest = found.state.complete().last().map(|c| c.seq);
    let doubt = found.doubt();
    // A disk that is elsewhere may have newer backups. Its head must stay unknown, however many this node writes.
    let may_be_behind = head.is_some() && found.state.targets.keys().any(|id| !found.available.contains(id));
    // The node of an export has never allowed a path, and has closed none.
    let signed = if found.exported_user.is_some() { &DeviceRecords::default() } else { &found.devices };
    let consent = pending_items::InheritedConsent::of(&found.state, signed, replaces);
    let losses = pending_items::after_recovery(
        (&found.state, &found.devices),
        (node, replaces),
        &found.available,
        &consent.held_back,
    );
    let mut state = found.state;
    state.head = head.or(state.head);
    let head_records = own_records(&state, &found.seen_heads);
    let mut state = taken_over(state, node, replaces, None);
    for loss in losses.values() {
        if loss.heir.is_some() {
            inherit_dfs_names(&mut state, loss, node);
        }
    }
    record_target(&mut state, &keys, from);
    for (target, record) in head_records {
        record.put_into(&mut state, target);
    }
    if is_shown {
        record_key_file(&mut state, keyfile, from.0);
    }
    let mut store = Store::seed(&home.unfinished_state(), state, node).map_err(ZoneError::from)?;
    files::ZONE_SECRET.write(home.dir(), &found.secret.to_json()).map_err(ZoneError::from)?;
    files::OWNER_KEY.write(home.dir(), &keyfile.to_bytes()).map_err(ZoneError::from)?;
    if let Some(notices) = &found.notices {
        files::NOTICES.write(dir, notices).map_err(ZoneError::from)?;
    }
    let mut devices = found.devices;
    // No merge: another node may have described these losses in advance, under a higher revision.
    for (id, loss) in losses {
        *devices.loss_mut(id) = loss;
    }
    DeviceRecords::edit(dir, |all| *all = devices).map_err(ZoneError::from)?;
    let identity =
        NodeIdentity::create(&home.secrets(), node, zone.secret_epoch, owner.signing_key()).map_err(ZoneError::from)?;
    let generation = zone.generation.saturating_add(1);
    let signature = owner.signing_key().sign(&force_quorum::message(zone.id, generation, node));
    let add = Command::AddNode {
        node,
        name: node_name.to_owned(),
        public_key: STANDARD.encode(identity.certificate().public_key),
        certificate: STANDARD.encode(identity.certificate().to_bytes()),
    };
    for command in [add].into_iter().chain(own_key(&zone, owner, is_shown)) {
        let command = match zone.roster {
            Some(_) => roster::by_owner(store.state(), owner.signing_key(), node, Some(command)),
            None => Ok(command),
        };
        let command = command.map_err(|e| RecoverError::State(Text::of(&e)))?;
        store.propose(now_ms(), node, command).map_err(ZoneError::from)?;
    }
    let alone = Command::RecoverQuorum { generation, signature: STANDARD.encode(signature) };
    store.propose(now_ms(), node, alone).map_err(ZoneError::from)?;
    if let Some(rise) = zoneward_zone::state::feature_level::rise(store.state()) {
        store.propose(now_ms(), node, rise).map_err(ZoneError::from)?;
    }
    admission::adopt(ReadingDevice { home: dir, state: store.state(), node }, &consent.readable)?;
    let start = if may_be_behind { Some(ForceQuorumState::of(store.state(), generation)) } else { None };
    let has_replaced_sectors = found.targets.keys().any(|id| keeps_replaced_sectors(store.state(), *id));
    if has_replaced_sectors || store.state().has_moments() {
        let mut zone = zoneward_zone::Zone::unfinished(home.clone(), store, found.targets)?;
        if has_replaced_sectors {
            super::revert::after_recovery(&mut zone, owner)?;
        }
        if zone.state().has_moments() {
            survey::after_recovery(&mut zone, owner)?;
        }
    } else {
        drop(store);
    }
    forced_start::write(&home, start.as_slice()).map_err(ZoneError::from)?;
    let note = PendingRecovery {
        format: 1,
        checkpoint: newest,
        begun_ms: now_ms(),
        doubt,
        restored: BTreeMap::new(),
        fallbacks: found.fallbacks,
    };
    HomeFile::of(&files::RECOVERY, dir).store(&note).map_err(ZoneError::from)?;
    fsx::point("recover:before");
    let done = fsx::rename(&home.unfinished_state(), &home.state()).and_then(|()| fsx::sync_dir(dir));
    done.map_err(io_at("finish", &home.state())).map_err(ZoneError::from)?;
    fsx::point("recover:after");
    Ok(())
}

/// Gives the successor the lost node's path of each dfs name that still exists.
fn inherit_dfs_names(state: &mut State, loss: &DeviceLoss, heir: NodeId) {
    for (name, path) in &loss.names {
        if let Some(places) = state.policy.names.get_mut(name) {
            places.nodes.insert(heir, path.clone());
        }
    }
}

/// Records the target that the owner named. It may have moved, or have been added after the last backup.
fn record_target(state: &mut State, keys: &ZoneKeys, (id, access): (TargetId, &TargetAccess)) {
    let added = TargetRecord::new(id, keys.alias(id), state.free_target_name(), String::new(), now_ms());
    let target = state.targets.entry(id).or_insert(added);
    target.url = access.url.to_string();
    target.credentials = access.credentials.as_ref().map(|c| seal_credentials(keys, id, c));
}

/// Expects this key file on all targets, if the keys were changed after the last backup. A target that has a different
/// file, which may be newer still, keeps that one beside it.
fn record_key_file(state: &mut State, file: &OwnerKeyFile, shown_by: TargetId) {
    let full_hash = sha256(&[&file.to_bytes()]);
    let hash_without_passphrase = sha256(&[&file.without_passphrase().to_bytes()]);
    let expects_this_file = |target: &TargetRecord| match target.owner_key_hash {
        Some(hash) => hash == full_hash || hash == hash_without_passphrase,
        None => false,
    };
    let is_known = state.targets.values().any(expects_this_file);
    if !is_known {
        for target in state.targets.values_mut() {
            if target.owner_key_hash.is_some() {
                target.owner_key_hash = Some(full_hash);
            }
        }
    }
    // A disk that was offline during a change of keys gets the file after its system data.
    if let Some(target) = state.targets.get_mut(&shown_by)
        && !expects_this_file(target)
    {
        target.owner_key_hash = Some(full_hash);
    }
}

/// Puts the owner's key back, if the state has one that the owner neither holds nor signed. Otherwise a node that
/// sealed a false state could read all later backups. So could whoever has a key that was retired since.
fn own_key(zone: &ZoneRecord, owner: &OwnerKeys, is_newest: bool) -> Option<Command> {
    let fingerprint = owner.public().fingerprint();
    let public = STANDARD.encode(owner.public().rsa_spki_der());
    let is_held = owner.previous().chain([fingerprint]).any(|key| key == zone.owner_fingerprint);
    let is_owners = zone.roster.is_some() || (is_held && zone.has_named_key());
    let is_retired = is_newest && owner.previous().any(|key| key == zone.owner_fingerprint);
    if is_owners && !is_retired {
        return None;
    }
    Some(Command::SetOwnerKey { fingerprint, public })
}

pub(super) fn head_record(head: &HeadPayload, text: &str) -> Head {
    let payload_hash: Digest = sha256(&[text.as_bytes()]);
    Head {
        n: head.n,
        payload: text.to_owned(),
        payload_hash,
        sector: head.sector,
        checkpoint: head.checkpoint,
        time_ms: head.time_ms,
        handovers: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::keys::owner::RsaSize;

    use super::*;

    #[test]
    fn a_recovered_zone_seals_for_no_key_that_the_owner_lacks() {
        let owner = OwnerKeys::generate(RsaSize::Rsa3072).unwrap();
        let (fingerprint, public) = (owner.public().fingerprint(), STANDARD.encode(owner.public().rsa_spki_der()));
        let with_key = |owner_fingerprint, owner_public: &str| {
            let create = Command::CreateZone {
                zone: Default::default(),
                name: "home".into(),
                owner_fingerprint,
                owner_public: owner_public.into(),
                owner_sign_public: STANDARD.encode(owner.public().sign_public()),
                sector_min_log2: 20,
                sector_max_log2: 36,
                zstd_level: 3,
                secret_epoch: 1,
            };
            let mut state = State::default();
            zoneward_model::commands::apply::apply(&mut state, 1, 1, NodeId([1; 16]), &create);
            own_key(&state.zone.unwrap(), &owner, true)
        };
        let put_back = Some(Command::SetOwnerKey { fingerprint, public: public.clone() });
        assert_eq!(with_key(fingerprint, &public), None);
        assert_eq!(with_key(sha256(&[b"thief"]), &STANDARD.encode("thief")), put_back);
        assert_eq!(with_key(fingerprint, &STANDARD.encode("thief")), put_back, "under the owner's fingerprint");
    }
}
