//! `backup` beside a daemon. The devices read their sources after the command was typed: one after another here, or all
//! at once ([`super::parallel`]). The command waits for all work that is possible now, and names the devices that are
//! away.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use zoneward_actors::node::engine::turns::{fit_of, separation};
use zoneward_actors::work::checkpoint::BackupRequest;
use zoneward_actors::work::foreground::lost_sectors;
use zoneward_actors::zone::Zone;
use zoneward_actors::zone::errors::ZoneError;
use zoneward_consensus::RefusalCode;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, CheckpointState, RefusedSource, State, TaskState};
use zoneward_consensus::turns::{self, Fit, How, OFF_MS, hindrance};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::status::Status;
use zoneward_ops::units::show_path;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};

use super::parallel::{self, Begun};
use super::watch::{BackupWatch, PATIENCE};
use super::{Made, being_made};
use crate::cli::Global;
use crate::output::Out;
use crate::summary::{Summary, Waiting};

/// Backs up what was asked for. `named`: the sources were named one by one.
pub fn backup(
    g: &Global,
    out: Out,
    zone: &mut Zone,
    request: &BackupRequest,
    named: bool,
    missing: Vec<Failure>,
) -> Result<Made, Failure> {
    if request.allow_older_home {
        return Err(Failure::new(table::OLDER_HOME, "a daemon serves this home")
            .help("stop it, run this command, then start it again: zoneward up"));
    }
    let (started, mut stay) = (Instant::now(), BackupWatch::begin(g)?);
    let in_turns = match begin(out, &mut stay, zone, request)? {
        Some(first) => follow(&mut stay, zone, request, first)?,
        None => InTurns::Switched(Begun::new()),
    };
    let followed = match in_turns {
        InTurns::Ended(followed) => followed,
        InTurns::Switched(begun) => parallel::follow(out, &mut stay, zone, request, named, begun)?,
    };
    let checkpoints = followed.checkpoints(zone.state());
    let Followed { took, mut waits, waiting } = followed;
    if waits.is_empty() && !checkpoints.is_empty() {
        waits = stay.attend(zone, &checkpoints)?;
    }
    drop(stay);
    let state = zone.state();
    waits.extend(lost_sectors(state));
    // A waiting source makes the backup incomplete only if it was named, or belongs to this device.
    let asked = |w: &&Waiting| named || w.device == Some(zone.node());
    waits.extend(waiting.iter().filter(asked).map(Waiting::text));
    let mut summary = Summary::of_state(state, &checkpoints, &|source, c| took.get(&source) == Some(&c), waits);
    summary.refused.extend(missing);
    summary.waiting = waiting;
    summary.unfinished = request.sources.iter().find_map(|source| state.reading(*source)).map(|c| c.seq);
    let code = summary.tell(out, state, started.elapsed().as_secs_f64());
    Ok(Made { code, checkpoints })
}

/// Refuses a backup that could not begin, before anything is asked of the zone.
pub fn need_majority(g: &Global, zone: &mut Zone) -> Result<(), Failure> {
    if zone.has_workers() { BackupWatch::begin(g).map(drop) } else { Ok(()) }
}

pub fn stopped() -> Failure {
    Failure::new(table::NO_DAEMON, "the daemon has just stopped")
}

/// Waits for a checkpoint that the daemons make, and returns its summary.
pub fn wait_for(g: &Global, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Summary, Failure> {
    let mut waits = BackupWatch::begin(g)?.attend(zone, &[checkpoint])?;
    let state = zone.state();
    waits.extend(lost_sectors(state));
    match state.checkpoints.get(&checkpoint).map(|c| c.state) {
        None => return Err(Failure::new(table::CHECKPOINT_GIVEN_UP, "the checkpoint is gone")),
        Some(CheckpointState::Abandoned) => return Err(given_up()),
        Some(_) => {}
    }
    Ok(Summary::of_state(state, &[checkpoint], &|_, _| true, waits))
}

/// Lets the devices back up at once from now on, if this command would wait for another one. Returns whether they do.
fn separate(zone: &mut Zone, status: &Status, wanted: &[SourceId]) -> Result<bool, Failure> {
    if let Some(command) = separation(zone.state(), &status.reports, wanted, zone.node()) {
        zone.propose(command)?;
    }
    Ok(zone.state().is_parallel())
}

/// Sees to it that another device's rollback does not hold up this one's backup, if all nodes can follow.
pub fn pass_rollbacks(g: &Global, zone: &mut Zone) -> Result<(), Failure> {
    let state = zone.state();
    if zone.has_workers() && !state.is_parallel() && state.in_maintenance().next().is_some() {
        let own: Vec<SourceId> =
            state.sources.values().filter(|s| state.can_read(zone.node(), s)).map(|s| s.id).collect();
        let status = BackupWatch::begin(g)?.look_well(zone)?;
        separate(zone, &status, &own)?;
    }
    Ok(())
}

/// Ends a running checkpoint that only waits for absent devices, so that a prune or a rollback can begin. Where devices
/// back up at once, it is not in the way.
pub fn make_way(g: &Global, zone: &mut Zone) -> Result<(), Failure> {
    if !zone.has_workers() || zone.state().is_parallel() || zone.state().running().is_none() {
        return Ok(());
    }
    let mut stay = BackupWatch::begin(g)?;
    let mut status = stay.look_well(zone)?;
    while !separate(zone, &status, &[])?
        && let Some(c) = zone.state().running()
    {
        let id = c.id;
        // Its last sources may be refused already: then it is closed in a moment.
        let closing = c.tasks.iter().all(|t| t.state != TaskState::Running);
        match holds(&mut stay, zone.state(), &status, c) {
            Holds::Devices(commands) => drop(say_all(zone, commands)?),
            Holds::Nothing if closing || stay.is_away() => stay.pause_beside(zone, &[id])?,
            _ => break,
        }
        status = stay.look(zone)?;
    }
    Ok(())
}

pub(super) fn removed() -> Failure {
    Failure::new(table::CHECKPOINT_GIVEN_UP, "the sources were removed meanwhile")
}

pub(super) fn stuck(seq: u64, left: &[String]) -> Failure {
    Failure::new(table::CHECKPOINT_STUCK, format!("checkpoint {seq} comes first, and waits"))
        .why(left.join("; "))
        .help("this backup has not begun: fix the reason why that checkpoint waits, then run the backup again")
}

pub(super) fn begins_after(state: &State, c: &Checkpoint) -> String {
    format!("{}; this backup begins after it", being_made(state, c))
}

pub(super) fn given_up() -> Failure {
    Failure::new(table::CHECKPOINT_GIVEN_UP, "the checkpoint was given up meanwhile")
}

pub(super) fn seen(state: &State, status: &Status, off_ms: u64) -> impl Fn(NodeId) -> Fit {
    move |id| fit_of(state, &status.reports, id, off_ms)
}

/// Whether a command was refused only because another checkpoint, a packer or the leader was faster. A source that was
/// never stored leaves its checkpoint without a trace, so "unknown" counts too.
fn came_late(e: &ZoneError) -> bool {
    // The refusal "another node holds the lease" arrives as an error of its own.
    matches!(e, ZoneError::LeaseEnded) || matches!(e.refusal(), Some(RefusalCode::State | RefusalCode::Unknown))
}

/// Proposes the commands in order; `false`: the zone has moved past one of them.
pub(super) fn say_all(zone: &mut Zone, commands: Vec<Command>) -> Result<bool, Failure> {
    let mut all = true;
    for command in commands {
        if !all && matches!(command, Command::AbandonCheckpoint { .. }) {
            break;
        }
        match zone.propose(command) {
            Ok(()) => {}
            Err(e) if came_late(&e) => all = false,
            Err(e) => return Err(e.into()),
        }
    }
    Ok(all)
}

/// The reason why a running checkpoint waits.
enum Holds {
    /// It moves, or may soon.
    Nothing,
    /// Devices that are away; these commands end its waiting.
    Devices(Vec<Command>),
    /// Something else, in words.
    Other(Vec<String>),
}

fn holds(stay: &mut BackupWatch, state: &State, status: &Status, c: &Checkpoint) -> Holds {
    let ((left, still), patience) = (stay.watch(state, status, &[c.id]), turns::patience_ms(state, c));
    let commands = turns::let_go(state, c, &seen(state, status, patience));
    match stay.away(c.id, !commands.is_empty()) {
        // A device that has stored something counts as off later. Giving up before that would blame something else.
        None if still > PATIENCE + Duration::from_millis(patience.saturating_sub(OFF_MS)) => Holds::Other(left),
        // A device is asked now and then only. Where much may be lost, one that was not heard once is waited for.
        Some(since) if patience == OFF_MS || since.as_millis() >= u128::from(patience) => Holds::Devices(commands),
        _ => Holds::Nothing,
    }
}

/// Begins a checkpoint of its own. One that is being made may have read a folder before this was typed, so it is waited for.
/// `None`: the devices back up at once.
fn begin(
    out: Out,
    stay: &mut BackupWatch,
    zone: &mut Zone,
    request: &BackupRequest,
) -> Result<Option<CheckpointId>, Failure> {
    if zone.state().is_parallel() {
        return Ok(None);
    }
    let (mut told, mut status) = (None, stay.look_well(zone)?);
    while !separate(zone, &status, &request.sources)? {
        if let Some(id) = zone.state().running().map(|c| c.id) {
            status = stay.look(zone)?;
            let state = zone.state();
            let Some(c) = state.running().filter(|c| c.id == id) else { continue };
            let seq = c.seq;
            if told.replace(id) != Some(id) {
                out.say(begins_after(state, c));
            }
            match holds(stay, state, &status, c) {
                Holds::Nothing => stay.pause_beside(zone, &[id])?,
                Holds::Devices(commands) => drop(say_all(zone, commands)?),
                Holds::Other(left) => return Err(stuck(seq, &left)),
            }
            continue;
        }
        let state = zone.state();
        let sources: Vec<SourceId> =
            request.sources.iter().copied().filter(|id| state.sources.contains_key(id)).collect();
        if sources.is_empty() {
            return Err(removed());
        }
        let opening = turns::opening(state, &sources, zone.node(), &seen(state, &status, OFF_MS));
        let checkpoint = CheckpointId::random();
        if say_all(zone, vec![opening.open(checkpoint, request.kind, request.allow_empty)])? {
            say_all(zone, opening.commands(checkpoint))?;
            return Ok(Some(checkpoint));
        }
        // Somebody else's came first.
        stay.blink(zone)?;
    }
    Ok(None)
}

/// How a backup of one device after another ends.
enum InTurns {
    Ended(Followed),
    /// The zone switched to backing up all at once.
    Switched(Begun),
}

/// The outcome of a backup for each source.
#[derive(Default)]
pub(super) struct Followed {
    /// Which checkpoint read each source, or says why not.
    pub took: BTreeMap<SourceId, CheckpointId>,
    /// The remaining work, in words.
    pub waits: Vec<String>,
    pub waiting: Vec<Waiting>,
}

impl Followed {
    /// The checkpoints, oldest first.
    fn checkpoints(&self, state: &State) -> Vec<CheckpointId> {
        let mut all: Vec<&Checkpoint> = self.took.values().filter_map(|id| state.checkpoints.get(id)).collect();
        all.sort_by_key(|c| c.seq);
        all.dedup_by_key(|c| c.seq);
        all.into_iter().map(|c| c.id).collect()
    }
}

/// The state of one source that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stands {
    /// This checkpoint read it, or says why not.
    Took(CheckpointId),
    Reading,
    /// Its device comes next.
    Next,
    /// Its device is away.
    Away,
    /// No checkpoint mentions it any more.
    Lost,
}

/// How a source stands in the checkpoints from number `first` on, which were all begun after the backup was asked for.
fn stands(state: &State, first: u64, source: SourceId) -> Stands {
    let since = state.checkpoints.values().filter(|c| c.seq >= first && c.rewrite.is_none());
    let mut all: Vec<&Checkpoint> = since.collect();
    all.sort_by_key(|c| c.seq);
    let mut found = Stands::Lost;
    for c in all {
        let refused = c.refused.iter().find(|r| r.source == source).map(|r| r.code);
        let has = refused.is_some() || c.tasks.iter().any(|t| t.source == source && t.state != TaskState::Carried);
        match (refused, c.state) {
            (Some(RefusedSource::NEXT), _) => found = Stands::Next,
            (Some(RefusedSource::AWAY), _) => found = Stands::Away,
            (_, CheckpointState::Running) if has => found = Stands::Reading,
            (_, CheckpointState::Stored | CheckpointState::Published) if has => return Stands::Took(c.id),
            _ => {}
        }
    }
    found
}

/// Stays until each source was read, or only waits for a device that is away.
fn follow(
    stay: &mut BackupWatch,
    zone: &mut Zone,
    request: &BackupRequest,
    first: CheckpointId,
) -> Result<InTurns, Failure> {
    let first = zone.state().checkpoints.get(&first).map(|c| c.seq).ok_or_else(given_up)?;
    loop {
        let status = stay.look(zone)?;
        let state = zone.state();
        let known = request.sources.iter().filter(|id| state.sources.contains_key(id));
        let all: BTreeMap<SourceId, Stands> = known.map(|id| (*id, stands(state, first, *id))).collect();
        let any = |s: Stands| all.values().any(|x| *x == s);
        if any(Stands::Lost) {
            return Err(given_up());
        }
        if state.is_parallel() {
            let begun = all.iter().filter_map(|(source, stands)| match stands {
                Stands::Took(id) => Some((*source, *id)),
                Stands::Reading => Some((*source, state.reading(*source)?.id)),
                _ => None,
            });
            return Ok(InTurns::Switched(begun.collect()));
        }
        if !any(Stands::Reading) && !any(Stands::Next) {
            return Ok(followed(state, &status, &all, Vec::new()));
        }
        let Some(c) = state.running() else {
            // The leader begins what comes next; one of an older release does not.
            let next = turns::following(state, &seen(state, &status, OFF_MS), false);
            match next {
                Some(next) => {
                    let (checkpoint, sources) = (CheckpointId::random(), next.sources);
                    let (checkpoint_kind, allow_empty) = (next.kind, next.allow_empty);
                    say_all(zone, vec![Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty }])?;
                }
                None if stay.watch(state, &status, &[]).1 > PATIENCE => {
                    return Ok(followed(state, &status, &all, Vec::new()));
                }
                None => stay.pause()?,
            }
            continue;
        };
        // A device may have begun before it was put off. Its work counts only once the checkpoint is closed.
        let mut done =
            c.tasks.iter().filter(|t| t.state == TaskState::Done).filter_map(|t| state.sources.get(&t.source));
        let others_wait =
            any(Stands::Next) || done.any(|s| hindrance(state, s, &seen(state, &status, OFF_MS)).is_none());
        match holds(stay, state, &status, c) {
            Holds::Nothing => stay.pause()?,
            // Nobody else waits for it: back again, its device goes on where it was.
            Holds::Devices(_) if !others_wait => return Ok(followed(state, &status, &all, Vec::new())),
            Holds::Devices(commands) => drop(say_all(zone, commands)?),
            Holds::Other(left) => return Ok(followed(state, &status, &all, left)),
        }
    }
}

fn followed(state: &State, status: &Status, all: &BTreeMap<SourceId, Stands>, waits: Vec<String>) -> InTurns {
    let mut out = Followed { waits, ..Followed::default() };
    for (id, s) in all {
        let Some(source) = state.sources.get(id) else { continue };
        match (s, hindrance(state, source, &seen(state, status, OFF_MS))) {
            (Stands::Took(c), _) => drop(out.took.insert(*id, *c)),
            (_, Some((device, how))) => Waiting::add(&mut out.waiting, state, device, how, source),
            // It is back by now, and comes next.
            (Stands::Away, None) => {
                Waiting::add(&mut out.waiting, state, source.nodes.first().copied(), How::Off, source)
            }
            (_, None) if out.waits.is_empty() => {
                out.waits.push(format!("{} is not packed yet", show_path(&source.path)))
            }
            (_, None) => {}
        }
    }
    InTurns::Ended(out)
}
