//! A zone can serve S3 buckets from the disks of its own nodes. Each node runs a storage *engine*, and
//! all of them must agree on the disks, the buckets and the number of replicas.
//!
//! This module has these records, the changes that can be asked for, and the layout, quorums and capacity that follow
//! from them. Whether a replica is intact is not in the state: only its node knows that, and says so in its reports.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{Digest, NodeId};

use crate::records::{Source, State};
use crate::sources::names::NamedBucket;

/// The prefix of a bucket's URL in the table of dfs names. Each node reaches the store at an address of its own.
const SCHEME: &str = "store://";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketStore {
    pub copies: u8,
    /// Rises with each change. A round of checks names the turn in which it began.
    pub turn: u64,
    pub engines: BTreeMap<NodeId, StoreEngine>,
    /// Each bucket, with the engines' id for it once it is made. Its key is in the table of dfs names.
    pub buckets: BTreeMap<String, Option<Digest>>,
    /// The buckets that were made again, each with the `seq` of its newest backup at that time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub emptied: BTreeMap<String, u64>,
}

/// The part of the store on one node. It has at least one disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreEngine {
    pub disks: Vec<StoreDisk>,
    /// Only a round from this turn on counts.
    pub due: u64,
    /// The next round must read every block.
    pub must_read: bool,
    /// `None` until its node has started it.
    pub contact: Option<EngineContact>,
}

/// A folder for blocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreDisk {
    pub path: String,
    /// Bytes that the store may use.
    pub size: u64,
    /// Bytes of the file system that stay free.
    pub reserve: u64,
    /// The content of a marker file in the folder. Only a command on the disk's own node writes that file.
    pub mark: Digest,
    /// Its blocks are being moved elsewhere.
    pub is_leaving: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EngineContact {
    /// The engine's public key.
    pub id: Digest,
    /// Engines of one machine share this.
    pub machine: String,
    /// Where it listens for other engines, and for S3.
    pub listen: SocketAddr,
    pub api: SocketAddr,
}

/// An engine's place in the layout, by which the engines spread the copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineRole {
    pub machine: String,
    pub size: u64,
}

/// By the ids of the engines.
pub type EngineRoles = BTreeMap<Digest, EngineRole>;

/// A change of the store. Disks are those of the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum StoreChange {
    Init {
        copies: u8,
    },
    /// Releases all disks for a store with another number of copies. Buckets and keys stay.
    Anew {
        copies: u8,
    },
    /// Adds a disk, or changes the one of this path. `instead` leaves in the same step.
    PutDisk {
        disk: StoreDisk,
        instead: Option<DiskRemoval>,
    },
    RemoveDisk {
        exit: DiskRemoval,
    },
    /// Lets all disks of a node leave.
    Drain {
        node: NodeId,
    },
    /// Drops the disks that are leaving, because all other copies were found intact in this turn.
    Release {
        turn: u64,
    },
    Contact {
        contact: EngineContact,
    },
    /// Takes back all that was counted.
    Check {
        read_data: bool,
    },
    /// The sender has read every block, in a round of this turn.
    Read {
        turn: u64,
    },
    /// Adds a bucket, or gives it another key.
    PutBucket {
        name: String,
        credentials: String,
    },
    /// Of two engines that make a bucket at once, the first counts.
    Made {
        name: String,
        before: Option<Digest>,
        id: Digest,
    },
    RemoveBucket {
        name: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskRemoval {
    pub path: String,
    /// It cannot be read, so it is dropped at once.
    pub is_lost: bool,
}

impl StoreEngine {
    pub fn disk(&self, path: &str) -> Option<&StoreDisk> {
        self.disks.iter().find(|disk| disk.path == path)
    }

    /// The size of the disks that stay.
    pub fn size(&self) -> u64 {
        self.disks.iter().filter(|disk| !disk.is_leaving).fold(0, |sum, disk| sum.saturating_add(disk.size))
    }

    pub fn stays(&self) -> bool {
        self.disks.iter().any(|disk| !disk.is_leaving)
    }

    pub fn id(&self) -> Option<Digest> {
        self.contact.as_ref().map(|contact| contact.id)
    }
}

impl BucketStore {
    pub fn staying(&self) -> impl Iterator<Item = (NodeId, &StoreEngine)> {
        self.engines.iter().filter(|(_, engine)| engine.stays()).map(|(node, engine)| (*node, engine))
    }

    /// How many more nodes need a disk.
    pub fn lacks(&self) -> usize {
        usize::from(self.copies).saturating_sub(self.staying().count())
    }

    /// Whether a program may have stored something.
    pub fn may_hold_objects(&self) -> bool {
        self.buckets.values().any(Option::is_some)
    }

    pub fn has_leaving_disks(&self) -> bool {
        self.engines.values().flat_map(|engine| &engine.disks).any(|disk| disk.is_leaving)
    }

    /// The layout that the disks call for. `None` while a node is missing, or has not started its engine.
    pub fn roles(&self) -> Option<EngineRoles> {
        if self.lacks() > 0 {
            return None;
        }
        let mut roles = EngineRoles::new();
        for (_, engine) in self.staying() {
            let contact = engine.contact.as_ref()?;
            roles.insert(contact.id, EngineRole { machine: contact.machine.clone(), size: engine.size() });
        }
        Some(roles)
    }

    pub fn write_quorum(&self) -> u8 {
        self.copies / 2 + 1
    }

    pub fn read_quorum(&self) -> u8 {
        self.copies.div_ceil(2)
    }

    /// Bytes of objects that fit. No node holds two copies, nor does a machine if there are enough of them.
    pub fn usable(&self) -> u64 {
        let mut machines = BTreeMap::<String, u128>::new();
        for (node, engine) in self.staying() {
            let machine = match &engine.contact {
                Some(contact) => contact.machine.clone(),
                None => node.to_string(),
            };
            *machines.entry(machine).or_default() += u128::from(engine.size());
        }
        let copies = usize::from(self.copies);
        let mut sizes: Vec<u128> = if machines.len() >= copies {
            machines.into_values().collect()
        } else {
            self.staying().map(|(_, engine)| engine.size().into()).collect()
        };
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        // The largest ones hold one copy each, and the others share the rest.
        let bound = |large: usize| sizes.iter().skip(large).sum::<u128>() / (copies - large) as u128;
        let usable = (0..copies).map(bound).min().unwrap_or(0);
        u64::try_from(usable).unwrap_or(u64::MAX)
    }

    /// The node on which more space would help first.
    pub fn smallest(&self) -> Option<NodeId> {
        self.staying().min_by_key(|(_, engine)| engine.size()).map(|(node, _)| node)
    }

    /// Forgets engines with all that they hold.
    pub(crate) fn drop_engines(&mut self, is_gone: impl Fn(NodeId, &StoreEngine) -> bool) {
        self.engines.retain(|node, engine| !is_gone(*node, engine));
        if self.engines.is_empty() {
            for id in self.buckets.values_mut() {
                *id = None;
            }
        }
    }
}

impl NamedBucket {
    pub fn store_url(name: &str) -> String {
        [SCHEME, name].concat()
    }

    /// Its name in the zone's store, if it is there.
    pub fn in_store(&self) -> Option<&str> {
        self.url.strip_prefix(SCHEME)
    }
}

/// The rule of S3 for the names of buckets, without dots: they do not work in host names.
pub fn is_bucket_name(name: &str) -> bool {
    let is_plain = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    let is_reserved = name.starts_with("xn--") || name.ends_with("-s3alias");
    (3..=63).contains(&name.len()) && is_plain && !name.starts_with('-') && !name.ends_with('-') && !is_reserved
}

impl State {
    pub fn bucket_store(&self) -> Option<&BucketStore> {
        self.policy.store.as_deref()
    }

    pub fn engine_on(&self, node: NodeId) -> Option<&StoreEngine> {
        self.bucket_store()?.engines.get(&node)
    }

    /// The folders of the store's disks on a node.
    pub fn store_folders(&self, node: NodeId) -> impl Iterator<Item = &str> {
        self.engine_on(node).into_iter().flat_map(|engine| &engine.disks).map(|disk| disk.path.as_str())
    }

    pub fn is_in_store(&self, source: &Source) -> bool {
        self.bucket_of(&source.path).is_some_and(|bucket| bucket.in_store().is_some())
    }

    /// The source that backs up all of a bucket of the store.
    pub fn source_of_bucket(&self, name: &str) -> Option<&Source> {
        let path = crate::sources::names::dfs_path(name);
        self.sources.values().find(|source| source.path == path.as_bytes())
    }

    /// The `seq` of the newest backup of a bucket of the store, and its number of objects.
    pub fn backup_of_bucket(&self, name: &str) -> Option<(u64, u64)> {
        let source = self.source_of_bucket(name)?.id;
        self.complete().into_iter().rev().find_map(|c| Some((c.seq, c.content_of(source)?.stats.files)))
    }

    /// The number of objects that a bucket had before it was made again, unless it has had a backup since.
    pub fn objects_to_restore(&self, name: &str) -> Option<u64> {
        let seq_when_emptied = *self.bucket_store()?.emptied.get(name)?;
        let (seq, objects) = self.backup_of_bucket(name)?;
        if seq <= seq_when_emptied { Some(objects) } else { None }
    }
}
