//! Frees the sectors that nothing refers to, such as those of a prune that was running when the zone was lost.
//!
//! Each run checks all targets afresh. It marks the unreferenced files that it finds, and releases those that an
//! earlier run marked at least one grace period ago. A file that has gained a reference loses its mark.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_backup::heads::freshness::demand_own_head;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::retention::unreferenced::{MarkChange, ReleasedFile};
use zoneward_restore::unreferenced::{FileStatus, TargetScan, UnknownFile};
use zoneward_sectors::ids::{CopyId, NodeId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::home::StateDir;
use zoneward_zone::state::offline_state;
use zoneward_zone::util::clock::now_ms;

use super::owner::{OwnerKeyPrompt, owner_word};
use crate::errors::{Failure, table};
use crate::zone::feature_level::require_level;
use crate::{OpContext, OpOutcome};

/// The most files in one command, so that it stays well below the size limit of a log entry.
const FILES_PER_COMMAND: usize = 5_000;

/// The unknown files of one target.
pub struct TargetReport {
    pub target: TargetId,
    /// Each file with its status before this run.
    pub files: Vec<(UnknownFile, FileStatus)>,
    /// Why this target was skipped.
    pub error: Option<Text>,
}

/// Reports the unknown files of each target. With `apply`, it also marks and releases them.
pub fn free(cx: &OpContext, apply: bool, unlock: OwnerKeyPrompt<'_>) -> Result<OpOutcome<Vec<TargetReport>>, Failure> {
    require_level(&cx.state(), 6)?;
    let owner = cx.read_zone(unlock)?;
    let scan = cx.read_zone(|zone| Ok(TargetScan::read(zone, &owner)))?;
    let present = present_nodes(cx)?;
    super::advance_trusted_time(cx)?;
    let state = cx.confirmed_state()?;
    if let Some(id) = scan.failed_with_unknown_head(&state) {
        let name = state.targets.get(&id).map_or_else(|| id.to_string(), |target| target.name.clone());
        let what = t!("target {name} cannot be checked, and its checkpoints may need sectors on the other targets");
        return Err(Failure::new(table::TARGET_FAILED, what)
            .why(scan.failed[&id].clone())
            .help("connect that target and run a backup, or remove the target from the zone"));
    }
    let mut reports = Vec::new();
    for (target, cause) in &scan.failed {
        reports.push(TargetReport { target: *target, files: Vec::new(), error: Some(cause.clone()) });
    }
    for (target, files) in scan.judge(&state, &present) {
        // Nothing is deleted on a target that shows another history. A file that was released there now would be
        // deleted much later, without another check.
        let has_due_files = files.iter().any(|(_, status)| *status == FileStatus::Due);
        if has_due_files && let Err(failure) = cx.with_zone(move |zone| demand_own_head(zone, target)) {
            reports.push(TargetReport { target, files: Vec::new(), error: Some(failure.what.clone()) });
            continue;
        }
        if apply {
            update_marks(cx, target, &files, &owner)?;
        }
        reports.push(TargetReport { target, files, error: None });
    }
    Ok(OpOutcome::new(reports))
}

/// Removes all marks. Returns how many files had one.
pub fn cancel(cx: &OpContext) -> Result<OpOutcome<u64>, Failure> {
    let mut count = 0;
    for target in cx.confirmed_state()?.targets.values() {
        let marked: Vec<CopyId> = target.unreferenced.keys().copied().collect();
        unmark(cx, target.id, &marked)?;
        count += marked.len() as u64;
    }
    Ok(OpOutcome::new(count))
}

/// The nodes that respond now. Fails if one of them has backups that the zone has yet to import.
fn present_nodes(cx: &OpContext) -> Result<BTreeSet<NodeId>, Failure> {
    let asked_ms = now_ms();
    let mut answers = BTreeMap::from([(cx.me(), offline_state::has_kept(&StateDir::guest(cx.home())))]);
    if let Some(reports) = cx.reports() {
        for report in reports.values().filter(|report| report.at_ms >= asked_ms) {
            answers.insert(report.node, report.has_unadopted_backups);
        }
    }
    for (node, has_unadopted_backups) in &answers {
        if *has_unadopted_backups {
            let what = t!("node {} has offline backups that the zone has not imported yet", cx.state().label(*node));
            return Err(Failure::new(table::CHANGE_REFUSED, what).help("run a backup on that node, and try again"));
        }
    }
    Ok(answers.into_keys().collect())
}

fn update_marks(
    cx: &OpContext,
    target: TargetId,
    files: &[(UnknownFile, FileStatus)],
    owner: &OwnerKeys,
) -> Result<(), Failure> {
    let mut stale = BTreeSet::new();
    if let Some(record) = cx.state().targets.get(&target) {
        stale.extend(record.unreferenced.keys().copied());
    }
    let mut unmarked = Vec::new();
    let mut due = Vec::new();
    for (file, status) in files {
        match (status, &file.trailer) {
            (FileStatus::Unmarked, _) => unmarked.push(file.copy),
            (FileStatus::Due, Some(trailer)) => {
                due.push(ReleasedFile { copy: file.copy, sector: trailer.sector, len: file.len });
            }
            (FileStatus::Waiting, _) => {}
            _ => continue,
        }
        stale.remove(&file.copy);
    }
    unmark(cx, target, &Vec::from_iter(stale))?;
    let marks = unmarked.chunks(FILES_PER_COMMAND).map(|part| MarkChange::Mark(part.to_vec()));
    let releases = due.chunks(FILES_PER_COMMAND).map(|part| MarkChange::Release(part.to_vec()));
    for change in marks.chain(releases) {
        let word = owner_word(owner, &cx.state(), change.act(target))?;
        cx.propose(Command::Unreferenced { target, change, owner: Some(word) })?;
    }
    Ok(())
}

fn unmark(cx: &OpContext, target: TargetId, copies: &[CopyId]) -> Result<(), Failure> {
    for part in copies.chunks(FILES_PER_COMMAND) {
        cx.propose(Command::Unreferenced { target, change: MarkChange::Unmark(part.to_vec()), owner: None })?;
    }
    Ok(())
}
