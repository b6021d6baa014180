//! Names that map to different paths on different nodes.

use std::path::Path;

use zoneward_model::commands::Command;
use zoneward_model::sources::names::{SourceName, dfs_path, is_name, is_place};
use zoneward_sectors::ids::NodeId;

use crate::errors::{Failure, table};
use crate::paths::stored_names::absolute;
use crate::sources::bucket;
use crate::{OpContext, OpOutcome};

/// Gives a name its path on one node, or on all. Returns that path as the state keeps it.
pub fn map(cx: &OpContext, name: &str, node: Option<NodeId>, path: &Path) -> Result<OpOutcome<String>, Failure> {
    let before = cx.state();
    bucket::refuse_other_kind(&before, name, false)?;
    let path = place(path)?;
    cx.propose(Command::MapName { name: name.into(), node, path: Some(path.clone()) })?;
    let old = before.policy.names.get(name).and_then(|m| node.map_or(m.everywhere.as_ref(), |id| m.nodes.get(&id)));
    let warning = old.filter(|old| **old != path).map(|old| t!("{} no longer points to {old}", dfs_path(name)));
    Ok(OpOutcome::with_warnings(path, Vec::from_iter(warning)))
}

pub fn unmap(cx: &OpContext, name: &str, node: Option<NodeId>) -> Result<OpOutcome<()>, Failure> {
    cx.propose(Command::MapName { name: name.into(), node, path: None }).map(|_| OpOutcome::new(()))
}

/// A name, with or without the scheme.
pub fn plain(text: &str) -> Result<String, Failure> {
    let name = match SourceName::parse(text.as_bytes()) {
        SourceName::Dfs(rest) => String::from_utf8_lossy(rest),
        _ => text.into(),
    };
    let name = name.trim_end_matches('/');
    if is_name(name) {
        return Ok(name.to_owned());
    }
    Err(Failure::new(table::BAD_DFS_NAME, t!("{text:?} is not a valid dfs name"))
        .why("a name may contain only letters, digits and -_."))
}

/// A dfs name's path as the state keeps it. The path need not exist now, or on this node.
fn place(path: &Path) -> Result<String, Failure> {
    let path = absolute(path)?;
    let text = path.components().collect::<std::path::PathBuf>().to_str().map(str::to_owned);
    text.filter(|t| is_place(t)).ok_or_else(|| {
        Failure::new(table::BAD_PATH, t!("{} cannot be the path of a dfs name", path.display()))
            .why("the path must be absolute and valid UTF-8, and must not contain ..")
    })
}
