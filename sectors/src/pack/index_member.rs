//! A sector must be readable without the zone's state. So its last tar member is an index that locates its catalog
//! parts and zone metadata (`docs/dev/format.md` §4.1). It has nothing to do with the chunk index.
//!
//! These types are the stored format. A new field must be optional, because older sectors lack it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::ids::{LayerId, SectorId, SourceId};
use crate::tree::accounts::IndexAccounts;
use crate::tree::ancestors::ParentFolder;

/// The index member (`docs/dev/format.md` §4.1).
#[derive(Debug, Serialize, Deserialize)]
pub struct IndexJson {
    pub format: u32,
    pub sector: SectorId,
    pub catalogs: Vec<IndexPart>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system: Option<IndexSystem>,
    /// Where the state is, in the record of an offline backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<(u64, u64)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub above: Vec<IndexAbove>,
    #[serde(default, skip_serializing_if = "IndexAccounts::is_empty")]
    pub accounts: IndexAccounts,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starts: Vec<IndexStarts>,
}

/// The first path of each part of a layer that ends in this sector. With them, a search for a path fetches one part.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IndexStarts {
    pub layer: LayerId,
    /// In base64. An empty one means that the path is unknown.
    paths: Vec<String>,
}

impl IndexStarts {
    pub(super) fn new(layer: LayerId, paths: &[Vec<u8>]) -> Self {
        Self { layer, paths: paths.iter().map(|path| STANDARD.encode(path)).collect() }
    }

    pub fn of_part(&self, part: u32) -> Option<Vec<u8>> {
        STANDARD.decode(self.paths.get(part as usize)?).ok().filter(|path| !path.is_empty())
    }

    pub fn json_len_max(&self) -> u64 {
        80 + self.paths.iter().map(|path| path.len() as u64 + 3).sum::<u64>()
    }
}

/// The folders above the source of a layer that begins in this sector.
/// A backup without changes writes no layer, so it misses a change of these folders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexAbove {
    pub layer: LayerId,
    pub folders: Vec<ParentFolder>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPart {
    pub source: SourceId,
    pub layer: LayerId,
    pub part: u32,
    pub offset: u64,
    pub length: u64,
    pub entries: u64,
}

/// Where the zone metadata is, in a system sector's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSystem {
    pub state: (u64, u64),
    pub secret: (u64, u64),
    /// The notification channels, if the zone has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notices: Option<(u64, u64)>,
    /// The records of nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices: Option<(u64, u64)>,
}
