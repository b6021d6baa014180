//! The note that the owner typed the kit's recovery words on this node, and which targets the kit listed then.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_model::records::State;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::Digest;

use crate::home::{HomeFile, StateDir, files};

#[derive(Debug, Serialize, Deserialize)]
pub struct KitProof {
    /// Hash of the key file that the words opened; `None` for the zone's first one.
    pub key_file: Option<Digest>,
    /// Hashes of the targets' URLs.
    pub targets: BTreeSet<Digest>,
}

impl KitProof {
    /// The proof of a kit that is written now.
    pub fn of(state: &State) -> Self {
        Self {
            key_file: state.zone.as_ref().and_then(|z| z.owner_files.last().copied()),
            targets: state.targets.values().map(|t| sha256(&[t.url.as_bytes()])).collect(),
        }
    }

    /// The proof of a kit that was written earlier. It has only the targets whose URLs that kit `lists`.
    pub fn of_earlier_kit(state: &State, lists: impl Fn(&str) -> bool) -> Self {
        let listed = state.targets.values().filter(|t| lists(&t.url));
        Self { targets: listed.map(|t| sha256(&[t.url.as_bytes()])).collect(), ..Self::of(state) }
    }

    /// A note that cannot be read proves nothing, so the owner is asked again.
    pub fn read(home: &Path) -> Option<Self> {
        HomeFile::of(&files::KIT_PROOF, home).load_if_readable()
    }

    pub fn write(&self, home: &StateDir) -> std::io::Result<()> {
        Ok(HomeFile::of(&files::KIT_PROOF, home.dir()).store(self)?)
    }
}
