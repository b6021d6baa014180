//! `source allow` and `source disallow`. Any node can add a source to the zone's state, and could so read this node's
//! files or run commands here. So this node keeps its own allowlist of paths and commands.
//!
//! `allow` shows the real path and the commands that it has added to that list.

use std::ffi::OsStr;

use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::sources::consent::{self, AllowRequest};
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::{show_path, shown};
use zoneward_zone::Zone;
use zoneward_zone::home::real;

use super::find_source;
use crate::cli::GlobalArgs;
use crate::commands::operate;
use crate::output::Out;

/// Allows a source with its commands, or a folder that is no source yet.
pub(super) fn allow(g: &GlobalArgs, out: Out, zone: &mut Zone, text: &OsStr) -> Result<Text, Failure> {
    let folder = std::fs::canonicalize(text).ok();
    let source = match find_source(zone, text) {
        Err(e) if folder.is_none() => return Err(e),
        found => found.ok(),
    };
    let allowed = operate(g, zone, |cx| consent::allow(cx, AllowRequest { source, folder, with_commands: true }))?;
    let mut said = Vec::new();
    if let Some(path) = allowed.path {
        // The user must see where a link leads.
        said.push(t!("the zone may back up {} and everything under it on this node", shown(&real(&path))));
    }
    if allowed.commands
        && let Some(id) = source
        && let Some(s) = zone.state().sources.get(&id)
    {
        for (what, text) in s.reading.access().chain(s.reading.commands()) {
            out.say(t!("{what:t}: {}", one_line(text)));
        }
        let name = show_path(&zone.state().name_on(zone.node(), s));
        said.push(t!("this node may run the commands of {name} as they are currently configured"));
    }
    let last = said.pop().unwrap_or_default();
    for line in &said {
        out.say(line);
    }
    Ok(last)
}

/// Removes a path from the allowlist.
pub(super) fn disallow(g: &GlobalArgs, zone: &mut Zone, text: &OsStr) -> Result<Text, Failure> {
    let source = find_source(zone, text).ok();
    let path = operate(g, zone, |cx| consent::disallow(cx, text.as_ref(), source))?;
    Ok(t!("{} was removed from this node's allow list; its checkpoints are kept", shown(&path)))
}
