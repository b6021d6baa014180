//! The findings of the two levels as troubles.

use serde_json::{Value, json};
use zoneward_consensus::habit::Habit;
use zoneward_consensus::levels::{AffectedSources, LevelCause, WEEK_MS};
use zoneward_consensus::model::{Source, Standing, State, TaskState};

use super::{Severity, Subject, Trouble, TroubleArea, TroubleInputs, TroubleKind, device_name, holder, reader};
use crate::units::show_path;

/// The name, usual severity and area of a cause.
pub(super) fn row(cause: &LevelCause) -> (&'static str, Severity, TroubleArea) {
    use Severity::{Error, Info, Warning};
    use TroubleArea::{Devices, Kit, Service, Source, Target, Zone};
    match cause {
        LevelCause::AllSurvives => ("all-survives", Info, Zone),
        LevelCause::AllWorks => ("all-works", Info, Zone),
        LevelCause::NoSources => ("no-sources", Warning, Zone),
        LevelCause::NoTargets => ("no-targets", Warning, Zone),
        LevelCause::NeverStored { .. } => ("never-stored", Warning, Source),
        LevelCause::OnlyPart { .. } => ("backup-in-parts", Warning, Source),
        LevelCause::StoredInPart { .. } => ("stored-in-part", Error, Source),
        // A daily backup is a little over a day old each night.
        LevelCause::Stale { age_ms, .. } => ("backup-stale", if *age_ms > WEEK_MS { Warning } else { Info }, Source),
        LevelCause::OneDisk { .. } => ("one-disk", Warning, Zone),
        LevelCause::SameDisk { .. } => ("same-disk", Warning, Zone),
        LevelCause::DiskUnknown { .. } => ("disk-unknown", Warning, Zone),
        LevelCause::PlaceUnknown { .. } => ("place-unknown", Info, Zone),
        LevelCause::OneDevice { .. } => ("one-device", Info, Zone),
        LevelCause::OneSite { .. } => ("one-site", Info, Zone),
        LevelCause::Unread { .. } => ("files-unread", Warning, Source),
        LevelCause::Lost { .. } => ("source-lost", Error, Source),
        LevelCause::AllLost => ("all-lost", Error, Zone),
        LevelCause::CopiesMissing { .. } => ("copies-missing", Info, Zone),
        LevelCause::CopiesDamaged { .. } => ("copies-damaged", Error, Zone),
        LevelCause::Unaudited { .. } => ("copies-unaudited", Warning, Zone),
        LevelCause::OlderDamaged { .. } => ("older-damaged", Error, Zone),
        LevelCause::OriginalGone { .. } => ("original-gone", Warning, Source),
        LevelCause::Refused { .. } => ("source-refused", Warning, Source),
        LevelCause::WrongTarget { .. } => ("target-exchanged", Warning, Target),
        LevelCause::TargetMissing { .. } => ("target-missing", Warning, Target),
        LevelCause::LoginUnprinted { .. } => ("login-unprinted", Warning, Kit),
        LevelCause::KitUnconfirmed { .. } => ("kit-unconfirmed", Warning, Kit),
        LevelCause::OneNode => ("one-node", Info, Devices),
        LevelCause::OneWay { .. } => ("one-way", Info, Zone),
        LevelCause::FewNodes { .. } => ("few-nodes", Info, Zone),
        LevelCause::NodeDown { .. } => ("device-silent", Warning, Devices),
        LevelCause::SourceWaits { .. } => ("source-waits", Warning, Source),
        LevelCause::Electing => ("electing", Info, Devices),
        LevelCause::NoDaemon => ("no-daemon", Warning, Service),
        LevelCause::UpgradeNeeded { .. } => ("upgrade-needed", Error, Zone),
        LevelCause::NobodyWorks { .. } => ("nobody-works", Warning, Devices),
        LevelCause::NoMajority { .. } => ("no-majority", Error, Devices),
        LevelCause::AllPaused { .. } => ("all-paused", Warning, Zone),
        LevelCause::TargetAway { .. } => ("target-away", Warning, Target),
        LevelCause::Unreadable { .. } => ("not-restorable", Error, Zone),
        LevelCause::NothingWorks { .. } => ("nothing-works", Error, Zone),
    }
}

/// See [`TroubleKind::is_advice`].
pub(super) fn is_advice(cause: &LevelCause) -> bool {
    is_about_own_disk(cause)
        || matches!(
            cause,
            LevelCause::PlaceUnknown { .. }
                | LevelCause::OneDevice { .. }
                | LevelCause::OneSite { .. }
                | LevelCause::LoginUnprinted { .. }
                | LevelCause::KitUnconfirmed { .. }
                | LevelCause::OneNode
                | LevelCause::OneWay { .. }
                | LevelCause::FewNodes { .. }
        )
}

/// A target on another disk mends both.
pub(super) fn is_about_own_disk(cause: &LevelCause) -> bool {
    matches!(cause, LevelCause::SameDisk { .. } | LevelCause::DiskUnknown { .. })
}

pub(super) fn facts(cause: &LevelCause) -> Value {
    let of = |source: &AffectedSources, mut facts: Value| {
        facts["path"] = show_path(&source.path).into();
        facts["others"] = source.others.into();
        facts
    };
    match cause {
        LevelCause::AllSurvives
        | LevelCause::AllWorks
        | LevelCause::NoSources
        | LevelCause::NoTargets
        | LevelCause::AllLost
        | LevelCause::OneNode
        | LevelCause::Electing
        | LevelCause::UpgradeNeeded { .. }
        | LevelCause::NoDaemon => json!({}),
        LevelCause::NeverStored { source }
        | LevelCause::StoredInPart { source }
        | LevelCause::OneSite { source, .. }
        | LevelCause::Lost { source } => of(source, json!({})),
        LevelCause::Stale { source, age_ms } => of(source, json!({"age_ms": age_ms})),
        LevelCause::OneDisk { source, target }
        | LevelCause::SameDisk { source, target, .. }
        | LevelCause::DiskUnknown { source, target, .. }
        | LevelCause::PlaceUnknown { source, target } => of(source, json!({"target": target})),
        LevelCause::OneDevice { source, device, .. } => of(source, json!({"device": device})),
        LevelCause::OnlyPart { source, files, bytes } => of(source, json!({"files": files, "bytes": bytes})),
        LevelCause::Unread { source, paths, first } => of(source, json!({"paths": paths, "first": first})),
        LevelCause::CopiesMissing { copies, short } => json!({"copies": copies, "too_few_targets": short}),
        LevelCause::CopiesDamaged { copies, targets } => json!({"copies": copies, "targets": targets}),
        LevelCause::Unaudited { copies, target } => json!({"copies": copies, "target": target}),
        LevelCause::OlderDamaged { sectors } => json!({"sectors": sectors}),
        LevelCause::OriginalGone { source, node } => of(source, json!({"node": node})),
        LevelCause::Refused { source, code, why } => of(source, json!({"code": code, "why": why})),
        LevelCause::WrongTarget { target }
        | LevelCause::TargetMissing { target }
        | LevelCause::LoginUnprinted { target }
        | LevelCause::AllPaused { target } => json!({"target": target}),
        LevelCause::OneWay { node } | LevelCause::KitUnconfirmed { node } | LevelCause::NobodyWorks { node } => {
            json!({"node": node})
        }
        LevelCause::FewNodes { voters, working } => json!({"voters": voters, "working": working}),
        LevelCause::NodeDown { node, standing } | LevelCause::NothingWorks { node, standing } => {
            json!({"node": node, "standing": standing})
        }
        LevelCause::SourceWaits { source, node, standing } => of(source, json!({"node": node, "standing": standing})),
        LevelCause::NoMajority { heard, voters, node, standing } => {
            json!({"heard": heard, "voters": voters, "node": node, "standing": standing})
        }
        LevelCause::TargetAway { target, all } => json!({"target": target, "all": all}),
        LevelCause::Unreadable { source, target, gone } => of(source, json!({"target": target, "gone": gone})),
    }
}

pub(super) fn of_levels(sight: TroubleInputs<'_>) -> Vec<Trouble> {
    [&sight.levels.reliability, &sight.levels.availability]
        .into_iter()
        .flat_map(|level| std::iter::once(&level.reason).chain(level.also.iter().map(|f| &f.cause)))
        .filter(|cause| !matches!(cause, LevelCause::AllSurvives | LevelCause::AllWorks))
        .map(|cause| trouble(sight, cause))
        .collect()
}

fn trouble(sight: TroubleInputs<'_>, cause: &LevelCause) -> Trouble {
    let TroubleInputs { state, now_ms, .. } = sight;
    let about = |subject| Trouble::new(TroubleKind::Level(cause.clone()), subject);
    let find = |named: &AffectedSources| state.sources.values().find(|s| state.full_name(s) == named.path);
    match cause {
        LevelCause::Unread { source, .. } | LevelCause::Refused { source, .. } => {
            about(Subject::Source(show_path(&source.path)))
                .on(find(source).and_then(|s| reader(state, s)))
                .since(find(source).and_then(|s| incomplete_since(state, s)))
                // A computer that fell asleep raises no alarm until it is late.
                .rated_if(
                    matches!(cause, LevelCause::Unread { .. }) && find(source).is_some_and(|s| is_cut(state, s)),
                    Severity::Info,
                )
        }
        LevelCause::TargetAway { target, .. } | LevelCause::WrongTarget { target } => {
            let paused = state.targets.values().any(|t| t.name == *target && t.paused);
            about(Subject::Target(target.clone())).on(holder(state, target)).rated_if(paused, Severity::Info)
        }
        LevelCause::OnlyPart { source, .. } => {
            let goes_on = find(source).is_some_and(|s| state.awaits_part(s) || state.reading(s.id).is_some());
            about(Subject::Source(show_path(&source.path)))
                .on(find(source).and_then(|s| reader(state, s)))
                .rated_if(goes_on && sight.here.daemon.is_some(), Severity::Info)
        }
        LevelCause::TargetMissing { target } => about(Subject::Target(target.clone())),
        LevelCause::NodeDown { node, standing: standing @ (Standing::Faulty | Standing::Standby) } => {
            about(Subject::Device(node.clone())).on(None).rated_if(*standing == Standing::Standby, Severity::Info)
        }
        LevelCause::NodeDown { node, .. } => {
            let last = sight.reports.values().find(|r| device_name(state, r.node) == *node);
            let naps = last.is_some_and(|r| r.habit == Some(Habit::Sleeps) && now_ms.saturating_sub(r.at_ms) < WEEK_MS);
            let rests = sight.is_off_for_the_night(node)
                && !state.targets.values().any(|t| holder(state, &t.name).as_ref() == Some(node));
            about(Subject::Device(node.clone())).since(last.map(|r| r.at_ms)).rated_if(naps || rests, Severity::Info)
        }
        LevelCause::NoDaemon | LevelCause::UpgradeNeeded { .. } => {
            about(Subject::Device(device_name(state, sight.here.me)))
        }
        // The levels merge the other causes over all sources and name the first. A key with that name would change when
        // only that source recovers.
        LevelCause::NoMajority { node, .. }
        | LevelCause::NothingWorks { node, .. }
        | LevelCause::SourceWaits { node, standing: Some(Standing::Member), .. } => {
            about(Subject::Zone).on(node.clone())
        }
        LevelCause::NeverStored { source } => about(Subject::Zone).since(find(source).map(|s| s.added_ms)),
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
