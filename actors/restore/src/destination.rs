//! Judges the destination of a restore, for every way in. Restored files are not encrypted, so they never go where
//! targets or homes lie.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use zoneward_consensus::model::{Source, State};
use zoneward_sectors::entry::Kind;
use zoneward_sectors::homes::around;
use zoneward_sectors::ids::NodeId;
use zoneward_sources::Here;
use zoneward_sources::folder::located;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::errors::{BadDestination, ZoneError};
use zoneward_zone::home::{real, target_around};
use zoneward_zone::paths::absolute;

use super::RestoreRequest;
use super::history::{History, Order};
use super::restored_links::restored_link;

/// The thing that is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Folder,
    /// A folder, a file or a device.
    Any,
}

/// The reason why nothing is restored to `to`, if there is one.
pub fn judge(here: Here<'_>, to: &Path, shape: Shape) -> Option<BadDestination> {
    if shape == Shape::Folder && to.exists() && !to.is_dir() {
        return Some(BadDestination::NoFolder);
    }
    let urls: Vec<Url> = here.state.targets.values().filter_map(|t| t.url.parse().ok()).collect();
    match target_around(to, &urls) {
        Some(target) => Some(BadDestination::InTarget(target.to_owned())),
        None if real(to).starts_with(real(here.home)) => Some(BadDestination::InHome),
        None => around(&real(to)).map(|_| BadDestination::InOtherHome),
    }
}

/// Like [`judge`], as an error.
pub fn check(here: Here<'_>, to: &Path, shape: Shape) -> Result<(), ZoneError> {
    judge(here, to, shape).map_or(Ok(()), |why| Err(ZoneError::Destination { to: to.to_owned(), why }))
}

/// The guard of each restore and dry run into a folder. A stored folder that `to` stands for may also hold a folder with
/// a target's name, or have been a link.
pub fn check_request(zone: &Zone, request: &RestoreRequest<'_>) -> Result<(), ZoneError> {
    let Some(to) = &request.to else { return Ok(()) };
    check(Here::of(zone), to, Shape::Folder)?;
    let Some(base) = request.base else { return Ok(()) };
    for target in zone.state().targets.values() {
        let Ok(Url::File(folder)) = target.url.parse() else { continue };
        let folder = real(&folder);
        let Ok(inside) = folder.strip_prefix(real(to)) else { continue };
        let top = [absolute(base, inside.as_os_str().as_encoded_bytes())];
        for item in History::new(zone).list(request.checkpoint, &top, Order::ByPath) {
            let item = item?;
            if item.name != top[0] && (request.wanted)(&item.name, item.meta.kind == Kind::Dir) {
                return check(Here::of(zone), &folder, Shape::Any);
            }
        }
    }
    // Without its slash, the last name is looked at and not followed.
    let link = restored_link(zone, request.checkpoint, base, &to.components().collect::<PathBuf>());
    link.map_or(Ok(()), |link| Err(ZoneError::Destination { to: to.clone(), why: BadDestination::BehindLink(link) }))
}

/// For a dry run or a queue: the path at or above `to` that would keep the folder from being made, and why.
pub fn obstacle(to: &Path) -> Option<(&Path, io::Error)> {
    let there = to.ancestors().find(|path| path.symlink_metadata().is_ok())?;
    if !there.is_dir() {
        return Some((there, io::ErrorKind::NotADirectory.into()));
    }
    let refused = rustix::fs::access(there, Access::WRITE_OK | Access::EXEC_OK).err().filter(|_| there != to);
    refused.map(|e| (there, e.into()))
}

/// Whether a part of a checkpoint that is restored below `to` would come to lie in a source, or a source in it. A
/// folder that `is_new` may lie in a source: it replaces nothing there. Only a person at this device may restore over a source,
/// so the queue refuses this and the command line does not.
pub fn meets_a_source(state: &State, node: NodeId, held: &[&Source], to: &Path, is_new: bool) -> bool {
    let path = |s: &Source| PathBuf::from(OsString::from_vec(state.name_on(node, s)));
    // A dfs name lies elsewhere on each node; one that this node does not map is not here.
    let sources: Vec<PathBuf> =
        state.sources.values().filter_map(|s| located(state, node, s).ok()).map(|p| real(&p)).collect();
    if is_new {
        return sources.iter().any(|s| s.starts_with(to));
    }
    let places: Vec<PathBuf> = held.iter().map(|s| to.join(path(s).strip_prefix("/").unwrap_or(&path(s)))).collect();
    places.iter().any(|p| sources.iter().any(|s| p.starts_with(s) || s.starts_with(p)))
}
