//! `backup --stop`.

use std::path::PathBuf;

use zoneward_ops::backups::{self, StopSelection};
use zoneward_ops::errors::Failure;
use zoneward_zone::Zone;

use crate::cli::GlobalArgs;
use crate::commands::source::find_source_ever;
use crate::commands::{driver, operate};
use crate::output::Out;

/// Cancels the checkpoints that read the named sources. Without names: those of this node, and a prune.
pub fn stop(g: &GlobalArgs, out: Out, zone: &mut Zone, paths: &[PathBuf]) -> Result<i32, Failure> {
    let sources: Vec<_> =
        paths.iter().map(|path| find_source_ever(zone, path.as_os_str())).collect::<Result<_, _>>()?;
    let which = if sources.is_empty() { StopSelection::Own } else { StopSelection::Sources(sources) };
    let mut stopped = Vec::new();
    for (checkpoint, seq) in operate(g, zone, |cx| backups::stop(cx, which))? {
        out.say(t!("cancelled the backup for checkpoint {seq}; earlier checkpoints are not affected"));
        stopped.push(serde_json::json!({"id": checkpoint, "seq": seq}));
    }
    if stopped.is_empty() {
        let of = if paths.is_empty() { "this node" } else { "these sources" };
        out.say(t!("no backup of {of:t} is running"));
    } else {
        driver::of(g, zone).tidy(zone)?;
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.backup-stop/1", "stopped": stopped}));
    Ok(0)
}
