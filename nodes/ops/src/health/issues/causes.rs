//! The findings of the two ratings as problems.

use zoneward_model::health::safety_rating::{AffectedSources, RatingCause, WEEK_MS};
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::records::{MemberState, Source, State, TaskState};

use super::{HealthInputs, HealthIssue, HealthIssueKind, Severity, Subject, device_name, holder, reader};
use crate::text::units::show_path;

/// A target on another disk repairs both.
pub(super) fn is_about_own_disk(cause: &RatingCause) -> bool {
    matches!(cause, RatingCause::SameDisk { .. } | RatingCause::DiskUnknown { .. })
}

pub(super) fn of_levels(sight: HealthInputs<'_>) -> Vec<HealthIssue> {
    [&sight.levels.reliability, &sight.levels.availability]
        .into_iter()
        .flat_map(|level| std::iter::once(&level.reason).chain(level.also.iter().map(|f| &f.cause)))
        .filter(|cause| !matches!(cause, RatingCause::AllSurvives | RatingCause::AllWorks))
        .map(|cause| trouble(sight, cause))
        .collect()
}

fn trouble(sight: HealthInputs<'_>, cause: &RatingCause) -> HealthIssue {
    let HealthInputs { state, now_ms, .. } = sight;
    let about = |subject| HealthIssue::new(HealthIssueKind::Level(cause.clone()), subject);
    let find = |named: &AffectedSources| state.sources.values().find(|s| state.full_name(s) == named.path);
    match cause {
        RatingCause::Unread { source, .. } | RatingCause::Refused { source, .. } => {
            about(Subject::Source(show_path(&source.path)))
                .on(find(source).and_then(|s| reader(state, s)))
                .since(find(source).and_then(|s| incomplete_since(state, s)))
                // A computer that fell asleep raises no alarm until it is late.
                .rated_if(
                    matches!(cause, RatingCause::Unread { .. }) && find(source).is_some_and(|s| is_cut(state, s)),
                    Severity::Info,
                )
        }
        RatingCause::TargetAway { target, .. } | RatingCause::WrongTarget { target } => {
            let paused = state.targets.values().any(|t| t.name == *target && t.paused);
            about(Subject::Target(target.clone())).on(holder(state, target)).rated_if(paused, Severity::Info)
        }
        RatingCause::OnlyPart { source, .. } => {
            let goes_on = find(source).is_some_and(|s| state.awaits_part(s) || state.reading(s.id).is_some());
            about(Subject::Source(show_path(&source.path)))
                .on(find(source).and_then(|s| reader(state, s)))
                .rated_if(goes_on && sight.here.daemon.is_some(), Severity::Info)
        }
        RatingCause::TargetMissing { target } => about(Subject::Target(target.clone())),
        RatingCause::NodeDown { node, standing: standing @ (MemberState::Faulty | MemberState::Standby) } => {
            about(Subject::Device(node.clone())).on(None).rated_if(*standing == MemberState::Standby, Severity::Info)
        }
        RatingCause::NodeDown { node, .. } => {
            let last = sight.reports.values().find(|r| device_name(state, r.node) == *node);
            let naps =
                last.is_some_and(|r| r.habit == Some(UptimeClass::Sleeps) && now_ms.saturating_sub(r.at_ms) < WEEK_MS);
            let rests = sight.is_off_for_the_night(node)
                && !state.targets.values().any(|t| holder(state, &t.name).as_ref() == Some(node));
            about(Subject::Device(node.clone())).since(last.map(|r| r.at_ms)).rated_if(naps || rests, Severity::Info)
        }
        RatingCause::NoDaemon | RatingCause::UpgradeNeeded { .. } => {
            about(Subject::Device(device_name(state, sight.here.me)))
        }
        // The ratings merge the other causes over all sources and name the first. A key with that name would change
        // when only that source recovers.
        RatingCause::NoMajority { node, .. }
        | RatingCause::NothingWorks { node, .. }
        | RatingCause::SourceWaits { node, standing: Some(MemberState::Member), .. } => {
            about(Subject::Zone).on(node.clone())
        }
        RatingCause::NeverStored { source } => about(Subject::Zone).since(find(source).map(|s| s.added_ms)),
        _ => about(Subject::Zone),
    }
}

fn is_cut(state: &State, source: &Source) -> bool {
    state.newest().and_then(|c| c.content_of(source.id)).is_some_and(|task| task.stats.is_cut)
}

/// The start of the first backup that tried a source after its last complete one.
fn incomplete_since(state: &State, source: &Source) -> Option<u64> {
    let mut since = None;
    for c in state.history().rev() {
        let done = c.tasks.iter().find(|t| t.source == source.id && t.state == TaskState::Done);
        if done.is_some_and(|t| t.stats.unread == 0) {
            break;
        }
        if done.is_some() || c.refused.iter().any(|r| r.source == source.id && !r.was_away()) {
            since = Some(c.started_ms);
        }
    }
    since
}
