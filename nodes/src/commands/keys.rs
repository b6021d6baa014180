//! `key`: the owner's keys. No sector is touched by any of these.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;
use zoneward_backup::heads::freshness::demand_newest;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::Standing;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::kit::file::{refuse_foreign, settle, stage};
use zoneward_ops::kit::printing::{OTHER_KEY_FILE, kit_for};
use zoneward_ops::recover::slips::fault_of_words;
use zoneward_ops::targets::alone::older_keys;
use zoneward_ops::terms::day;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keyfile::{KeyFileError, KeyFileOpener, OpenedKeyFile, OwnerKeyFile, OwnerSecret, Words};
use zoneward_sectors::owner::OwnerKeys;
use zoneward_targets::ObjectName;
use zoneward_zone::clock::now_ms;
use zoneward_zone::home::files::OWNER_KEY;
use zoneward_zone::home::kit_proof::KitProof;
use zoneward_zone::init::{put_owner_key, try_owner_key};
use zoneward_zone::log::chain;
use zoneward_zone::{Zone, sealed_key};

use super::init::rsa_size;
use super::open;
use crate::cli::{GlobalArgs, KeyCommand};
use crate::output::Out;
use crate::passphrase;

const DAY_S: u32 = 86_400;

/// Where the owner's passphrase is looked for.
pub(super) const VARIABLE: &str = "ZONEWARD_PASSPHRASE";
const NEW_VARIABLE: &str = "ZONEWARD_NEW_PASSPHRASE";

/// Said where a home's key file has only the words' seal.
pub(super) const NO_PASSPHRASE: &str =
    "this home's owner key is sealed under the 24 words alone: zoneward key passphrase sets a passphrase";

fn wrong(e: &KeyFileError) -> Failure {
    let unusable = || Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(e.to_string());
    match e {
        KeyFileError::WrongPassphrase(_) => Failure::new(table::WRONG_PASSPHRASE, "this is not the passphrase")
            .help("the 24 words of the recovery kit work too, and zoneward key passphrase sets a new one with them. Nothing was changed"),
        KeyFileError::NoPassphrase => unusable().help(ONLY_WORDS),
        _ => unusable().help(OTHER_KEY_FILE),
    }
}

pub(super) const ONLY_WORDS: &str =
    "give the 24 words of the recovery kit; with them zoneward key passphrase sets a passphrase";

pub(crate) struct UnlockedKeys {
    pub file: OwnerKeyFile,
    pub keys: OwnerKeys,
    /// The passphrase that opened the keys; `None` if the 24 words did.
    passphrase: Option<Zeroizing<String>>,
    /// The file is a target's. The words did not open this home's, which is older.
    pub is_from_target: bool,
}

/// Opens the owner's keys with the passphrase, or with the 24 words in its place.
pub(crate) fn unlock(g: &GlobalArgs, zone: &Zone) -> Result<UnlockedKeys, Failure> {
    let unlocked = unlock_file(g, &zone.home.owner_key(), || sealed_key::shown(zone))?;
    if unlocked.keys.public().sign_public() != zone.owner().sign_public() {
        return Err(
            Failure::new(table::KEY_FILE_OF_OTHER_ZONE, "the owner's key file is another zone's").help(OTHER_KEY_FILE)
        );
    }
    Ok(unlocked)
}

/// Opens a home's key file. Words that do not open it are tried on the files of the targets.
pub(super) fn unlock_file(
    g: &GlobalArgs,
    path: &Path,
    on_targets: impl FnOnce() -> Vec<Vec<u8>>,
) -> Result<UnlockedKeys, Failure> {
    let bytes = fsx::read_limited(path, OWNER_KEY.len_max).map_err(|e| {
        Failure::new(table::KEY_FILE_UNUSABLE, format!("{} cannot be read", path.display()))
            .why(e.to_string())
            .help(OTHER_KEY_FILE)
    })?;
    let file = g.passphrase_file.as_deref();
    let passphrase = match zoneward_ops::recover::find_zone::may_take_passphrase(&bytes) {
        true => passphrase::get(file, VARIABLE, "passphrase, or the 24 words")?,
        false => passphrase::get_words(file, VARIABLE, "24 words of the recovery kit")?,
    };
    // Somebody's passphrase may look like words.
    let words = Words::parse(&passphrase).ok();
    let mut opener = words.as_ref().map(|words| KeyFileOpener::new(OwnerSecret::Words(words)));
    let (opened, passphrase) = match opener.as_mut().and_then(|opener| opener.open(&bytes).ok()) {
        Some(opened) => (opened, None),
        None => {
            let newer = opener.and_then(|mut opener| on_targets().iter().find_map(|bytes| opener.whole(bytes).ok()));
            if let Some(OpenedKeyFile { file, keys, .. }) = newer {
                return Ok(UnlockedKeys { file, keys, passphrase: None, is_from_target: true });
            }
            let mut opener = KeyFileOpener::new(OwnerSecret::Passphrase(&passphrase));
            let opened = opener.open(&bytes).map_err(|e| {
                let fault = if e.is_wrong_secret() { fault_of_words(&passphrase) } else { None };
                let failure = passphrase::named(wrong(&e), file, VARIABLE);
                Failure { why: fault.map(|fault| fault.to_string()).or(failure.why.clone()), ..failure }
            })?;
            (opened, opener.passphrase().map(|form| Zeroizing::new(form.to_owned())))
        }
    };
    let OpenedKeyFile { file, keys, mended, words_in_doubt } = opened;
    if mended && !words_in_doubt && file.has_passphrase() {
        // Saves the repaired file. If that fails, the next reader repairs it again.
        zoneward_zone::log::dropped("save the repaired key file", fsx::write_durably(path, &file.to_bytes(), 0o600));
    }
    Ok(UnlockedKeys { file, keys, passphrase, is_from_target: false })
}

/// The passphrase for a file with new words. After the old words, a script that gives no new one gets none.
fn next_passphrase(out: Out, u: &UnlockedKeys, file: Option<&Path>) -> Result<Option<Zeroizing<String>>, Failure> {
    match &u.passphrase {
        Some(same) if file.is_none() => Ok(Some(same.clone())),
        None if !passphrase::is_given(file, NEW_VARIABLE) && !super::node::is_watched(out) => Ok(None),
        _ => passphrase::get_new(file, NEW_VARIABLE, "new passphrase").map(Some),
    }
}

/// Whether these keys open what is sealed for the zone's present key.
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
        && maker.is_some_and(|n| n.id != zone.node() && n.standing != Standing::Faulty)
}

/// The key files on the targets that may be newer than the unlocked one.
pub(super) fn newer_files(zone: &Zone, u: &UnlockedKeys) -> Vec<Vec<u8>> {
    let mut files = sealed_key::of_other_words(zone, &u.file);
    // A recovered zone may name an older file than that which its words opened.
    let forms = [u.file.to_bytes(), u.file.without_passphrase().to_bytes()];
    if !files.is_empty() && sealed_key::shown(zone).iter().any(|shown| forms.contains(shown)) {
        files.retain(|file| zone.state().targets.values().all(|t| t.owner_key_hash != Some(sha256(&[file]))));
    }
    files
}

pub(super) fn needs_newest_words() -> Failure {
    Failure::new(table::NEWER_KEYS, "the owner's keys were changed without this device")
        .why("its key file is older than that of the zone or of a target")
        .help(
            "give the newest 24 words in place of the passphrase. If nobody changed the keys, a target's file is \
             forged: zoneward key show-recovery replaces it. Nothing was changed",
        )
}

/// Refuses a change that would destroy newer keys. New words may replace a file that no backup needs.
fn refuse_older_keys(out: Out, zone: &mut Zone, u: &UnlockedKeys, keeps_words: bool) -> Result<(), Failure> {
    if !u.is_from_target && is_on_its_way(zone) {
        return Err(just_changed());
    }
    let is_behind = !newer_files(zone, u).is_empty();
    if !holds_zones_key(zone, &u.keys) || (is_behind && keeps_words) {
        return Err(needs_newest_words());
    }
    if is_behind {
        demand_newest(zone)?;
        out.warn("a target holds a key file that this device does not know: the new words replace it too");
    }
    Ok(())
}

fn just_changed() -> Failure {
    Failure::new(table::KEYS_JUST_CHANGED, "the owner's keys were changed on another device just now")
        .why("that change counts, and this device may not have it yet")
        .help(
            "nothing was changed, and a kit from this run is useless. Wait some seconds, check the other \
             device, then run it again",
        )
}

/// Makes a target's newer key file the zone's.
pub(super) fn adopt(zone: &mut Zone, u: &UnlockedKeys) -> Result<(), Failure> {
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
        Failure::new(
            table::KEY_FILE_UNWRITABLE,
            format!("{} cannot be written; the old one is still there", path.display()),
        )
        .why(e.to_string())
        .help("the old passphrase and kit still work; make room or fix the permissions, then run it again")
    })?;
    let forms = [file.to_bytes(), file.without_passphrase().to_bytes()];
    replaced.retain(|bytes| !forms.contains(bytes));
    let retired = sealed_key::retire(&zone.home, &replaced).map_err(Into::into);
    retired.and_then(|()| put_owner_key(zone, file, with_passphrase)).map_err(|e| {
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
    out.json(&serde_json::json!({"schema": "zoneward.key/1", "recovery_kit": zoneward_ops::units::shown(kit), "owner_fingerprint": fingerprint}));
    out.say(format!("The new recovery kit is in {}", kit.display()));
    let waiting = older_keys(zone);
    out.say(if waiting.is_empty() {
        "Print it, store it outside this zone, delete the file. Older kits no longer open this zone: destroy them."
    } else {
        "Print it, store it outside this zone, delete the file. Do not destroy the older kit yet."
    });
    for line in &waiting {
        out.warn(line);
    }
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
fn same_words(g: &GlobalArgs, out: Out, kit: Option<&Path>) -> Result<i32, Failure> {
    let zone = open(g)?;
    let _one = zone.home.lock_keys()?;
    settle(&zone.home, true)?;
    let kit = kit_path(&zone, kit);
    let path = zone.home.owner_key();
    refuse_foreign(&kit, zone.state().zone.as_ref().map(|z| z.id))?;
    let unusable = |why: String| {
        Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(why).help(OTHER_KEY_FILE)
    };
    let bytes = fsx::read_limited(&path, OWNER_KEY.len_max).map_err(|e| unusable(e.to_string()))?;
    let file = g.passphrase_file.as_deref();
    let typed = passphrase::get(file, VARIABLE, "24 words of the recovery kit")?;
    let words = Words::parse(&typed).map_err(|e| {
        let f = Failure::new(table::WRONG_PASSPHRASE, "this needs the 24 words of the recovery kit")
            .why(e.to_string())
            .help("if you lost them: zoneward key show-recovery makes new ones");
        passphrase::named(f, file, VARIABLE)
    })?;
    let other_kit = |why: String| {
        Failure::new(table::WRONG_PASSPHRASE, "these words belong to another recovery kit, or an older one")
            .why(why)
            .help("use the newest kit; if it is lost: zoneward key show-recovery makes new words. Nothing was changed")
    };
    // This device may have missed new words. After a fire, only the targets' files count.
    let mut opener = KeyFileOpener::new(OwnerSecret::Words(&words));
    let at_home = opener.open(&bytes);
    let is_in_doubt = !at_home.as_ref().is_ok_and(|own| sealed_key::of_other_words(&zone, &own.file).is_empty());
    let shown = if is_in_doubt { sealed_key::shown(&zone) } else { Vec::new() };
    let on_target = shown.iter().filter_map(|bytes| opener.whole(bytes).ok()).find(|o| holds_zones_key(&zone, &o.keys));
    let opened = match (at_home, on_target) {
        (Ok(_), None) if is_in_doubt => return Err(other_kit("the targets hold a key file for other words".into())),
        (Ok(opened), _) | (Err(_), Some(opened)) => opened,
        (Err(e), None) if e.is_wrong_secret() => return Err(other_kit(e.to_string())),
        (Err(e), None) => return Err(unusable(e.to_string())),
    };
    if is_in_doubt {
        out.warn(sealed_key::KEPT);
    }
    stage(&zone.home, kit_for(&zone, &words, &opened.file, &kit)?.as_bytes(), &kit, &bytes)?;
    settle(&zone.home, false)?;
    zoneward_ops::kit::logins::note(&zone)?;
    if let Err(e) = KitProof::of(zone.state()).write(&zone.home) {
        out.warn(format!("the home cannot note that the words were tried, so status will ask for them again: {e}"));
    }
    out.json(&serde_json::json!({
        "schema": "zoneward.key/1", "recovery_kit": zoneward_ops::units::shown(&kit), "same_words": true,
        "owner_fingerprint": zone.state().zone.as_ref().map(|z| z.owner_fingerprint),
    }));
    out.say(format!("The words are right. The kit with today's targets is in {}", kit.display()));
    out.say("Print it, store it outside this zone, delete the file. The words are the old ones, so older kits open this zone too.");
    Ok(0)
}

/// Refuses a change while a target is away that would keep the old key file. Only disks in turns may get the new one later.
fn demand_targets(zone: &Zone) -> Result<(), Failure> {
    let record = |id: TargetId| zone.state().targets.get(&id);
    let has_one = zone.targets().values().any(|target| target.through().is_none());
    let may_wait = |id| has_one && record(id).is_some_and(|target| target.is_swapped());
    let Some(away) = zone.not_at_hand().find(|away| !may_wait(away.target)) else { return Ok(()) };
    let mut help =
        "keys are changed on all targets at once: bring it back and try again, on the device that has it".to_owned();
    if has_one && record(away.target).is_some_and(|target| target.is_disk()) {
        let name = typed(&away.name);
        let in_turns = format!("If it is used in turns, say so first: zoneward target set {name} --swap-every 7d");
        help = [help, in_turns].join(". ");
    }
    Err(Failure::new(table::NO_USABLE_TARGET, format!("target {} cannot be reached", away.name))
        .why(chain(&away.error))
        .help(help))
}

pub fn key(g: &GlobalArgs, out: Out, command: KeyCommand) -> Result<i32, Failure> {
    if let KeyCommand::ShowRecovery { kit, same_words: true, .. } = &command {
        return same_words(g, out, kit.as_deref());
    }
    let mut zone = open(g)?;
    demand_targets(&zone)?;
    // Of two changes at once, the second would print a kit for keys that the first replaces.
    let _one = zone.home.lock_keys()?;
    settle(&zone.home, true)?;
    let kit = match &command {
        KeyCommand::ShowRecovery { kit, .. } | KeyCommand::Rotate { kit, .. } => kit_path(&zone, kit.as_deref()),
        _ => zone.home.recovery_kit(),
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
    refuse_older_keys(out, &mut zone, &u, matches!(command, KeyCommand::Passphrase { .. }))?;
    let serial = |zone: &Zone| zone.state().roster().map(|roster| roster.serial);
    let before = serial(&zone);
    let changed = change(out, &mut zone, &mut u, &command, &kit);
    // The signature has ended the reminder of a removal, also if a target failed afterwards.
    if serial(&zone) != before {
        super::node::confirm::signed(g, out, &mut zone, u.keys.signing_key());
    }
    changed.map(|()| 0)
}

fn change(out: Out, zone: &mut Zone, u: &mut UnlockedKeys, command: &KeyCommand, kit: &Path) -> Result<(), Failure> {
    let passphrase = match command {
        KeyCommand::Passphrase { new_passphrase_file: file } => {
            Some(passphrase::get_new(file.as_deref(), NEW_VARIABLE, "new passphrase")?)
        }
        KeyCommand::ShowRecovery { new_passphrase_file: file, .. }
        | KeyCommand::Rotate { new_passphrase_file: file, .. } => next_passphrase(out, u, file.as_deref())?,
        KeyCommand::Seal | KeyCommand::Unseal => return Ok(()),
    };
    let passphrase = passphrase.as_ref().map(|text| text.as_str());
    // Only the targets' files record that choice, so it would end for good.
    if passphrase.is_none() && passphrase_on_targets(zone) {
        return Err(Failure::new(table::PASSPHRASE_NEEDED, "a passphrase is needed")
            .why("the passphrase opens this zone's targets too, and new words need a new one")
            .help("set ZONEWARD_NEW_PASSPHRASE, or give --new-passphrase-file FILE. Nothing was changed"));
    }
    if let (KeyCommand::Passphrase { .. }, Some(new)) = (command, passphrase) {
        u.file.set_passphrase(&u.keys, new).map_err(|e| wrong(&e))?;
        replace(zone, &u.keys, &u.file)?;
        use_key(zone, &u.keys)?;
        out.json(&serde_json::json!({"schema": "zoneward.key/1", "passphrase_changed": true}));
        out.say("the passphrase is changed; the 24 words stay as they are");
        for line in older_keys(zone) {
            out.warn(line);
        }
        return Ok(());
    }
    if let KeyCommand::Rotate { rsa_bits, .. } = command {
        if rotations_left(&u.keys) == 0 {
            return Err(Failure::new(table::KEY_NOT_MADE, "no new key could be made")
                .why("the key file has no room for a further old key")
                .help(
                    "if the key is known to others, begin a new zone. For new words alone: zoneward key show-recovery",
                ));
        }
        let rotated = u.keys.rotate(rsa_size(rsa_bits));
        rotated.map_err(|e| Failure::new(table::KEY_NOT_MADE, "no new key could be made").why(e.to_string()))?;
    }
    let words = Words::generate();
    let file = OwnerKeyFile::seal(&u.keys, &words, passphrase).map_err(|e| wrong(&e))?;
    // Each target has the file that opens old and new sectors before its first head needs the new key.
    write_new_kit(zone, &u.keys, &words, kit, &file)?;
    tell_kit(out, zone, kit);
    if let KeyCommand::Rotate { .. } = command {
        let old = zone.state().copies.values().filter(|c| !c.is_open()).count();
        out.say(format!("{old} stored copies still open with the old key; the new kit holds both"));
        let left = rotations_left(&u.keys);
        if left <= 3 {
            out.warn(format!(
                "rotations that this zone has left: {left}. New words alone need none: zoneward key show-recovery"
            ));
        }
    }
    if passphrase.is_none() {
        out.warn(NO_PASSPHRASE);
    }
    Ok(())
}

fn rotations_left(keys: &OwnerKeys) -> usize {
    zoneward_sectors::owner::PREVIOUS_MAX.saturating_sub(keys.previous().count())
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
    replaced.and_then(|()| zoneward_ops::kit::logins::note(zone))
}

/// Replaces key file and kit, and then the key for new sectors if that is another one.
fn write_new_kit(
    zone: &mut Zone,
    keys: &OwnerKeys,
    words: &Words,
    kit: &Path,
    file: &OwnerKeyFile,
) -> Result<(), Failure> {
    replace_with_kit(zone, keys, words, kit, file)?;
    if keys.public().fingerprint() == zone.owner().fingerprint() {
        return Ok(());
    }
    use_key(zone, keys)?;
    // Once more, now with the new fingerprint on it.
    stage(&zone.home, kit_for(zone, words, file, kit)?.as_bytes(), kit, &file.to_bytes())?;
    settle(&zone.home, false).map(drop)
}
