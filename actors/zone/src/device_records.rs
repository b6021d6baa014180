//! The record of each node: its own settings, and after its loss, the list of things to restore.
//!
//! Some settings only the node itself may change, so they are outside the zone's state, and would be lost with the
//! node. So nodes pass these records to each other, and the zone metadata has them all. Records travel only by merging,
//! which must give the same result in any order.

mod loss;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{Digest, NodeId};

pub use self::loss::{DeviceLoss, LostFolder, LostItem};
pub use self::settings::{DeviceConsent, DeviceSettings, PrivateSettings, SettingsEnvelope};
use crate::home::{HomeFile, StateDirError, files, io_at};
use crate::util::log::dropped;

/// Beyond this many, the records of the nodes that were lost first are dropped.
const RECORDS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRecords(pub BTreeMap<NodeId, Record>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// `None` if the node ran a release that records none.
    pub settings: Option<SettingsEnvelope>,
    pub loss: Option<DeviceLoss>,
}

impl DeviceRecords {
    fn file(home: &Path) -> HomeFile<Self> {
        HomeFile::of(&files::DEVICE_RECORDS, home)
    }

    pub fn read(home: &Path) -> Self {
        Self::file(home).load_if_readable().unwrap_or_default()
    }

    /// Changes the state directory's records, and writes them if they differ then.
    pub fn edit<T>(home: &Path, change: impl FnOnce(&mut Self) -> T) -> Result<T, StateDirError> {
        // Commands and the daemon may do this at once. The file itself is replaced, so the lock is on its folder.
        let folder = home.join(files::SECRETS.name());
        let lock = File::open(&folder).map_err(io_at("open", &folder))?;
        dropped("lock the node records", lock.lock());
        let before = Self::read(home);
        let mut all = before.clone();
        let done = change(&mut all);
        all.drop_oldest();
        if all.to_json().len() as u64 > files::DEVICE_RECORDS.len_max {
            return Err(io_at("write", Self::file(home).path())(io::ErrorKind::FileTooLarge.into()));
        }
        if all != before {
            Self::file(home).store(&all)?;
        }
        Ok(done)
    }

    fn drop_oldest(&mut self) {
        let lost_at = |record: &Record| match &record.loss {
            Some(loss) => loss.revision,
            None => u64::MAX,
        };
        while self.0.len() > RECORDS_MAX {
            let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, record)| lost_at(record)) else { break };
            self.0.remove(&oldest);
        }
    }

    pub fn to_json(&self) -> Vec<u8> {
        // All its keys are strings, so serialization cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn digest(&self) -> Digest {
        sha256(&[&self.to_json()])
    }

    /// Merges the records of another node or a target. Settings count only with their own node's signature.
    pub fn merge(&mut self, other: Self, owner_sign_public: &[u8; 32]) {
        for (id, Record { settings, loss }) in other.0 {
            let known = self.0.get(&id).and_then(|record| record.settings.as_ref());
            if let Some(offered) = settings
                && offered.supersedes(known, id, owner_sign_public)
            {
                self.0.entry(id).or_default().settings = Some(offered);
            }
            if let Some(loss) = loss {
                self.loss_mut(id).merge(loss);
            }
        }
    }

    /// The settings that a node has signed.
    pub fn settings(&self, id: NodeId, owner_sign_public: &[u8; 32]) -> Option<DeviceSettings> {
        self.0.get(&id)?.settings.as_ref()?.verified(id, owner_sign_public)
    }

    pub fn losses(&self) -> impl Iterator<Item = (NodeId, &DeviceLoss)> {
        self.0.iter().filter_map(|(id, record)| Some((*id, record.loss.as_ref()?)))
    }

    pub fn loss(&self, id: NodeId) -> Option<&DeviceLoss> {
        self.0.get(&id)?.loss.as_ref()
    }

    pub fn loss_mut(&mut self, id: NodeId) -> &mut DeviceLoss {
        self.0.entry(id).or_default().loss.get_or_insert_default()
    }

    /// Marks an item as restored or abandoned, in the losses that `is_meant` picks.
    pub fn settle(&mut self, item: &LostItem, is_meant: impl Fn(NodeId, &DeviceLoss) -> bool) {
        for (id, record) in &mut self.0 {
            if let Some(loss) = &mut record.loss
                && is_meant(*id, loss)
            {
                loss.settled.insert(item.clone());
            }
        }
    }
}
