//! `source add`, and `backup PATH`: makes a path a source, or finds the source that it is already.
//!
//! The same path on two nodes is usually two folders with different files, and those must not become one source. The
//! exception is a network share that both have mounted. Only a path of this node is looked up on its disk. Naming a
//! path here also counts as this node's consent to read it, if the caller is trusted.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{MemberState, Source, State};
use zoneward_model::sources::names::SourceName;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::devices_of;
use zoneward_sources::kinds::folder::mounts::share_of;

use super::change::{ChangedSource, SourceNote, SourcePut, check_here, refuse_own};
use super::settings::{SourceSettings, checked_readers};
use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::paths::source_paths;
use crate::text::units::show_path;
use crate::{OpContext, OpOutcome};

#[derive(Debug)]
pub struct AddSource {
    /// The id of the source, if it is new.
    pub id: SourceId,
    /// A path or a dfs name. A path that is not resolved on this node must be absolute, without `.` and `..`.
    pub path: PathBuf,
    pub readers: SourceReaders,
    pub settings: SourceSettings,
    pub if_known: IfKnown,
    pub shared_path: SharedPath,
    /// Changes only what [`undo`](super::undo) can revert.
    pub dry_run: bool,
}

/// The nodes that read a source.
#[derive(Debug)]
pub enum SourceReaders {
    /// A known source keeps its readers. A new one gets this node, or all nodes if it has a dfs name.
    Default,
    /// Like `Default`, for the path on this named node.
    Device(NodeId),
    /// Exactly these; all nodes if the list is empty.
    These(Vec<NodeId>),
}

/// What to do with a path that is already a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfKnown {
    /// Changes that source and allows it on this node. Another node's source on the same network share counts too.
    Change,
    /// The same, but refuses the workload of another node: two servers may both be called `main` by mistake.
    ChangeOwn,
    Refuse,
}

/// The treatment of a path that both this node and others read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedPath {
    /// It must exist here, and the links above it are followed, like a path of this node alone.
    Resolve,
    /// It is stored as it is given. Any node may answer a request, even one on which the share is not mounted.
    Literal,
}

pub fn add(cx: &OpContext, request: AddSource) -> Result<OpOutcome<ChangedSource>, Failure> {
    let state = cx.state();
    let me = cx.me();
    let name = SourceName::parse(request.path.as_os_str().as_bytes());
    // A dfs name or a workload, and not a plain path.
    let is_named = name.has_scheme();
    let is_workload = name.workload().is_some();
    let asked = match &request.readers {
        SourceReaders::Default if is_named && !is_workload => Vec::new(),
        SourceReaders::Default => vec![me],
        SourceReaders::Device(device) => vec![*device],
        SourceReaders::These(nodes) => checked_readers(&state, nodes)?,
    };
    // Another node's path is not looked up on this disk.
    let is_here = !is_named && (asked.is_empty() || asked.contains(&me));
    let is_resolved = is_here && (asked == [me] || request.shared_path == SharedPath::Resolve);
    let (path, link_warning) = if is_workload {
        (super::workload::path(name)?, None)
    } else if is_named {
        (dfs_path(&state, name, &request.path)?, None)
    } else if is_resolved {
        resolved(&state, me, &request.path)?
    } else {
        (request.path.as_os_str().as_bytes().to_vec(), None)
    };
    request.settings.check()?;
    let new = Source::new(request.id, path, asked);
    let folder = Path::new(OsStr::from_bytes(&new.path)).to_owned();
    if is_resolved {
        check_here(cx, &state, &new).map_err(|e| Failure::from(e).in_field("/path"))?;
    } else {
        refuse_own(cx, &state, &new, "/path")?;
    }
    let targets = if is_here { source_paths::targets_met(&state, &folder, |t| cx.reaches(t)) } else { Vec::new() };
    let mut notes: Vec<SourceNote> = targets.into_iter().map(SourceNote::HoldsTarget).collect();
    let old = match request.if_known {
        IfKnown::Refuse => {
            refuse_known(&state, &new, link_warning.as_ref())?;
            None
        }
        _ if is_named => state.sources_at(&new.path).pop(),
        _ => known(&state, me, &new, &request.readers, &mut notes)?,
    };
    let must_be_own = is_workload && request.if_known == IfKnown::ChangeOwn;
    if must_be_own
        && let Some(old) = old
        && old.nodes != new.nodes
    {
        return Err(Failure::new(table::SOURCE_OF_OTHER_DEVICE, whose(&state, old)).help(t!(
            "choose another name, or change that source: zoneward source set {}",
            next_commands::path(&old.path)
        )));
    }
    let predecessor = if old.is_none() { super::choice::predecessor(&state, &new) } else { None };
    let source = match (old, &request.readers) {
        (None, _) => Source { targets: super::choice::of_former(&state, &new), ..new },
        (Some(old), SourceReaders::These(_)) => Source { nodes: new.nodes, ..old.clone() },
        (Some(old), _) => old.clone(),
    };
    let was_listed = match cx.consent(&state) {
        Some(consent) => consent.lists(&folder)?,
        None => false,
    };
    let put = SourcePut { settings: &request.settings, dry_run: request.dry_run, seen: None, notes };
    let mut change = put.run(cx, old.cloned(), source)?;
    if let Some(retention) = predecessor.and_then(|former| state.policy.source_retention.get(&former.id)) {
        cx.propose(Command::SetSourceRetention { source: change.source.id, retention: retention.clone() })?;
    }
    // Naming a source that another node added allows it too. A dfs name does not: it may lead anywhere by now.
    let state = cx.state();
    if let Some(consent) = cx.consent(&state)
        && !is_named
        && request.if_known != IfKnown::Refuse
        && cx.caller.is_of_this_device(consent)?
    {
        consent.allow_source(&change.source, |node| node != me || is_here)?;
        if is_here && !was_listed && change.source.is_on(me) {
            change.allowed = Some(folder);
        }
    }
    Ok(OpOutcome::with_warnings(change, link_warning.into_iter().collect()))
}

/// A dfs path whose name the zone knows, normalised.
fn dfs_path(state: &State, name: SourceName<'_>, typed: &Path) -> Result<Vec<u8>, Failure> {
    let path = name.normalised();
    let name = SourceName::parse(&path);
    if name.is_valid()
        && let Some(dfs_name) = name.dfs_name()
        && state.policy.names.contains_key(dfs_name)
    {
        return Ok(path);
    }
    Err(Failure::new(table::BAD_DFS_NAME, t!("{} is not a known dfs name in this zone", typed.display()))
        .help("zoneward dfs map NAME PATH defines one; zoneward dfs ls lists them")
        .at("/path", "this dfs name is not defined in the zone"))
}

/// The stored path of a folder on this node, and a warning if it is a link that is not followed later.
fn resolved(state: &State, me: NodeId, typed: &Path) -> Result<(Vec<u8>, Option<Text>), Failure> {
    let (path, warning) = source_paths::kept(state, me, typed).map_err(|e| {
        let detail = t!("this node cannot read it: {}", e.why.as_ref().unwrap_or(&e.what));
        e.at("/path", detail)
    })?;
    Ok((path.into_os_string().into_encoded_bytes(), warning))
}

fn whose(state: &State, source: &Source) -> Text {
    t!("{} is a source on {}", show_path(&source.path), devices_of(state, source))
}

/// Fails if the readers of `new` have a source at its path already.
fn refuse_known(state: &State, new: &Source, link_warning: Option<&Text>) -> Result<(), Failure> {
    let Some(old) = state.sources_at(&new.path).into_iter().find(|old| !old.clashes(new)) else { return Ok(()) };
    let what = if old.nodes.is_empty() {
        t!("a source with this path already exists")
    } else {
        t!("a source with this path already exists: {} reads it", devices_of(state, old))
    };
    let mut why = what.clone();
    if let Some(warning) = link_warning {
        why = t!("{why}; {warning}");
    }
    Err(Failure::new(table::CONFLICT, what).conflict(why))
}

/// The source that the readers of `new` have at its path already. Another node's folder may hold other files.
fn known<'s>(
    state: &'s State,
    me: NodeId,
    new: &Source,
    readers: &SourceReaders,
    notes: &mut Vec<SourceNote>,
) -> Result<Option<&'s Source>, Failure> {
    let mut there = state.sources_at(&new.path);
    there.sort_by_key(|s| !s.is_on(me));
    let are_named = matches!(readers, SourceReaders::These(nodes) if !nodes.is_empty());
    let is_member = |id: &NodeId| state.nodes.get(id).is_some_and(|node| node.standing == MemberState::Member);
    if let Some(old) = there.iter().find(|old| !old.clashes(new)) {
        let drops_a_reader = old.nodes.iter().any(|id| is_member(id) && !new.nodes.contains(id));
        if are_named && drops_a_reader {
            let set = t!("zoneward source set {}", next_commands::path(&state.full_name(old)));
            return Err(Failure::new(table::SOURCE_OF_OTHER_DEVICE, whose(state, old))
                .help(t!("specify all of its nodes, or change them: {set} --node NAME")));
        }
        return Ok(Some(old));
    }
    // Another node's source of this path has the same files if both have mounted the same share.
    let may_be_shared = !are_named && new.nodes == [me] && !there.is_empty();
    if may_be_shared
        && let Some(share) = share_of(Path::new(OsStr::from_bytes(&new.path)))
        && let Some(old) =
            there.iter().find(|old| old.grounds.values().any(|mounts| mounts.root.as_ref() == Some(&share)))
    {
        notes.push(SourceNote::SameShare(whose(state, old)));
        return Ok(Some(old));
    }
    notes.extend(there.iter().map(|s| SourceNote::SamePath(whose(state, s))));
    Ok(None)
}
