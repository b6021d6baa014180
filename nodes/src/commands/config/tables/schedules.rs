//! `[[schedule]]`, `[conditions]`, `[audits]` and `[[limit]]`: the commands of `schedule`.

use clap::Args;
use zoneward_base::message::Text;
use zoneward_model::health::audits::AuditPolicy;
use zoneward_model::records::policy::{Conditions, DailyWindow, Policy, Schedule, WorkLimit};
use zoneward_ops::errors::Failure;
use zoneward_ops::schedules::limits::{self, NewLimit, SetLimits};
use zoneward_ops::schedules::{self, settings};
use zoneward_ops::text::window::{parse_window, show_window};

use super::{ConfigTable, device, gone, never_waits, source, source_names, waits_for_join, waits_for_sources};
use crate::cli::{AuditArgs, ConditionArgs, LimitArgs, ScheduleArgs};
use crate::commands::config::file::{ConfigEntry, SettingsFile, at_key, mistake};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, IfUnnamed, size, texts, time};
use crate::commands::schedule;
use crate::output::Out;

pub static TABLE: ConfigTable = ConfigTable {
    name: "schedule",
    is_list: true,
    options: ScheduleArgs::augment_args,
    // `pause` can be false.
    left_out: &["resume"],
    all: |session| Ok(session.state().policy.schedules.iter().map(|(name, s)| record(session, name, s)).collect()),
    find,
    waits,
    put,
    remove: Some(|session, record| session.operate(|cx| schedules::remove(cx, &record.name, None))),
};

pub static CONDITIONS: ConfigTable = ConfigTable {
    name: "conditions",
    is_list: false,
    options: ConditionArgs::augment_args,
    left_out: &[],
    all: |session| Ok(vec![conditions(session)]),
    find: |session, _| Ok(Some(conditions(session))),
    waits: never_waits,
    put: put_conditions,
    remove: None,
};

pub static AUDITS: ConfigTable = ConfigTable {
    name: "audits",
    is_list: false,
    options: AuditArgs::augment_args,
    left_out: &["reset"],
    all: |session| Ok(vec![audits(session)]),
    find: |session, _| Ok(Some(audits(session))),
    waits: never_waits,
    put: put_audits,
    remove: None,
};

pub static LIMIT: ConfigTable = ConfigTable {
    name: "limit",
    is_list: true,
    options: LimitArgs::augment_args,
    left_out: &["clear"],
    all: |session| Ok(limit_records(session)),
    find: find_limit,
    waits: never_waits,
    put: put_limit,
    remove: Some(remove_limit),
};

/// The name of the schedule that each zone begins with.
pub const NIGHTLY: &str = "daily";

pub fn name(entry: &ConfigEntry) -> &str {
    entry.text("name").unwrap_or(NIGHTLY)
}

fn is_drill(entry: &ConfigEntry) -> bool {
    entry.text("kind").is_some_and(|kind| kind.eq_ignore_ascii_case("drill"))
}

/// Whether a file schedules backups. One that does not means the nightly backup, whatever drills it has.
pub fn has_backups(file: &SettingsFile) -> bool {
    file.of(&TABLE).any(|entry| !is_drill(entry))
}

/// The schedule that each zone begins with waits for idle nodes, and a new one does not.
fn initial_idle_wait(name: &str) -> u32 {
    Policy::default().schedules.get(name).map_or(0, |schedule| schedule.idle_wait_min)
}

/// A file that schedules no backups must not end all of them.
fn if_unnamed(session: &ConfigSession, name: &str, schedule: &Schedule) -> IfUnnamed {
    if has_backups(session.file) || schedule.drill.is_some() {
        return IfUnnamed::Remove;
    }
    if is_initial(name, schedule) {
        return IfUnnamed::Ignore;
    }
    let has_initial = session.state().policy.schedules.iter().any(|(name, other)| is_initial(name, other));
    if has_initial { IfUnnamed::Remove } else { IfUnnamed::Show }
}

fn is_initial(name: &str, schedule: &Schedule) -> bool {
    let settings = Schedule { since_ms: 0, begun_ms: 0, ..schedule.clone() };
    Policy::default().schedules.get(name) == Some(&settings)
}

fn record(session: &ConfigSession, name: &str, schedule: &Schedule) -> ConfigRecord {
    let state = session.state();
    let all = vec!["all".to_owned()];
    let sources = if schedule.sources.is_empty() { all.clone() } else { source_names(state, &schedule.sources) };
    let kind = if schedule.drill.is_some() { "drill" } else { schedule::kind_text(schedule.checkpoint_kind) };
    ConfigRecord::new(name, name)
        .if_unnamed(if_unnamed(session, name, schedule))
        .plain("name", name)
        .exported("cron", schedule.cron.as_str(), schedules::NIGHTLY_CRON)
        .optional("time-zone", schedule.time_zone.as_deref().unwrap_or("local"), "local")
        .optional("window", schedule.window.map(show_window).as_deref().unwrap_or("any"), "any")
        .optional("source", sources, all)
        .optional("kind", kind, "incremental")
        .optional("important-first", !schedule.together, true)
        .text("node", schedule.drill.and_then(|plan| plan.node).map(|id| state.label(id)))
        .optional("idle-wait", schedule.idle_wait_min, initial_idle_wait(name))
        .optional("pause", schedule.paused, false)
}

fn find(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<ConfigRecord>, Failure> {
    let name = name(entry);
    Ok(session.state().policy.schedules.get(name).map(|schedule| record(session, name, schedule)))
}

/// The sources that an entry names one by one.
fn named_sources(entry: &ConfigEntry) -> &[String] {
    match entry.texts("source") {
        [one] if one.eq_ignore_ascii_case("all") => &[],
        names => names,
    }
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    entry.refuse_empty("source")?;
    let replaces_nightly = session.state().policy.schedules.get(NIGHTLY).is_some_and(|old| old.drill.is_none());
    if is_drill(entry) && name(entry) == NIGHTLY && replaces_nightly && !has_backups(session.file) {
        let failure = mistake("this drill would replace the nightly backup, and no other schedule makes backups");
        return Err(at_key("name", failure.help("give it a name of its own, such as: name = \"drill\"")));
    }
    match waits_for_sources(session, named_sources(entry))? {
        None if entry.text("node") != Some("") => waits_for_join(session, entry),
        why => Ok(why),
    }
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let mut args: ScheduleArgs = session.parse(entry)?;
    args.resume = entry.has("pause") && !args.pause;
    args.source.clear();
    for name in named_sources(entry) {
        args.source.push(source(session, name)?.ok_or_else(gone)?.to_string());
    }
    if args.source.is_empty() && entry.has("source") {
        args.source.push("all".into());
    }
    if let Some(id) = args.node.as_deref().and_then(|name| device(session.state(), name)) {
        args.node = Some(id.to_string());
    }
    if !session.state().policy.schedules.contains_key(&args.name) {
        args.idle_wait.get_or_insert(initial_idle_wait(&args.name));
    }
    schedule::set(session.g, Out { json: false, quiet: true }, session.zone, args)?;
    find(session, entry)?.ok_or_else(gone)
}

fn conditions(session: &ConfigSession) -> ConfigRecord {
    let now = session.state().policy.conditions;
    let initial = Conditions::default();
    let permit = |runs: bool| if runs { "run" } else { "skip" };
    ConfigRecord::new("", "")
        .optional("battery", permit(now.on_battery), permit(initial.on_battery))
        .optional("metered", permit(now.on_metered), permit(initial.on_metered))
        .optional("idle-load", now.idle_load_percent, initial.idle_load_percent)
        .optional("idle-io", now.idle_io_percent, initial.idle_io_percent)
}

fn put_conditions(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let new = schedule::conditions(session.state().policy.conditions, &session.parse(entry)?);
    session.operate(|cx| settings::set_conditions(cx, new, None))?;
    Ok(conditions(session))
}

fn audits(session: &ConfigSession) -> ConfigRecord {
    let now = session.state().policy.audits;
    let initial = AuditPolicy::default();
    // A time that a person has set wins over a target's budget, even if it is the initial one.
    let set = |seconds: u32, initial: u32, is_pinned: bool| (is_pinned || seconds != initial).then(|| time(seconds));
    ConfigRecord::new("", "")
        .optional("every", set(now.every_s, initial.every_s, now.pinned.every), None)
        .optional("read-all", set(now.read_s, initial.read_s, now.pinned.read), None)
        .optional("read-all-s3", set(now.paid_read_s, initial.paid_read_s, now.pinned.paid_read), None)
        .optional("silence", set(now.silence_s, initial.silence_s, false), None)
}

fn put_audits(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let mut entry = entry.clone();
    let reset = !entry.resets.is_empty();
    if reset {
        // The command resets all periods at once, so those that stay are named again.
        for setting in audits(session).settings {
            if !entry.has(setting.key) && !entry.resets.contains(&setting.key) {
                entry.set(setting.key, texts(&setting.value));
            }
        }
    }
    let args = AuditArgs { reset, ..session.parse(&entry)? };
    let new = schedule::audits(session.state().policy.audits, &args);
    session.operate(|cx| settings::set_audits(cx, new, None))?;
    Ok(audits(session))
}

fn limit_records(session: &ConfigSession) -> Vec<ConfigRecord> {
    let mut all = Vec::new();
    for (position, limit) in (1u32..).zip(&session.state().policy.limits) {
        let window = show_window(limit.window);
        all.push(
            ConfigRecord::new(&window, &window)
                .plain("window", window.as_str())
                .optional("upload", limit.upload_bytes_s.map(size), None)
                .optional("download", limit.download_bytes_s.map(size), None)
                .optional("cpu", limit.cpu_percent, None)
                .implied("position", position),
        );
    }
    all
}

fn window(entry: &ConfigEntry) -> Result<DailyWindow, Failure> {
    parse_window(entry.required("window")?).map_err(|failure| at_key("window", failure))
}

fn find_limit(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<ConfigRecord>, Failure> {
    let window = show_window(window(entry)?);
    Ok(limit_records(session).into_iter().find(|record| record.id == window))
}

fn set_limits(session: &mut ConfigSession, all: &[WorkLimit]) -> Result<(), Failure> {
    let request = SetLimits::All(Vec::from_iter(all.iter().map(|limit| NewLimit {
        window: show_window(limit.window),
        upload_bytes_s: limit.upload_bytes_s,
        download_bytes_s: limit.download_bytes_s,
        cpu_percent: limit.cpu_percent,
    })));
    session.operate(|cx| limits::set(cx, &request, None))
}

/// The first limit that holds an hour counts. So a limit comes after those that stand before it in the file.
fn put_limit(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let args: LimitArgs = session.parse(entry)?;
    let own = window(entry)?;
    let mut all = session.state().policy.limits.clone();
    let place = all.iter().position(|limit| limit.window == own);
    let empty = WorkLimit { window: own, upload_bytes_s: None, download_bytes_s: None, cpu_percent: None };
    let old = place.map_or(empty, |place| all.remove(place));
    let kept = |key: &str| if entry.resets.contains(&key) { empty } else { old };
    let new = WorkLimit {
        window: own,
        upload_bytes_s: args.upload.or(kept("upload").upload_bytes_s),
        download_bytes_s: args.download.or(kept("download").download_bytes_s),
        cpu_percent: args.cpu.or(kept("cpu").cpu_percent),
    };
    let windows = session.file.of(&LIMIT).filter_map(|other| window(other).ok());
    let earlier = Vec::from_iter(windows.take_while(|other| *other != own));
    let first_free = all.iter().rposition(|limit| earlier.contains(&limit.window)).map_or(0, |last| last + 1);
    all.insert(place.unwrap_or(0).max(first_free), new);
    set_limits(session, &all)?;
    find_limit(session, entry)?.ok_or_else(gone)
}

fn remove_limit(session: &mut ConfigSession, record: &ConfigRecord) -> Result<(), Failure> {
    let mut all = session.state().policy.limits.clone();
    all.retain(|limit| show_window(limit.window) != record.id);
    set_limits(session, &all)
}
