//! If the setup of a zone fails, the folder that it has just made a target should be a plain folder again.
//!
//! This removes the zone's sealed keys, then the target's own files, and the marker file last. It must never harm a
//! backup: if the zone's folder holds more than keys, or another zone exists, the folder stays a target.

use std::ffi::OsString;
use std::io;

use zoneward_base::ids::ZoneAlias;

use super::dir::TargetDir;
use super::{DirectoryTarget, INCOMING, OpSubject, PARITY, ZONES, marker, space};
use crate::errors::{Op, TargetError};
use crate::target::ObjectName;

impl DirectoryTarget {
    /// Removes the files that make the folder a target, and the keys that `alias` put there. If anything else was
    /// stored, it stays a target.
    pub fn unmake(self, alias: ZoneAlias) -> Result<(), TargetError> {
        let op = Op::Discard;
        self.shared.check(op)?;
        clear(&self.shared.root, alias).map_err(|e| TargetError::from_io(op, OpSubject::Zone(alias), e))
    }
}

/// `remove_dir` fails for a directory with content. That stops the rest, so an upload or another zone stays.
fn clear(root: &TargetDir, alias: ZoneAlias) -> io::Result<()> {
    if let Some(zones) = there(root.open(ZONES))? {
        if let Some(zone) = there(zones.open(&alias.to_string()))? {
            if !holds_only_keys(zone.names()?.as_deref()) {
                return Ok(());
            }
            remove_keys(&zone)?;
            zones.remove_dir(&alias.to_string())?;
        }
        root.remove_dir(ZONES)?;
    }
    if let Some(parity) = there(root.open(PARITY))? {
        parity.remove(marker::SPARE)?;
        // A person may have switched parity off there.
        if parity.names()?.is_some_and(|names| names.is_empty()) {
            root.remove_dir(PARITY)?;
        }
    }
    for name in [space::RESERVE, space::LIMITS, marker::NAME] {
        root.remove(name)?;
    }
    root.sync()
}

/// Whether a zone's folder with these entries has no more than the owner's keys, and `incoming/`. `None` stands
/// for more entries than can be listed.
fn holds_only_keys(names: Option<&[OsString]>) -> bool {
    let Some(names) = names else { return false };
    let is_key = |name: &OsString| ObjectName::KEYS.iter().any(|key| name == key.file_name());
    names.iter().all(|name| name == INCOMING || is_key(name))
}

/// `incoming/` goes first. If it holds an upload, that fails and the keys stay.
fn remove_keys(zone: &TargetDir) -> io::Result<()> {
    if let Some(incoming) = there(zone.open(INCOMING))? {
        for name in ObjectName::ALL {
            incoming.remove(name.file_name())?;
        }
        zone.remove_dir(INCOMING)?;
    }
    for name in ObjectName::KEYS {
        zone.remove(name.file_name())?;
    }
    Ok(())
}

/// A missing folder is not an error.
fn there<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_with_anything_but_keys_is_in_use() {
        for (names, is_unused) in [
            ("", true),
            ("incoming owner-key.json owner-key.2.json", true),
            ("owner-key.json pointer.json", false),
            ("incoming sectors", false),
            ("journal", false),
            ("removed", false),
        ] {
            let entries: Vec<OsString> = names.split_whitespace().map(OsString::from).collect();
            assert_eq!(holds_only_keys(Some(entries.as_slice())), is_unused, "{names}");
        }
    }

    #[test]
    fn a_zone_with_too_many_entries_to_list_is_in_use() {
        assert!(!holds_only_keys(None));
    }
}
