//! Finds the stored names of typed paths and patterns. A typed path may go through links, or lie behind a source that
//! is a link.

use std::ffi::OsStr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use zoneward_actors::zone::Zone;
use zoneward_sectors::glob::Excludes;
use zoneward_sectors::ids::CheckpointId;

use super::restore::{Selection, missing};
use crate::errors::Failure;
use crate::sources::paths::other_names;
use crate::sources::typed_patterns::Meant;

/// Whether one of these checkpoints holds a path.
fn hold(zone: &Zone, checkpoints: &[CheckpointId], path: &Path) -> Result<bool, Failure> {
    let wanted = Selection::of_paths(&[path.to_owned()])?;
    for checkpoint in checkpoints {
        if missing(zone, *checkpoint, &wanted)?.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Another name of `path` that one of these checkpoints holds.
pub(super) fn other_name(zone: &Zone, checkpoints: &[CheckpointId], path: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    for name in other_names(zone.state(), Path::new(OsStr::from_bytes(path))) {
        if hold(zone, checkpoints, &name)? {
            return Ok(Some(name.into_os_string().into_vec()));
        }
    }
    Ok(None)
}

/// A path as one of these checkpoints has it; as it was typed if none does.
pub(super) fn name(zone: &Zone, checkpoints: &[CheckpointId], path: Vec<u8>) -> Result<Vec<u8>, Failure> {
    let known = hold(zone, checkpoints, Path::new(OsStr::from_bytes(&path)))?;
    let other = if known { None } else { other_name(zone, checkpoints, &path)? };
    Ok(other.unwrap_or(path))
}

/// The typed patterns, and their forms under each source that they lead into.
pub(super) fn patterns(zone: &Zone, given: &[String]) -> Vec<String> {
    let mut all = given.to_vec();
    let absolute: Vec<&String> = given.iter().filter(|p| p.starts_with('/')).collect();
    for s in zone.state().sources.values().filter(|_| !absolute.is_empty()) {
        let mut meant = Meant::of(&s.path, &s.nodes, zone.node());
        for led in absolute.iter().filter_map(|p| meant.led(p).ok()) {
            // The pattern now has folder names in it, which may make it invalid.
            if !all.contains(&led) && Excludes::new(std::slice::from_ref(&led), false).is_ok() {
                all.push(led);
            }
        }
    }
    all
}
