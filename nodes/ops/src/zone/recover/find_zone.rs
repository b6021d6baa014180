//! A recovery begins with a target and a secret: the owner's 24 words or a passphrase, perhaps with a key file. The
//! target may hold several zones, and its sealed owner keys may be damaged, or replaced by a stranger.
//!
//! So every sealed key is tried: as it is, then with one bit corrected, and last the earlier keys that the target still
//! keeps. Exactly one zone must open. The target is not trusted, so the number of costly tries is limited.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::records::{Copy as BackupCopy, State};
use zoneward_restore::recover::{ZoneOnTarget, is_owners, replaced_keys};
use zoneward_sectors::format::header::Header;
use zoneward_sectors::ids::{Digest, ZoneAlias};
use zoneward_sectors::keys::keyfile::{
    FILE_LEN_MAX, KeyFileError, KeyFileOpener, OpenedKeyFile, OwnerKeyFile, OwnerSecret, Words, printed,
};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::Target;
use zoneward_targets::input_file;
use zoneward_zone::errors::ZoneError;

use crate::Reporter;
use crate::access::kit::grouped;
use crate::errors::{Failure, table};
use crate::text::units::plural;
use crate::zone::recover::mistyped_words::fault_of_words;

/// The most zones of one target that a passphrase is tried on.
const TRIED_MAX: usize = 16;
/// The most zones whose replaced keys are fetched: each may have some hundred.
const ASKED_MAX: usize = 16;
/// Fingerprints that a message shows.
const SHOWN_MAX: usize = 4;
/// The help where a passphrase was given for a key file that has none.
const WORDS_ONLY: &str = "enter the 24 recovery words from the recovery kit. To use the passphrase, you need owner-key.json from a node: \
     --key FILE";

pub struct ChosenZone {
    pub alias: ZoneAlias,
    pub file: OwnerKeyFile,
    pub keys: OwnerKeys,
    /// The file was made just now, of keys that were printed: no target has it yet.
    pub fresh: bool,
}

/// A key that stored copies need and `keys` lacks, because a retired key was left out.
pub fn lacking(state: &State, keys: &OwnerKeys) -> Option<Digest> {
    let known: BTreeSet<Digest> = keys.previous().chain([keys.public().fingerprint()]).collect();
    let sealed_for = |copy: &BackupCopy| {
        let header = Header::from_used(&STANDARD.decode(&copy.header).ok()?).ok()?;
        Some(header.core().owner_fingerprint)
    };
    state.copies.values().filter(|c| c.is_stored()).filter_map(sealed_for).find(|key| !known.contains(key))
}

/// False for a key file that only the 24 words open. A damaged one may be repaired.
pub fn may_take_passphrase(bytes: &[u8]) -> bool {
    match OwnerKeyFile::from_bytes(bytes) {
        Ok(file) => file.has_passphrase(),
        Err(_) => true,
    }
}

/// Whether a passphrase may be given to [`choose`], and not only the 24 words.
pub fn takes_passphrase(zones: &[ZoneOnTarget], key: Option<&Path>) -> bool {
    key.is_some() || zones.iter().flat_map(|z| &z.keys).any(|bytes| may_take_passphrase(bytes))
}

/// The sealed keys that were tried, for the message if none opens.
#[derive(Default)]
struct KeyAttempts {
    files: BTreeSet<Vec<u8>>,
    names: BTreeSet<Digest>,
    without_passphrase: bool,
}

impl KeyAttempts {
    fn add(&mut self, bytes: &[u8]) {
        if let Ok(file) = OwnerKeyFile::from_bytes(bytes) {
            self.names.insert(file.public().fingerprint());
            self.without_passphrase |= !file.has_passphrase();
        }
        self.files.insert(bytes.to_vec());
    }

    /// The first of these files that opens: as it is, or with `mend` after one bit is flipped.
    fn open(&mut self, opener: &mut KeyFileOpener<'_>, files: &[Vec<u8>], repair: bool) -> Option<OpenedKeyFile> {
        for bytes in files {
            self.add(bytes);
            let opened = if repair { opener.repair(bytes) } else { opener.whole(bytes).ok() };
            if opened.is_some() {
                return opened;
            }
        }
        None
    }

    /// Each zone that has a file that opens.
    fn open_zones(
        &mut self,
        opener: &mut KeyFileOpener<'_>,
        zones: &[ZoneOnTarget],
        repair: bool,
    ) -> Vec<(ZoneAlias, OpenedKeyFile)> {
        let mut all = Vec::new();
        for zone in zones {
            if let Some(opened) = self.open(opener, &zone.keys, repair) {
                all.push((zone.alias, opened));
            }
        }
        all
    }
}

/// The zone that the keys open, of those on the target.
pub fn choose(
    reporter: &dyn Reporter,
    target: &Arc<dyn Target>,
    zones: &[ZoneOnTarget],
    key: Option<&Path>,
    secret: &str,
) -> Result<ChosenZone, Failure> {
    let words = Words::parse(secret).ok();
    match choose_by(reporter, target, zones, key, secret, words.as_ref()) {
        // Somebody's passphrase may look like words. If it fails as a passphrase too, the first failure is shown.
        Err(failure) if failure.is(table::WRONG_PASSPHRASE) && words.is_some() => {
            choose_by(reporter, target, zones, key, secret, None).map_err(|_| failure)
        }
        chosen => chosen,
    }
}

fn choose_by(
    reporter: &dyn Reporter,
    target: &Arc<dyn Target>,
    zones: &[ZoneOnTarget],
    key: Option<&Path>,
    secret: &str,
    words: Option<&Words>,
) -> Result<ChosenZone, Failure> {
    let mut opener = KeyFileOpener::new(match words {
        Some(words) => OwnerSecret::Words(words),
        None => OwnerSecret::Passphrase(secret),
    });
    if let Some(path) = key {
        return choose_by_file(reporter, target, zones, path, &mut opener, words);
    }
    // Each try may take up to 1 GiB of memory, and a target can show any number of files.
    let is_costly = |zone: &&ZoneOnTarget| zone.keyfile().is_some_and(|file| file.has_passphrase());
    if words.is_none() && zones.iter().filter(is_costly).count() > TRIED_MAX {
        let text = t!("the target holds more than {TRIED_MAX} zones that a passphrase might unlock");
        return Err(Failure::new(table::SEVERAL_ZONES, text).help(
            "specify your zone: --zone NAME, a prefix of its folder name in zones/; or enter the 24 recovery words",
        ));
    }
    let mut tried = KeyAttempts::default();
    let mut opened = tried.open_zones(&mut opener, zones, false);
    if opened.is_empty() {
        opened = tried.open_zones(&mut opener, zones, true);
    }
    if opened.is_empty() && zones.len() <= ASKED_MAX {
        for zone in zones {
            // If the target does not answer now, the keys that it showed before are all there is to try.
            let older = replaced_keys(target.as_ref(), zone.alias).unwrap_or_default();
            let mut found = tried.open(&mut opener, &older, false);
            if found.is_none() {
                found = tried.open(&mut opener, &older, true);
            }
            if let Some(found) = found {
                reporter.warn(&t!(
                    "the encrypted owner key on the target was replaced by another one. The target still has the \
                     earlier key, which was unlocked successfully. If you did not replace it, someone else has a \
                     token for this target: give the zone a new token"
                ));
                opened.push((zone.alias, found));
            }
        }
    }
    let many = opened.len();
    match opened.pop() {
        Some((alias, one)) if many == 1 => {
            tell(reporter, &one);
            Ok(ChosenZone { alias, file: one.file, keys: one.keys, fresh: false })
        }
        Some(_) => Err(Failure::new(table::SEVERAL_ZONES, t!("the target holds {many} zones that these keys unlock"))
            .help("specify one: --zone NAME, a prefix of its folder name in zones/")),
        None => {
            let passphrase = if words.is_none() { Some(secret) } else { None };
            Err(none_opened(&target.describe(), &tried, passphrase))
        }
    }
}

/// Opens the key file that the person has given, and finds its zone on the target.
fn choose_by_file(
    reporter: &dyn Reporter,
    target: &Arc<dyn Target>,
    zones: &[ZoneOnTarget],
    path: &Path,
    opener: &mut KeyFileOpener<'_>,
    words: Option<&Words>,
) -> Result<ChosenZone, Failure> {
    let (given, fresh) = open_file(path, opener, words)?;
    tell(reporter, &given);
    let alias = whose(target, zones, &given.keys)?;
    if fresh {
        // A file on the target with the same keys is as good as the one that was just made, and must not be replaced.
        for bytes in zones.iter().filter(|zone| zone.alias == alias).flat_map(|zone| &zone.keys) {
            let Ok(stored) = opener.whole(bytes) else { continue };
            if stored.keys.public() == given.keys.public() && stored.keys.previous().eq(given.keys.previous()) {
                return Ok(ChosenZone { alias, file: stored.file, keys: stored.keys, fresh: false });
            }
        }
    }
    Ok(ChosenZone { alias, file: given.file, keys: given.keys, fresh })
}

/// Warns of a key file that opened only after a repair.
fn tell(reporter: &dyn Reporter, opened: &OpenedKeyFile) {
    if opened.mended {
        reporter.warn(&t!("corrected a single-bit error in the encrypted owner key: its disk may be failing"));
    }
    if opened.words_in_doubt {
        reporter.warn(&t!("the 24 recovery words may not unlock the key file in this state directory: zoneward key \
             show-recovery creates new ones"));
    }
}

/// The error when no key opens. It never calls the words wrong, because the files may be damaged.
fn none_opened(on: &str, tried: &KeyAttempts, passphrase: Option<&str>) -> Failure {
    let files = plural(tried.files.len() as u64, "key file", "key files");
    if tried.names.is_empty() {
        let why = match tried.files.len() {
            0 => t!("its owner-key.json and owner-key.2.json are missing, or the target does not belong to any zone"),
            _ => t!("{files} on it cannot be read, and the damage is more than a single bit"),
        };
        return Failure::new(table::NO_KEY_ON_TARGET, t!("the target {on} has no encrypted owner key for such a zone"))
            .why(why)
            .help(
                "provide the third sheet of the recovery kit or a key file with --key FILE, or try another --target",
            );
    }
    let what = if passphrase.is_some() { "this passphrase unlocks" } else { "these 24 recovery words unlock" };
    let names: Vec<String> = tried.names.iter().take(SHOWN_MAX).map(grouped).collect();
    let mut why = t!("owner key fingerprints on the target: {}", Text::join(names.iter(), "; "));
    let mut help = "compare with the fingerprint on the recovery kit. If it differs, the target belongs to another \
         zone, or it was offline when the keys were changed: in that case use the previous kit. If it matches, check \
         for a typo. If there is no typo, the file is damaged: use another target, or the kit's third sheet (--key \
         FILE)";
    if let Some(text) = passphrase {
        if let Some(e) = fault_of_words(text) {
            why = t!("{e}; {why}");
        } else if tried.without_passphrase {
            why = t!("the key on the target can be unlocked only with the 24 recovery words; {why}");
            help = WORDS_ONLY;
        }
    }
    let what = t!("{what:t} none of the keys on the target {on}: tried {files}");
    Failure::new(table::WRONG_PASSPHRASE, what).why(why).help(help)
}

/// Opens the owner's own key file, or the keys on the third sheet of the kit. The flag is [`ChosenZone::fresh`].
fn open_file(
    path: &Path,
    opener: &mut KeyFileOpener<'_>,
    words: Option<&Words>,
) -> Result<(OpenedKeyFile, bool), Failure> {
    let fail = |why: Text| {
        Failure::new(table::KEY_FILE_UNUSABLE, t!("the owner's key file {} cannot be used", path.display()))
            .why(why)
            .help("--key takes a copy of owner-key.json, or the kit's third sheet with all of its codes")
    };
    let bytes = input_file::read(path, FILE_LEN_MAX as u64).map_err(|e| fail(Text::of(&e)))?;
    let bytes = zoneward_sectors::text::unmarked(&bytes).map_err(|e| fail(Text::of(e)))?;
    if !printed::is_printed(&bytes) {
        return match opener.open(&bytes) {
            Ok(opened) => Ok((opened, false)),
            Err(e) if e.is_wrong_secret() => {
                let what = t!("cannot unlock {} with this passphrase or these recovery words", path.display());
                let help = match e {
                    KeyFileError::NoPassphrase => WORDS_ONLY,
                    _ => "compare the fingerprint with the one on the recovery kit, and check for a typo",
                };
                Err(Failure::new(table::WRONG_PASSPHRASE, what).why(Text::of(&e)).help(help))
            }
            Err(e) => Err(fail(Text::of(&e))),
        };
    }
    let words = words.ok_or_else(|| {
        Failure::new(table::WRONG_PASSPHRASE, "a printed key can be unlocked only with the 24 recovery words")
            .help("enter the 24 words from the same recovery kit, in order")
    })?;
    let text = std::str::from_utf8(&bytes).map_err(|_| fail(t!("it is not text")))?;
    let keys = printed::read(text, words).map_err(|e| match e {
        printed::PrintedError::WrongWords => Failure::new(table::WRONG_PASSPHRASE, Text::of(&e))
            .help("the recovery words and the third sheet must come from the same kit, created on the same day"),
        e => fail(Text::of(&e)),
    })?;
    let file = OwnerKeyFile::seal(&keys, words, None).map_err(|e| fail(Text::of(&e)))?;
    Ok((OpenedKeyFile { file, keys, mended: false, words_in_doubt: false }, true))
}

/// The only zone on the target, or the one whose sectors are sealed for these keys.
fn whose(target: &Arc<dyn Target>, zones: &[ZoneOnTarget], keys: &OwnerKeys) -> Result<ZoneAlias, Failure> {
    if let [only] = zones {
        return Ok(only.alias);
    }
    let mut own = Vec::new();
    for zone in zones {
        if is_owners(target, zone.alias, keys).map_err(ZoneError::from)? {
            own.push(zone.alias);
        }
    }
    match own.as_slice() {
        [one] => Ok(*one),
        [] => Err(Failure::new(
            table::NO_KEY_ON_TARGET,
            t!("the target {} holds no zone for this key", target.describe()),
        )
        .why(t!("no sector on it is encrypted for {}", grouped(&keys.public().fingerprint())))
        .help("try another --target")),
        many => {
            let text = t!("the target holds {} zones that these keys unlock", many.len());
            Err(Failure::new(table::SEVERAL_ZONES, text)
                .help("specify one: --zone NAME, a prefix of its folder name in zones/"))
        }
    }
}
