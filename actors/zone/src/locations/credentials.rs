//! The hashes of the logins on this state directory's last recovery kit.
//!
//! A kit is outdated once a target's login changes, and any node may have printed the newest kit. So the hashes travel
//! to the other nodes with the places.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use zoneward_sectors::ids::Digest;

use crate::home::{HomeFile, files};

/// Notes these logins in the place of the earlier ones.
pub fn note(home: &Path, logins: &BTreeSet<Digest>) -> io::Result<()> {
    Ok(HomeFile::of(&files::KIT_LOGINS, home).store(logins)?)
}

/// A note that cannot be read counts as none, so the owner is asked to print the kit again.
pub(super) fn read(home: &Path) -> BTreeSet<Digest> {
    HomeFile::of(&files::KIT_LOGINS, home).load_if_readable().unwrap_or_default()
}
