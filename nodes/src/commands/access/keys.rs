//! `key`: asks for the owner's secrets, and shows the result of a change.

use std::path::Path;

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::access::keys::{self, UnlockedKeys, change};
use zoneward_ops::access::kit::file::{refuse_foreign, settle, stage};
use zoneward_ops::access::kit::printing::{OTHER_KEY_FILE, kit_for};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::quotas::day;
use zoneward_ops::targets::restorable::older_keys;
use zoneward_sectors::fsx;
use zoneward_sectors::keys::keyfile::Words;
use zoneward_zone::Zone;
use zoneward_zone::home::files::OWNER_KEY;
use zoneward_zone::home::kit_proof::KitProof;
use zoneward_zone::init::try_owner_key;
use zoneward_zone::keys::sealed_key;

use crate::cli::{GlobalArgs, KeyCommand};
use crate::commands::init::rsa_size;
use crate::commands::open;
use crate::output::Out;
use crate::passphrase;

/// Where the owner's passphrase is looked for.
pub(crate) const VARIABLE: &str = "ZONEWARD_PASSPHRASE";
const NEW_VARIABLE: &str = "ZONEWARD_NEW_PASSPHRASE";

/// Shown if a state directory's key file is sealed only with the recovery words.
pub(crate) const NO_PASSPHRASE: &str = "the owner key in this state directory can be unlocked only with the 24 recovery words: zoneward key passphrase \
     sets a passphrase";

/// Opens the owner's keys with the passphrase, or with the 24 words in its place.
pub(crate) fn unlock(g: &GlobalArgs, zone: &Zone) -> Result<UnlockedKeys, Failure> {
    let unlocked = unlock_file(g, &zone.home.owner_key(), || sealed_key::shown(zone))?;
    if unlocked.keys.public().sign_public() != zone.owner().sign_public() {
        return Err(Failure::new(table::KEY_FILE_OF_OTHER_ZONE, "the owner's key file belongs to another zone")
            .help(OTHER_KEY_FILE));
    }
    Ok(unlocked)
}

/// Asks for the secret of a state directory's key file, and opens it.
pub(crate) fn unlock_file(
    g: &GlobalArgs,
    path: &Path,
    on_targets: impl FnOnce() -> Vec<Vec<u8>>,
) -> Result<UnlockedKeys, Failure> {
    let bytes = keys::read_file(path)?;
    let file = g.passphrase_file.as_deref();
    let passphrase = match zoneward_ops::zone::recover::find_zone::may_take_passphrase(&bytes) {
        true => passphrase::get(file, VARIABLE, &t!("passphrase, or the 24 recovery words"))?,
        false => passphrase::get_words(file, VARIABLE, &t!("24 words of the recovery kit"))?,
    };
    keys::open(path, &bytes, &passphrase, on_targets, |failure| passphrase::named(failure, file, VARIABLE))
}

/// The passphrase for a file with new words. After the old words, a script that gives no new one gets none.
fn next_passphrase(out: Out, u: &UnlockedKeys, file: Option<&Path>) -> Result<Option<Zeroizing<String>>, Failure> {
    match &u.passphrase {
        Some(same) if file.is_none() => Ok(Some(same.clone())),
        None if !passphrase::is_given(file, NEW_VARIABLE) && !crate::commands::cluster::node::is_watched(out) => {
            Ok(None)
        }
        _ => passphrase::get_new(file, NEW_VARIABLE, &t!("new passphrase")).map(Some),
    }
}

fn kit_path(zone: &Zone, kit: Option<&Path>) -> std::path::PathBuf {
    kit.map_or_else(|| zone.home.recovery_kit(), Path::to_owned)
}

fn report_kit(out: Out, zone: &Zone, kit: &Path) {
    let fingerprint = zone.state().zone.as_ref().map(|z| z.owner_fingerprint);
    out.json(&serde_json::json!({"schema": "zoneward.key/1", "recovery_kit": zoneward_ops::text::units::shown(kit), "owner_fingerprint": fingerprint}));
    out.say(t!("The new recovery kit is in {}", kit.display()));
    let waiting = older_keys(zone);
    out.say(if waiting.is_empty() {
        "Print it, store it outside this zone, and delete the file. Older kits no longer unlock this zone: destroy \
         them."
    } else {
        "Print it, store it outside this zone, and delete the file. Do not destroy the older kit yet."
    });
    for line in &waiting {
        out.warn(line);
    }
    if let Some(until) = change::kept_until(zone) {
        out.say(t!(
            "Until {}, the old recovery words still unlock the old key, because targets keep replaced files that long",
            day(until)
        ));
    }
}

/// Writes the kit again, with today's targets. Asking for the words also proves that the paper can be read.
fn same_words(g: &GlobalArgs, out: Out, kit: Option<&Path>) -> Result<i32, Failure> {
    let zone = open(g)?;
    let _one = zone.home.lock_keys()?;
    settle(&zone.home, true)?;
    let kit = kit_path(&zone, kit);
    let path = zone.home.owner_key();
    refuse_foreign(&kit, zone.state().zone.as_ref().map(|z| z.id))?;
    let bytes = fsx::read_limited(&path, OWNER_KEY.len_max).map_err(|e| keys::unusable(Text::of(&e)))?;
    let file = g.passphrase_file.as_deref();
    let typed = passphrase::get_words(file, VARIABLE, &t!("24 words of the recovery kit"))?;
    let words = Words::parse(&typed).map_err(|e| {
        let f = Failure::new(table::WRONG_PASSPHRASE, "this needs the 24 words of the recovery kit")
            .why(Text::of(&e))
            .help("if you lost them: zoneward key show-recovery creates new ones");
        passphrase::named(f, file, VARIABLE)
    })?;
    let opened = keys::open_with_words(&out, &zone, &bytes, &words)?;
    stage(&zone.home, kit_for(&zone, &words, &opened.file, &kit)?.as_bytes(), &kit, &bytes)?;
    settle(&zone.home, false)?;
    zoneward_ops::access::kit::credentials::note(&zone)?;
    if let Err(e) = KitProof::of(zone.state()).write(&zone.home) {
        out.warn(t!("cannot record in the state directory that the recovery words were tested, so status will ask \
             for them again: {e}"));
    }
    out.json(&serde_json::json!({
        "schema": "zoneward.key/1", "recovery_kit": zoneward_ops::text::units::shown(&kit), "same_words": true,
        "owner_fingerprint": zone.state().zone.as_ref().map(|z| z.owner_fingerprint),
    }));
    out.say(t!("The recovery words are correct. The kit with the current targets is in {}", kit.display()));
    out.say(
        "Print it, store it outside this zone, and delete the file. The recovery words are unchanged, so older \
         kits still unlock this zone.",
    );
    Ok(0)
}

pub fn key(g: &GlobalArgs, out: Out, command: KeyCommand) -> Result<i32, Failure> {
    if let KeyCommand::ShowRecovery { kit, same_words: true, .. } = &command {
        return same_words(g, out, kit.as_deref());
    }
    let mut zone = open(g)?;
    change::demand_targets(&zone)?;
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
    crate::commands::cluster::node::confirm::report_cut_off(out, &zone);
    let mut u = unlock(g, &zone)?;
    try_owner_key(&zone).map_err(|e| {
        Failure::from(e)
            .help("nothing was changed: keys are changed on all targets at once; fix the target and try again")
    })?;
    keys::refuse_older_keys(&out, &mut zone, &u, matches!(command, KeyCommand::Passphrase { .. }))?;
    let serial = |zone: &Zone| zone.state().roster().map(|roster| roster.serial);
    let before = serial(&zone);
    let changed = change(out, &mut zone, &mut u, &command, &kit);
    // The signature has ended the reminder of a removal, also if a target failed afterwards.
    if serial(&zone) != before {
        crate::commands::cluster::node::confirm::signed(g, out, &mut zone, u.keys.signing_key());
    }
    changed.map(|()| 0)
}

fn change(out: Out, zone: &mut Zone, u: &mut UnlockedKeys, command: &KeyCommand, kit: &Path) -> Result<(), Failure> {
    let passphrase = match command {
        KeyCommand::Passphrase { new_passphrase_file: file } => {
            Some(passphrase::get_new(file.as_deref(), NEW_VARIABLE, &t!("new passphrase"))?)
        }
        KeyCommand::ShowRecovery { new_passphrase_file: file, .. }
        | KeyCommand::Rotate { new_passphrase_file: file, .. } => next_passphrase(out, u, file.as_deref())?,
        KeyCommand::Seal | KeyCommand::Unseal => return Ok(()),
    };
    let passphrase = passphrase.as_ref().map(|text| text.as_str());
    // Only the targets' files record that choice, so it would end for good.
    if passphrase.is_none() && change::passphrase_on_targets(zone) {
        return Err(Failure::new(table::PASSPHRASE_NEEDED, "a passphrase is needed")
            .why("the passphrase also unlocks this zone's targets, so new recovery words need a new passphrase")
            .help("set ZONEWARD_NEW_PASSPHRASE, or give --new-passphrase-file FILE. Nothing was changed"));
    }
    if let (KeyCommand::Passphrase { .. }, Some(new)) = (command, passphrase) {
        change::set_passphrase(zone, u, new)?;
        out.json(&serde_json::json!({"schema": "zoneward.key/1", "passphrase_changed": true}));
        out.say("changed the passphrase; the 24 recovery words are unchanged");
        for line in older_keys(zone) {
            out.warn(line);
        }
        return Ok(());
    }
    if let KeyCommand::Rotate { rsa_bits, .. } = command {
        change::rotate(&mut u.keys, rsa_size(rsa_bits))?;
    }
    change::new_words(zone, &u.keys, passphrase, kit)?;
    report_kit(out, zone, kit);
    if let KeyCommand::Rotate { .. } = command {
        let old = zone.state().copies.values().filter(|c| !c.is_open()).count();
        out.say(t!("{old} stored copies are still encrypted with the old key; the new kit contains both keys"));
        let left = change::rotations_left(&u.keys);
        if left <= 3 {
            out.warn(t!(
                "key rotations left for this zone: {left}. Changing only the recovery words does not use one: \
                 zoneward key show-recovery"
            ));
        }
    }
    if passphrase.is_none() {
        out.warn(NO_PASSPHRASE);
    }
    Ok(())
}
