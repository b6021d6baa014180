//! Checks the destination of a restore, whether the command line, REST or the queue asks for it.
//!
//! Restored files are plaintext. So they must never go into a target, which others may read, or into the state
//! directory of a zone. Links are resolved before paths are compared. The checks change nothing on the disk.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::scan::state_dirs::around;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::ReadingDevice;
use zoneward_sources::kinds::folder::located;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::errors::{BadDestination, ZoneError};
use zoneward_zone::home::{real, target_around};
use zoneward_zone::util::paths::absolute;

use crate::RestoreRequest;
use crate::history::History;
use crate::safeguards::restored_links::restored_link;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DestinationKind {
    Folder,
    /// A folder, a file or a block device.
    Any,
}

/// The reason why nothing is restored to `to`, if there is one.
pub fn judge(here: ReadingDevice<'_>, to: &Path, shape: DestinationKind) -> Option<BadDestination> {
    if shape == DestinationKind::Folder && to.exists() && !to.is_dir() {
        return Some(BadDestination::NoFolder);
    }
    let urls: Vec<Url> = here.state.targets.values().filter_map(|t| t.url.parse().ok()).collect();
    if let Some(target) = target_around(to, &urls) {
        return Some(BadDestination::InTarget(target.to_owned()));
    }
    if real(to).starts_with(real(here.home)) {
        return Some(BadDestination::InHome);
    }
    if around(&real(to)).is_some() {
        return Some(BadDestination::InOtherHome);
    }
    None
}

/// Like [`judge`], as an error.
pub fn check(here: ReadingDevice<'_>, to: &Path, shape: DestinationKind) -> Result<(), ZoneError> {
    match judge(here, to, shape) {
        Some(why) => Err(ZoneError::Destination { to: to.to_owned(), why }),
        None => Ok(()),
    }
}

/// The check before each restore and dry run into a folder. It also refuses stored files that would land in a target
/// below `to`. If `to` stands for a stored folder, it refuses a restored link at or above `to`, if the stored folder or
/// one above it once was that link.
pub fn check_request(zone: &Zone, request: &RestoreRequest<'_>) -> Result<(), ZoneError> {
    let Some(to) = &request.to else { return Ok(()) };
    check(ReadingDevice::of(zone), to, DestinationKind::Folder)?;
    for target in zone.state().targets.values() {
        let Ok(Url::File(folder)) = target.url.parse() else { continue };
        let folder = real(&folder);
        let Ok(inside) = folder.strip_prefix(real(to)) else { continue };
        let top = [absolute(request.base.unwrap_or(b"/"), inside.as_os_str().as_encoded_bytes())];
        // A source that only the owner's key opens is not restored, and must not stop the others.
        for item in History::new(zone).list_open(request.checkpoint, &top) {
            let item = item?;
            if item.name != top[0] && (request.wanted)(&item.name, item.meta.kind == EntryKind::Dir) {
                return check(ReadingDevice::of(zone), &folder, DestinationKind::Any);
            }
        }
    }
    let Some(base) = request.base else { return Ok(()) };
    // A trailing slash would make the kernel follow a link in the last component.
    match restored_link(zone, request.checkpoint, base, &to.components().collect::<PathBuf>()) {
        Some(link) => Err(ZoneError::Destination { to: to.clone(), why: BadDestination::BehindLink(link) }),
        None => Ok(()),
    }
}

/// The real paths of the folder targets on this node that are present now.
pub(crate) fn local_targets(zone: &Zone) -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for target in zone.state().targets.values() {
        let is_away = zone.unavailable_targets().any(|away| away.target == target.id);
        if !is_away && let Ok(Url::File(folder)) = target.url.parse() {
            folders.push(real(&folder));
        }
    }
    folders
}

/// For a dry run or a queue: the path at or above `to` that would keep the folder from being made, and why.
pub fn obstacle(to: &Path) -> Option<(&Path, io::Error)> {
    let there = to.ancestors().find(|path| path.symlink_metadata().is_ok())?;
    if !there.is_dir() {
        return Some((there, io::ErrorKind::NotADirectory.into()));
    }
    match rustix::fs::access(there, Access::WRITE_OK | Access::EXEC_OK) {
        Err(e) if there != to => Some((there, e.into())),
        _ => None,
    }
}

/// Whether restoring the `held` sources below `to` would write into a live source, or around one. A folder that
/// `is_new` may be in a source, because it replaces nothing there. The queue refuses this for a restore into a
/// folder, and the command line does not. A restore in place has its own checks.
pub fn meets_a_source(state: &State, node: NodeId, held: &[&Source], to: &Path, is_new: bool) -> bool {
    // A dfs name is elsewhere on each node; one that this node does not map is not here.
    let sources: Vec<PathBuf> =
        state.sources.values().filter_map(|s| located(state, node, s).ok()).map(|p| real(&p)).collect();
    if is_new {
        return sources.iter().any(|s| s.starts_with(to));
    }
    for source in held {
        let name = PathBuf::from(OsString::from_vec(state.name_on(node, source)));
        let place = to.join(name.strip_prefix("/").unwrap_or(&name));
        if sources.iter().any(|live| place.starts_with(live) || live.starts_with(&place)) {
            return true;
        }
    }
    false
}
