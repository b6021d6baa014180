//! One device after another: which device's sources a checkpoint reads, which sources are put off, and what follows.
//! Pure.
//!
//! A checkpoint reads the sources that one device can read. It refuses the others: with `NEXT` if another device will
//! read them right afterwards, with `AWAY` if no device can now. The state remembers nothing else. A source that was
//! put off and not read since is begun as soon as a device can read it, whichever node leads by then.
//!
//! Once checkpoints run side by side ([`crate::parallel`]), only sources of absent devices are put off.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, NodeId, SourceId};

use super::derived::PutOff;
use super::table::Table;
use crate::command::Command;
use crate::model::{
    Checkpoint, CheckpointKind, CheckpointState, Lease, RefusedSource, SectorState, Source, Standing, State, Task,
    TaskState,
};
use crate::parallel;
use crate::planted::{Bug, planted};
use crate::work::Work;

/// A device counts as off after this much silence, ms.
pub const OFF_MS: u64 = crate::levels::SILENT_MS;
/// A device counts as off after this much silence, ms, if it has already stored something for the checkpoint. Without
/// the device, that work would be lost.
pub const OFF_AT_WORK_MS: u64 = 20_000;
/// The same if it is still writing its first sector. With more than [`OFF_MS`], one missed answer is not enough.
const OFF_WRITING_MS: u64 = OFF_MS + 1_000;

/// Whether a device can back up sources now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Able,
    Off,
    NoTarget,
    /// The device cannot be asked from here.
    Unasked,
}

/// Tells how each device is doing, as the asking node sees it.
pub type Seen<'a> = &'a dyn Fn(NodeId) -> Fit;

impl State {
    /// True if a node reports no target that it can use.
    pub fn reaches_none(&self, node: NodeId) -> bool {
        !self.usable_targets().any(|t| t.reached_by.contains(&node))
    }
}

/// Why nobody can read a source now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum How {
    Off,
    NoTarget,
    Unasked,
    Draining,
    Standby,
    Faulty,
    /// No device of the zone can read it, because the one that did has left.
    Nobody,
    /// The device is still making a backup that began earlier.
    Busy,
    RollingBack,
}

impl How {
    /// One word for programs.
    pub fn word(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::NoTarget => "no_target",
            Self::Unasked => "unasked",
            Self::Draining => "draining",
            Self::Standby => "standby",
            Self::Faulty => "faulty",
            Self::Nobody => "nobody",
            Self::Busy => "busy",
            Self::RollingBack => "rollback",
        }
    }

    /// The reason as text, for the device with this name.
    pub fn text(self, device: &str) -> String {
        match self {
            Self::Off => format!("{device} is off"),
            Self::NoTarget => format!("{device} reaches no target"),
            Self::Unasked => format!("{device} was not asked"),
            Self::Draining => format!("{device} takes no new work"),
            Self::Standby => format!("{device} is on standby"),
            Self::Faulty => format!("{device} is marked as faulty"),
            Self::Nobody => "no device of the zone reads it any more".to_owned(),
            Self::Busy => format!("{device} is still making an earlier backup"),
            Self::RollingBack => format!("{device} is being rolled back"),
        }
    }
}

/// The device that a source waits for, and why. `None` if a device can read the source now.
pub fn hindrance(state: &State, source: &Source, seen: Seen<'_>) -> Option<(Option<NodeId>, How)> {
    let mut found = (None, How::Nobody);
    for n in state.nodes.values().filter(|n| state.can_read(n.id, source)) {
        let how = match (n.standing, seen(n.id)) {
            (Standing::Member, Fit::Able) => return None,
            (Standing::Member, Fit::Off) => How::Off,
            (Standing::Member, Fit::NoTarget) => How::NoTarget,
            (Standing::Member, Fit::Unasked) => How::Unasked,
            (Standing::Draining, _) => How::Draining,
            (Standing::Standby, _) => How::Standby,
            (Standing::Faulty, _) => How::Faulty,
            (Standing::Witness, _) => continue,
        };
        if how < found.1 {
            found = (Some(n.id), how);
        }
    }
    Some(found)
}

/// A refusal that names the device for which a source waits.
pub(crate) fn away(state: &State, source: SourceId, seen: Seen<'_>) -> RefusedSource {
    let found = state.sources.get(&source).and_then(|s| hindrance(state, s, seen));
    let (node, how) = found.unwrap_or((None, How::Nobody));
    let name = node.and_then(|id| state.nodes.get(&id)).map_or("", |n| n.name.as_str());
    RefusedSource { source, code: RefusedSource::AWAY, why: how.text(name) }
}

/// Sources grouped by the device that reads them, and sources that no device can read now.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Turns {
    pub turns: Vec<Vec<SourceId>>,
    pub away: Vec<SourceId>,
}

/// Groups sources by device: `first` reads everything that it can, then the next device reads what is left, and so on.
pub fn turns(state: &State, sources: &[SourceId], first: NodeId, seen: Seen<'_>) -> Turns {
    let mut left: Vec<&Source> = sources.iter().filter_map(|id| state.sources.get(id)).collect();
    let able = |id: &NodeId| seen(*id) == Fit::Able;
    let members = state.nodes.values().filter(|n| n.standing == Standing::Member).map(|n| n.id);
    let mut devices: Vec<NodeId> = members.filter(able).collect();
    devices.sort_by_key(|id| *id != first);
    let ids = |of: Vec<&Source>| of.into_iter().map(|s| s.id).collect::<Vec<_>>();
    let mut out = Turns::default();
    for device in devices {
        let (its, others): (Vec<_>, Vec<_>) = left.into_iter().partition(|s| state.can_read(device, s));
        left = others;
        if !its.is_empty() {
            out.turns.push(ids(its));
        }
    }
    // If no device can work, the one that asked keeps its own sources. It continues by itself once a target is there
    // again.
    if out.turns.is_empty() && seen(first) == Fit::NoTarget {
        let (its, others): (Vec<_>, Vec<_>) = left.into_iter().partition(|s| state.can_read(first, s));
        left = others;
        out.turns.extend((!its.is_empty()).then(|| ids(its)));
    }
    out.away = ids(left);
    out
}

/// How to begin a checkpoint whose sources belong to several devices.
#[derive(Debug, PartialEq, Eq)]
pub struct Opening {
    /// The sources to open it with.
    pub sources: Vec<SourceId>,
    /// The sources to refuse as soon as the checkpoint is open.
    pub put_off: Vec<RefusedSource>,
    /// True if no source is left to read. The checkpoint then only remembers the request, and is given up.
    pub idle: bool,
}

impl Opening {
    /// The command that opens the checkpoint.
    pub fn open(&self, checkpoint: CheckpointId, checkpoint_kind: CheckpointKind, allow_empty: bool) -> Command {
        Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources: self.sources.clone(), allow_empty }
    }

    /// The commands to send after opening the checkpoint. It is no error if the zone refuses one: a device that was
    /// thought to be away took the source.
    pub fn commands(self, checkpoint: CheckpointId) -> Vec<Command> {
        let refuse = |refused| Command::RefuseTask { checkpoint, refused };
        let mut out: Vec<Command> = self.put_off.into_iter().map(refuse).collect();
        out.extend(self.idle.then_some(Command::AbandonCheckpoint { checkpoint }));
        out
    }
}

/// Decides which of these sources are put off, so that those of one device are left.
pub fn opening(state: &State, sources: &[SourceId], first: NodeId, seen: Seen<'_>) -> Opening {
    let Turns { turns, away: none } = turns(state, sources, first, seen);
    let idle = turns.is_empty();
    let next = |source| RefusedSource { source, code: RefusedSource::NEXT, why: "its device comes next".to_owned() };
    let mut put_off: Vec<RefusedSource> = turns.into_iter().skip(1).flatten().map(next).collect();
    put_off.extend(none.into_iter().map(|s| away(state, s, seen)));
    Opening { sources: sources.to_vec(), put_off, idle }
}

/// True if other devices may begin this source. The device that asked goes first, so that it can put off the rest
/// before another device takes it.
pub fn is_turn(state: &State, c: &Checkpoint, source: &Source) -> bool {
    let member = state.nodes.get(&c.node).is_some_and(|n| n.standing == Standing::Member);
    let reads = |s: &Source| member && state.can_read(c.node, s);
    reads(source) || !open(c).filter_map(|t| state.sources.get(&t.source)).any(reads)
}

/// Sources that a checkpoint still has to read.
fn open(c: &Checkpoint) -> impl Iterator<Item = &Task> {
    c.tasks
        .iter()
        .filter(|t| c.state == CheckpointState::Running && c.rewrite.is_none() && t.state == TaskState::Running)
}

/// Milliseconds of silence after which a running checkpoint no longer waits for a device.
pub fn patience_ms(state: &State, c: &Checkpoint) -> u64 {
    let sealed = state.sectors.of(c.id).any(|s| s.is_sealed());
    match sealed {
        true => OFF_AT_WORK_MS,
        false if state.leases.values().any(|l| l.packs(c.id) && outlasts_silence(state, l)) => OFF_WRITING_MS,
        false => OFF_MS,
    }
}

/// True if a silent holder keeps this lease: its end would cost an open sector, and no other node could do the work.
pub fn outlasts_silence(state: &State, lease: &Lease) -> bool {
    let sole = |w: &Work| {
        let Work::Pack { checkpoint, source } = w else { return false };
        state.checkpoints.get(checkpoint).is_some_and(|c| open(c).next().is_some())
            && state.sources.get(source).is_some_and(|s| state.readers(s).eq([lease.node]))
    };
    lease.work.iter().all(sole)
        && state.sectors.unsettled().any(|s| s.lease == Some(lease.epoch) && s.state == SectorState::Open)
}

/// The commands that end the waiting of a running checkpoint, if only devices that cannot work are left to continue it.
/// There are none if its waiting holds up nobody.
pub fn let_go(state: &State, c: &Checkpoint, seen: Seen<'_>) -> Vec<Command> {
    if parallel::may_stay_open(state, c) && !planted(Bug::SleeperGivenUp) {
        Vec::new()
    } else {
        without_absent(state, c, seen)
    }
}

/// True if only devices that cannot work are left to continue a running checkpoint.
pub fn is_stalled(state: &State, c: &Checkpoint, seen: Seen<'_>) -> bool {
    !without_absent(state, c, seen).is_empty()
}

fn without_absent(state: &State, c: &Checkpoint, seen: Seen<'_>) -> Vec<Command> {
    let source = |t: &&Task| state.sources.get(&t.source);
    let asleep = |l: &Lease| seen(l.node) == Fit::Off && outlasts_silence(state, l);
    let held =
        |t: &Task| state.lease_of(&Work::Pack { checkpoint: c.id, source: t.source }).is_some_and(|l| !asleep(l));
    // The device that takes a source that was removed refuses it.
    let turn: Vec<&Task> = open(c).filter(|t| source(t).is_none_or(|s| is_turn(state, c, s))).collect();
    let waits = |t: &&Task| {
        // A device that could not read the source leaves it to the others.
        let left = |id| if t.passed.contains_key(&id) { Fit::Off } else { seen(id) };
        source(t).is_some_and(|s| hindrance(state, s, &left).is_some())
    };
    if turn.is_empty() || open(c).any(held) || !turn.iter().all(waits) {
        return Vec::new();
    }
    let ends =
        state.leases.values().filter(|l| l.packs(c.id) && asleep(l)).map(|l| Command::EndLease { epoch: l.epoch });
    ends.chain(give_up(state, c, &turn, seen)).collect()
}

/// Like [`let_go`], for sources that no node in the zone may read any more. Nobody waits for those.
pub fn forsaken(state: &State, c: &Checkpoint) -> Vec<Command> {
    let lost = |t: &&Task| state.sources.get(&t.source).is_some_and(|s| state.readers(s).next().is_none());
    let held = |t: &&Task| state.lease_of(&Work::Pack { checkpoint: c.id, source: t.source }).is_some();
    let of: Vec<&Task> = open(c).filter(lost).filter(|t| !held(t)).collect();
    if of.is_empty() { Vec::new() } else { give_up(state, c, &of, &|_| Fit::Able) }
}

/// Like [`let_go`], for all sources that this device cannot read, if it works on the checkpoint alone.
pub fn let_go_of_others(state: &State, c: &Checkpoint, me: NodeId, seen: Seen<'_>) -> Vec<Command> {
    let others = |t: &&Task| state.sources.get(&t.source).is_some_and(|s| !state.can_read(me, s));
    let of: Vec<&Task> = open(c).filter(others).collect();
    if of.is_empty() { Vec::new() } else { give_up(state, c, &of, seen) }
}

fn give_up(state: &State, c: &Checkpoint, tasks: &[&Task], seen: Seen<'_>) -> Vec<Command> {
    let refuse = |t: &&Task| Command::RefuseTask { checkpoint: c.id, refused: away(state, t.source, seen) };
    let mut out: Vec<Command> = tasks.iter().map(refuse).collect();
    // The checkpoint would hold the same as the one before, and report nothing new.
    let tells = c.tasks.iter().any(|t| t.state == TaskState::Done) || c.refused.iter().any(|r| !r.was_away());
    if !tells && open(c).count() == tasks.len() {
        out.push(Command::AbandonCheckpoint { checkpoint: c.id });
    }
    out
}

/// Sources that were asked for, put off, and not read since, each with the checkpoint that put it off.
pub fn put_off(state: &State) -> BTreeMap<SourceId, (&Checkpoint, u16)> {
    let present = state.known_put_off().into_iter().filter(|(source, _)| state.sources.contains_key(source));
    present.filter_map(|(source, (id, code))| Some((source, (state.checkpoints.get(&id)?, code)))).collect()
}

/// Like [`put_off`], with removed sources. It reads all checkpoints.
pub(crate) fn find_put_off(checkpoints: &Table<CheckpointId, Checkpoint>) -> PutOff {
    let refusals = checkpoints.values().flat_map(|c| &c.refused);
    let sources: BTreeSet<SourceId> = refusals.filter(|r| r.was_away()).map(|r| r.source).collect();
    if sources.is_empty() {
        return PutOff::new();
    }
    let mut all: Vec<&Checkpoint> = checkpoints.values().collect();
    all.sort_by_cached_key(|c| std::cmp::Reverse(c.seq));
    sources.into_iter().filter_map(|id| Some((id, put_off_by(&all, id)?))).collect()
}

/// The checkpoint that put a source off, if the source was not read since. `all` has the newest first.
fn put_off_by(all: &[&Checkpoint], source: SourceId) -> Option<(CheckpointId, u16)> {
    // When the source was last read, according to checkpoints that took it over. The one that read it may have been
    // forgotten.
    let mut read_ms = 0;
    for c in all.iter().copied() {
        let refused = c.refused.iter().find(|r| r.source == source);
        if let Some(r) = refused.filter(|_| c.rewrite.is_none()) {
            return (r.was_away() && read_ms <= c.started_ms).then_some((c.id, r.code));
        }
        match c.tasks.iter().find(|t| t.source == source) {
            Some(t) if t.state == TaskState::Carried || c.rewrite.is_some() => read_ms = read_ms.max(t.as_of_ms),
            // Also if it was given up: somebody stopped it, and does not want it to begin again.
            Some(_) => return None,
            None => {}
        }
    }
    None
}

/// True if a device could now read a source that was put off with `NEXT`; with `returned`, also one that was put off
/// with `AWAY`.
pub fn waits(state: &State, seen: Seen<'_>, returned: bool) -> bool {
    let able = |id: &SourceId| state.sources.get(id).is_some_and(|s| hindrance(state, s, seen).is_none());
    put_off(state).iter().any(|(id, (_, code))| (returned || *code == RefusedSource::NEXT) && able(id))
}

/// A checkpoint to begin for sources that were put off.
#[derive(Debug, PartialEq, Eq)]
pub struct Following {
    pub sources: Vec<SourceId>,
    pub kind: CheckpointKind,
    pub allow_empty: bool,
}

/// The checkpoint that can begin next: the sources of the device that has waited longest and can work.
/// With `returned`, also sources that were put off because their device was away.
pub fn following(state: &State, seen: Seen<'_>, returned: bool) -> Option<Following> {
    let mut off = put_off(state);
    off.retain(|id, _| state.obstacle(*id).is_none());
    if off.is_empty() {
        return None;
    }
    let fits = |(_, (_, code)): &(&SourceId, &(&Checkpoint, u16))| returned || *code == RefusedSource::NEXT;
    let reader = |id: &SourceId| {
        let source = state.sources.get(id)?;
        state.readers(source).find(|n| seen(*n) == Fit::Able)
    };
    let able = off.iter().filter(fits).filter_map(|(id, (c, _))| Some((c.seq, *id, reader(id)?, c.kind)));
    let (_, _, device, kind) = able.min_by_key(|(seq, id, ..)| (*seq, *id))?;
    let same: Vec<SourceId> = off.iter().filter(fits).filter(|(_, (c, _))| c.kind == kind).map(|(id, _)| *id).collect();
    let mut sources = turns(state, &same, device, seen).turns.into_iter().next()?;
    if state.is_parallel() {
        let records = sources.iter().filter_map(|id| state.sources.get(id));
        sources = parallel::groups(state, records, device).into_iter().next()?;
    }
    // An empty source may have been accepted then, but now its disk may just not be mounted.
    let allows = |id: &SourceId| off.get(id).is_some_and(|(c, code)| *code == RefusedSource::NEXT && c.allow_empty);
    let allow_empty = sources.iter().all(allows);
    Some(Following { sources, kind, allow_empty })
}

#[cfg(test)]
pub(crate) mod tests;
