//! Sums up the backups of one day. A problem belongs to a source, and ends when any later backup reads that source
//! completely. A line names only a few of its sources, so it also records which problems began and ended with it.

use std::collections::BTreeSet;

use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::{Checkpoint, State, TaskState};
use zoneward_sectors::ids::SourceId;

use super::{ActivityEvent, ActivityLine, Outcome};
use crate::text::units::show_path;

/// The outcome of the backups in these lines: `Failed` only if none stored anything. `None` without a backup.
pub fn outcome_of(lines: &[ActivityLine]) -> Option<Outcome> {
    let outcomes = lines.iter().filter_map(|line| match line.event {
        ActivityEvent::Backup { outcome, .. } if outcome != Outcome::Stopped => Some(outcome),
        _ => None,
    });
    match outcomes.min()? {
        Outcome::Failed => Some(Outcome::Failed),
        _ if incomplete_after(lines).is_empty() => Some(Outcome::Done),
        _ => Some(Outcome::Partial),
    }
}

/// The sources whose last backup in these lines was not complete.
fn incomplete_after(lines: &[ActivityLine]) -> BTreeSet<String> {
    let mut open = BTreeSet::new();
    for line in lines {
        apply(line, &mut open);
    }
    open
}

fn apply(line: &ActivityLine, open: &mut BTreeSet<String>) {
    let ActivityEvent::Backup { outcome, sources, .. } = &line.event else { return };
    open.retain(|name| !line.completed.contains(name));
    match outcome {
        Outcome::Stopped => {}
        Outcome::Done => open.retain(|name| !sources.contains(name)),
        // The lines of earlier releases do not say which source had the problem.
        Outcome::Partial | Outcome::Failed if line.incomplete.is_empty() => open.extend(sources.iter().cloned()),
        Outcome::Partial | Outcome::Failed => open.extend(line.incomplete.iter().cloned()),
    }
}

/// The lines of backups that have just ended. `known` has the lines so far, oldest first.
pub(super) fn lines_of(
    state: &State,
    known: &[ActivityLine],
    mut ended: Vec<(&Checkpoint, ActivityEvent)>,
) -> Vec<ActivityLine> {
    ended.sort_by_key(|(checkpoint, _)| checkpoint.started_ms);
    let Some((first, _)) = ended.first() else { return Vec::new() };
    // A local day can have 25 hours.
    let from_ms = first.started_ms.saturating_sub(2 * DAY_MS);
    let mut open = incomplete_after(&known[known.partition_point(|line| line.at_ms < from_ms)..]);
    let name = |id: SourceId| state.source_ever(id).map(|source| show_path(&state.full_name(source)));
    let mut lines = Vec::new();
    for (checkpoint, event) in ended {
        let mut line = ActivityLine::new(checkpoint.started_ms, event);
        let refused = checkpoint.refused.iter().filter(|refused| !refused.was_away());
        line.incomplete.extend(refused.filter_map(|refused| name(refused.source)));
        for task in checkpoint.tasks.iter().filter(|task| task.state != TaskState::Carried) {
            let Some(name) = name(task.source) else { continue };
            if task.stats.unread > 0 {
                line.incomplete.push(name);
            } else if checkpoint.is_complete() && open.contains(&name) {
                line.completed.push(name);
            }
        }
        apply(&line, &mut open);
        lines.push(line);
    }
    lines
}
