//! Caches the answers of `zoneward stats`, because measuring reads every catalog.
//!
//! An answer may hold file names, and must not outlive the catalogs that had them. So the name of each cached file
//! begins with a hash of the zone's layers, and [`sweep_stats`] deletes those that begin otherwise.

use serde::Serialize;
use serde::de::DeserializeOwned;
use zoneward_model::records::State;
use zoneward_sectors::fsx;

use super::is_wiped;
use crate::home::{HomeFile, StateDir, files};
use crate::util::log::dropped;

/// With more answers than these, the cache starts anew.
const ANSWERS_MAX: usize = 256;

/// Changes when a layer comes or goes, or when a source becomes write-only.
fn edition(state: &State) -> String {
    let mut hash = blake3::Hasher::new();
    for layer in state.layers.values() {
        hash.update(&layer.id.0);
    }
    for source in state.sources_ever().filter(|source| source.write_only) {
        hash.update(&source.id.0);
    }
    format!("{:.32}", hash.finalize().to_hex().as_str())
}

fn file<T>(home: &StateDir, state: &State, question: &[u8]) -> HomeFile<T> {
    let name = format!("{}-{:.32}.json", edition(state), blake3::hash(question).to_hex().as_str());
    HomeFile::at(&files::STATS, files::STATS.path(home.dir()).join(name))
}

/// `question` has everything that the answer depends on, besides the layers.
pub fn load_stats<T: DeserializeOwned>(home: &StateDir, state: &State, question: &[u8]) -> Option<T> {
    file(home, state, question).load_if_readable()
}

/// A failure only costs time: the next question is measured again.
pub fn store_stats<T: Serialize>(home: &StateDir, state: &State, question: &[u8], answer: &T) {
    if is_wiped(home) {
        return;
    }
    sweep_stats(home, state);
    let file = file(home, state, question);
    dropped("create the cache of stats", fsx::create_dir_all(&files::STATS.path(home.dir()), 0o700));
    dropped("cache an answer of stats", file.store(answer));
    // A wipe may have emptied the folder meanwhile, and would miss this file.
    if is_wiped(home) {
        dropped("remove an answer of stats", file.remove());
    }
}

/// Deletes the answers that were measured with other catalogs than those of this state.
pub fn sweep_stats(home: &StateDir, state: &State) {
    let Ok(listing) = std::fs::read_dir(files::STATS.path(home.dir())) else { return };
    let answers = Vec::from_iter(listing.flatten());
    if answers.is_empty() {
        return;
    }
    let edition = edition(state);
    for answer in &answers {
        let is_current = answer.file_name().as_encoded_bytes().starts_with(edition.as_bytes());
        if !is_current || answers.len() > ANSWERS_MAX {
            dropped("remove an answer of stats", fsx::remove_file(&answer.path()));
        }
    }
}
