//! `status`: how the zone is, what is under way, what is not yet safe, what to do about it.

mod glance;
mod without;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};

use zoneward_actors::node::running_steps::{STALLED_S, StepReport};
use zoneward_consensus::keyless::with_keys;
use zoneward_consensus::levels::{Levels, levels};
use zoneward_consensus::model::{Checkpoint, CheckpointState, Source, State, TaskState};
use zoneward_ops::bucket_store::StoreView;
use zoneward_ops::errors::Failure;
use zoneward_ops::escape::one_line;
use zoneward_ops::moments::coverage::CoverageView;
use zoneward_ops::observations::seen;
use zoneward_ops::status::{NodeStatus, all_read, head_code};
use zoneward_ops::targets::alone;
use zoneward_ops::troubles::{
    Brief, LocalObservations, Trouble, TroubleArea, TroubleInputs, TroubleKind, TroubleView, brief, device_name,
    sentences, troubles,
};
use zoneward_ops::units::{bytes, count, duration, local_time, plural, show_path, utc_time};
use zoneward_ops::words::{self, Lang, LevelKind, local};
use zoneward_ops::workloads::DrillView;
use zoneward_transport::zone_fingerprint;
use zoneward_zone::cache::CacheUsage;
use zoneward_zone::clock::now_ms;
use zoneward_zone::home::Home;
use zoneward_zone::places::{Places, is_encrypted};
use zoneward_zone::{Zone, at_rest};

pub use self::without::without;
use super::{ZoneUse, mirror, node, open, open_for, schedule, serving};
use crate::cli::GlobalArgs;
use crate::columns::left;
use crate::output::Out;

/// How the zone is at one moment.
pub(super) struct StatusLook {
    levels: Levels,
    brief: Brief,
    room: Vec<String>,
    continuous: Vec<CoverageView>,
    store: Option<StoreView>,
    pub troubles: Vec<Trouble>,
}

pub(super) fn look(zone: &Zone, served: Option<&NodeStatus>, places: &Places) -> StatusLook {
    let state = zone.state();
    let now_ms = now_ms();
    let none = BTreeMap::new();
    let seen = seen(zone, served, places, now_ms);
    let levels = levels(state, &seen, now_ms);
    let store = super::store::view(zone, served, &seen);
    let reports = served.map_or(&none, |s| &s.reports);
    let sight =
        TroubleInputs { state, reports, levels: &levels, here: &LocalObservations::of_zone(zone, served), now_ms };
    let troubles = troubles(sight);
    let room = zoneward_ops::retention::room::lines(state, &sight.here.outlooks);
    StatusLook {
        brief: brief(sight, &troubles),
        room,
        continuous: CoverageView::all(zone, served),
        store,
        levels,
        troubles,
    }
}

/// The sentences of `concerns` in JSON. Scripts take an empty list for good news, so newer kinds are not added to it.
fn concerns(troubles: &[Trouble]) -> Vec<String> {
    use TroubleKind::{BackupLate, CommandFailed, KitOutdated, KitUnproved, Level, ReleaseOlder};
    let is_left_out = |kind: &TroubleKind| {
        matches!(
            kind,
            Level(_) | BackupLate { .. } | CommandFailed { .. } | ReleaseOlder { .. } | KitUnproved {} | KitOutdated {}
        ) || matches!(
            kind,
            TroubleKind::SourceLate { .. } | TroubleKind::BacklogGrows { .. } | TroubleKind::RecoveryUnfinished {}
        ) || matches!(
            kind,
            TroubleKind::RulesWait { .. } | TroubleKind::PruneDue { .. } | TroubleKind::DatabaseInFolder { .. }
        ) || matches!(
            kind,
            TroubleKind::SourceUnfollowed { .. }
                | TroubleKind::MomentsStopped { .. }
                | TroubleKind::MomentsUnsent { .. }
        ) || matches!(kind, TroubleKind::SourceUnfed { .. } | TroubleKind::BackupsPushedOut { .. })
            || matches!(
                kind,
                TroubleKind::SourcePolled { .. } | TroubleKind::ChangesMissed { .. } | TroubleKind::FilesLate { .. }
            )
            || matches!(
                kind,
                TroubleKind::DrillNotRun { .. } | TroubleKind::NotBack { .. } | TroubleKind::TargetMended { .. }
            )
            || matches!(kind, TroubleKind::DeletingWaits { .. } | TroubleKind::StateLarge { .. })
            || matches!(kind, TroubleKind::FileStuck { .. } | TroubleKind::PatternsWide { .. })
            || matches!(kind, TroubleKind::SourceEmpty { .. } | TroubleKind::SourceUnscheduled { .. })
            || matches!(kind, TroubleKind::MountUnsaved { .. } | TroubleKind::UnrestrictedCopies { .. })
            || matches!(kind, TroubleKind::HandoversMany {} | TroubleKind::TokenExpires { .. })
            || matches!(kind.area(), TroubleArea::Notices | TroubleArea::Store)
    };
    troubles.iter().filter(|t| !is_left_out(&t.kind) && !t.is_hold()).map(|t| sentences::text(Lang::En, t)).collect()
}

/// The first lines, as on the console's Home: the worst fact, why, and at most three things to do.
fn brief_lines(out: &mut Vec<String>, look: &StatusLook, me: &str, lang: Lang, all: bool) {
    let StatusLook { brief, troubles, .. } = look;
    out.push(sentences::headline(lang, brief.headline).to_owned());
    out.extend(reason(look, lang).map(|why| format!("  {}", one_line(&why))));
    for hold in troubles.iter().filter(|t| t.is_hold() && !brief.to_do.contains(t)) {
        trouble_line(out, hold, me, lang);
    }
    out.extend(sentences::not_back_lines(lang, &brief.not_back, me));
    if !brief.to_do.is_empty() {
        out.push(sentences::to_do(lang).to_owned());
    }
    for (place, trouble) in brief.to_do.iter().enumerate() {
        trouble_line(out, trouble, me, lang);
        if let (0, Some(effect)) = (place, &brief.effect) {
            let effect = sentences::without_commands(lang, effect);
            out.push(format!("    {}", one_line(&sentences::meanwhile(lang, &effect))));
        }
    }
    if brief.more > 0 {
        out.push(format!("  {}", sentences::more(lang, brief.more, all)));
    }
    out.push(String::new());
}

/// The reason of the headline, unless the things to do tell it.
fn reason(StatusLook { levels, brief, .. }: &StatusLook, lang: Lang) -> Option<String> {
    if brief.begins_with_cause {
        return None;
    }
    match brief.headline.reason(&levels.reliability.reason, &levels.availability.reason) {
        Some(cause) if brief.to_do.iter().any(|t| t.is_finding(cause)) => None,
        Some(cause) => Some(words::cause(lang, cause)),
        None => brief.alarm.as_ref().filter(|t| !t.is_not_back()).map(|t| sentences::without_commands(lang, t)),
    }
}

/// The troubles that neither the first lines nor those of the levels have shown.
fn trouble_lines(out: &mut Vec<String>, StatusLook { troubles, brief, .. }: &StatusLook, me: &str, lang: Lang) {
    let rest: Vec<_> = troubles
        .iter()
        .filter(|t| {
            !matches!(t.kind, TroubleKind::Level(_) | TroubleKind::NotBack { .. })
                && !t.is_hold()
                && !brief.to_do.contains(t)
        })
        .collect();
    if troubles.is_empty() {
        out.push(sentences::summary(lang, 0));
    } else if !rest.is_empty() {
        let colon = if lang == Lang::Zh { '：' } else { ':' };
        out.push(format!("{}{colon}", sentences::summary(lang, rest.len())));
    }
    for t in rest {
        trouble_line(out, t, me, lang);
    }
}

fn trouble_line(out: &mut Vec<String>, trouble: &Trouble, me: &str, lang: Lang) {
    if trouble.hindered_by.is_some() {
        let what = sentences::without_commands(lang, trouble);
        let advice = sentences::hindered(lang);
        return out.push(format!("  - {}{}{advice}", one_line(&what), if lang == Lang::Zh { "；" } else { "; " }));
    }
    let text = sentences::text(lang, trouble);
    out.push(format!("  - {}", one_line(&text)));
    let commands = sentences::commands(lang, trouble, me);
    out.extend(commands.iter().filter(|c| !text.contains(*c)).map(|c| format!("      {}", one_line(c))));
}

/// One running step as a line.
pub(crate) fn step_line(s: &StepReport, node: &str) -> String {
    let percent = (s.done_bytes.min(s.total_bytes) * 100).checked_div(s.total_bytes);
    let mut part = match percent {
        Some(percent) => format!("{percent:>3} %  {}/{}", bytes(s.done_bytes), bytes(s.total_bytes)),
        None => bytes(s.done_bytes),
    };
    if s.waiting_bytes > 0 {
        part = format!("{part}  {}", local(&format!("then {} more", bytes(s.waiting_bytes))));
    }
    let pace = match s.seconds_left {
        _ if s.still_seconds > STALLED_S => format!("no byte moved for {}", duration(s.still_seconds as f64)),
        Some(left) => format!("{}/s  {} left", bytes(s.bytes_per_second), duration(left as f64)),
        None => format!("{}/s", bytes(s.bytes_per_second)),
    };
    format!("{} {} {}  {part}  {}", left(&local(&s.kind), 8), left(node, 12), local(&s.label), local(&pace))
}

fn cluster_lines(out: &mut Vec<String>, zone: &Zone, status: &NodeStatus) {
    let name = |id: &zoneward_sectors::ids::NodeId| zone.state().label(*id);
    out.push(match &status.leader {
        Some(l) => format!("leader {}", name(l)),
        None => "leader: none is heard".into(),
    });
    for (id, n) in node::known(zone, Some(status)) {
        out.push(format!("  {}", node::line(id, &n, zone.node(), local)));
    }
    out.push(format!("  zone fingerprint: {}", zone_fingerprint(zone.owner().sign_public())));
    let steps: Vec<_> = status.reports.values().flat_map(|r| r.steps.iter().map(|s| (r.node, s))).collect();
    if !steps.is_empty() {
        out.push("running:".into());
        for (id, s) in &steps {
            out.push(format!("  {}", step_line(s, &name(id))));
        }
    }
}

/// The backups that daemons are making.
fn backup_lines(state: &State, served: Option<&NodeStatus>) -> Vec<String> {
    if served.is_none() {
        return Vec::new();
    }
    let line = |c: &Checkpoint| {
        let done = c.tasks.iter().filter(|t| t.state != TaskState::Running).count();
        format!("{}: {done} of {} sources done", zoneward_ops::backups::being_made(state, c), c.tasks.len())
    };
    state.running_all().into_iter().map(line).collect()
}

/// How the zone is, as lines for a person. With `all` every cause and trouble is named.
fn lines(zone: &Zone, served: Option<&NodeStatus>, look: &StatusLook, lang: Lang, all: bool) -> Vec<String> {
    let state = zone.state();
    let levels = &look.levels;
    let mut out = Vec::new();
    let me = device_name(state, zone.node());
    brief_lines(&mut out, look, &me, lang, all);
    out.push(sentences::details(lang).to_owned());
    let name = state.zone.as_ref().map_or_else(String::new, |z| format!("zone {}  {}", z.name, z.id));
    out.push(name);
    out.push(format!("home {}", zone.home.dir().display()));
    // The levels would advise a removed device to go on without the others.
    let explains = all && !look.troubles.iter().any(|t| matches!(t.kind, TroubleKind::DeviceRemoved { .. }));
    for (ladder, level) in
        [(LevelKind::Reliability, &levels.reliability), (LevelKind::Availability, &levels.availability)]
    {
        out.extend(words::lines(lang, ladder, level).into_iter().take(if explains { usize::MAX } else { 1 }));
    }
    out.extend(look.store.iter().flat_map(|store| store.lines(lang, &me)));
    if let Some(s) = served {
        cluster_lines(&mut out, zone, s);
    }
    out.extend(backup_lines(state, served));
    match state.newest() {
        Some(c) => out.push(format!(
            "last checkpoint {} ({:.8}), {} ago",
            c.seq,
            c.id.to_string(),
            duration(now_ms().saturating_sub(c.content_ms()) as f64 / 1000.0)
        )),
        None => out.push("last checkpoint: none".into()),
    }
    if let Some(code) = head_code(state) {
        out.push(format!("head {code}  (write it down: with it, recover --head refuses an older state)"));
    }
    if zoneward_backup::heads::settings::are_on_no_target(zone) {
        out.push("the newest settings are on no target yet: a daemon or the next backup brings them there".into());
    }
    if let Some(status) = served {
        for (name, stands) in zoneward_ops::schedules::stands(state, Some(&status.reports)) {
            out.push(format!("schedule {name}: {}", schedule::text(&stands)));
        }
    }
    let (copies, stored) = stored(state);
    out.push(format!(
        "{}, {}; {} in {} on {}",
        plural(state.sources.len() as u64, "source", "sources"),
        plural(state.history().len() as u64, "backup", "backups"),
        bytes(stored),
        plural(copies, "backup sector", "backup sectors"),
        plural(state.targets.len() as u64, "target", "targets")
    ));
    out.extend(zoneward_ops::retention::former::lines(state));
    out.extend(look.room.iter().cloned());
    out.extend(zone.borrowed_lines());
    out.extend(alone::older_keys(zone));
    if state.targets.len() > 1 {
        let absent = zone.absent();
        out.extend(state.targets.values().flat_map(|t| alone::lines(state, t, absent.contains(&t.id))));
    }
    let write_only = state.sources.values().filter(|s| s.write_only).count() as u64;
    let keyless = state.keyless().len() as u64;
    if write_only + keyless > 0 {
        let waiting = with_keys(state).collect::<BTreeSet<_>>().len() as u64;
        out.push(format!(
            "{}; only the owner's key opens {}{}",
            plural(write_only, "write-only source", "write-only sources"),
            plural(keyless, "sector", "sectors"),
            if state.copies.values().any(|c| state.awaits_id(c)) {
                format!(
                    ", and {} more when a daemon or zoneward source forget-keys has read their copies",
                    count(waiting)
                )
            } else if waiting > 0 {
                format!(", and {} more when their copies are made", count(waiting))
            } else {
                String::new()
            }
        ));
    }
    match all_read(state) {
        Some(t) => out.push(format!("every stored byte was last read and found whole on {}", local_time(t))),
        None => out.push("not every stored byte has been read back yet: zoneward check --read-data".into()),
    }
    out.extend(look.continuous.iter().flat_map(CoverageView::lines));
    out.extend(zoneward_ops::workloads::proof_lines(state));
    out.extend(zoneward_ops::mirrors::status_lines(state, &mirror::hearing(served)));
    out.push(theft_line(is_encrypted(zone.home.dir()), &zone.home));
    if all {
        out.extend(cache_lines(CacheUsage::of(&zone.home)));
        trouble_lines(&mut out, look, &me, lang);
    }
    out.iter().map(|line| local(line).into_owned()).collect()
}

fn cache_lines(usage: CacheUsage) -> Vec<String> {
    let mut lines = vec![format!(
        "the home's caches take {} of a budget of {}, which leaves {} of the disk to other programs",
        bytes(usage.used_bytes),
        bytes(usage.budget_bytes),
        bytes(usage.reserve_bytes)
    )];
    if usage.used_bytes > usage.budget_bytes {
        lines.push(
            "beyond the budget, the home keeps only what backups need and what no target can give back now".into(),
        );
    }
    lines
}

/// Says what a thief gets from the disk with the zone's keys.
fn theft_line(is_encrypted: Option<bool>, home: &Home) -> String {
    let is_sealed = at_rest::is_sealed(home);
    match is_encrypted {
        _ if is_sealed && home.recovery_kit().exists() => "the zone's keys are sealed to this machine, but the recovery kit in the home opens all backups",
        _ if is_sealed && zoneward_zone::home::files::STORE.path(home.dir()).exists() => "the zone's keys are sealed to this machine, but its disk alone gives away names of files and the keys of the store",
        _ if is_sealed => "the zone's keys are sealed to this machine: its disk alone shows names of files, and opens no backup without the passphrase. The whole machine opens all",
        Some(true) => "the zone's keys lie on an encrypted disk: a thief needs its key too",
        Some(false) => "the zone's keys lie on a disk without encryption: whoever takes it can read all backups that are not write-only",
        None => "the zone's keys lie on a disk whose encryption is unknown: without any, whoever takes it can read the backups",
    }
    .into()
}

/// Stored copies and their bytes.
fn stored(state: &State) -> (u64, u64) {
    state.copies.values().filter(|c| c.is_stored()).fold((0, 0), |(n, b), c| (n + 1, b + c.stored_len))
}

fn json(
    zone: &Zone,
    served: Option<&NodeStatus>,
    StatusLook { levels, troubles, brief, continuous, store, .. }: &StatusLook,
) -> serde_json::Value {
    let state = zone.state();
    let last = state.newest().map(|c| {
        let published = c.state == CheckpointState::Published;
        serde_json::json!({"id": c.id, "seq": c.seq, "started": utc_time(c.started_ms), "content": utc_time(c.content_ms()), "published": published})
    });
    let (copies, stored_bytes) = stored(state);
    let z = state.zone.as_ref();
    let mut restores = Vec::new();
    for target in state.targets.values() {
        let sources = alone::RestorableView::all(state, &zoneward_consensus::rotation::alone(state, target));
        restores.push(serde_json::json!({"target": target.name, "sources": sources}));
    }
    let database = |s: &Source| serde_json::json!({"source": show_path(&s.path), "drill": DrillView::of(state, s)});
    serde_json::json!({
        "schema": "zoneward.status/1", "zone": z.map(|z| z.id), "name": z.map(|z| &z.name), "home": zoneward_ops::units::shown(zone.home.dir()),
        "owner_fingerprint": z.map(|z| z.owner_fingerprint), "fingerprint": zone_fingerprint(zone.owner().sign_public()), "nodes": state.nodes.len(), "sources": state.sources.len(),
        "targets": state.targets.len(), "checkpoints": state.history().len(), "last_checkpoint": last,
        "sectors": state.sectors.values().filter(|s| s.is_sealed()).count(), "copies": copies,
        "write_only_sources": state.sources.values().filter(|s| s.write_only).count(), "keyless_sectors": state.keyless().len(),
        "reliability": words::json(LevelKind::Reliability, &levels.reliability),
        "availability": words::json(LevelKind::Availability, &levels.availability), "stored_bytes": stored_bytes, "all_read": all_read(state).map(utc_time), "concerns": ([concerns(troubles), words::holds::changes_under_ruin(state)].concat()),
        "head": head_code(state).map(|c| c.to_string()), "running": state.running_on(zone.node()).next().map(|c| c.seq),
        "running_all": super::backup::running_all(state), "maintenance": super::rollback::maintenance(state),
        "restores": restores, "home_cache": CacheUsage::of(&zone.home),
        "home_encrypted": is_encrypted(zone.home.dir()), "home_sealed": at_rest::is_sealed(&zone.home),
        "databases": state.sources.values().filter(|s| s.is_database()).map(database).collect::<Vec<_>>(),
        "machines": state.sources.values().filter(|s| s.has_images() && s.takes_drills()).map(database).collect::<Vec<_>>(),
        "mirrors": mirror::folders(state, served), "continuous": continuous, "store": store,
        "not_back": brief.not_back.iter().map(|t| &t.key).collect::<Vec<_>>(),
        "to_do": brief.to_do.iter().map(|t| &t.key).collect::<Vec<_>>(),
        "daemon": served, "troubles": troubles.iter().map(TroubleView::from).collect::<Vec<_>>(),
    })
}

/// A pipe gets all lines, since scripts search them.
pub fn status(g: &GlobalArgs, out: Out, all: bool) -> Result<i32, Failure> {
    let zone = open_for(g, ZoneUse::Report)?;
    let served = serving(g).map(|c| c.status()).transpose().map_err(node::client_failed)?;
    let now = look(&zone, served.as_ref(), &Places::load(zone.home.dir()));
    if out.json {
        out.json(&json(&zone, served.as_ref(), &now));
        return Ok(0);
    }
    let lang = Lang::chosen(g.lang);
    let lines = match all || !std::io::stdout().is_terminal() {
        true => lines(&zone, served.as_ref(), &now, lang, true),
        false => glance::lines(&zone, served.as_ref(), &now, lang),
    };
    for l in &lines {
        out.answer(l);
    }
    Ok(0)
}

/// Shows the status live, each second until Ctrl-C. Without a terminal it is printed once.
pub fn top(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let mut screen = std::io::stdout();
    if out.json || !screen.is_terminal() {
        return status(g, out, false);
    }
    let stop = zoneward_ops::interrupt::stop();
    let mut zone = open(g)?;
    let client = serving(g);
    let places = Places::load(zone.home.dir());
    while !stop.load(std::sync::atomic::Ordering::Relaxed) {
        zone.refresh();
        let served = client.as_ref().map(|c| c.status()).transpose().map_err(node::client_failed)?;
        let now = look(&zone, served.as_ref(), &places);
        // Overwrites the screen line by line and clears the rest, so that nothing flickers.
        let mut text = String::from("\x1b[H");
        for line in lines(&zone, served.as_ref(), &now, Lang::chosen(g.lang), false) {
            text.push_str(&line);
            text.push_str("\x1b[K\r\n");
        }
        text.push_str(&format!("\x1b[K\r\n{}   {}\x1b[K\x1b[J", local_time(now_ms()), local("Ctrl-C ends this")));
        if screen.write_all(text.as_bytes()).and_then(|()| screen.flush()).is_err() {
            break;
        }
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    crate::output::put("");
    Ok(0)
}
