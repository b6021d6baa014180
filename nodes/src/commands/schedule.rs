//! `schedule`: when the zone runs backups, and what they may use.

use std::collections::BTreeMap;

use zoneward_actors::roles::scheduler::calendar::{ScheduleStatus, ScheduleWait};
use zoneward_base::message::Text;
use zoneward_model::health::audits::{AuditPolicy, PinnedPeriods};
use zoneward_model::records::policy::{Conditions, Schedule, WorkLimit};
use zoneward_model::records::{CheckpointKind, State};
use zoneward_ops::errors::Failure;
use zoneward_ops::schedules::limits::{self, NewLimit, SetLimits};
use zoneward_ops::schedules::{self, SetSchedule, settings};
use zoneward_ops::text::units::{duration, local_time, show_path, utc_time};
use zoneward_ops::text::window::show_window;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

use super::{open, operate, source};
use crate::cli::{
    AuditArgs, ConditionArgs, GlobalArgs, LimitArgs, PermitArg, ScheduleArgs, ScheduleCommand, ScheduleKindArg,
};
use crate::columns::{left, listed, word};
use crate::commands::daemon;
use crate::output::Out;

pub fn schedule(g: &GlobalArgs, out: Out, command: ScheduleCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let said = match command {
        ScheduleCommand::Ls => None,
        ScheduleCommand::Set(a) => Some(set(g, out, &mut zone, a)?),
        ScheduleCommand::Remove { name } => {
            operate(g, &mut zone, |cx| schedules::remove(cx, &name, None))?;
            Some(t!("removed schedule {name}; its checkpoints are kept"))
        }
        ScheduleCommand::Conditions(a) => {
            let conditions = conditions(zone.state().policy.conditions, &a);
            operate(g, &mut zone, |cx| settings::set_conditions(cx, conditions, None))?;
            Some(t!("scheduled work {}", said_of(&conditions)))
        }
        ScheduleCommand::Audits(a) => {
            let audits = audits(zone.state().policy.audits, &a);
            operate(g, &mut zone, |cx| settings::set_audits(cx, audits, None))?;
            Some(said_of_audits(&audits))
        }
        ScheduleCommand::Limit(LimitArgs { window, upload, download, cpu, .. }) => {
            let request = match window {
                Some(window) => SetLimits::One(NewLimit {
                    window,
                    upload_bytes_s: upload,
                    download_bytes_s: download,
                    cpu_percent: cpu,
                }),
                None => SetLimits::All(Vec::new()),
            };
            operate(g, &mut zone, |cx| limits::set(cx, &request, None))?;
            Some(t!("saved the limits; all nodes apply them within seconds"))
        }
    };
    if let Some(said) = said {
        out.say(said);
        if !out.json {
            return Ok(0);
        }
    }
    let served = daemon::status(g)?;
    let stands = schedules::stands(zone.home.dir(), zone.state(), served.as_ref().map(|s| &s.reports));
    out.json(&json(zone.state(), &stands));
    for line in lines(zone.state(), &stands) {
        out.answer(line);
    }
    if served.is_none() {
        out.say("schedules need the daemon, which is not running on this node: zoneward up");
    }
    Ok(0)
}

pub(super) fn set(g: &GlobalArgs, out: Out, zone: &mut Zone, a: ScheduleArgs) -> Result<Text, Failure> {
    let name = a.name;
    let request = SetSchedule {
        name: name.clone(),
        cron: a.cron,
        time_zone: a.time_zone.map(|zone| Some(zone).filter(|zone| !zone.eq_ignore_ascii_case("local"))),
        window: a.window.map(|window| Some(window).filter(|window| !window.eq_ignore_ascii_case("any"))),
        sources: (!a.source.is_empty()).then(|| sources(zone, &a.source)).transpose()?,
        kind: a.kind.map(|kind| match kind {
            ScheduleKindArg::Full => CheckpointKind::Full,
            ScheduleKindArg::Incremental | ScheduleKindArg::Drill => CheckpointKind::Incremental,
            ScheduleKindArg::Differential => CheckpointKind::Differential,
        }),
        important_first: a.important_first,
        drills: a.kind.map(|kind| kind == ScheduleKindArg::Drill),
        drill_node: a
            .node
            .map(|name| (!name.is_empty()).then(|| super::node_by_name(zone.state(), &name)).transpose())
            .transpose()?,
        idle_wait_min: a.idle_wait,
        paused: (a.pause || a.resume).then_some(a.pause),
        seen: None,
    };
    let old = operate(g, zone, |cx| schedules::set(cx, request))?;
    let others: Vec<&str> = zone.state().policy.schedules.keys().map(String::as_str).filter(|n| *n != name).collect();
    if old.is_none() && !others.is_empty() {
        out.say(t!("schedule {name} is new, and runs in addition to: {}", Text::join(others.iter(), ", ")));
    }
    Ok(match schedules::stands(zone.home.dir(), zone.state(), None).get(&name) {
        Some(ScheduleStatus::Next(at)) => t!("saved schedule {name}; it runs next on {}", local_time(*at)),
        _ => t!("saved schedule {name}"),
    })
}

/// Sources by path or id; `all` alone is every source, future ones too.
fn sources(zone: &Zone, named: &[String]) -> Result<Vec<SourceId>, Failure> {
    let find = |text: &String| source::find_source(zone, std::ffi::OsStr::new(text));
    match named {
        // A folder that is called `All` is still found by its name.
        [one] if one == "all" || (one.eq_ignore_ascii_case("all") && find(one).is_err()) => Ok(Vec::new()),
        _ => named.iter().map(find).collect(),
    }
}

pub(super) fn conditions(old: Conditions, a: &ConditionArgs) -> Conditions {
    let permit = |new: Option<PermitArg>, old| new.map_or(old, |p| p == PermitArg::Run);
    Conditions {
        on_battery: permit(a.battery, old.on_battery),
        on_metered: permit(a.metered, old.on_metered),
        idle_load_percent: a.idle_load.unwrap_or(old.idle_load_percent),
        idle_io_percent: a.idle_io.unwrap_or(old.idle_io_percent),
    }
}

pub(super) fn audits(old: AuditPolicy, a: &AuditArgs) -> AuditPolicy {
    let old = if a.reset { AuditPolicy::default() } else { old };
    AuditPolicy {
        every_s: a.every.unwrap_or(old.every_s),
        read_s: a.read_all.unwrap_or(old.read_s),
        paid_read_s: a.read_all_s3.unwrap_or(old.paid_read_s),
        silence_s: a.silence.unwrap_or(old.silence_s),
        pinned: PinnedPeriods {
            every: old.pinned.every || a.every.is_some(),
            read: old.pinned.read || a.read_all.is_some(),
            paid_read: old.pinned.paid_read || a.read_all_s3.is_some(),
        },
    }
}

fn said_of_audits(a: &AuditPolicy) -> Text {
    let time = |s: u32| duration(f64::from(s));
    let all = |s: u32| if s == 0 { "never".into() } else { t!("every {}", time(s)) };
    t!(
        "each copy is spot-checked every {}; full read: {}, on s3:// targets: {}; a copy counts as lost after {} \
         without a response",
        time(a.every_s),
        all(a.read_s),
        all(a.paid_read_s),
        time(a.silence_s)
    )
}

fn said_of(c: &Conditions) -> Text {
    let yes = |on: bool| if on { "runs" } else { "does not start" };
    t!(
        "{:t} on battery, {:t} on a metered connection; a node is idle while other programs use at most {} % of its \
         CPU and wait for disks at most {} % of the time",
        yes(c.on_battery),
        yes(c.on_metered),
        c.idle_load_percent,
        c.idle_io_percent
    )
}

fn wait_text(wait: ScheduleWait) -> &'static str {
    match wait {
        ScheduleWait::Running => "waiting for the running backup",
        ScheduleWait::Maintenance => "waiting for a rollback in progress: zoneward status",
        ScheduleWait::Window => "waiting for its time window",
        ScheduleWait::Sources => "waiting for a source: zoneward source add PATH",
        ScheduleWait::Nodes => {
            "waiting for a node that can read its sources, can reach a target, and is not on battery or a metered \
             connection"
        }
        ScheduleWait::Pause => "waiting for the pause to end: zoneward resume",
        ScheduleWait::Idle => "waiting for nodes to become idle",
    }
}

pub(super) fn text(stands: &ScheduleStatus) -> Text {
    match stands {
        ScheduleStatus::Paused => "paused".into(),
        ScheduleStatus::Next(at) => t!("next run on {}", local_time(*at)),
        ScheduleStatus::Waits(at, wait) => t!("due since {}: {:t}", local_time(*at), wait_text(*wait)),
        ScheduleStatus::Begins(_) => t!("starting now"),
        ScheduleStatus::Unreadable(why) => t!("CANNOT BE READ: {why}"),
    }
}

pub(super) fn kind_text(kind: CheckpointKind) -> &'static str {
    match kind {
        CheckpointKind::Full => "full",
        CheckpointKind::Incremental => "incremental",
        CheckpointKind::Differential => "differential",
        CheckpointKind::Synthetic => "synthetic",
    }
}

fn lines(state: &State, stands: &BTreeMap<String, ScheduleStatus>) -> Vec<String> {
    let policy = &state.policy;
    let mut out = Vec::new();
    for (name, s) in &policy.schedules {
        let stands = stands.get(name).map_or_else(Text::default, text);
        let mut more = vec![word(if s.drill.is_some() { "drill" } else { kind_text(s.checkpoint_kind) })];
        more.extend(s.drill.and_then(|plan| plan.node).map(|id| state.label(id)));
        more.extend(s.time_zone.clone());
        more.extend(s.window.map(|w| listed(t!("starts within {}", show_window(w)))));
        if s.together {
            more.push(listed("all priorities together"));
        }
        if s.idle_wait_min > 0 {
            more.push(listed(t!("waits up to {} min for idle nodes", s.idle_wait_min)));
        }
        let paths: Vec<String> =
            s.sources.iter().filter_map(|id| state.sources.get(id)).map(|x| show_path(&state.full_name(x))).collect();
        more.push(if paths.is_empty() { listed("all sources") } else { paths.join(", ") });
        out.push(format!("{} {:<14} {}", left(name, 12), s.cron, listed(&stands)));
        out.push(format!("{:12} {}", "", more.join("; ")));
    }
    let mut push = |line: &Text| out.push(listed(line));
    if policy.schedules.values().all(|s| s.drill.is_some()) {
        push(&t!("no schedules: backups run only when started manually"));
    }
    push(&t!("scheduled work {}", said_of(&policy.conditions)));
    push(&said_of_audits(&policy.audits));
    if state.targets.values().any(zoneward_model::health::audits::budget::applies_to) {
        push(&t!("the budget of a remote target may lengthen these intervals: zoneward target ls"));
    }
    for l in &policy.limits {
        push(&t!("limit {}: {}", show_window(l.window), limits::text(l)));
    }
    out
}

fn json(state: &State, stands: &BTreeMap<String, ScheduleStatus>) -> serde_json::Value {
    let schedule = |(name, s): (&String, &Schedule)| {
        let (state_name, at, why) = schedules::state_fields(stands.get(name));
        serde_json::json!({
            "name": name, "cron": s.cron, "time_zone": s.time_zone, "window": s.window.map(show_window),
            "sources": s.sources, "kind": s.checkpoint_kind, "drill": s.drill, "important_first": !s.together, "idle_wait_minutes": s.idle_wait_min, "state": state_name,
            "at": at.map(utc_time), "why": why, "begun": (s.begun_ms > 0).then(|| utc_time(s.begun_ms)),
        })
    };
    let limit = |l: &WorkLimit| {
        serde_json::json!({"window": show_window(l.window), "upload_bytes_per_second": l.upload_bytes_s,
                           "download_bytes_per_second": l.download_bytes_s, "cpu_percent": l.cpu_percent})
    };
    serde_json::json!({
        "schema": "zoneward.schedules/1", "schedules": state.policy.schedules.iter().map(schedule).collect::<Vec<_>>(),
        "conditions": state.policy.conditions, "audits": state.policy.audits, "limits": state.policy.limits.iter().map(limit).collect::<Vec<_>>(),
    })
}
