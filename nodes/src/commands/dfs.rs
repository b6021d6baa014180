//! `dfs`: names that map to different paths on different nodes, or stand for a bucket.

use std::path::Path;

use zoneward_model::records::State;
use zoneward_model::sources::names::dfs_path;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::paths::dfs::{map, plain, unmap};
use zoneward_ops::sources::bucket;
use zoneward_ops::targets::place::parse_url;
use zoneward_targets::Url;

use super::{node_by_name, open, operate};
use crate::cli::{DfsCommand, GlobalArgs};
use crate::columns::listed;
use crate::commands::storage::target_place::read_credentials;
use crate::output::Out;

pub fn dfs(g: &GlobalArgs, out: Out, command: DfsCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let one = |state: &State, node: &Option<String>| node.as_deref().map(|n| node_by_name(state, n)).transpose();
    let said = match command {
        DfsCommand::Ls => None,
        DfsCommand::Map { name, path, credentials_file, .. } if credentials_file.is_some() || is_url(&path) => {
            let incomplete =
                || Failure::new(table::BAD_COMMAND_LINE, "a bucket needs both an s3:// URL and --credentials-file");
            let Url::S3(url) = parse_url(&path.to_string_lossy())? else { return Err(incomplete()) };
            let file = credentials_file.ok_or_else(incomplete)?;
            let name = plain(&name)?;
            let credentials = read_credentials(&file)?;
            operate(g, &mut zone, |cx| bucket::map(cx, &name, &url, &credentials))?;
            Some(t!("mapped the name to {url}. To back it up: zoneward backup {}", dfs_path(&name)))
        }
        DfsCommand::Map { name, path, node, .. } => {
            let name = plain(&name)?;
            let node = one(zone.state(), &node)?;
            let path = operate(g, &mut zone, |cx| map(cx, &name, node, &path))?;
            Some(t!(
                "mapped {} to {path} {:t}",
                dfs_path(&name),
                if node.is_some() { "on that node" } else { "on all nodes" }
            ))
        }
        DfsCommand::Unmap { name, node } => {
            let name = plain(&name)?;
            let node = one(zone.state(), &node)?;
            operate(g, &mut zone, |cx| unmap(cx, &name, node))?;
            Some(t!(
                "removed the mapping of {} {:t}",
                dfs_path(&name),
                if node.is_some() { "on that node" } else { "on nodes that have no path of their own for it" }
            ))
        }
    };
    if let Some(said) = said {
        out.say(said);
        if !out.json {
            return Ok(0);
        }
    }
    list(out, zone.state());
    Ok(0)
}

fn list(out: Out, state: &State) {
    let node = |id| state.nodes.get(id).map_or_else(|| format!("{id}"), |n| n.name.clone());
    let names = &state.policy.names;
    out.json(&serde_json::json!({"schema": "zoneward.names/1", "names": names.iter().map(|(name, m)| serde_json::json!({
        "name": name, "everywhere": m.everywhere, "bucket": m.bucket.as_ref().map(|b| &b.url),
        "nodes": m.nodes.iter().map(|(id, path)| serde_json::json!({"node": id, "name": node(id), "path": path})).collect::<Vec<_>>(),
    })).collect::<Vec<_>>()}));
    for (name, m) in names {
        if let Some(path) = m.everywhere.as_ref().or(m.bucket.as_ref().map(|b| &b.url)) {
            out.answer(format!("{:<18} {path}", dfs_path(name)));
        }
        for (id, path) in &m.nodes {
            let on = t!("on {}", node(id));
            out.answer(format!("{:<18} {path}  {}", dfs_path(name), listed(&on)));
        }
    }
}

fn is_url(path: &Path) -> bool {
    path.is_relative() && path.to_string_lossy().contains("://")
}
