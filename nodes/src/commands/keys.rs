//! `key`: the owner's keys. No sector is touched by any of these.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;
use zoneward_actors::clock::now_ms;
use zoneward_actors::log::chain;
use zoneward_actors::zone::Zone;
use zoneward_actors::zone::init::{put_owner_key, try_owner_key};
use zoneward_consensus::command::Command;
use zoneward_sectors::fsx;
use zoneward_sectors::keyfile::{KeyFileError, Opened, Opener, OwnerKeyFile, Secret, Words};
use zoneward_sectors::owner::OwnerKeys;
use zoneward_targets::ObjectName;

use super::init::{kit_for, rsa_size};
use super::open;
use crate::cli::{Global, KeyCommand};
use crate::errors::{Failure, table};
use crate::kit::file::{refuse_foreign, settle, stage};
use crate::output::Out;
use crate::passphrase;
use crate::terms::day;

const DAY_S: u32 = 86_400;

/// Where the owner's passphrase is looked for.
pub(super) const VARIABLE: &str = "ZONEWARD_PASSPHRASE";

fn wrong(e: &KeyFileError) -> Failure {
    let unusable = || Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(e.to_string());
    match e {
        KeyFileError::WrongPassphrase(_) => Failure::new(table::WRONG_PASSPHRASE, "this is not the passphrase")
            .help("the 24 words of the recovery kit work too. Nothing was changed"),
        KeyFileError::NoPassphrase => unusable()
            .help("give the 24 words of the recovery kit; with them zoneward key passphrase sets a passphrase"),
        _ => unusable().help(OTHER_KEY_FILE),
    }
}

/// Where else the owner's sealed keys lie.
pub(super) const OTHER_KEY_FILE: &str =
    "each target has a copy, owner-key.json. Copy it here: at least the 24 words open it";

pub(crate) struct Unlocked {
    file: OwnerKeyFile,
    pub keys: OwnerKeys,
    /// The passphrase that opened the keys; `None` if the 24 words did.
    passphrase: Option<Zeroizing<String>>,
}

impl Unlocked {
    /// The passphrase, to seal the keys anew under it.
    fn passphrase(&self) -> Result<&str, Failure> {
        self.passphrase.as_ref().map(|p| p.as_str()).ok_or_else(|| {
            Failure::new(table::WRONG_PASSPHRASE, "this needs the passphrase, not the 24 words")
                .help("if you forgot it, set a new one with the words: zoneward key passphrase")
        })
    }
}

/// Opens the owner's keys with the passphrase, or with the 24 words in its place.
pub(crate) fn unlock(g: &Global, zone: &Zone) -> Result<Unlocked, Failure> {
    let path = zone.home.owner_key();
    let bytes = fsx::read_limited(&path, 1 << 16).map_err(|e| {
        Failure::new(table::KEY_FILE_UNUSABLE, format!("{} cannot be read", path.display()))
            .why(e.to_string())
            .help(OTHER_KEY_FILE)
    })?;
    let file = g.passphrase_file.as_deref();
    let passphrase = passphrase::get(file, VARIABLE, "passphrase, or the 24 words")?;
    // Somebody's passphrase may look like words.
    let words = Words::parse(&passphrase).ok();
    let by_words = words.as_ref().and_then(|words| Opener::new(Secret::Words(words)).open(&bytes).ok());
    let (opened, passphrase) = match by_words {
        Some(opened) => (opened, None),
        None => {
            let opened = Opener::new(Secret::Passphrase(&passphrase)).open(&bytes);
            (opened.map_err(|e| passphrase::named(wrong(&e), file, VARIABLE))?, Some(passphrase))
        }
    };
    let Opened { file, keys, mended, words_in_doubt } = opened;
    if mended && !words_in_doubt && file.has_passphrase() {
        // Saves the repaired file. If that fails, the next reader repairs it again.
        zoneward_actors::log::dropped("save the repaired key file", fsx::write_durably(&path, &file.to_bytes(), 0o600));
    }
    if keys.public().sign_public() != zone.owner().sign_public() {
        return Err(
            Failure::new(table::KEY_FILE_OF_OTHER_ZONE, "the owner's key file is another zone's").help(OTHER_KEY_FILE)
        );
    }
    Ok(Unlocked { file, keys, passphrase })
}

/// Whether targets hold the passphrase's seal too, as the owner chose at the beginning.
fn passphrase_on_targets(zone: &Zone) -> bool {
    zone.targets().iter().any(|(id, t)| {
        ObjectName::KEYS.into_iter().any(|name| {
            let bytes = t.get_object(zone.keys().alias(*id), name, 1 << 16).unwrap_or_default();
            OwnerKeyFile::from_bytes(&bytes).is_ok_and(|f| f.has_passphrase())
        })
    })
}

/// Writes a new key file: at home first, then on the targets.
fn replace(zone: &mut Zone, keys: &OwnerKeys, file: &OwnerKeyFile) -> Result<(), Failure> {
    let with_passphrase = passphrase_on_targets(zone);
    let path = zone.home.owner_key();
    // The zone records the change first, so that no node ever puts the old file back.
    let before = fsx::read_limited(&path, 1 << 16).unwrap_or_default();
    let command = zoneward_actors::node::keyfile::replaced(&before, &file.to_bytes());
    zone.propose_as_owner(keys.signing_key(), command).map_err(|e| {
        if e.is_refusal() {
            return Failure::new(table::KEYS_JUST_CHANGED, "the owner's keys were changed on another node just now")
                .why("that change counts, and this node may not have it yet")
                .help(
                    "nothing was changed, and a kit from this run is useless. Wait some seconds, check the other \
                     node, then run it again",
                );
        }
        Failure::from(e)
    })?;
    fsx::write_durably(&path, &file.to_bytes(), 0o600).map_err(|e| {
        Failure::new(
            table::KEY_FILE_UNWRITABLE,
            format!("{} cannot be written; the old one is still there", path.display()),
        )
        .why(e.to_string())
        .help("the old passphrase and kit still work; make room or fix the permissions, then run it again")
    })?;
    put_owner_key(zone, file, with_passphrase).map_err(|e| {
        Failure::from(e).help(
            "the keys are changed here, but a target still holds the old ones. Keep the old kit and passphrase until \
             the next backup has put the new ones there (zoneward check names the target)",
        )
    })
}

fn kit_path(zone: &Zone, kit: Option<&Path>) -> std::path::PathBuf {
    kit.map_or_else(|| zone.home.recovery_kit(), Path::to_owned)
}

fn tell_kit(out: Out, zone: &Zone, kit: &Path) {
    let fingerprint = zone.state().zone.as_ref().map(|z| z.owner_fingerprint);
    out.json(&serde_json::json!({"schema": "zoneward.key/1", "recovery_kit": crate::units::shown(kit), "owner_fingerprint": fingerprint}));
    out.say(format!("The new recovery kit is in {}", kit.display()));
    out.say(
        "Print it, store it outside this zone, delete the file. Older kits no longer open this zone: destroy them.",
    );
    if let Some(until) = kept_until(zone) {
        out.say(format!(
            "Until {} the old words still open the old key, because targets keep replaced files that long",
            day(until)
        ));
    }
}

/// Until when a target may keep what was replaced just now.
fn kept_until(zone: &Zone) -> Option<u64> {
    let locked_days = zone.state().policy.grace_s.saturating_mul(2).div_ceil(DAY_S);
    let days = zone.targets().values().filter_map(|t| {
        let p = t.protection().ok()?;
        p.kept_days.or((p.versions == Some(true)).then_some(locked_days)).filter(|days| *days > 0)
    });
    days.max().map(|days| now_ms().saturating_add((u64::from(days) + 1) * u64::from(DAY_S) * 1000))
}

/// Writes the kit again, with today's targets. Asking for the words also proves that the paper can be read.
fn same_words(g: &Global, out: Out, kit: Option<&Path>) -> Result<i32, Failure> {
    let zone = open(g)?;
    let _one = zone.home.lock_keys()?;
    settle(&zone.home, true)?;
    let (kit, path) = (kit_path(&zone, kit), zone.home.owner_key());
    refuse_foreign(&kit, zone.state().zone.as_ref().map(|z| z.id))?;
    let unusable = |why: String| {
        Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(why).help(OTHER_KEY_FILE)
    };
    let bytes = fsx::read_limited(&path, 1 << 16).map_err(|e| unusable(e.to_string()))?;
    let file = g.passphrase_file.as_deref();
    let typed = passphrase::get(file, VARIABLE, "24 words of the recovery kit")?;
    let words = Words::parse(&typed).map_err(|e| {
        let f = Failure::new(table::WRONG_PASSPHRASE, "this needs the 24 words of the recovery kit")
            .why(e.to_string())
            .help("if you lost them: zoneward key show-recovery makes new ones");
        passphrase::named(f, file, VARIABLE)
    })?;
    let opened = Opener::new(Secret::Words(&words)).open(&bytes).map_err(|e| match e.is_wrong_secret() {
        true => Failure::new(table::WRONG_PASSPHRASE, "these words belong to another recovery kit, or an older one")
            .why(e.to_string())
            .help("use the newest kit; if it is lost: zoneward key show-recovery makes new words. Nothing was changed"),
        false => unusable(e.to_string()),
    })?;
    stage(&zone.home, kit_for(&zone, &words, &opened.file, &kit)?.as_bytes(), &kit, &bytes)?;
    settle(&zone.home, false)?;
    if let Err(e) = crate::kit::proof::Proof::of(zone.state()).write(&zone.home) {
        out.warn(format!("the home cannot note that the words were tried, so status will ask for them again: {e}"));
    }
    out.json(&serde_json::json!({
        "schema": "zoneward.key/1", "recovery_kit": crate::units::shown(&kit), "same_words": true,
        "owner_fingerprint": zone.state().zone.as_ref().map(|z| z.owner_fingerprint),
    }));
    out.say(format!("The words are right. The kit with today's targets is in {}", kit.display()));
    out.say("Print it, store it outside this zone, delete the file. The words are the old ones, so older kits open this zone too.");
    Ok(0)
}

pub fn key(g: &Global, out: Out, command: KeyCommand) -> Result<i32, Failure> {
    if let KeyCommand::ShowRecovery { kit, same_words: true } = &command {
        return same_words(g, out, kit.as_deref());
    }
    let mut zone = open(g)?;
    if let Some(u) = zone.not_at_hand().next() {
        // A target that keeps the old key file would open with the old words alone: say so before anything changes.
        return Err(Failure::new(table::NO_USABLE_TARGET, format!("target {} cannot be reached", u.name))
            .why(chain(&u.error))
            .help("keys are changed on all targets at once: bring it back and try again, on the device that has it"));
    }
    // Of two changes at once, the second would print a kit for keys that the first replaces.
    let _one = zone.home.lock_keys()?;
    settle(&zone.home, true)?;
    let kit = match &command {
        KeyCommand::ShowRecovery { kit, .. } | KeyCommand::Rotate { kit, .. } => kit_path(&zone, kit.as_deref()),
        KeyCommand::Passphrase { .. } => zone.home.recovery_kit(),
    };
    if !matches!(command, KeyCommand::Passphrase { .. }) {
        refuse_foreign(&kit, zone.state().zone.as_ref().map(|z| z.id))?;
    }
    super::node::confirm::tell_cut_off(out, &zone);
    let mut u = unlock(g, &zone)?;
    try_owner_key(&zone).map_err(|e| {
        Failure::from(e)
            .help("nothing was changed: keys are changed on all targets at once; fix the target and try again")
    })?;
    match command {
        KeyCommand::ShowRecovery { .. } => {
            let words = Words::generate();
            let file = OwnerKeyFile::seal(&u.keys, &words, Some(u.passphrase()?)).map_err(|e| wrong(&e))?;
            replace_with_kit(&mut zone, &u.keys, &words, &kit, &file)?;
            tell_kit(out, &zone, &kit);
        }
        KeyCommand::Passphrase { new_passphrase_file } => {
            let new = passphrase::get_new(new_passphrase_file.as_deref(), "ZONEWARD_NEW_PASSPHRASE", "new passphrase")?;
            u.file.set_passphrase(&u.keys, &new).map_err(|e| wrong(&e))?;
            replace(&mut zone, &u.keys, &u.file)?;
            out.json(&serde_json::json!({"schema": "zoneward.key/1", "passphrase_changed": true}));
            out.say("the passphrase is changed; the 24 words stay as they are");
        }
        KeyCommand::Rotate { rsa_bits, .. } => {
            let passphrase = Zeroizing::new(u.passphrase()?.to_owned());
            u.keys
                .rotate(rsa_size(&rsa_bits))
                .map_err(|e| Failure::new(table::KEY_NOT_MADE, "no new key could be made").why(e.to_string()))?;
            let words = Words::generate();
            let file = OwnerKeyFile::seal(&u.keys, &words, Some(&passphrase)).map_err(|e| wrong(&e))?;
            // The file that opens old and new sectors is everywhere before the first sector needs the new key.
            write_rotated_kit(&mut zone, &u.keys, &words, &kit, &file)?;
            tell_kit(out, &zone, &kit);
            let old = zone.state().copies.values().filter(|c| !c.is_open()).count();
            out.say(format!("{old} stored copies still open with the old key; the new kit holds both"));
        }
    }
    super::node::confirm::signed(g, out, &mut zone, u.keys.signing_key());
    Ok(0)
}

/// Writes a new key file, and the kit whose words open it. The kit is there first: words that nobody has seen must never
/// be the only ones.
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
    replaced
}

fn write_rotated_kit(
    zone: &mut Zone,
    keys: &OwnerKeys,
    words: &Words,
    kit: &Path,
    file: &OwnerKeyFile,
) -> Result<(), Failure> {
    let public = STANDARD.encode(keys.public().rsa_spki_der());
    replace_with_kit(zone, keys, words, kit, file)?;
    zone.propose_as_owner(
        keys.signing_key(),
        Command::SetOwnerKey { fingerprint: keys.public().fingerprint(), public },
    )?;
    // Once more, now with the new fingerprint on it.
    stage(&zone.home, kit_for(zone, words, file, kit)?.as_bytes(), kit, &file.to_bytes())?;
    settle(&zone.home, false).map(drop)
}
