//! Creates a zone with its keys, state and first targets, and adds and edits targets later.
//!
//! A half-made zone would take backups that nobody can recover. So the state is built under a temporary name, and one
//! rename makes the zone exist, after the recovery words are safe. A failure before that undoes the state directory and
//! the targets. Keys that may have been used are never deleted.

mod new_target;

use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_consensus::force_quorum;
use zoneward_model::commands::Command;
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_sectors::crypto::Signer as _;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{NodeId, TargetId, ZoneAlias, ZoneId};
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::{OwnerKeys, RsaSize};
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecret, ZoneSecrets};
use zoneward_targets::{Credentials, ObjectName, Target, TargetError, Url};
use zoneward_transport::identity::NodeIdentity;

use self::new_target::PlannedTarget;
pub use self::new_target::{NewTarget, never_used};
use crate::errors::{CommandError, ZoneError};
use crate::home::{StateDir, files, io_at};
use crate::keys::sealed_key;
use crate::state::dry_run::DryRunDepth;
use crate::storage::recovery_check;
use crate::util::clock::now_ms;
use crate::{Zone, create_store, open_credentials, seal_credentials};

#[derive(Clone, Debug)]
pub struct TargetAccess {
    pub url: Url,
    /// None for a directory.
    pub credentials: Option<Credentials>,
}

#[derive(Clone, Debug)]
pub struct NewZone {
    pub name: String,
    pub node_name: String,
    pub targets: Vec<TargetAccess>,
    pub sector_min_log2: u8,
    pub zstd_level: i32,
    pub rsa: RsaSize,
    pub passphrase_on_targets: bool,
}

/// Creates a zone in a state directory. After a failure, the new files and folders are removed again. `keep_words` runs
/// before the zone exists, so there is no zone whose recovery words nobody kept.
pub fn init<E: From<ZoneError>>(
    home_dir: &Path,
    new: &NewZone,
    passphrase: &str,
    keep_words: impl FnOnce(&mut Zone, &Words) -> Result<(), E>,
) -> Result<Zone, E> {
    init_prepared(home_dir, new, passphrase, |_| Ok(()), keep_words)
}

/// Like [`init`]. `prepare` gets the zone before anything is written to its targets, so they are not open yet.
pub fn init_prepared<E: From<ZoneError>>(
    home_dir: &Path,
    new: &NewZone,
    passphrase: &str,
    prepare: impl FnOnce(&mut Zone) -> Result<(), E>,
    keep_words: impl FnOnce(&mut Zone, &Words) -> Result<(), E>,
) -> Result<Zone, E> {
    let UnfinishedZone { mut zone, words, key_file, planned } = build_state(home_dir, new, passphrase)?;
    prepare(&mut zone)?;
    let mut made = Vec::new();
    for planned in planned {
        let alias = zone.keys().alias(planned.id);
        let target = planned.create(alias)?;
        target.check_recovery()?;
        zone.add_target(target.handle.clone());
        made.push(target);
    }
    keep_words(&mut zone, &words)?;
    // Some stores never let go of a key file, so these are written last.
    made.sort_by_key(|target| !target.can_be_undone());
    for target in &made {
        target.put_key(&zone, &key_file)?;
        zone.propose(sealed_key::record(target.handle.id(), &key_file))?;
    }
    fsx::point("init:before");
    let from = zone.home.unfinished_state();
    let to = zone.home.state();
    let finished = fsx::rename(&from, &to).and_then(|()| fsx::sync_dir(zone.home.dir()));
    finished.map_err(io_at("finish", &to)).map_err(ZoneError::from)?;
    for target in made {
        target.keep();
    }
    zone.home.keep();
    fsx::point("init:after");
    Ok(zone)
}

/// A zone whose state is under the temporary name, and whose targets are not created yet.
struct UnfinishedZone<'a> {
    zone: Zone,
    words: Words,
    /// The owner's key file, in the form that the targets get.
    key_file: Vec<u8>,
    planned: Vec<PlannedTarget<'a>>,
}

fn build_state<'a>(home_dir: &Path, new: &'a NewZone, passphrase: &str) -> Result<UnfinishedZone<'a>, ZoneError> {
    let home = StateDir::create(home_dir)?;
    clear_unfinished(&home)?;
    let mut planned = Vec::new();
    for place in &new.targets {
        planned.push(PlannedTarget::at(place, false, &|_| false)?);
    }
    let zone_id = ZoneId::random();
    let owner =
        OwnerKeys::generate(new.rsa).map_err(|_| ZoneError::State { what: "the owner key could not be generated" })?;
    let words = Words::generate();
    let keyfile = OwnerKeyFile::seal(&owner, &words, Some(passphrase)).map_err(|e| ZoneError::Sector(Text::of(&e)))?;
    let secret = ZoneSecrets::from(ZoneSecret::generate(1));
    // The store comes first: as long as it has its temporary name, it proves that the keys beside it were never used.
    let mut store = create_store(&home)?;
    files::ZONE_SECRET.write(home.dir(), &secret.to_json())?;
    files::OWNER_KEY.write(home.dir(), &keyfile.to_bytes())?;
    let node = NodeId::random();
    let identity = NodeIdentity::create(&home.secrets(), node, 1, owner.signing_key())?;
    let public = owner.public();
    store.propose(
        now_ms(),
        node,
        Command::CreateZone {
            zone: zone_id,
            name: new.name.clone(),
            owner_fingerprint: public.fingerprint(),
            owner_public: STANDARD.encode(public.rsa_spki_der()),
            owner_sign_public: STANDARD.encode(public.sign_public()),
            sector_min_log2: new.sector_min_log2,
            sector_max_log2: 36,
            zstd_level: new.zstd_level,
            secret_epoch: 1,
        },
    )?;
    store.propose(
        now_ms(),
        node,
        Command::AddNode {
            node,
            name: new.node_name.clone(),
            public_key: STANDARD.encode(identity.certificate().public_key),
            certificate: STANDARD.encode(identity.certificate().to_bytes()),
        },
    )?;
    let signature = owner.signing_key().sign(&force_quorum::message(zone_id, 0, node));
    let word = FirstVoterVoucher { generation: 0, node, signature: STANDARD.encode(signature) };
    store.propose(now_ms(), node, Command::Vouch { word })?;
    if let Some(rise) = crate::state::feature_level::rise(store.state()) {
        store.propose(now_ms(), node, rise)?;
    }
    let mut zone = Zone::with(home, store)?;
    let keys = ZoneKeys::derive(zone_id, secret, 1);
    for (i, target) in planned.iter().enumerate() {
        let name = if i == 0 { "first".to_owned() } else { format!("target-{}", i + 1) };
        zone.propose(addition(&keys, target.id, &name, target.place, None))?;
    }
    let key_file = for_targets(&keyfile, new.passphrase_on_targets);
    Ok(UnfinishedZone { zone, words, key_file, planned })
}

/// Creates a target that is not undone after a later failure.
pub fn create_target(place: &TargetAccess, shared: bool) -> Result<Arc<dyn Target>, ZoneError> {
    // The zone that will use it has no keys yet.
    let target = PlannedTarget::at(place, shared, &|_| false)?.create(ZoneAlias::random())?;
    recovery_check::find_files(&*target.handle, target.alias)?;
    Ok(target.keep())
}

/// Whether a target has a folder of the zone with these keys.
fn has_folder_of(target: &dyn Target, keys: &ZoneKeys) -> bool {
    target.list_zones().is_ok_and(|all| all.contains(&keys.alias(target.id())))
}

/// Deletes the leftovers of an interrupted `init`, which were never used.
pub fn clear_unfinished(home: &StateDir) -> Result<(), ZoneError> {
    let exists = |path: &Path| path.try_exists().map_err(io_at("look for", path));
    let keys = [home.zone_secret(), home.owner_key(), files::NODE_IDENTITY.path(home.dir())];
    if !exists(&home.unfinished_state())? {
        // `init` creates the state first. Keys without it belong to a zone that was used.
        for path in &keys {
            if exists(path)? {
                return Err(ZoneError::KeysWithoutState(path.clone()));
            }
        }
    }
    for path in keys.into_iter().chain([home.notices(), home.unfinished_state()]) {
        fsx::remove_file(&path).map_err(io_at("remove", &path))?;
    }
    Ok(())
}

/// Adds an opened target to the state and to the handle.
pub fn record_target(
    zone: &mut Zone,
    keys: &ZoneKeys,
    name: &str,
    place: &TargetAccess,
    domain: Option<String>,
    target: Arc<dyn Target>,
) -> Result<(), ZoneError> {
    zone.propose(addition(keys, target.id(), name, place, domain))?;
    zone.add_target(target);
    Ok(())
}

fn addition(keys: &ZoneKeys, id: TargetId, name: &str, place: &TargetAccess, domain: Option<String>) -> Command {
    Command::AddTarget {
        target: id,
        name: name.to_owned(),
        url: place.url.to_string(),
        alias: keys.alias(id),
        domain,
        credentials: place.credentials.as_ref().map(|c| seal_credentials(keys, id, c)),
    }
}

/// Adds a target to an existing zone, if a recovery could use it. It gets the owner's key file at once, and sectors with
/// the next backup. A target that other zones use is accepted only if it is to be `shared`. Each zone then has a folder
/// of its own there.
pub fn add_target(
    zone: &mut Zone,
    place: &TargetAccess,
    name: &str,
    domain: Option<String>,
    shared: bool,
) -> Result<TargetId, ZoneError> {
    let is_former = |t: &dyn Target| !zone.state().targets.contains_key(&t.id()) && has_folder_of(t, zone.keys());
    let planned = PlannedTarget::at(place, shared, &is_former)?;
    let id = planned.id;
    let command = addition(zone.keys(), id, name, place, domain);
    // The zone's own objections come before the first write.
    zone.rehearse(DryRunDepth::Offline, |zone| zone.propose(command.clone()))?;
    let key_file = sealed_key::first_file(zone, id)?;
    let target = planned.create(zone.keys().alias(id))?;
    target.check_recovery()?;
    if let Some(key_file) = &key_file {
        target.put_key(zone, key_file)?;
    }
    if let Err(e) = zone.propose(command) {
        if may_take_effect(&e) {
            target.keep();
        }
        return Err(e);
    }
    zone.add_target(target.keep());
    if let Some(key_file) = &key_file {
        zone.propose(sealed_key::record(id, key_file))?;
    }
    Ok(id)
}

/// Whether a command that has failed so may be applied nevertheless.
fn may_take_effect(e: &ZoneError) -> bool {
    use CommandError::{Busy, NoLeader, NoMajority, Refused};
    !matches!(e, ZoneError::Command(Refused { .. } | NoLeader | Busy | NoMajority { sent: false, .. }))
}

/// Creates a target as [`add_target`] would, for a test. It is undone when the result is dropped.
pub fn try_target(keys: &ZoneKeys, place: &TargetAccess, shared: bool) -> Result<NewTarget, ZoneError> {
    let planned = PlannedTarget::at(place, shared, &|t| has_folder_of(t, keys))?;
    let alias = keys.alias(planned.id);
    planned.create(alias)
}

/// Opens a target of the zone at a new URL or with new credentials, if a recovery could use those.
fn open_anew(
    zone: &Zone,
    id: TargetId,
    url: &Url,
    credentials: Option<&Credentials>,
) -> Result<Arc<dyn Target>, ZoneError> {
    let target = zoneward_targets::open(url, Some(id), credentials)?;
    recovery_check::find_files(&*target, zone.keys().alias(id))?;
    Ok(Arc::from(target))
}

/// Changes a target's credentials, once the new ones have opened it.
pub fn set_credentials(zone: &mut Zone, id: TargetId, credentials: &Credentials) -> Result<(), ZoneError> {
    let known = zone.state().targets.get(&id).ok_or_else(|| ZoneError::NoTarget(t!("it is unknown to the zone")))?;
    let url = Url::parse_or_path(&known.url).map_err(|e| ZoneError::TargetUrl(Text::of(&e)))?;
    let target = open_anew(zone, id, &url, Some(credentials))?;
    let credentials = seal_credentials(zone.keys(), id, credentials);
    zone.propose(Command::SetCredentials { target: id, credentials })?;
    zone.add_target(target);
    Ok(())
}

/// A target's credentials; `None` if it needs none.
pub fn credentials_of(zone: &Zone, id: TargetId) -> Result<Option<Credentials>, ZoneError> {
    let known = zone.state().targets.get(&id).ok_or_else(|| ZoneError::NoTarget(t!("it is unknown to the zone")))?;
    known.credentials.as_ref().map(|sealed| open_credentials(zone.keys(), id, sealed)).transpose()
}

#[derive(Debug, Default)]
pub struct TargetEdit {
    pub name: Option<String>,
    pub url: Option<Url>,
    /// New credentials. Without them, the known ones are used at a new URL too.
    pub credentials: Option<Credentials>,
    /// An empty text removes the domain.
    pub domain: Option<String>,
    pub leaving: Option<bool>,
}

/// Changes a target. A new URL or new credentials are tried first, and another target at that URL is refused.
pub fn edit_target(zone: &mut Zone, id: TargetId, edit: TargetEdit) -> Result<(), ZoneError> {
    let known = zone.state().targets.get(&id).ok_or_else(|| ZoneError::NoTarget(t!("it is unknown to the zone")))?;
    let old = Url::parse_or_path(&known.url).map_err(|e| ZoneError::TargetUrl(Text::of(&e)))?;
    let credentials = match (&edit.credentials, &known.credentials) {
        (Some(given), _) => Some(given.clone()),
        (None, Some(sealed)) => Some(open_credentials(zone.keys(), id, sealed)?),
        (None, None) => None,
    };
    let url = edit.url.as_ref().unwrap_or(&old);
    let access_changes = *url != old || edit.credentials.is_some();
    let opened = if access_changes { Some(open_anew(zone, id, url, credentials.as_ref())?) } else { None };
    let TargetEdit { name, url, credentials: new, domain, leaving } = edit;
    // The command that may be refused comes first.
    let url = url.map(|u| u.to_string());
    zone.propose(Command::EditTarget { target: id, name, url, domain, leaving })?;
    if let Some(new) = new {
        let credentials = seal_credentials(zone.keys(), id, &new);
        zone.propose(Command::SetCredentials { target: id, credentials })?;
    }
    if let Some(target) = opened {
        zone.add_target(target);
    }
    Ok(())
}

fn for_targets(keyfile: &OwnerKeyFile, with_passphrase: bool) -> Vec<u8> {
    if with_passphrase { keyfile.to_bytes() } else { keyfile.without_passphrase().to_bytes() }
}

/// Writes the owner's key file to each target that this node reaches directly. The others get it before their next
/// head. A failed write does not stop the rest, and the first failure is returned.
pub fn put_owner_key(zone: &mut Zone, keyfile: &OwnerKeyFile, with_passphrase: bool) -> Result<(), ZoneError> {
    let bytes = for_targets(keyfile, with_passphrase);
    let available = zone.targets().iter().filter(|(_, t)| t.connection().through().is_none());
    let targets: Vec<_> = available.map(|(id, t)| (*id, t.clone())).collect();
    let mut outcome: Result<(), TargetError> = Ok(());
    for (id, target) in targets {
        // Record the new hash first, so that nobody puts the old key back meanwhile. If the write fails, a check
        // reports it, and the next backup writes the key.
        zone.propose(sealed_key::record(id, &bytes))?;
        let written = sealed_key::put(zone, id, target.as_ref(), &bytes);
        outcome = outcome.and(written);
    }
    outcome.map_err(ZoneError::from)
}

/// Rewrites each target's key file with its own content. A target that refuses writes is thus found before the keys
/// are changed.
pub fn try_owner_key(zone: &Zone) -> Result<(), ZoneError> {
    for (id, target) in zone.targets().iter().filter(|(_, t)| t.connection().through().is_none()) {
        let alias = zone.keys().alias(*id);
        match target.get_object(alias, ObjectName::OwnerKey, 1 << 16) {
            Ok(bytes) => target.put_object(alias, ObjectName::OwnerKey, &bytes)?,
            Err(e) if e.is_not_found() => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
