//! `source add --preset`: the usual folders of a system, with their priorities.

use std::path::Path;

use zoneward_model::records::Source;
use zoneward_model::sources::names::SourceName;
use zoneward_ops::errors::{Failure, table};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

use super::{remember, report_readers};
use crate::cli::{GlobalArgs, Preset, SourceArgs};
use crate::output::Out;

const BUCKYOS: [(&str, i32); 9] = [
    ("/bsys/data", 50),
    ("dfs://library/photos", 19),
    ("dfs://homes", 17),
    ("dfs://library/public", 15),
    ("dfs://library/share", 13),
    ("dfs://system", 9),
    ("dfs://media", 5),
    ("dfs://appdata", 0),
    ("dfs://appcache", -25),
];

pub(super) fn add(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    Preset::Buckyos: Preset,
    mut a: SourceArgs,
) -> Result<(), Failure> {
    let (there, missing): (Vec<_>, Vec<_>) = BUCKYOS.into_iter().partition(|(path, _)| is_there(zone, path));
    let missing = missing.iter().map(|(path, _)| *path).collect::<Vec<_>>().join(", ");
    if there.is_empty() {
        return Err(Failure::new(table::BAD_DFS_NAME, t!("not mapped, or does not exist: {missing}"))
            .help("zoneward dfs map NAME PATH defines one; zoneward dfs ls lists them"));
    }
    for (path, priority) in there {
        let is_shared = SourceName::parse(path.as_bytes()).has_scheme();
        if zone.state().sources_at(path.as_bytes()).iter().any(|s| is_shared || s.is_on(zone.node())) {
            out.say(t!("{path} is already a source; its settings are unchanged"));
            continue;
        }
        a.priority = Some(priority);
        let change = remember(g, zone, Path::new(path), &a, false)?;
        out.say(t!("{path} added, with priority {priority}"));
        report_readers(zone, out, &change.source, None);
    }
    if !missing.is_empty() {
        out.say(t!("not mapped, or does not exist: {missing}"));
    }
    Ok(())
}

/// A name that only other nodes have mapped counts as present, and so does a folder that this user may not read.
fn is_there(zone: &Zone, path: &str) -> bool {
    let state = zone.state();
    let source = Source::new(SourceId::default(), path.into(), Vec::new());
    match state.folder_read_by(zone.node(), &source) {
        Some(folder) => folder.try_exists().unwrap_or(true),
        None => state.readers(&source).next().is_some(),
    }
}
