//! Decides whether a requested restore may write to its destination. The daemon often runs as root, and the request may
//! come from another node.
//!
//! A restore to a folder must not land in a source. A restore in place writes only into folders that this node backs
//! up. A request from another node also needs a local user's consent, and that is checked before anything about local
//! files is revealed. The checks run when a restore is requested, and again when it begins, which may be days later.

use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use zoneward_base::message::messages;
use zoneward_model::records::{Source, State};
use zoneward_restore::safeguards::destination::{self, DestinationKind, meets_a_source};
use zoneward_sectors::ids::NodeId;
use zoneward_sources::consent::allowed::others_may_put_back;
use zoneward_sources::kinds::folder::permitted::is_listed;
use zoneward_sources::{ReadingDevice, live_path};
use zoneward_zone::errors::BadDestination;
use zoneward_zone::home::real;
use zoneward_zone::util::paths::is_within;

use super::{RestoreOrder, WAITING_MAX};
use crate::node::RunningNode;

#[messages]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreRefusal {
    #[error("{WAITING_MAX} restores are already queued")]
    Full,
    #[error("the folder must be an absolute path without . and ..")]
    NotAbsolute,
    #[error(transparent)]
    Destination(#[from] BadDestination),
    #[error("the restored files would be inside a source, or would overwrite one")]
    InSource,
    #[error("no complete checkpoint has this id")]
    NoCheckpoint,
    #[error("a path is not in any source of the checkpoint")]
    NotHeld,
    #[error("the folder must be new, but this name already exists")]
    NotNew,
    #[error("this node has no permission to create a folder in {0}")]
    NotWritable(String),
    #[error("{0} already exists and is not a folder")]
    NotFolder(String),
    #[error("this restore is either already complete or has not ended yet")]
    NothingLeft,
    #[error("files can be restored in place only to a folder that this node backs up")]
    NotOwn,
    #[error(
        "this node restores on behalf of another node only to its allowed paths, and only if that is enabled in its \
         console: use a token that was created on this node"
    )]
    Foreign,
}

/// Checks a newly requested restore. Returns the bytes of its whole checkpoint.
pub fn check_new(node: &RunningNode, ask: &RestoreOrder) -> Result<u64, RestoreRefusal> {
    // Consent comes first: the other refusals would reveal which files exist.
    require_consent(node, ask)?;
    if ask.new_folder_for.is_some() && ask.to.is_absolute() && ask.to.symlink_metadata().is_ok() {
        return Err(RestoreRefusal::NotNew);
    }
    let bytes = check(node, ask)?;
    match destination::obstacle(&ask.to) {
        Some((there, _)) if !there.is_dir() => Err(RestoreRefusal::NotFolder(there.display().to_string())),
        Some((above, _)) => Err(RestoreRefusal::NotWritable(above.display().to_string())),
        None => Ok(bytes),
    }
}

/// Refuses a request from another node, unless a user on this one has allowed it.
fn require_consent(node: &RunningNode, ask: &RestoreOrder) -> Result<(), RestoreRefusal> {
    if !ask.is_foreign || may_write_for_others(node, ask) { Ok(()) } else { Err(RestoreRefusal::Foreign) }
}

/// An unreadable consent file counts as a refusal.
fn may_write_for_others(node: &RunningNode, ask: &RestoreOrder) -> bool {
    let Some(parts) = &node.parts else { return false };
    if !matches!(others_may_put_back(parts.home.dir()), Ok(true)) {
        return false;
    }
    if ask.in_place {
        // `are_own` checks these paths.
        return true;
    }
    let Ok(allowed) = parts.consent(&node.cluster.view()).paths() else { return false };
    ask.to.is_absolute() && is_listed(&allowed, &ask.to)
}

/// Checks a restore. Returns the bytes of its whole checkpoint.
pub(super) fn check(node: &RunningNode, ask: &RestoreOrder) -> Result<u64, RestoreRefusal> {
    if !ask.to.is_absolute() || ask.to.components().any(|c| matches!(c, Component::ParentDir | Component::CurDir)) {
        return Err(RestoreRefusal::NotAbsolute);
    }
    require_consent(node, ask)?;
    let to = real(&ask.to);
    let view = node.cluster.view();
    let here = ReadingDevice { home: node.cluster.home(), state: &view, node: node.id() };
    if let Some(fault) = destination::judge(here, &to, DestinationKind::Any) {
        return Err(RestoreRefusal::Destination(fault));
    }
    let held = view.checkpoints.get(&ask.checkpoint).filter(|c| c.is_complete()).ok_or(RestoreRefusal::NoCheckpoint)?;
    let sources: Vec<&Source> = match ask.when.at_ms() {
        Some(_) => ask.when.sources(&view, node.id(), &ask.paths),
        None => held.tasks.iter().filter_map(|t| view.source_ever(t.source)).collect(),
    };
    if !ask.paths.iter().all(|p| may_hold(&view, node.id(), &sources, p)) {
        return Err(RestoreRefusal::NotHeld);
    }
    if ask.in_place && !are_own(node, &view, &sources, &ask.paths) {
        return Err(RestoreRefusal::NotOwn);
    }
    if !ask.in_place && meets_a_source(&view, node.id(), &sources, &to, ask.new_folder_for.is_some()) {
        return Err(RestoreRefusal::InSource);
    }
    Ok(held.tasks.iter().map(|t| t.stats.bytes).sum())
}

/// True if each path is in a folder that this node backs up, and that a local user has allowed. The zone's state alone
/// does not decide that: any node can change it.
fn are_own(node: &RunningNode, state: &State, held: &[&Source], paths: &[Vec<u8>]) -> bool {
    let Some(parts) = &node.parts else { return false };
    let Ok(allowed) = parts.consent(state).paths() else { return false };
    let mut own_folders = Vec::new();
    for source in held {
        let is_local_folder = source.path.starts_with(b"/") && source.is_on(node.id());
        if is_local_folder
            && let Some(at) = live_path(state, node.id(), &source.path)
            && is_listed(&allowed, &at)
        {
            own_folders.push(source.path.as_slice());
        }
    }
    all_are_within(paths, &own_folders)
}

/// True if each path is absolute and is in one of the folders. No paths would mean the whole checkpoint, so that is
/// false.
fn all_are_within(paths: &[Vec<u8>], folders: &[&[u8]]) -> bool {
    let lies_within = |path: &Vec<u8>| path.starts_with(b"/") && folders.iter().any(|folder| is_within(path, folder));
    !paths.is_empty() && paths.iter().all(lies_within)
}

/// The mount point of the file system that a path would be on. Unlike a device number, it is the same after a boot.
pub(super) fn disk_of(path: &Path) -> PathBuf {
    let path = real(path);
    let mut folders = path.ancestors().filter_map(|p| Some((p, p.metadata().ok()?.dev()))).peekable();
    let device = folders.peek().map(|(_, device)| *device);
    folders.take_while(|(_, d)| Some(*d) == device).last().map(|(p, _)| p.to_owned()).unwrap_or_default()
}

/// Whether a path can be in a checkpoint: it is in a source, or above one.
fn may_hold(state: &State, node: NodeId, held: &[&Source], path: &[u8]) -> bool {
    held.iter().map(|s| state.name_on(node, s)).any(|name| is_within(path, &name) || is_within(&name, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_go_back_in_place_only_if_each_path_lies_in_an_own_folder() {
        let own: [&[u8]; 2] = [b"/home/ann", b"/etc"];
        let passes = |paths: &[&str]| {
            let paths: Vec<Vec<u8>> = paths.iter().map(|path| path.as_bytes().to_vec()).collect();
            all_are_within(&paths, &own)
        };
        assert!(passes(&["/home/ann"]));
        assert!(passes(&["/home/ann/a.txt", "/etc/hosts"]));
        assert!(!passes(&[]));
        assert!(!passes(&["/home"]));
        assert!(!passes(&["/home/anna"]));
        assert!(!passes(&["/home/ann/a.txt", "/root"]));
        assert!(!passes(&["laptop:/home/ann"]));
    }
}
