//! `prune --unreferenced`: shows, marks and deletes the sectors on the targets that nothing refers to.

use serde_json::json;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::retention::unreferenced::{self, TargetReport};
use zoneward_ops::text::units::{bytes, duration, plural};
use zoneward_restore::unreferenced::FileStatus;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;

use crate::cli::GlobalArgs;
use crate::commands::access::keys::unlock;
use crate::commands::{driver, operate};
use crate::output::Out;

const STATUSES: [(FileStatus, &str); 6] = [
    (FileStatus::Unmarked, "unmarked"),
    (FileStatus::Waiting, "waiting"),
    (FileStatus::Due, "due"),
    (FileStatus::Referenced, "referenced"),
    (FileStatus::WriterAway, "writer_away"),
    (FileStatus::Unreadable, "unreadable"),
];

pub fn free(g: &GlobalArgs, out: Out, zone: &mut Zone, apply: bool) -> Result<i32, Failure> {
    let reports = operate(g, zone, |cx| unreferenced::free(cx, apply, &|zone| Ok(unlock(g, zone)?.keys)))?;
    let has = |status| reports.iter().any(|report| totals(report, status).0 > 0);
    let deletes_here = apply && has(FileStatus::Due) && delete_released(g, zone, &reports)?;
    let state = zone.state();
    let mut code = 0;
    let mut documents = Vec::new();
    let mut grace_left_ms = 0;
    for report in &reports {
        let name = name_of(state, report.target);
        let mut document = json!({"name": name, "error": report.error});
        if let Some(cause) = &report.error {
            out.warn(t!("target {name} was skipped: {cause}"));
            code = exit::INCOMPLETE;
        } else if report.files.is_empty() {
            out.say(t!("target {name} has no unreferenced sectors"));
        }
        for (status, key) in STATUSES {
            let (count, len) = totals(report, status);
            document[key] = json!({"sectors": count, "bytes": len});
            if count > 0 {
                out.say(describe(status, apply, &name, &plural(count, "sector", "sectors"), &bytes(len)));
            }
        }
        documents.push(document);
        for (file, _) in &report.files {
            grace_left_ms = grace_left_ms.max(state.mark_grace_left_ms(report.target, file.copy).unwrap_or(0));
        }
        if deletes_here && undeleted(state, report) > 0 {
            out.warn(t!("some sectors on target {name} could not be deleted yet; the next backup tries again"));
            code = exit::INCOMPLETE;
        }
    }
    out.json(&json!({
        "type": "summary", "schema": "zoneward.prune-unreferenced/1", "applied": apply, "targets": documents,
        "grace_left_s": grace_left_ms.div_ceil(1000),
    }));
    if !apply && (has(FileStatus::Unmarked) || has(FileStatus::Due)) {
        out.say(
            "these sectors may be the only copy of checkpoints that this zone does not know about. If none of \
             your checkpoints are missing: zoneward prune --unreferenced --apply",
        );
    } else if has(FileStatus::Unmarked) || has(FileStatus::Waiting) {
        let left = duration(grace_left_ms as f64 / 1000.0);
        out.say(t!(
            "the grace period ends in {left}. To delete the marked sectors then: zoneward prune --unreferenced --apply"
        ));
        out.say("to keep them: zoneward prune --unreferenced --cancel");
    }
    Ok(code)
}

pub fn cancel(g: &GlobalArgs, out: Out, zone: &mut Zone) -> Result<i32, Failure> {
    let count = operate(g, zone, unreferenced::cancel)?;
    out.json(&json!({"type": "answer", "schema": "zoneward.prune-unreferenced/1", "cancelled_sectors": count}));
    out.say(t!("cancelled the deletion of {}", plural(count, "sector", "sectors")));
    Ok(0)
}

/// One pass deletes only a few thousand files, so it is repeated for as long as it makes progress. Returns false
/// if the deletion is left to the daemons.
fn delete_released(g: &GlobalArgs, zone: &mut Zone, reports: &[TargetReport]) -> Result<bool, Failure> {
    let left = |zone: &Zone| reports.iter().map(|report| undeleted(zone.state(), report)).sum::<usize>();
    loop {
        let before = left(zone);
        let Some(pass) = driver::of(g, zone).finish_pending_work(zone)? else { return Ok(false) };
        let after = left(zone);
        if after == 0 || after == before {
            for failure in pass.failed {
                g.out().warn(failure);
            }
            return Ok(true);
        }
    }
}

/// How many of a target's released files still wait for their deletion.
fn undeleted(state: &State, report: &TargetReport) -> usize {
    let released = report.files.iter().filter(|(_, status)| *status == FileStatus::Due);
    released.filter(|(file, _)| state.copies.contains_key(&file.copy)).count()
}

fn name_of(state: &State, target: TargetId) -> String {
    state.targets.get(&target).map_or_else(|| target.to_string(), |record| record.name.clone())
}

/// The number of a target's files that have this status, and their bytes.
fn totals(report: &TargetReport, status: FileStatus) -> (u64, u64) {
    let files = report.files.iter().filter(|(_, found)| *found == status);
    (files.clone().count() as u64, files.map(|(file, _)| file.len).sum())
}

fn describe(status: FileStatus, apply: bool, name: &str, count: &Text, len: &str) -> Text {
    match status {
        FileStatus::Unmarked if apply => t!("target {name}: marked {count} ({len}) for deletion"),
        FileStatus::Unmarked => t!("target {name}: would mark {count} ({len}) for deletion"),
        FileStatus::Waiting => t!("target {name}: keeping {count} ({len}) until the grace period ends"),
        FileStatus::Due if apply => t!("target {name}: deleting {count} ({len})"),
        FileStatus::Due => t!("target {name}: would delete {count} ({len})"),
        FileStatus::Referenced => {
            t!("target {name}: keeping {count} ({len}) that a checkpoint or a head record refers to")
        }
        FileStatus::WriterAway => t!("target {name}: keeping {count} ({len}) written by a node that is offline"),
        FileStatus::Unreadable => t!("target {name}: keeping {count} ({len}) that cannot be read"),
    }
}
