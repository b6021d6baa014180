//! Changes the owner's passphrase, words or key. No sector is touched.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::{OwnerKeys, RsaSize};
use zoneward_targets::ObjectName;
use zoneward_zone::Zone;
use zoneward_zone::home::files::OWNER_KEY;
use zoneward_zone::init::put_owner_key;
use zoneward_zone::keys::sealed_key;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use super::{UnlockedKeys, just_changed, wrong};
use crate::access::kit::file::{settle, stage};
use crate::access::kit::printing::kit_for;
use crate::errors::{Failure, table, typed};

const DAY_S: u32 = 86_400;

/// Refuses a change while an unreachable target would keep the old key file. Only rotated disks may get the new one
/// later.
pub fn demand_targets(zone: &Zone) -> Result<(), Failure> {
    let record = |id: TargetId| zone.state().targets.get(&id);
    let has_one = zone.targets().values().any(|target| target.connection().through().is_none());
    let may_wait = |id| has_one && record(id).is_some_and(|target| target.is_swapped());
    let Some(away) = zone.unavailable_targets().find(|away| !may_wait(away.target)) else { return Ok(()) };
    let mut help =
        t!("keys must be changed on all targets at once: reconnect the target and try again on the node it is \
             attached to");
    if has_one && record(away.target).is_some_and(|target| target.is_disk()) {
        let name = typed(&away.name);
        let in_turns = t!(
            "If it is one of several disks that you rotate, set that first: zoneward target set {name} --swap-every 7d"
        );
        help = Text::join([help, in_turns], ". ");
    }
    Err(Failure::new(table::NO_USABLE_TARGET, t!("target {} cannot be reached", away.name))
        .why(chain(&away.error))
        .help(help))
}

/// Makes a target's newer key file the zone's.
pub fn adopt(zone: &mut Zone, u: &UnlockedKeys) -> Result<(), Failure> {
    let _one = zone.home.lock_keys()?;
    replace(zone, &u.keys, &u.file)?;
    use_key(zone, &u.keys)
}

/// Has new sectors sealed for the newest of these keys.
fn use_key(zone: &mut Zone, keys: &OwnerKeys) -> Result<(), Failure> {
    let fingerprint = keys.public().fingerprint();
    let public = STANDARD.encode(keys.public().rsa_spki_der());
    if zone.state().zone.as_ref().is_some_and(|z| keys.previous().any(|key| key == z.owner_fingerprint)) {
        zone.propose_as_owner(keys.signing_key(), Command::SetOwnerKey { fingerprint, public })?;
    }
    Ok(())
}

/// Whether targets hold the passphrase's seal too, as the owner chose at the beginning.
pub fn passphrase_on_targets(zone: &Zone) -> bool {
    zone.targets().iter().any(|(id, t)| {
        ObjectName::KEYS.into_iter().any(|name| {
            let bytes = t.get_object(zone.keys().alias(*id), name, 1 << 16).unwrap_or_default();
            OwnerKeyFile::from_bytes(&bytes).is_ok_and(|f| f.has_passphrase())
        })
    })
}

/// Writes a new key file: in the state directory, then on the targets.
fn replace(zone: &mut Zone, keys: &OwnerKeys, file: &OwnerKeyFile) -> Result<(), Failure> {
    let with_passphrase = passphrase_on_targets(zone);
    let path = zone.home.owner_key();
    // The zone records the change first, so that no node ever puts the old file back.
    let own = OWNER_KEY.read(zone.home.dir()).unwrap_or_default();
    let record = zone.state().zone.as_ref();
    // The file of another node is replaced as this command saw it. A change that came in between makes the zone refuse.
    let is_others = |by| by != zone.node() && zone.state().nodes.contains_key(&by);
    let theirs = record.filter(|z| z.owner_file_by.is_some_and(is_others)).and_then(|z| z.owner_files.last().copied());
    let before = theirs.unwrap_or_else(|| sha256(&[&own]));
    let now = sha256(&[&file.to_bytes()]);
    let mut replaced = sealed_key::shown(zone);
    replaced.push(own);
    let recorded = zone.propose_as_owner(keys.signing_key(), Command::SetOwnerFile { before, now });
    recorded.map_err(|e| if e.is_refusal() { just_changed() } else { Failure::from(e) })?;
    fsx::write_durably(&path, &file.to_bytes(), 0o600).map_err(|e| {
        Failure::new(table::KEY_FILE_UNWRITABLE, t!("cannot write {}; the old file is unchanged", path.display()))
            .why(Text::of(&e))
            .help(
                "the old passphrase and recovery kit still work; free some space or fix the permissions, then try \
                 again",
            )
    })?;
    let forms = [file.to_bytes(), file.without_passphrase().to_bytes()];
    replaced.retain(|bytes| !forms.contains(bytes));
    let retired = sealed_key::retire(&zone.home, &replaced).map_err(Into::into);
    retired.and_then(|()| put_owner_key(zone, file, with_passphrase)).map_err(|e| {
        Failure::from(e).help(
            "the keys were changed on this node, but a target still has the old ones. Keep the old recovery kit and \
             passphrase until the next backup has stored the new keys there (zoneward check shows which target)",
        )
    })
}

/// Changes the passphrase. The words stay.
pub fn set_passphrase(zone: &mut Zone, u: &mut UnlockedKeys, new: &str) -> Result<(), Failure> {
    u.file.set_passphrase(&u.keys, new).map_err(|e| wrong(&e))?;
    replace(zone, &u.keys, &u.file)?;
    use_key(zone, &u.keys)
}

/// Makes a new key. It is not stored before [`new_words`].
pub fn rotate(keys: &mut OwnerKeys, size: RsaSize) -> Result<(), Failure> {
    if rotations_left(keys) == 0 {
        return Err(Failure::new(table::KEY_NOT_MADE, "cannot generate a new key")
            .why("the key file cannot hold any more retired keys")
            .help(
                "if the key is compromised, create a new zone. To replace only the recovery words: zoneward key \
                 show-recovery",
            ));
    }
    let rotated = keys.rotate(size);
    rotated.map_err(|e| Failure::new(table::KEY_NOT_MADE, "cannot generate a new key").why(Text::of(&e)))?;
    Ok(())
}

pub fn rotations_left(keys: &OwnerKeys) -> usize {
    zoneward_sectors::keys::owner::PREVIOUS_MAX.saturating_sub(keys.previous().count())
}

/// Writes a new key file, and the kit whose words open it. The kit is there first: words that nobody has seen must
/// never be the only ones.
fn replace_with_kit(
    zone: &mut Zone,
    keys: &OwnerKeys,
    words: &Words,
    kit: &Path,
    file: &OwnerKeyFile,
) -> Result<(), Failure> {
    stage(&zone.home, kit_for(zone, words, file, kit)?.as_bytes(), kit, &file.to_bytes())?;
    let replaced = replace(zone, keys, file);
    // Where a target still holds the old keys, the old kit is still needed.
    settle(&zone.home, replaced.is_err())?;
    replaced.and_then(|()| crate::access::kit::credentials::note(zone))
}

/// Replaces the words, the key file and the kit, and then the key for new sectors if that is another one.
pub fn new_words(zone: &mut Zone, keys: &OwnerKeys, passphrase: Option<&str>, kit: &Path) -> Result<(), Failure> {
    let words = &Words::generate();
    let file = &OwnerKeyFile::seal(keys, words, passphrase).map_err(|e| wrong(&e))?;
    // Each target has the file that opens old and new sectors before its first head needs the new key.
    replace_with_kit(zone, keys, words, kit, file)?;
    if keys.public().fingerprint() == zone.owner().fingerprint() {
        return Ok(());
    }
    use_key(zone, keys)?;
    // Once more, now with the new fingerprint on it.
    stage(&zone.home, kit_for(zone, words, file, kit)?.as_bytes(), kit, &file.to_bytes())?;
    settle(&zone.home, false).map(drop)
}

/// Until when a target may keep what was replaced just now.
pub fn kept_until(zone: &Zone) -> Option<u64> {
    let locked_days = zone.state().policy.grace_s.saturating_mul(2).div_ceil(DAY_S);
    let days = zone.targets().values().filter_map(|t| {
        let p = t.versioning().protection().ok()?;
        p.kept_days.or((p.versions == Some(true)).then_some(locked_days)).filter(|days| *days > 0)
    });
    days.max().map(|days| now_ms().saturating_add((u64::from(days) + 1) * u64::from(DAY_S) * 1000))
}
