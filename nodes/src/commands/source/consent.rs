//! `source allow` and `source disallow`: what this device lets the zone read and run.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use zoneward_actors::home::real;
use zoneward_actors::sources::allowed;
use zoneward_actors::sources::folder::permitted::is_permitted;
use zoneward_actors::zone::Zone;
use zoneward_consensus::model::{Source, Standing};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::escape::one_line;
use zoneward_ops::units::{show_path, shown};
use zoneward_ops::words::next;
use zoneward_sectors::ids::NodeId;

use super::find_source;
use crate::output::Out;

/// The path of a source on this device, if this device reads it.
pub(super) fn place_here(zone: &Zone, source: &Source) -> Option<PathBuf> {
    zone.state().folder_read_by(zone.node(), source)
}

/// Allows a source with its commands, or a folder that is no source yet.
pub(super) fn allow(zone: &Zone, out: Out, text: &OsStr) -> Result<String, Failure> {
    let folder = std::fs::canonicalize(text).ok();
    let source = match find_source(zone, text) {
        Ok(id) => zone.state().sources.get(&id),
        Err(e) if folder.is_none() => return Err(e),
        Err(_) => None,
    };
    let mut said = Vec::new();
    if let Some(path) = source.and_then(|s| place_here(zone, s)).or(folder) {
        zone.consent().allow(&path)?;
        // A person must see where a link leads.
        said.push(format!("the zone may back up {} on this device, with all below it", shown(&real(&path))));
    }
    if let Some(s) = source.filter(|s| said.is_empty() || s.reading.commands().next().is_some()) {
        for (what, text) in s.reading.commands() {
            out.say(format!("{what}: {}", one_line(text)));
        }
        allowed::allow(zone.home.dir(), s.id, &s.reading)?;
        let name = show_path(&zone.state().name_on(zone.node(), s));
        said.push(format!("this node runs the commands of {name} as they are now"));
    }
    let last = said.pop().unwrap_or_default();
    said.iter().for_each(|line| out.say(line));
    Ok(last)
}

/// Takes a path off this device's list.
pub(super) fn disallow(zone: &Zone, out: Out, text: &OsStr) -> Result<String, Failure> {
    let (consent, typed) = (zone.consent(), Path::new(text));
    let source = find_source(zone, text).ok().and_then(|id| zone.state().sources.get(&id));
    let meant = [source.and_then(|s| place_here(zone, s)), std::path::absolute(typed).ok(), Some(real(typed))];
    let listed = consent.paths()?;
    let Some(path) = meant.into_iter().flatten().find(|path| listed.contains(path)) else {
        return Err(Failure::new(table::NO_SUCH_SOURCE, format!("{} is not on this device's list", shown(typed)))
            .help("zoneward source ls shows the allowed paths"));
    };
    consent.disallow(&path)?;
    let still = source.map(|s| is_permitted(consent, s)).transpose()?.flatten() == Some(true);
    if still || consent.paths()?.iter().any(|above| path.starts_with(above)) {
        out.warn("it can still be read: it lies in another allowed path, or on a share that another device has too");
    }
    Ok(format!("{} is off this device's list; its backups stay", shown(&path)))
}

/// Names the other devices that got a source, and what they need. `before` are its earlier readers.
pub(in crate::commands) fn tell_readers(zone: &Zone, out: Out, source: &Source, before: Option<&Source>) {
    let state = zone.state();
    let is_new = |id: NodeId| id != zone.node() && source.is_on(id) && !before.is_some_and(|s| s.is_on(id));
    let others = state.nodes.values().filter(|n| n.standing != Standing::Witness && is_new(n.id));
    let others: Vec<String> = others.map(|n| state.label(n.id)).collect();
    if !others.is_empty() {
        out.say(format!(
            "next, on {}, unless it is this machine and user or has the same network share: zoneward source allow {}",
            others.join(", "),
            next::path(&source.path)
        ));
    }
}
