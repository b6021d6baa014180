//! Hashes of the credentials on this state directory's last recovery kit.
//!
//! A kit is outdated once a target's credentials change, and any node may have printed the newest kit. So the hashes go
//! to the other nodes with the locations.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use zoneward_sectors::ids::Digest;

use crate::home::{HomeFile, files};

/// Replaces the recorded credential hashes with these.
pub fn note(home: &Path, logins: &BTreeSet<Digest>) -> io::Result<()> {
    Ok(HomeFile::of(&files::KIT_LOGINS, home).store(logins)?)
}

/// An unreadable record counts as empty, so the owner is asked to print the kit again.
pub(super) fn read(home: &Path) -> BTreeSet<Digest> {
    HomeFile::of(&files::KIT_LOGINS, home).load_if_readable().unwrap_or_default()
}
