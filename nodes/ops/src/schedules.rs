//! Operations on schedules, and on the settings that all scheduled work follows.

pub mod limits;
pub mod settings;

use std::collections::BTreeMap;
use std::path::Path;

use zoneward_actors::node::NodeReport;
use zoneward_actors::roles::scheduler::backup_queue::fit_of;
use zoneward_actors::roles::scheduler::calendar::{self, ScheduleStatus};
use zoneward_actors::roles::scheduler::unrestored;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits::NAME_LEN_MAX;
use zoneward_model::planning::backup_queue::{NodeReadiness, OFF_MS};
use zoneward_model::records::policy::{DailyWindow, Schedule};
use zoneward_model::records::{CheckpointKind, MemberState, Source, State};
use zoneward_model::sources::workloads::DrillSchedule;
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_zone::util::clock::now_ms;

use crate::errors::{Failure, table, typed};
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::paths::source_paths::no_source;
use crate::text::units::show_path;
use crate::text::window::{parse_window, show_window};
use crate::{OpContext, OpOutcome};

/// Minutes that a schedule waits for idle nodes at most: a week.
const IDLE_WAIT_MAX: u32 = 7 * 24 * 60;

/// A new schedule, or changes to one. A field that is `None` stays as it is, or gets the default.
#[derive(Debug)]
pub struct SetSchedule {
    pub name: String,
    pub cron: Option<String>,
    /// `Some(None)`: that of the leading node.
    pub time_zone: Option<Option<String>>,
    /// As in `22:00-06:00`. `Some(None)`: any hour.
    pub window: Option<Option<String>>,
    /// An empty list means all sources, also later ones.
    pub sources: Option<Vec<SourceId>>,
    pub kind: Option<CheckpointKind>,
    /// Whether it makes drills instead of backups.
    pub drills: Option<bool>,
    /// The node that runs the drills. `Some(None)`: each source's own.
    pub drill_node: Option<Option<NodeId>>,
    pub idle_wait_min: Option<u32>,
    pub important_first: Option<bool>,
    pub paused: Option<bool>,
    /// The settings that the change is based on. The zone refuses the change if they differ by then.
    pub seen: Option<Digest>,
}

/// Adds or changes a schedule. Returns the schedule as it was before.
pub fn set(cx: &OpContext, request: SetSchedule) -> Result<OpOutcome<Option<Schedule>>, Failure> {
    let name = request.name.clone();
    let seen = request.seen;
    check_name(&name)?;
    let state = cx.state();
    let old = state.policy.schedules.get(&name).cloned();
    let stays_paused = request.paused.is_none() && old.as_ref().is_some_and(|s| s.paused);
    let schedule = changed(&state, old.clone().unwrap_or_else(nightly), request)?;
    let helper = schedule.drill.and_then(|plan| plan.node);
    let foreign = state
        .sources
        .values()
        .filter(|s| schedule.covers(s))
        .filter_map(|s| Some((helper.filter(|id| !s.is_on(*id))?, s)));
    let steps: Vec<Text> = foreign
        .map(|(id, s)| {
            t!(
                "{} runs drills only for sources that are allowed on it: zoneward source allow {}",
                state.label(id),
                crate::i18n::next_commands::path(&s.path)
            )
        })
        .collect();
    let command = Command::PutSchedule { name: name.clone(), schedule };
    let state = cx.propose_if(seen, command)?;
    if let Some(old) = &old {
        tell(cx, &state, &name, old);
    }
    let mut warnings = old.as_ref().map(|old| dropped_sources(&state, &name, old)).unwrap_or_default();
    warnings.extend(steps);
    if stays_paused {
        warnings.push(t!("schedule {name} is still paused: zoneward schedule set {} --resume", typed(&name)));
    }
    Ok(OpOutcome::with_warnings(old, warnings))
}

/// Removes a schedule. Its checkpoints stay.
pub fn remove(cx: &OpContext, name: &str, seen: Option<Digest>) -> Result<OpOutcome<()>, Failure> {
    let old = known(&cx.state(), name)?.clone();
    let state = cx.propose_if(seen, Command::RemoveSchedule { name: name.to_owned() })?;
    tell(cx, &state, name, &old);
    Ok(OpOutcome::with_warnings((), dropped_sources(&state, name, &old)))
}

/// Notifies the channels if a schedule may make fewer backups than it did. One that runs once a year is as good as
/// paused.
fn tell(cx: &OpContext, state: &State, name: &str, old: &Schedule) {
    if !old.makes_backups() {
        return;
    }
    let kind = match state.policy.schedules.get(name).filter(|new| new.makes_backups()) {
        None => ChangeKind::ScheduleStopped,
        Some(new) if new.cron != old.cron || new.window != old.window => ChangeKind::ScheduleChanged,
        Some(new) if state.sources.values().any(|s| old.covers(s) && !new.covers(s)) => ChangeKind::ScheduleChanged,
        Some(_) => return,
    };
    changes::note(cx, kind, vec![name.to_owned()]);
}

fn known<'a>(state: &'a State, name: &str) -> Result<&'a Schedule, Failure> {
    state.policy.schedules.get(name).ok_or_else(|| {
        Failure::new(table::NO_SUCH_SCHEDULE, t!("there is no schedule named {name:?}"))
            .help("zoneward schedule ls lists them")
            .missing("no schedule has this name")
    })
}

pub fn check_name(name: &str) -> Result<(), Failure> {
    if name.len() > NAME_LEN_MAX || name.chars().any(char::is_control) {
        let detail = t!("at most {NAME_LEN_MAX} bytes without control characters");
        return Err(Failure::out_of_range("the name").at("name", detail));
    }
    Ok(())
}

pub const NIGHTLY_CRON: &str = "0 1 * * *";

/// The defaults of a new schedule: each night at one, busy or not.
fn nightly() -> Schedule {
    Schedule {
        cron: NIGHTLY_CRON.into(),
        time_zone: None,
        window: None,
        sources: Vec::new(),
        checkpoint_kind: CheckpointKind::Incremental,
        idle_wait_min: 0,
        paused: false,
        since_ms: 0,
        begun_ms: 0,
        drill: None,
        together: false,
    }
}

/// Applies a request to a schedule, and checks the result.
fn changed(state: &State, old: Schedule, request: SetSchedule) -> Result<Schedule, Failure> {
    let cron = request.cron.unwrap_or(old.cron);
    let time_zone = request.time_zone.unwrap_or(old.time_zone);
    check_cron(&cron, time_zone.as_deref())?;
    let window = match request.window {
        Some(text) => text.map(|text| window_at(&text, "/window")).transpose()?,
        None => old.window,
    };
    let idle_wait_min = request.idle_wait_min.unwrap_or(old.idle_wait_min);
    if idle_wait_min > IDLE_WAIT_MAX {
        return Err(Failure::out_of_range("the time to wait").at("/idle_wait_minutes", t!("0 … {IDLE_WAIT_MAX}")));
    }
    if let Some((i, id)) = request.sources.iter().flatten().enumerate().find(|(_, id)| !state.sources.contains_key(id))
    {
        return Err(no_source(&id.to_string()).at(format!("/sources/{i}"), "no source has this id"));
    }
    let node = request.drill_node.unwrap_or(old.drill.and_then(|plan| plan.node));
    let drill = request.drills.unwrap_or(old.drill.is_some()).then_some(DrillSchedule { node });
    let can_drill = |id| drill.is_some() && state.nodes.get(&id).is_some_and(|n| n.standing != MemberState::Witness);
    if request.drill_node.flatten().is_some_and(|id| !can_drill(id)) {
        let what = "only a drill schedule can specify a node, and that node must not be a witness";
        return Err(Failure::new(table::WORKLOAD_UNFIT, what).at("/drill/node", what));
    }
    let schedule = Schedule {
        drill,
        cron,
        time_zone,
        window,
        sources: request.sources.unwrap_or(old.sources),
        checkpoint_kind: request.kind.unwrap_or(old.checkpoint_kind),
        idle_wait_min,
        paused: request.paused.unwrap_or(old.paused),
        together: request.important_first.map_or(old.together, |first| !first),
        ..old
    };
    if let Some(source) = schedule.sources.iter().filter_map(|id| state.sources.get(id)).find(|s| !schedule.covers(s)) {
        let what = t!("this type of schedule does not apply to {}", show_path(&source.path));
        return Err(Failure::new(table::WORKLOAD_UNFIT, &what).at("/sources", what));
    }
    if !calendar::meets_window(&schedule, now_ms()) {
        let cron = &schedule.cron;
        let window = window.map_or_else(String::new, show_window);
        return Err(Failure::new(
            table::SCHEDULE_OUTSIDE_WINDOW,
            t!("the cron expression {cron:?} never matches a time within {window}"),
        )
        .why("the schedule can start only within this time window")
        .help("change --cron or --window; --window any removes the window")
        .at("/window", "the time of /cron never falls in this window"));
    }
    Ok(schedule)
}

fn check_cron(cron: &str, time_zone: Option<&str>) -> Result<(), Failure> {
    let unusable = |field: &str, why: Text| {
        let line = time_zone.map_or_else(String::new, |z| format!(" in {z}"));
        Failure::new(table::BAD_CRON, t!("the cron expression {cron:?}{line} cannot be used"))
            .why(why.clone())
            .help("the format is minute hour day month weekday, for example '30 2 * * *' for 02:30 every night")
            .at(field, why)
    };
    calendar::parse(cron, None).map_err(|why| unusable("/cron", why))?;
    calendar::parse(cron, time_zone).map_err(|why| unusable("/time_zone", why))?;
    Ok(())
}

fn window_at(text: &str, field: &str) -> Result<DailyWindow, Failure> {
    parse_window(text).map_err(|e| e.at(field, "a daily time window, such as 22:00-06:00"))
}

/// Warns of the sources that a schedule had and has no longer.
fn dropped_sources(state: &State, name: &str, old: &Schedule) -> Vec<Text> {
    let has = |s: &Schedule, source: &Source| s.drill.is_none() && s.covers(source);
    let new = state.policy.schedules.get(name);
    let mut warnings = Vec::new();
    for source in state.sources.values().filter(|x| has(old, x) && !new.is_some_and(|new| has(new, x))) {
        let path = show_path(&state.full_name(source));
        if !state.policy.schedules.values().any(|s| s.backs_up(source)) {
            warnings.push(t!("{path} was removed from schedule {name}, and no other schedule backs it up"));
        } else if new.is_some() {
            warnings.push(t!("{path} was removed from schedule {name}"));
        }
    }
    warnings
}

/// The status of all schedules. Without a daemon there are no reports, and all nodes count as idle.
pub fn stands(
    home: &Path,
    state: &State,
    reports: Option<&BTreeMap<NodeId, NodeReport>>,
) -> BTreeMap<String, ScheduleStatus> {
    let loads = match reports {
        Some(reports) => {
            let able = reports.iter().filter(|(id, _)| fit_of(state, reports, **id, OFF_MS) == NodeReadiness::Able);
            able.map(|(id, r)| (*id, r.machine_load)).collect()
        }
        None => state.nodes.keys().map(|id| (*id, Default::default())).collect(),
    };
    unrestored::look(home, state, now_ms(), &loads)
}

/// The fields `state`, `at` (in ms) and `why` of a schedule in JSON.
pub fn state_fields(stands: Option<&ScheduleStatus>) -> (&'static str, Option<u64>, Option<Text>) {
    match stands {
        Some(ScheduleStatus::Paused) | None => ("paused", None, None),
        Some(ScheduleStatus::Next(at)) => ("next", Some(*at), None),
        Some(ScheduleStatus::Waits(at, wait)) => {
            let word = serde_json::to_value(wait).ok().and_then(|v| v.as_str().map(str::to_owned));
            ("waits", Some(*at), word.map(Text::plain))
        }
        Some(ScheduleStatus::Begins(_)) => ("begins", None, None),
        Some(ScheduleStatus::Unreadable(why)) => ("unreadable", None, Some(why.clone())),
    }
}
