//! `status`: the zone's health, what is running, what is not yet safe, and what to do about it.

mod summary;
mod without;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};

use zoneward_actors::node::running_steps::{STALLED_S, StepReport};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{SafetyRatings, levels};
use zoneward_model::records::{Checkpoint, CheckpointState, Source, State, TaskState};
use zoneward_model::sources::write_only::with_keys;
use zoneward_ops::bucket_store::StoreView;
use zoneward_ops::errors::Failure;
use zoneward_ops::health::issues::safety_rating as level_text;
use zoneward_ops::health::issues::{
    HealthInputs, HealthIssue, HealthIssueArea, HealthIssueKind, LocalObservations, StatusSummary, TroubleView, brief,
    device_name, sentences, troubles,
};
use zoneward_ops::health::observations::seen;
use zoneward_ops::health::status::{NodeStatus, all_read, head_code};
use zoneward_ops::i18n::{self, RatingKind, local};
use zoneward_ops::moments::coverage::CoverageView;
use zoneward_ops::targets::restorable;
use zoneward_ops::text::escape::on_one_line;
use zoneward_ops::text::units::{bytes, count, duration, local_time, plural, show_path, utc_time};
use zoneward_ops::workloads::DrillView;
use zoneward_transport::zone_fingerprint;
use zoneward_zone::Zone;
use zoneward_zone::cache::CacheUsage;
use zoneward_zone::home::StateDir;
use zoneward_zone::keys::at_rest;
use zoneward_zone::locations::{Locations, is_encrypted};
use zoneward_zone::util::clock::now_ms;

pub use self::without::without;
use crate::cli::GlobalArgs;
use crate::columns::left;
use crate::commands::cluster::node;
use crate::commands::daemon;
use crate::commands::{ZoneUse, mirror, open, open_for, schedule};
use crate::output::Out;

/// A snapshot of the zone's health.
pub(crate) struct StatusSnapshot {
    levels: SafetyRatings,
    brief: StatusSummary,
    room: Vec<Text>,
    continuous: Vec<CoverageView>,
    store: Option<StoreView>,
    pub troubles: Vec<HealthIssue>,
}

impl StatusSnapshot {
    /// The safety ratings would advise a removed node to go on without the others.
    fn has_advice(&self, issue: &HealthIssue) -> bool {
        !matches!(issue.kind, HealthIssueKind::Level(_))
            || !self.troubles.iter().any(|t| matches!(t.kind, HealthIssueKind::DeviceRemoved { .. }))
    }
}

pub(crate) fn look(zone: &Zone, served: Option<&NodeStatus>, places: &Locations) -> StatusSnapshot {
    let state = zone.state();
    let now_ms = now_ms();
    let none = BTreeMap::new();
    let seen = seen(zone, served, places, now_ms);
    let levels = levels(state, &seen, now_ms);
    let store = crate::commands::storage::store::view(zone, served, &seen);
    let reports = served.map_or(&none, |s| &s.reports);
    let sight =
        HealthInputs { state, reports, levels: &levels, here: &LocalObservations::of_zone(zone, served), now_ms };
    let troubles = troubles(sight);
    let room = zoneward_ops::retention::space::lines(state, &sight.here.outlooks);
    StatusSnapshot {
        brief: brief(sight, &troubles),
        room,
        continuous: CoverageView::all(zone, served),
        store,
        levels,
        troubles,
    }
}

/// The sentences of `concerns` in JSON. Scripts take an empty list for good news, so newer kinds are not added to it.
fn concerns(issues: &[HealthIssue]) -> Vec<Text> {
    use HealthIssueKind as Kind;
    let is_left_out = |kind: &Kind| {
        matches!(
            kind,
            Kind::Level(_)
                | Kind::BackupLate { .. }
                | Kind::CommandFailed { .. }
                | Kind::ReleaseOlder { .. }
                | Kind::KitUnproved { .. }
                | Kind::KitOutdated { .. }
                | Kind::SourceLate { .. }
                | Kind::BacklogGrows { .. }
                | Kind::RecoveryUnfinished { .. }
                | Kind::RulesWait { .. }
                | Kind::PruneDue { .. }
                | Kind::DatabaseInFolder { .. }
                | Kind::SourceUnfollowed { .. }
                | Kind::MomentsStopped { .. }
                | Kind::MomentsUnsent { .. }
                | Kind::SourceUnfed { .. }
                | Kind::BackupsPushedOut { .. }
                | Kind::SourcePolled { .. }
                | Kind::ChangesMissed { .. }
                | Kind::FilesLate { .. }
                | Kind::DrillNotRun { .. }
                | Kind::NotBack { .. }
                | Kind::TargetMended { .. }
                | Kind::DeletingWaits { .. }
                | Kind::StateLarge { .. }
                | Kind::FileStuck { .. }
                | Kind::PatternsWide { .. }
                | Kind::SourceEmpty { .. }
                | Kind::SourceUnscheduled { .. }
                | Kind::MountUnsaved { .. }
                | Kind::UnrestrictedCopies { .. }
                | Kind::ThirdCopiesAnnounced { .. }
                | Kind::ThirdCopiesLackSpace { .. }
                | Kind::HandoversMany { .. }
                | Kind::TokenExpires { .. }
        ) || matches!(kind.area(), HealthIssueArea::Notices | HealthIssueArea::Store)
    };
    issues.iter().filter(|t| !is_left_out(&t.kind) && !t.is_hold()).map(sentences::text).collect()
}

/// The first lines, as on the console's Home: the worst fact, why, and at most three things to do.
fn brief_lines(out: &mut Vec<Text>, look: &StatusSnapshot, me: &str, all: bool) {
    let StatusSnapshot { brief, troubles, .. } = look;
    out.push(sentences::headline(brief.headline));
    if let Some((why, issue)) = reason(look) {
        out.push(t!("  {}", on_one_line(&why)));
        if let Some(issue) = issue.filter(|issue| all && !brief.to_do.contains(issue) && look.has_advice(issue)) {
            command_lines(out, sentences::commands(issue, me));
        }
    }
    for hold in troubles.iter().filter(|t| t.is_hold() && !brief.to_do.contains(t)) {
        issue_line(out, hold, me);
    }
    out.extend(sentences::pending_item_lines(&brief.not_back, me));
    if !brief.to_do.is_empty() {
        out.push(sentences::to_do());
    }
    for (place, issue) in brief.to_do.iter().enumerate() {
        issue_line(out, issue, me);
        if let (0, Some(effect)) = (place, &brief.effect) {
            let effect = sentences::without_commands(effect);
            out.push(t!("    {}", on_one_line(&sentences::meanwhile(&effect))));
        }
    }
    if brief.more > 0 {
        out.push(t!("  {}", sentences::more(brief.more, all)));
    }
    out.push(Text::default());
}

/// The reason for the headline and its problem, unless the things to do name it.
fn reason(StatusSnapshot { levels, brief, troubles, .. }: &StatusSnapshot) -> Option<(Text, Option<&HealthIssue>)> {
    if brief.begins_with_cause {
        return None;
    }
    match brief.headline.reason(&levels.reliability.reason, &levels.availability.reason) {
        Some(cause) if brief.to_do.iter().any(|t| t.is_finding(cause)) => None,
        Some(cause) => Some((level_text::cause(cause), troubles.iter().find(|t| t.is_finding(cause)))),
        None => {
            brief.alarm.as_ref().filter(|t| !t.is_pending_item()).map(|t| (sentences::without_commands(t), Some(t)))
        }
    }
}

/// The problems that the first lines have not shown.
fn issue_lines(out: &mut Vec<Text>, look: &StatusSnapshot, me: &str) {
    let StatusSnapshot { troubles, brief, .. } = look;
    let headline = reason(look).and_then(|(_, issue)| issue);
    let shown = Vec::from_iter(brief.to_do.iter().chain(&brief.effect).chain(&brief.not_back).chain(headline));
    let rest = Vec::from_iter(troubles.iter().filter(|t| !shown.contains(t) && !t.is_hold() && look.has_advice(t)));
    if troubles.is_empty() {
        out.push(sentences::summary(0));
    } else if !rest.is_empty() {
        out.push(t!("{}:", sentences::summary(rest.len())));
    }
    for t in rest {
        issue_line(out, t, me);
    }
}

fn issue_line(out: &mut Vec<Text>, issue: &HealthIssue, me: &str) {
    if issue.hindered_by.is_some() {
        let what = sentences::without_commands(issue);
        let advice = sentences::hindered();
        return out.push(t!("  - {}; {advice}", on_one_line(&what)));
    }
    let text = sentences::text(issue);
    out.push(t!("  - {}", on_one_line(&text)));
    let commands = sentences::commands(issue, me);
    command_lines(out, commands.into_iter().filter(|command| !text.english().contains(command.english())));
}

/// Leaves out the last commands if they were shown for another problem. Those before a new one stay: it needs them.
fn command_lines(out: &mut Vec<Text>, commands: impl IntoIterator<Item = Text>) {
    let lines = Vec::from_iter(commands.into_iter().map(|command| t!("      {}", on_one_line(&command))));
    let needed = lines.iter().rposition(|line| !out.contains(line)).map_or(0, |last| last + 1);
    out.extend(lines.into_iter().take(needed));
}

pub(crate) fn step_line(s: &StepReport, node: &str) -> Text {
    let percent = (s.done_bytes.min(s.total_bytes) * 100).checked_div(s.total_bytes);
    let mut part = match percent {
        Some(percent) => format!("{percent:>3} %  {}/{}", bytes(s.done_bytes), bytes(s.total_bytes)),
        None => bytes(s.done_bytes),
    };
    if s.waiting_bytes > 0 {
        part = format!("{part}  {}", local(t!("then {} more", bytes(s.waiting_bytes))));
    }
    let pace = match s.seconds_left {
        _ if s.still_seconds > STALLED_S => t!("no progress for {}", duration(s.still_seconds as f64)),
        Some(left) => t!("{}/s  {} left", bytes(s.bytes_per_second), duration(left as f64)),
        None => t!("{}/s", bytes(s.bytes_per_second)),
    };
    t!("{} {} {}  {part}  {}", left(&local(Text::words(&s.kind)), 8), left(node, 12), s.label, pace)
}

fn cluster_lines(out: &mut Vec<Text>, zone: &Zone, status: &NodeStatus) {
    let name = |id: &zoneward_sectors::ids::NodeId| zone.state().label(*id);
    out.push(match &status.leader {
        Some(l) => t!("leader {}", name(l)),
        None => t!("leader: none is reachable"),
    });
    for (id, n) in node::known(zone, Some(status)) {
        out.push(t!("  {}", node::line(id, &n, zone.node(), local)));
    }
    out.push(t!("  zone fingerprint: {}", zone_fingerprint(zone.owner().sign_public())));
    let steps: Vec<_> = status.reports.values().flat_map(|r| r.steps.iter().map(|s| (r.node, s))).collect();
    if !steps.is_empty() {
        out.push("running:".into());
        for (id, s) in &steps {
            out.push(t!("  {}", step_line(s, &name(id))));
        }
    }
}

fn backup_lines(state: &State, served: Option<&NodeStatus>) -> Vec<Text> {
    if served.is_none() {
        return Vec::new();
    }
    let line = |c: &Checkpoint| {
        let done = c.tasks.iter().filter(|t| t.state != TaskState::Running).count();
        t!("{}: {done} of {} sources done", zoneward_ops::backups::being_made(state, c), c.tasks.len())
    };
    state.running_all().into_iter().map(line).collect()
}

/// The zone's health, as lines for a user. With `all` every cause and problem is named.
fn lines(zone: &Zone, served: Option<&NodeStatus>, look: &StatusSnapshot, all: bool) -> Vec<Text> {
    let state = zone.state();
    let levels = &look.levels;
    let mut out = Vec::new();
    let me = device_name(state, zone.node());
    brief_lines(&mut out, look, &me, all);
    out.push(sentences::details());
    let name = state.zone.as_ref().map_or_else(Text::default, |z| t!("zone {}  {}", z.name, z.id));
    out.push(name);
    out.push(t!("state directory {}", zone.home.dir().display()));
    out.push(level_text::title(RatingKind::Reliability, &levels.reliability));
    out.push(level_text::title(RatingKind::Availability, &levels.availability));
    out.extend(look.store.iter().flat_map(|store| store.lines(&me)));
    if let Some(s) = served {
        cluster_lines(&mut out, zone, s);
    }
    out.extend(backup_lines(state, served));
    match state.newest() {
        Some(c) => out.push(t!(
            "last checkpoint {} ({:.8}), {} ago",
            c.seq,
            c.id.to_string(),
            duration(now_ms().saturating_sub(c.content_ms()) as f64 / 1000.0)
        )),
        None => out.push(t!("last checkpoint: none")),
    }
    if let Some(code) = head_code(state) {
        out.push(t!("head record {code}  (write it down: with it, recover --head refuses an older state)"));
    }
    if zoneward_backup::heads::settings::are_on_no_target(zone) {
        out.push(t!(
            "the newest settings are not stored on any target yet: the daemon or the next backup uploads them"
        ));
    }
    if let Some(status) = served {
        for (name, stands) in zoneward_ops::schedules::stands(zone.home.dir(), state, Some(&status.reports)) {
            out.push(t!("schedule {name}: {}", schedule::text(&stands)));
        }
    }
    let (copies, stored) = stored(state);
    out.push(t!(
        "{}, {}; {} in {} on {}",
        plural(state.sources.len() as u64, "source", "sources"),
        plural(state.history().len() as u64, "checkpoint", "checkpoints"),
        bytes(stored),
        plural(copies, "backup sector", "backup sectors"),
        plural(state.targets.len() as u64, "target", "targets")
    ));
    out.extend(zoneward_ops::retention::previous_policy::lines(state));
    out.extend(zoneward_ops::retention::erase::lines(state));
    out.extend(look.room.iter().cloned());
    out.extend(zone.borrowed_lines());
    out.extend(restorable::older_keys(zone));
    if state.targets.len() > 1 {
        let absent = zone.absent();
        out.extend(state.targets.values().flat_map(|t| restorable::lines(state, t, absent.contains(&t.id))));
    }
    let write_only = state.sources.values().filter(|s| s.write_only).count() as u64;
    let keyless = state.keyless().len() as u64;
    if write_only + keyless > 0 {
        let waiting = with_keys(state).collect::<BTreeSet<_>>().len() as u64;
        out.push(t!(
            "{}; only the owner's key can decrypt {}{}",
            plural(write_only, "write-only source", "write-only sources"),
            plural(keyless, "sector", "sectors"),
            if state.copies.values().any(|c| state.awaits_id(c)) {
                t!(", and {} more when a daemon or zoneward source forget-keys has read their copies", count(waiting))
            } else if waiting > 0 {
                t!(", and {} more once their copies are created", count(waiting))
            } else {
                Text::default()
            }
        ));
    }
    match all_read(state) {
        // The damage is among the problems.
        Some(_) if levels.reliability.number >= 6 || state.copies.values().any(|copy| copy.trouble.is_some()) => {}
        Some(t) => out.push(t!("all stored data was last read and verified as intact on {}", local_time(t))),
        None => out.push(t!("not all stored data has been verified yet: zoneward check --read-data")),
    }
    out.extend(look.continuous.iter().flat_map(CoverageView::lines));
    out.extend(zoneward_ops::workloads::proof_lines(state));
    out.extend(zoneward_ops::mirrors::status_lines(state, &mirror::hearing(served)));
    out.push(theft_line(is_encrypted(zone.home.dir()), &zone.home));
    if all {
        out.extend(cache_lines(CacheUsage::of(&zone.home)));
        issue_lines(&mut out, look, &me);
    }
    out
}

fn cache_lines(usage: CacheUsage) -> Vec<Text> {
    let mut lines = vec![t!(
        "the caches in the state directory use {} of a budget of {}, which leaves {} of the disk for other programs",
        bytes(usage.used_bytes),
        bytes(usage.budget_bytes),
        bytes(usage.reserve_bytes)
    )];
    if usage.used_bytes > usage.budget_bytes {
        lines.push(t!("beyond the budget, the state directory keeps only data that backups need or that cannot be \
             fetched from a target now"));
    }
    lines
}

/// Says what a thief gets from the disk with the zone's keys.
fn theft_line(is_encrypted: Option<bool>, home: &StateDir) -> Text {
    let is_sealed = at_rest::is_sealed(home);
    match is_encrypted {
        _ if is_sealed && home.recovery_kit().exists() => {
            "the zone's keys are sealed to this machine, but the recovery kit in the state directory unlocks all \
             backups"
        }
        _ if is_sealed && zoneward_zone::home::files::STORE.path(home.dir()).exists() => {
            "the zone's keys are sealed to this machine, but its disk alone reveals file names and the keys of the \
             store"
        }
        _ if is_sealed => {
            "the zone's keys are sealed to this machine: its disk alone reveals file names, but \
             unlocks no backup without the passphrase. Anyone with the whole machine can read all backups"
        }
        Some(true) => "the zone's keys are stored on an encrypted disk: a thief would also need the disk's key",
        Some(false) => {
            "the zone's keys are stored on an unencrypted disk: anyone who takes it can read all backups \
             that are not write-only"
        }
        None => {
            "the zone's keys are stored on a disk that may not be encrypted: if it is not, anyone who takes it \
             can read the backups"
        }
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
    StatusSnapshot { levels, troubles, brief, continuous, store, .. }: &StatusSnapshot,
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
        let sources = restorable::RestorableView::all(state, &zoneward_model::planning::rotation::alone(state, target));
        restores.push(serde_json::json!({"target": target.name, "sources": sources}));
    }
    let database = |s: &Source| serde_json::json!({"source": show_path(&s.path), "drill": DrillView::of(state, s)});
    serde_json::json!({
        "schema": "zoneward.status/1", "zone": z.map(|z| z.id), "name": z.map(|z| &z.name), "home": zoneward_ops::text::units::shown(zone.home.dir()),
        "owner_fingerprint": z.map(|z| z.owner_fingerprint), "fingerprint": zone_fingerprint(zone.owner().sign_public()), "nodes": state.nodes.len(), "sources": state.sources.len(),
        "targets": state.targets.len(), "checkpoints": state.history().len(), "last_checkpoint": last,
        "sectors": state.sectors.values().filter(|s| s.is_sealed()).count(), "copies": copies,
        "write_only_sources": state.sources.values().filter(|s| s.write_only).count(), "keyless_sectors": state.keyless().len(),
        "reliability": level_text::json(RatingKind::Reliability, &levels.reliability),
        "availability": level_text::json(RatingKind::Availability, &levels.availability), "stored_bytes": stored_bytes, "all_read": all_read(state).map(utc_time), "concerns": ([concerns(troubles), i18n::retention_holds::changes_under_corruption(state)].concat()),
        "head": head_code(state).map(|c| c.to_string()), "running": state.running_on(zone.node()).next().map(|c| c.seq),
        "running_all": crate::commands::backup::running_all(state), "maintenance": crate::commands::reading::rollback::maintenance(state),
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
    let served = daemon::status(g)?;
    let now = look(&zone, served.as_ref(), &Locations::load(zone.home.dir()));
    if out.json {
        out.json(&json(&zone, served.as_ref(), &now));
        return Ok(0);
    }
    let lines = match all || !std::io::stdout().is_terminal() {
        true => lines(&zone, served.as_ref(), &now, true),
        false => summary::lines(&zone, served.as_ref(), &now),
    };
    for l in &lines {
        out.answer(local(l));
    }
    Ok(0)
}

/// Shows the status live, each second until Ctrl-C. Without a terminal it is printed once.
pub fn top(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let mut screen = std::io::stdout();
    if out.json || !screen.is_terminal() {
        return status(g, out, false);
    }
    let stop = zoneward_ops::process::interrupt::stop();
    let mut zone = open(g)?;
    let places = Locations::load(zone.home.dir());
    while !stop.load(std::sync::atomic::Ordering::Relaxed) {
        zone.refresh();
        let served = daemon::status(g)?;
        let now = look(&zone, served.as_ref(), &places);
        // Overwrites the screen line by line and clears the rest, so that nothing flickers.
        let mut text = String::from("\x1b[H");
        for line in lines(&zone, served.as_ref(), &now, false) {
            text.push_str(&local(line));
            text.push_str("\x1b[K\r\n");
        }
        text.push_str(&format!("\x1b[K\r\n{}   {}\x1b[K\x1b[J", local_time(now_ms()), local("Ctrl-C to quit")));
        if screen.write_all(text.as_bytes()).and_then(|()| screen.flush()).is_err() {
            break;
        }
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    crate::output::put("");
    Ok(0)
}
