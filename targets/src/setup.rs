//! Undoes the setup of a target that is refused, on any kind of store.
//!
//! A setup writes folders, the marker and the owner's key files. The location is surveyed before the first write, and
//! only what was absent then is removed. No backup is ever harmed: a zone's folder with anything but key files stays,
//! and so does the marker once another zone has begun to use it.

use std::collections::BTreeSet;

use zoneward_base::ids::{TargetId, ZoneAlias};

use crate::errors::{TargetError, TargetRetry};
use crate::target::ObjectName;
use crate::transfer::net::object_names::{self, ZONES};

/// A zone without backups has few files and folders. This bounds the requests to a server that invents more.
const ENTRIES_MAX: usize = 64;

pub(crate) struct SetupEntry {
    pub name: String,
    pub is_folder: bool,
}

/// The plain files of a location, by paths below the target's folder. Removing a missing one succeeds.
pub(crate) trait SetupFiles {
    fn marker(&self) -> Result<Option<TargetId>, TargetError>;

    /// `None` if the folder is missing.
    fn entries(&self, folder: &str) -> Result<Option<Vec<SetupEntry>>, TargetError>;

    fn remove_file(&self, path: &str) -> Result<(), TargetError>;

    /// Removes a folder that was just seen to be empty.
    fn remove_folder(&self, path: &str) -> Result<(), TargetError>;

    /// Removes the folders of the target's path that were missing when this was created, as far as they are empty.
    fn remove_new_root(&self) -> Result<(), TargetError>;

    /// The names in `zones/`; `None` if that is missing.
    fn zones(&self) -> Result<Option<BTreeSet<String>>, TargetError> {
        Ok(self.entries(ZONES)?.map(|entries| entries.into_iter().map(|entry| entry.name).collect()))
    }

    fn remove_marker(&self) -> Result<(), TargetError> {
        self.remove_file(object_names::MARKER)
    }

    /// Deletes the old versions below a folder, as far as the store allows it.
    fn purge(&self, _folder: &str) -> Result<(), TargetError> {
        Ok(())
    }
}

/// What a location held before it became a target.
pub struct LocationSurvey {
    files: Box<dyn SetupFiles>,
    had_marker: bool,
    zones: Option<BTreeSet<String>>,
}

impl LocationSurvey {
    pub(crate) fn of(files: impl SetupFiles + 'static) -> Result<Self, TargetError> {
        Ok(Self { had_marker: files.marker()?.is_some(), zones: files.zones()?, files: Box::new(files) })
    }

    /// Whether no marker and no zone was visible. A bucket may still keep deleted ones.
    pub fn looks_empty(&self) -> bool {
        !self.had_marker && self.zones.as_ref().is_none_or(BTreeSet::is_empty)
    }

    /// Removes what was written since the survey for the target `id` and the zone `alias`. `is_new_id` says that the
    /// id was chosen for this setup, so that no hidden version under that alias can be older.
    pub fn undo(&self, id: TargetId, alias: ZoneAlias, is_new_id: bool) -> Result<(), TargetError> {
        // The fault for which the target is refused may fail the first step, and still allow the second.
        self.remove_zone(alias, is_new_id).and(self.remove_target(id))
    }

    fn had_zone(&self, name: &str) -> bool {
        self.zones.as_ref().is_some_and(|zones| zones.contains(name))
    }

    fn remove_zone(&self, alias: ZoneAlias, is_new_id: bool) -> Result<(), TargetError> {
        let folder = object_names::zone(alias);
        if !self.had_zone(&alias.to_string()) && remove_unused_zone(&*self.files, &folder)? && is_new_id {
            self.files.purge(&folder)?;
        }
        Ok(())
    }

    fn remove_target(&self, id: TargetId) -> Result<(), TargetError> {
        let files = &*self.files;
        let zones = files.zones()?;
        if !zones.iter().flatten().all(|name| self.had_zone(name)) {
            return Ok(());
        }
        if zones.is_some() && self.zones.is_none() {
            files.remove_folder(ZONES)?;
        }
        if self.had_marker {
            return Ok(());
        }
        match files.marker() {
            Ok(Some(found)) if found != id => return Ok(()),
            Ok(None) => {}
            Err(e) if e.retry() != TargetRetry::Operator => return Err(e),
            // The target may be refused because its new marker cannot be read back.
            Ok(Some(_)) | Err(_) => files.remove_marker()?,
        }
        files.remove_new_root()
    }
}

/// Removes a zone's folder if it holds only key files and empty folders. Returns whether it is gone.
fn remove_unused_zone(store: &dyn SetupFiles, zone: &str) -> Result<bool, TargetError> {
    let mut unread = vec![zone.to_owned()];
    let mut folders = Vec::new();
    let mut keys = Vec::new();
    while let Some(folder) = unread.pop() {
        let Some(entries) = store.entries(&folder)? else { continue };
        for SetupEntry { name, is_folder } in entries {
            // Adapters add suffixes for versions and temporary files.
            let is_key = ObjectName::KEYS.iter().any(|key| name.starts_with(key.file_name()));
            if is_folder {
                unread.push(format!("{folder}/{name}"));
            } else if is_key {
                keys.push(format!("{folder}/{name}"));
            } else {
                return Ok(false);
            }
        }
        folders.push(folder);
        if unread.len() + folders.len() + keys.len() > ENTRIES_MAX {
            return Ok(false);
        }
    }
    for key in &keys {
        store.remove_file(key)?;
    }
    for folder in folders.iter().rev() {
        store.remove_folder(folder)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests;
