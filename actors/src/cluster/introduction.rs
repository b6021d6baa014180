//! A node that has just joined has no state yet, and must still find its zone. The inviting member sends it the other
//! members and the owner's signing key, and the node keeps them in a file of its state directory.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_consensus::raft::Peer;
use zoneward_sectors::ids::{NodeId, ZoneId};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, LoadError, files, io_at};

/// Whom a new node knows before the zone's state has reached it. Nothing in it is secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Introduction {
    pub zone: ZoneId,
    pub name: String,
    /// Base64 of the owner's signing key.
    pub owner_sign_public: String,
    pub members: BTreeMap<NodeId, Peer>,
    /// The zone's feature level. Stored introductions of the first release lack it.
    #[serde(rename = "this_zone_needs_a_newer_zoneward", default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
}

impl Introduction {
    /// `None` if the zone was created in this state directory, and not joined.
    pub fn read(dir: &Path) -> Result<Option<Self>, ZoneError> {
        let file = Self::file(dir);
        file.load().map_err(|e| match e {
            LoadError::Read(e) => e.into(),
            LoadError::Damaged(e) => io_at("understand", file.path())(std::io::Error::other(e)).into(),
        })
    }

    pub(crate) fn file(dir: &Path) -> HomeFile<Self> {
        HomeFile::of(&files::INTRODUCTION, dir).indented()
    }

    pub fn owner(&self) -> Result<[u8; 32], ZoneError> {
        let bytes = STANDARD.decode(&self.owner_sign_public).ok();
        bytes.and_then(|b| b.try_into().ok()).ok_or(ZoneError::State { what: "this node's join data" })
    }
}
