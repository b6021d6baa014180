//! Makes the recovery kit of a zone, and keeps it away from the targets.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_sectors::fsx;
use zoneward_sectors::keys::keyfile::{FILE_LEN_MAX, OwnerKeyFile, Words, printed};
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::home::{kits, target_around};
use zoneward_zone::util::clock::now_ms;

use super::{KitInput, credentials, render_html};
use crate::errors::{Failure, table};
use crate::text::units;

/// A kit opens everything: it must not be stored with the backups.
pub fn kit_is_apart(kit: &Path, targets: &[Url]) -> Result<(), Failure> {
    match target_around(kit, targets) {
        None => Ok(()),
        Some(target) => Err(Failure::new(
            table::KIT_IN_TARGET,
            t!("the recovery kit {} would be stored inside a target", kit.display()),
        )
        .why(t!("anyone with access to {} could then read every backup on it", target.display()))
        .help("choose another file with --kit")),
    }
}

/// Writes the printable recovery kit of a new zone, readable by this user only.
pub fn write_kit(zone: &Zone, words: &Words, path: &Path) -> Result<(), Failure> {
    let home = zone.home.owner_key();
    let kept = fsx::read_limited(&home, FILE_LEN_MAX as u64).map_err(|e| Text::of(&e));
    let file = kept.and_then(|bytes| OwnerKeyFile::from_bytes(&bytes).map_err(|e| Text::of(&e)));
    let file = file.map_err(|why| no_key(&home, why))?;
    let html = kit_for(zone, words, &file, path)?;
    kits::note(zone.home.dir(), path)?;
    fsx::write_durably(path, html.as_bytes(), 0o600).map_err(|e| {
        Failure::new(table::KIT_UNWRITABLE, t!("cannot write the recovery kit {}", path.display()))
            .why(Text::of(&e))
            .help("choose another file with --kit")
    })?;
    credentials::note(zone)
}

fn no_key(path: &Path, why: Text) -> Failure {
    Failure::new(table::KEY_FILE_UNUSABLE, t!("the owner's key file {} cannot be used", path.display()))
        .why(why)
        .help(OTHER_KEY_FILE)
}

/// The HTML of a kit for these words and this key file. Refuses a `path` that is in a target.
pub fn kit_for(
    zone: &Zone,
    words: &Words,
    file: &OwnerKeyFile,
    path: &Path,
) -> Result<zeroize::Zeroizing<String>, Failure> {
    let Some(z) = zone.state().zone.as_ref() else {
        return Err(Failure::new(table::ZONE_UNFINISHED, "the state directory does not contain a zone"));
    };
    let targets: Vec<String> = zone.state().targets.values().map(|t| t.url.clone()).collect();
    let urls: Vec<Url> = targets.iter().filter_map(|t| t.parse().ok()).collect();
    kit_is_apart(path, &urls)?;
    let time = units::local_time(now_ms());
    let keys = printed_keys(file, words).map_err(|why| no_key(&zone.home.owner_key(), why))?;
    let kit = KitInput {
        lang: crate::i18n::spoken(),
        zone_name: &z.name,
        zone: z.id,
        fingerprint: z.owner_fingerprint,
        words,
        keys: &keys,
        targets: &targets,
        logins: &credentials::of_zone(zone)?,
        date: time.split(' ').next().unwrap_or_default(),
    };
    Ok(render_html(&kit))
}

/// The owner's keys for the kit's third sheet.
pub fn printed_keys(file: &OwnerKeyFile, words: &Words) -> Result<Vec<zeroize::Zeroizing<String>>, Text> {
    let keys = file.open_with_words(words).map_err(|e| Text::of(&e))?;
    printed::texts(&keys, words).map_err(|e| Text::of(&e))
}

/// Where else the owner's sealed keys are.
pub const OTHER_KEY_FILE: &str =
    "each target has a copy named owner-key.json. Copy it here: it can be unlocked at least with the 24 recovery words";
