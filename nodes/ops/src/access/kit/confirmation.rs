//! The owner confirms that they have the recovery kit by typing three of its words. `init` and the assistant both ask.

use std::path::Path;

use zeroize::Zeroizing;
use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::fsx;
use zoneward_sectors::keys::keyfile::WORD_COUNT;
use zoneward_zone::Zone;
use zoneward_zone::home::StateDirError;
use zoneward_zone::home::kit_proof::KitProof;

use super::file::KIT_LEN_MAX;
use super::{covers, word_in};
use crate::errors::Failure;

/// The numbers of the words to ask for: one from each third of the list.
pub fn random_word_numbers() -> [usize; 3] {
    let mut random = [0; 3];
    let third = WORD_COUNT / 3;
    fill_random(&mut random);
    [0, 1, 2].map(|n| n * third + usize::from(random[n]) % third + 1)
}

pub fn read(kit: &Path) -> Result<Zeroizing<String>, Failure> {
    let bytes = fsx::read_limited(kit, KIT_LEN_MAX).map(Zeroizing::new);
    let bytes = bytes.map_err(|source| StateDirError::Io { what: "read", path: kit.to_owned(), source })?;
    Ok(Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Whether `typed` is the word with this number in a kit.
pub fn is_word(html: &str, number: usize, typed: &str) -> bool {
    let typed: String = zoneward_sectors::text::plain(typed).collect();
    word_in(html, number) == Some(&typed.trim().to_lowercase())
}

/// Records that this kit is confirmed, and deletes the kit in the state directory. A file from `--kit` stays.
pub fn confirm(zone: &Zone, html: &str) -> Result<(), Failure> {
    let dir = zone.home.dir();
    let failed = |path, source| StateDirError::Io { what: "write", path, source };
    let proof = KitProof::of_earlier_kit(zone.state(), |url| covers(html, url));
    proof.write(&zone.home).map_err(|e| failed(dir.to_owned(), e))?;
    let kit = zone.home.recovery_kit();
    fsx::remove_file(&kit).and_then(|_| fsx::sync_dir(dir)).map_err(|e| failed(kit, e))?;
    Ok(())
}
