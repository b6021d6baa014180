//! Distinguishes a key file that may be newer than this node knows from one that is damaged, forged or old.
//!
//! Only the 24 words verify a key file, and a node does not have them. So a file that could be the owner's is kept.

use serde_json::Value;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;

use crate::home::files::FORMER_KEYS;
use crate::home::{HomeFile, StateDir, StateDirError};

const FORMER_MAX: usize = 256;

/// The hashes of the key files that the owner replaced. An unreadable list is empty, which only keeps more files.
pub(super) fn former(home: &StateDir) -> Vec<Digest> {
    HomeFile::of(&FORMER_KEYS, home.dir()).load_if_readable().unwrap_or_default()
}

/// Notes that the owner replaced these key files, with and without their passphrase.
pub fn retire(home: &StateDir, files: &[Vec<u8>]) -> Result<(), StateDirError> {
    let by_words = files.iter().filter_map(|bytes| OwnerKeyFile::from_bytes(bytes).ok());
    let by_words: Vec<Vec<u8>> = by_words.map(|file| file.without_passphrase().to_bytes()).collect();
    let mut all = former(home);
    for hash in files.iter().chain(&by_words).map(|bytes| sha256(&[bytes])) {
        all.retain(|known| *known != hash);
        all.push(hash);
    }
    all.drain(..all.len().saturating_sub(FORMER_MAX));
    HomeFile::of(&FORMER_KEYS, home.dir()).store(&all)?;
    super::remembered::forget(home)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangedSecret {
    Words,
    Passphrase,
}

/// How the owner could have made `other` from the `known` file. Each new seal has its own salt and nonce, so a seal
/// that shares a part with the known one is a damaged copy of it.
pub(super) fn resealed(known: &[u8], other: &[u8]) -> Option<ChangedSecret> {
    let fields = |bytes| serde_json::from_slice::<Value>(&OwnerKeyFile::from_bytes(bytes).ok()?.to_bytes()).ok();
    let known = fields(known)?;
    let other = fields(other)?;
    let is_same = |field: &str| known.get(field) == other.get(field);
    let is_new = |seal: &str| {
        let part = |file: &Value, part: &str| file.get(seal)?.get(part).cloned();
        other.get(seal).is_some() && ["salt", "nonce", "sealed"].iter().all(|p| part(&known, p) != part(&other, p))
    };
    if !is_same("sign_public") {
        return None;
    }
    if is_new("words") {
        return Some(ChangedSecret::Words);
    }
    let only_passphrase_is_new = is_same("words") && is_same("fingerprint") && is_new("passphrase");
    if only_passphrase_is_new { Some(ChangedSecret::Passphrase) } else { None }
}
