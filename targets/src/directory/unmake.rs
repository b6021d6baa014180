//! Undoes the creation of a target that no zone came to use.

use std::ffi::OsString;
use std::io;

use zoneward_base::ids::ZoneAlias;

use super::{DirectoryTarget, INCOMING, PARITY, Subject, ZONES, marker, room};
use crate::errors::{Op, TargetError};
use crate::target::ObjectName;

impl DirectoryTarget {
    /// Takes away what makes the folder a target, and the keys that `alias` put there. Where anything else was stored, it
    /// stays a target.
    pub fn unmake(self, alias: ZoneAlias) -> Result<(), TargetError> {
        let op = Op::Discard;
        self.shared.check(op)?;
        let clear = || -> io::Result<()> {
            let root = &self.shared.root;
            // A folder with content stays, and so do the folders above it.
            if let Some(zones) = there(root.open(ZONES))? {
                if let Some(zone) = there(zones.open(&alias.to_string()))? {
                    let names = zone.names()?.unwrap_or_default();
                    let is_key = |name: &OsString| ObjectName::KEYS.iter().any(|key| name == key.file_name());
                    if !names.iter().all(|name| name == INCOMING || is_key(name)) {
                        return Ok(());
                    }
                    if let Some(incoming) = there(zone.open(INCOMING))? {
                        ObjectName::ALL.iter().try_for_each(|name| incoming.remove(name.file_name()))?;
                        zone.remove_dir(INCOMING)?;
                    }
                    ObjectName::KEYS.iter().try_for_each(|name| zone.remove(name.file_name()))?;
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
            [room::RESERVE, room::LIMITS, marker::NAME].iter().try_for_each(|name| root.remove(name))?;
            root.sync()
        };
        clear().map_err(|e| TargetError::from_io(op, Subject::Zone(alias), e))
    }
}

/// A folder that is not there is no error.
fn there<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}
