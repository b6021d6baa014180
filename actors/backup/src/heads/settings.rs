//! Settings reach the targets with the system data of a backup. A change between two backups would be lost with the
//! nodes, so this module detects it and writes system data without a backup.
//!
//! The second half of a system sector's id is a keyed hash of the settings in it. So each node can tell from the state
//! alone whether the targets have the current ones, at any feature level. The hash must cover nothing that the zone's
//! own work changes, or system data would be written endlessly.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use zoneward_model::commands::edit_conflicts;
use zoneward_model::planning::plan::newest_system;
use zoneward_model::records::{CheckpointState, State};
use zoneward_sectors::crypto::{keyed_fingerprint, sha256};
use zoneward_sectors::ids::{CheckpointId, Digest, SectorId};
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::allowed;
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceConsent, DeviceRecords, PrivateSettings, SettingsEnvelope};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::mirrors::{MirrorRecords, MirrorSettings};
use zoneward_zone::home::{HomeFile, files, io_at};

use super::freshness::demand_newest;
use super::system::write_system_to;
use crate::copies::first_target::{first_target, first_target_but};

const RANDOM_LEN: usize = 8;

/// Settings that no system data has yet, and the checkpoint that they would go with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsavedSettings(CheckpointId, Digest);

/// Everything in the state that users set.
fn of_state(state: &State) -> Value {
    let policy = &state.policy;
    let zone = state.zone.as_ref().map(|z| (&z.name, z.sector_min_log2, z.zstd_level, z.generation));
    let sources = state.sources.values().map(|source| {
        let folders = source.mirrors.folders.iter().map(|(node, folder)| (node, &folder.path, folder.auto_s));
        (edit_conflicts::of_source(source), Vec::from_iter(folders))
    });
    let store = state.bucket_store().map(|store| {
        let disks = store.engines.iter().map(|(node, engine)| (node, &engine.disks));
        (store.copies, Vec::from_iter(disks))
    });
    let tagged = state.checkpoints.values().filter(|c| c.is_complete() && !c.tags.is_empty());
    let settings = json!([
        zone,
        Vec::from_iter(state.nodes.values().map(edit_conflicts::of_node)),
        Vec::from_iter(state.targets.values().map(edit_conflicts::of_target)),
        Vec::from_iter(sources),
        Vec::from_iter(state.users.values().map(edit_conflicts::of_user)),
        Vec::from_iter(policy.schedules.iter().map(|(name, it)| edit_conflicts::of_schedule(name, Some(it)))),
        edit_conflicts::of_retention(policy),
        (policy.conditions, &policy.limits, policy.audits, &policy.names),
        store,
        Vec::from_iter(tagged.map(|c| (c.id, &c.tags))),
    ]);
    // A higher feature level must reach the targets at once.
    let mut all = vec![settings, json!(state.feature_level())];
    // Without these, the digest is the one that the previous release computes.
    let erasures = Vec::from_iter(state.erasures().iter().map(|erasure| erasure.order.id));
    if !erasures.is_empty() || !policy.source_retention.is_empty() {
        all.push(json!([erasures, Vec::from_iter(&policy.source_retention)]));
    }
    all.into()
}

/// The digest of the settings in system data with these members.
pub(super) fn digest(state: &State, records: &DeviceRecords, notifications: Option<&[u8]>) -> Digest {
    // The notifications file also logs each message, which is not a setting.
    let notifications: Value = notifications.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default();
    let channels = json!([notifications["channels"], notifications["chats"]]);
    sha256(&[of_state(state).to_string().as_bytes(), channels.to_string().as_bytes(), &records.to_json()])
}

/// The id that begins as `like` does, and ends with the stamp of these settings. Targets see it, and learn nothing.
pub(super) fn stamped(zone: &Zone, like: SectorId, settings: Digest) -> SectorId {
    let mut id = like.0;
    let (random, stamp) = id.split_at_mut(RANDOM_LEN);
    let text = [&b"zoneward/1 settings\0"[..], random, &settings.0].concat();
    stamp.copy_from_slice(&keyed_fingerprint(zone.keys().fingerprint_key(), &text)[..stamp.len()]);
    SectorId(id)
}

fn digest_of_now(zone: &Zone) -> Digest {
    let notifications = files::NOTICES.read(zone.home.dir()).ok().map(zeroize::Zeroizing::new);
    digest(zone.state(), &DeviceRecords::read(zone.home.dir()), notifications.as_deref().map(Vec::as_slice))
}

/// Whether a system sector has the current settings.
pub(super) fn are_in(zone: &Zone, sector: SectorId) -> bool {
    stamped(zone, sector, digest_of_now(zone)) == sector
}

/// The settings that the newest system sector lacks. `None` also before the first backup, and while the newest one is
/// still to get its head.
pub fn unsaved(zone: &Zone) -> Option<UnsavedSettings> {
    let newest = zone.state().newest()?;
    if newest.state != CheckpointState::Published {
        return None;
    }
    let sector = newest_system(zone.state())?.id;
    let now = digest_of_now(zone);
    let is_saved = stamped(zone, sector, now) == sector;
    if is_saved { None } else { Some(UnsavedSettings(newest.id, now)) }
}

/// Whether a recovery would lack a setting. It begins at the head, and a daemon notes changes in its state directory
/// only after a while. A file that cannot be read is no change.
pub fn are_on_no_target(zone: &Zone) -> bool {
    let Some(head) = &zone.state().head else { return false };
    if !are_in(zone, head.sector) {
        return true;
    }
    let Ok(own) = OwnSettings::read(zone) else { return false };
    own.sign_if_changed(zone, &DeviceRecords::read(zone.home.dir())).is_some()
}

/// Writes system data with the unsaved settings. The plan then has its further copies and its heads.
pub fn save(zone: &mut Zone) -> Result<Option<UnsavedSettings>, ZoneError> {
    demand_newest(zone)?;
    let Some(unsaved @ UnsavedSettings(checkpoint, _)) = unsaved(zone) else { return Ok(None) };
    // A new target must not show a head before it has the data.
    let state = zone.state();
    let newest_head = state.head.as_ref().map(|head| head.n);
    let mut avoided = BTreeSet::new();
    for target in state.targets.values() {
        let shows_newest_head = target.pointer.map(|pointer| pointer.n) == newest_head;
        if target.leaving || !shows_newest_head {
            avoided.insert(target.id);
        }
    }
    let target = first_target_but(zone, &avoided, 0).or_else(|_| first_target(zone))?;
    write_system_to(zone, checkpoint, target)?;
    Ok(Some(unsaved))
}

/// The settings that only this node's state directory has: the credentials of the console and of its mirrors.
fn private(zone: &Zone) -> Result<PrivateSettings, ZoneError> {
    let file = HomeFile::<serde_json::Map<String, Value>>::of(&files::CONSOLE, zone.home.dir());
    let mut console = file.load().map_err(|e| io_at("read", file.path())(e.into()))?.unwrap_or_default();
    // Browsers sign in again: they may have been lost with the node.
    console.insert("all".into(), json!([]));
    let console = Value::Object(console);
    let has_login = !console["password"].is_null() || console["people"].get(0).is_some();
    let console = if has_login { Some(console) } else { None };
    let mut private = PrivateSettings { console, ..PrivateSettings::default() };
    for source in zone.state().sources.values().filter(|source| source.mirrors.folders.contains_key(&zone.node())) {
        let settings = MirrorRecords::of(zone.home.dir(), source.id).settings()?;
        if settings != MirrorSettings::default() {
            private.mirrors.insert(source.id, settings);
        }
    }
    Ok(private)
}

/// The contents of this node's record, from its current files.
struct OwnSettings {
    private: PrivateSettings,
    leave: DeviceConsent,
}

impl OwnSettings {
    fn read(zone: &Zone) -> Result<Self, ZoneError> {
        Ok(Self { private: private(zone)?, leave: allowed::leave(ReadingDevice::of(zone))? })
    }

    fn sign_if_changed(self, zone: &Zone, records: &DeviceRecords) -> Option<SettingsEnvelope> {
        let before = records.settings(zone.node(), zone.owner().sign_public());
        let signer = (zone.signer(), zone.identity().certificate());
        SettingsEnvelope::after(before.as_ref(), (self.leave, &self.private), signer, zone.owner())
    }
}

/// Updates this node's own record. If one of its files is unreadable, the record stays unchanged.
pub fn note_own(zone: &Zone) -> Result<(), ZoneError> {
    let own = OwnSettings::read(zone)?;
    Ok(DeviceRecords::edit(zone.home.dir(), |all| {
        if let Some(signed) = own.sign_if_changed(zone, all) {
            all.0.entry(zone.node()).or_default().settings = Some(signed);
        }
    })?)
}
