//! Opens the owner's keys, and checks that they are the zone's newest. [`change`] replaces them.

pub mod change;

use std::path::Path;

use zeroize::Zeroizing;
use zoneward_backup::heads::freshness::demand_newest;
use zoneward_base::message::Text;
use zoneward_model::records::MemberState;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::keys::keyfile::{KeyFileError, KeyFileOpener, OpenedKeyFile, OwnerKeyFile, OwnerSecret, Words};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::home::files::OWNER_KEY;
use zoneward_zone::keys::sealed_key;

use crate::Reporter;
use crate::access::kit::printing::OTHER_KEY_FILE;
use crate::errors::{Failure, table};
use crate::zone::recover::mistyped_words::fault_of_words;

pub const ONLY_WORDS: &str =
    "enter the 24 recovery words from the recovery kit; with them, zoneward key passphrase can set a passphrase";

pub struct UnlockedKeys {
    pub file: OwnerKeyFile,
    pub keys: OwnerKeys,
    /// The passphrase that opened the keys; `None` if the 24 words did.
    pub passphrase: Option<Zeroizing<String>>,
    /// The file is a target's. The words did not open this state directory's, which is older.
    pub is_from_target: bool,
}

pub fn wrong(e: &KeyFileError) -> Failure {
    let unusable = || Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(Text::of(e));
    match e {
        KeyFileError::WrongPassphrase(_) => Failure::new(table::WRONG_PASSPHRASE, "wrong passphrase").help(
            "the 24 recovery words from the recovery kit also work, and zoneward key passphrase can use them \
                 to set a new passphrase. Nothing was changed",
        ),
        KeyFileError::NoPassphrase => unusable().help(ONLY_WORDS),
        _ => unusable().help(OTHER_KEY_FILE),
    }
}

pub fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    fsx::read_limited(path, OWNER_KEY.len_max).map_err(|e| {
        Failure::new(table::KEY_FILE_UNUSABLE, t!("cannot read {}", path.display()))
            .why(Text::of(&e))
            .help(OTHER_KEY_FILE)
    })
}

/// Opens the `bytes` of a key file with a passphrase or the 24 words. Words that do not open it are tried on the files
/// of the targets. `name_origin` says in a failure where the secret came from.
pub fn open(
    path: &Path,
    bytes: &[u8],
    secret: &str,
    on_targets: impl FnOnce() -> Vec<Vec<u8>>,
    name_origin: impl Fn(Failure) -> Failure,
) -> Result<UnlockedKeys, Failure> {
    // Somebody's passphrase may look like words.
    let words = Words::parse(secret).ok();
    let mut opener = words.as_ref().map(|words| KeyFileOpener::new(OwnerSecret::Words(words)));
    let (opened, passphrase) = match opener.as_mut().and_then(|opener| opener.open(bytes).ok()) {
        Some(opened) => (opened, None),
        None => {
            let newer = opener.and_then(|mut opener| on_targets().iter().find_map(|bytes| opener.whole(bytes).ok()));
            if let Some(OpenedKeyFile { file, keys, .. }) = newer {
                return Ok(UnlockedKeys { file, keys, passphrase: None, is_from_target: true });
            }
            let mut opener = KeyFileOpener::new(OwnerSecret::Passphrase(secret));
            let opened = opener.open(bytes).map_err(|e| {
                let fault = if e.is_wrong_secret() { fault_of_words(secret) } else { None };
                let failure = name_origin(wrong(&e));
                Failure { why: fault.map(|fault| Text::of(&fault)).or(failure.why.clone()), ..failure }
            })?;
            (opened, opener.passphrase().map(|form| Zeroizing::new(form.to_owned())))
        }
    };
    let OpenedKeyFile { file, keys, mended, words_in_doubt } = opened;
    if mended && !words_in_doubt && file.has_passphrase() {
        // Saves the repaired file. If that fails, the next reader repairs it again.
        zoneward_zone::util::log::dropped(
            "save the repaired key file",
            fsx::write_durably(path, &file.to_bytes(), 0o600),
        );
    }
    Ok(UnlockedKeys { file, keys, passphrase, is_from_target: false })
}

/// Whether these keys open what is sealed for the zone's current key.
fn holds_zones_key(zone: &Zone, keys: &OwnerKeys) -> bool {
    keys.previous().chain([keys.public().fingerprint()]).any(|key| key == zone.owner().fingerprint())
}

/// Whether the zone's newest key file is still to come from the node that made it.
fn is_on_its_way(zone: &Zone) -> bool {
    let state = zone.state();
    let own = OWNER_KEY.read(zone.home.dir()).unwrap_or_default();
    let Some(record) = &state.zone else { return false };
    let maker = record.owner_file_by.and_then(|id| state.nodes.get(&id));
    sealed_key::is_outdated(record, sha256(&[&own]))
        && maker.is_some_and(|n| n.id != zone.node() && n.standing != MemberState::Faulty)
}

/// The key files on the targets that may be newer than the unlocked one.
pub fn newer_files(zone: &Zone, u: &UnlockedKeys) -> Vec<Vec<u8>> {
    let mut files = sealed_key::of_other_words(zone, &u.file);
    // A recovered zone may name an older file than that which its words opened.
    let forms = [u.file.to_bytes(), u.file.without_passphrase().to_bytes()];
    if !files.is_empty() && sealed_key::shown(zone).iter().any(|shown| forms.contains(shown)) {
        files.retain(|file| zone.state().targets.values().all(|t| t.owner_key_hash != Some(sha256(&[file]))));
    }
    files
}

pub fn needs_newest_words() -> Failure {
    Failure::new(table::NEWER_KEYS, "the owner's keys were changed, and this node missed the change")
        .why("its key file is older than the zone's or a target's")
        .help(
            "enter the newest 24 recovery words instead of the passphrase. If nobody changed the keys, the key file \
             on a target is forged: zoneward key show-recovery replaces it. Nothing was changed",
        )
}

/// Refuses a change that would destroy newer keys. New words may replace a file that no backup needs.
pub fn refuse_older_keys(
    reporter: &dyn Reporter,
    zone: &mut Zone,
    u: &UnlockedKeys,
    keeps_words: bool,
) -> Result<(), Failure> {
    if !u.is_from_target && is_on_its_way(zone) {
        return Err(just_changed());
    }
    let is_behind = !newer_files(zone, u).is_empty();
    if !holds_zones_key(zone, &u.keys) || (is_behind && keeps_words) {
        return Err(needs_newest_words());
    }
    if is_behind {
        demand_newest(zone)?;
        reporter
            .warn(&t!("a target has a key file that is unknown to this node: the new recovery words replace it too"));
    }
    Ok(())
}

fn just_changed() -> Failure {
    Failure::new(table::KEYS_JUST_CHANGED, "the owner's keys were just changed on another node")
        .why("that change takes precedence, and this node may not have received it yet")
        .help(
            "nothing was changed, and any recovery kit from this run is invalid. Wait a few seconds, check the other \
             node, then try again",
        )
}

pub fn unusable(why: Text) -> Failure {
    Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(why).help(OTHER_KEY_FILE)
}

/// Opens the zone's newest key file with the words of a kit. `bytes` are those of this state directory's file.
pub fn open_with_words(
    reporter: &dyn Reporter,
    zone: &Zone,
    bytes: &[u8],
    words: &Words,
) -> Result<OpenedKeyFile, Failure> {
    let other_kit = |why: Text| {
        Failure::new(table::WRONG_PASSPHRASE, "these recovery words belong to a different or older recovery kit")
            .why(why)
            .help(
                "use the newest recovery kit; if it is lost: zoneward key show-recovery creates new recovery \
                 words. Nothing was changed",
            )
    };
    // This node may have missed new words. After a disaster, only the targets' files count.
    let mut opener = KeyFileOpener::new(OwnerSecret::Words(words));
    let at_home = opener.open(bytes);
    let is_in_doubt = !at_home.as_ref().is_ok_and(|own| sealed_key::of_other_words(zone, &own.file).is_empty());
    let shown = if is_in_doubt { sealed_key::shown(zone) } else { Vec::new() };
    let on_target = shown.iter().filter_map(|bytes| opener.whole(bytes).ok()).find(|o| holds_zones_key(zone, &o.keys));
    let opened = match (at_home, on_target) {
        (Ok(_), None) if is_in_doubt => {
            return Err(other_kit(t!("the key file on the targets belongs to different recovery words")));
        }
        (Ok(opened), _) | (Err(_), Some(opened)) => opened,
        (Err(e), None) if e.is_wrong_secret() => return Err(other_kit(Text::of(&e))),
        (Err(e), None) => return Err(unusable(Text::of(&e))),
    };
    if is_in_doubt {
        reporter.warn(&sealed_key::KEPT.into());
    }
    Ok(opened)
}
