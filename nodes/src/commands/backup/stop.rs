//! `backup --stop`.

use std::path::PathBuf;

use zoneward_actors::work::foreground::tidy;
use zoneward_actors::zone::Zone;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::Checkpoint;
use zoneward_ops::errors::Failure;
use zoneward_sectors::ids::SourceId;

use super::via_daemon::say_all;
use crate::commands::source::find_source_ever;
use crate::output::Out;

/// Gives up the checkpoints that read the named sources. Without names: those of this device, and a prune.
pub fn stop(out: Out, zone: &mut Zone, paths: &[PathBuf]) -> Result<i32, Failure> {
    let state = zone.state();
    let sources: Vec<SourceId> = match paths {
        [] => state.sources_ever().filter(|s| state.can_read(zone.node(), s)).map(|s| s.id).collect(),
        _ => paths.iter().map(|path| find_source_ever(zone, path.as_os_str())).collect::<Result<_, _>>()?,
    };
    let meant = |c: &&Checkpoint| c.reads().any(|s| sources.contains(&s)) || (paths.is_empty() && c.rewrite.is_some());
    let running: Vec<_> = state.running_all().into_iter().filter(meant).map(|c| (c.id, c.seq)).collect();
    let mut stopped = Vec::new();
    for (checkpoint, seq) in running {
        if say_all(zone, vec![Command::AbandonCheckpoint { checkpoint }])? {
            out.say(format!("checkpoint {seq} was given up; earlier backups are untouched"));
            stopped.push(serde_json::json!({"id": checkpoint, "seq": seq}));
        }
    }
    if stopped.is_empty() {
        let of = if paths.is_empty() { "this device" } else { "these sources" };
        out.say(format!("no backup of {of} is being made"));
    } else if !zone.has_workers() {
        tidy(zone)?;
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.backup-stop/1", "stopped": stopped}));
    Ok(0)
}
