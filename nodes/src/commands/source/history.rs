//! `source history`: the versions of one source.

use std::ffi::OsStr;

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, typed};
use zoneward_ops::retention::history::{self, ListedVersion, source_name};
use zoneward_ops::text::units::{bytes, count, local_time, utc_time};
use zoneward_zone::Zone;

use super::find_source_ever;
use crate::columns::{left, listed, right, word};
use crate::output::Out;

pub(super) fn history(out: Out, zone: &Zone, text: &OsStr) -> Result<i32, Failure> {
    let state = zone.state();
    let source = find_source_ever(zone, text)?;
    let name = source_name(state, source);
    let all = history::history(state, source);
    out.json(&serde_json::json!({
        "schema": "zoneward.history/1", "source": source, "name": name, "retention": state.policy.retention_of(source),
        "versions": all.iter().map(document).collect::<Vec<_>>(),
    }));
    let Some(newest) = all.last() else {
        out.say(t!("{name} has no backup yet"));
        return Ok(0);
    };
    let row = |number: &str, time: &str, figures: [String; 6], kept: &str| {
        let figures = figures.map(|figure| right(&figure, 9)).join(" ");
        format!("{}  {} {figures}  {kept}", right(number, 5), left(time, 19))
    };
    let heads = [listed(t!("files")), word("size"), word("new"), word("modified"), word("removed"), word("added")];
    out.head(row("#", &word("time"), heads, &word("kept")));
    for ListedVersion { version, reasons } in &all {
        let stats = &version.task.stats;
        let kept = match version.forgotten() {
            Some(_) => word("forgotten"),
            None if reasons.is_empty() => word("expired"),
            None => listed(Text::join(reasons.iter(), ", ")),
        };
        let figures = [
            count(stats.files),
            bytes(stats.bytes),
            count(stats.new_files),
            count(stats.changed_files),
            count(stats.removed),
            bytes(stats.new_bytes),
        ];
        out.answer(row(&version.checkpoint.seq.to_string(), &local_time(version.task.as_of_ms), figures, &kept));
    }
    if all.len() > 1 {
        let argument = format!("{}:{name}", newest.version.checkpoint.seq);
        out.say(t!("to see which files changed in a version: zoneward diff {}", typed(&argument)));
    }
    Ok(0)
}

fn document(ListedVersion { version, reasons }: &ListedVersion<'_>) -> serde_json::Value {
    let stats = &version.task.stats;
    serde_json::json!({
        "seq": version.checkpoint.seq, "checkpoint": version.checkpoint.id, "time": utc_time(version.task.as_of_ms),
        "last_seq": version.holders.last().map(|holder| holder.seq),
        "files": stats.files, "bytes": stats.bytes, "new_files": stats.new_files, "changed_files": stats.changed_files,
        "removed": stats.removed, "new_bytes": stats.new_bytes, "reasons": reasons,
        "forgotten": version.forgotten().map(|mark| utc_time(mark.at_ms)),
    })
}
