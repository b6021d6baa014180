//! Creates a zone with its keys, state and first targets, and adds and edits targets later.
//!
//! A half-made zone would take backups that nobody can recover. So the state is built under a temporary name, and one
//! rename makes the zone exist, after the recovery words are safe. A failure before that undoes the state directory and
//! the target folders. Keys that may have been used are never deleted, and a target with another zone's data is only
//! ever shared.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_consensus::force_quorum;
use zoneward_model::commands::Command;
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_sectors::crypto::{Signer as _, sha256};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{NodeId, TargetId, ZoneAlias, ZoneId};
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::{OwnerKeys, RsaSize};
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecret, ZoneSecrets};
use zoneward_targets::{Credentials, DirectoryTarget, ExistingTargetPolicy, ObjectName, Target, TargetError, Url};
use zoneward_transport::identity::NodeIdentity;

use crate::errors::ZoneError;
use crate::home::failed_init::{missing, remove_empty};
use crate::home::{StateDir, files, io_at};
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
    let (mut zone, words, made) = prepare(home_dir, new, passphrase)?;
    keep_words(&mut zone, &words)?;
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

/// Builds the whole zone, with its state still under the temporary name.
fn prepare(home_dir: &Path, new: &NewZone, passphrase: &str) -> Result<(Zone, Words, Vec<NewTargetGuard>), ZoneError> {
    let home = StateDir::create(home_dir)?;
    clear_unfinished(&home)?;
    let mut targets: Vec<(&TargetAccess, Arc<dyn Target>)> = Vec::new();
    let mut made: Vec<NewTargetGuard> = Vec::new();
    for place in &new.targets {
        let (target, created) = make_target(place, false, &|_| false)?;
        targets.push((place, target));
        made.extend(created);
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
    for target in &mut made {
        target.used_by(&keys);
    }
    for (i, (place, target)) in targets.into_iter().enumerate() {
        let name = if i == 0 { "first".to_owned() } else { format!("target-{}", i + 1) };
        record_target(&mut zone, &keys, &name, place, None, target)?;
    }
    put_owner_key(&mut zone, &keyfile, new.passphrase_on_targets)?;
    Ok((zone, words, made))
}

/// Creates a target that is not undone after a later failure.
pub fn create_target(place: &TargetAccess, shared: bool) -> Result<Arc<dyn Target>, ZoneError> {
    let (target, made) = make_target(place, shared, &|_| false)?;
    if let Some(made) = made {
        made.keep();
    }
    Ok(target)
}

/// Creates a target, or reuses the one that is there. That must be `shared`, or one that the zone has removed
/// (`is_former`), or never used, as an interrupted `init` leaves it. Only a new target comes with a drop guard.
fn make_target(
    place: &TargetAccess,
    shared: bool,
    is_former: &dyn Fn(&dyn Target) -> bool,
) -> Result<(Arc<dyn Target>, Option<NewTargetGuard>), ZoneError> {
    let TargetAccess { url, credentials } = place;
    let made = NewTargetGuard::begin(url);
    let refusal = match zoneward_targets::create(url, made.id(), ExistingTargetPolicy::Refuse, credentials.as_ref()) {
        Ok(target) => return Ok((Arc::from(target), Some(made))),
        // Opening would wait for the same timeout again.
        Err(unreachable @ TargetError::Unreachable { .. }) => return Err(unreachable.into()),
        Err(refusal) => refusal,
    };
    let Ok(existing) = zoneward_targets::open(url, None, credentials.as_ref()) else { return Err(refusal.into()) };
    let may_reuse = shared || is_former(existing.as_ref()) || matches!(never_used(existing.as_ref()), Ok(true));
    if !may_reuse {
        return Err(refusal.into());
    }
    Ok((Arc::from(existing), None))
}

/// Whether a target has a folder of the zone with these keys.
fn has_folder_of(target: &dyn Target, keys: &ZoneKeys) -> bool {
    target.list_zones().is_ok_and(|all| all.contains(&keys.alias(target.id())))
}

/// Whether a target has no head and no sector of any zone. A key file does not count: an interrupted `init` leaves one.
pub fn never_used(target: &dyn Target) -> Result<bool, TargetError> {
    for alias in target.list_zones()? {
        let head = target.get_object(alias, ObjectName::Pointer, 1 << 20);
        let surely_has_no_head = head.is_err_and(|e| e.is_not_found());
        if !surely_has_no_head || !target.list(alias)?.sectors.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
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
    let id = target.id();
    zone.propose(Command::AddTarget {
        target: id,
        name: name.to_owned(),
        url: place.url.to_string(),
        alias: keys.alias(id),
        domain,
        credentials: place.credentials.as_ref().map(|c| seal_credentials(keys, id, c)),
    })?;
    zone.add_target(target);
    Ok(())
}

/// Adds a target to an existing zone. It gets the owner's key file at once, and sectors with the next backup. A target
/// that other zones use is accepted only if it is to be `shared`. Each zone then has a folder of its own there.
pub fn add_target(
    zone: &mut Zone,
    place: &TargetAccess,
    name: &str,
    domain: Option<String>,
    shared: bool,
) -> Result<TargetId, ZoneError> {
    let is_former = |t: &dyn Target| !zone.state().targets.contains_key(&t.id()) && has_folder_of(t, zone.keys());
    let (target, made) = make_target(place, shared, &is_former)?;
    let id = target.id();
    let keys = zone.keys().clone();
    record_target(zone, &keys, name, place, domain, target.clone())?;
    // The zone knows the target from here on.
    if let Some(made) = made {
        made.keep();
    }
    crate::keys::sealed_key::put_first(zone, id, target.as_ref())?;
    Ok(id)
}

/// Creates a target as [`add_target`] would, lets `look` examine it, and adds nothing to the zone. A folder is put back
/// as it was. A server keeps its marker, which a later `add_target` reuses.
pub fn try_target<T>(
    keys: &ZoneKeys,
    place: &TargetAccess,
    shared: bool,
    look: impl FnOnce(&Arc<dyn Target>) -> T,
) -> Result<T, ZoneError> {
    let (target, mut made) = make_target(place, shared, &|t| has_folder_of(t, keys))?;
    if let Some(made) = &mut made {
        made.used_by(keys);
    }
    Ok(look(&target))
}

/// Changes a target's credentials, once the new ones have opened it.
pub fn set_credentials(zone: &mut Zone, id: TargetId, credentials: &Credentials) -> Result<(), ZoneError> {
    let known = zone.state().targets.get(&id).ok_or_else(|| ZoneError::NoTarget(t!("it is unknown to the zone")))?;
    let url = Url::parse_or_path(&known.url).map_err(|e| ZoneError::TargetUrl(Text::of(&e)))?;
    let target = zoneward_targets::open(&url, Some(id), Some(credentials))?;
    let credentials = seal_credentials(zone.keys(), id, credentials);
    zone.propose(Command::SetCredentials { target: id, credentials })?;
    zone.add_target(Arc::from(target));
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
    let opened = if access_changes { Some(zoneward_targets::open(url, Some(id), credentials.as_ref())?) } else { None };
    let TargetEdit { name, url, credentials: new, domain, leaving } = edit;
    // The command that may be refused comes first.
    let url = url.map(|u| u.to_string());
    zone.propose(Command::EditTarget { target: id, name, url, domain, leaving })?;
    if let Some(new) = new {
        let credentials = seal_credentials(zone.keys(), id, &new);
        zone.propose(Command::SetCredentials { target: id, credentials })?;
    }
    if let Some(target) = opened {
        zone.add_target(Arc::from(target));
    }
    Ok(())
}

/// Writes the owner's key file to each target that this node reaches directly. The others get it before their next
/// head. A failed write does not stop the rest, and the first failure is returned.
pub fn put_owner_key(zone: &mut Zone, keyfile: &OwnerKeyFile, with_passphrase: bool) -> Result<(), ZoneError> {
    let bytes = if with_passphrase { keyfile.to_bytes() } else { keyfile.without_passphrase().to_bytes() };
    let hash = sha256(&[&bytes]);
    let available = zone.targets().iter().filter(|(_, t)| t.connection().through().is_none());
    let targets: Vec<_> = available.map(|(id, t)| (*id, t.clone())).collect();
    let mut outcome: Result<(), TargetError> = Ok(());
    for (id, target) in targets {
        // Record the new hash first, so that nobody puts the old key back meanwhile. If the write fails, a check
        // reports it, and the next backup writes the key.
        zone.propose(Command::SetTarget { target: id, paused: None, owner_key_hash: Some(hash) })?;
        let written = crate::keys::sealed_key::put(zone, id, target.as_ref(), &bytes);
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

// Undoes a target folder that was created for a zone which then did not add it.
//
// The folder may hold other files, or have become somebody else's target meanwhile. So it is undone only if its marker
// has the id that was chosen here, and beyond that only empty folders are removed.

/// A drop guard for a target that is being created. Unless it is [kept](Self::keep), its folder is put back as it was.
/// On a server the marker stays, and the next attempt reuses it.
struct NewTargetGuard {
    id: TargetId,
    /// The alias of the zone whose key files are written there.
    alias: ZoneAlias,
    /// `None` if there is nothing to undo.
    folder: Option<PathBuf>,
    /// The folders that did not exist before, the innermost first.
    folders: Vec<PathBuf>,
}

impl NewTargetGuard {
    /// Call this before anything is created at the URL.
    pub fn begin(url: &Url) -> Self {
        let folder = match url {
            Url::File(folder) => Some(folder.clone()),
            _ => None,
        };
        let folders = folder.as_deref().map(missing).unwrap_or_default();
        Self { id: TargetId::random(), alias: ZoneAlias::random(), folder, folders }
    }

    /// The id that the target is to have. A target with another id is somebody else's.
    pub fn id(&self) -> TargetId {
        self.id
    }

    pub fn used_by(&mut self, keys: &ZoneKeys) {
        self.alias = keys.alias(self.id);
    }

    pub fn keep(mut self) {
        self.folder = None;
    }
}

impl Drop for NewTargetGuard {
    fn drop(&mut self) {
        let Some(folder) = self.folder.take() else { return };
        if let Ok(target) = DirectoryTarget::open(&folder, Some(self.id)) {
            // A test of the target leaves empty folders for the sectors that it began.
            for shards in ["sectors", "parity"].map(|name| folder.join(format!("zones/{}/{name}", self.alias))) {
                for inner in std::fs::read_dir(&shards).into_iter().flatten().flatten() {
                    remove_empty(&[inner.path()]);
                }
                remove_empty(&[shards]);
            }
            crate::util::log::dropped("undo the setup of an unused target", target.unmake(self.alias));
        }
        remove_empty(&self.folders);
    }
}
