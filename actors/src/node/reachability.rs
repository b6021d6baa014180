//! Disks are unplugged and servers go down, so a node must know which targets it can use right now. This file keeps an
//! open handle for each of those, and the error for each other one.
//!
//! A chore probes the targets in rounds: disks in each round, servers each minute, and responsive buckets each hour,
//! because requests cost money. Failed work brings the next probe forward. Each probe has its own thread and does not
//! hold the lock while it waits, so a target that hangs blocks nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::health::quotas::ReportedTerms;
use zoneward_model::planning::plan::TargetCapacities;
use zoneward_model::records::{self, State};
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{Target, TargetError};
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::failure_log;
use zoneward_zone::util::log::{self, chain};
use zoneward_zone::{ZoneParts, open_target};

use crate::node::RunningNode;
use crate::services::chores::PAUSE;

/// How often a remote target is probed, ms.
const REMOTE_LOOK_MS: u64 = 60_000;
/// The same for a responsive bucket: each request costs money. Failed work brings the next probe forward.
const BUCKET_LOOK: Duration = Duration::from_secs(3600);
/// A round waits this long for its probes. A slower one goes on in the background.
const ROUND_WAIT: Duration = Duration::from_secs(2);
/// The same for the first probe of a target, before which it would count as unreachable.
const FIRST_WAIT: Duration = Duration::from_secs(40);

/// The targets as this node finds them.
#[derive(Default)]
pub(super) struct TargetReach {
    open: Targets,
    away: BTreeMap<TargetId, Text>,
    /// Since when each of those has been unreachable, as seen since this start.
    away_since: BTreeMap<TargetId, Instant>,
    /// Those of them that hang.
    silent: BTreeSet<TargetId>,
    /// When the last round ended.
    looked: Option<Instant>,
    /// The probe of each target that is under way.
    looking: BTreeMap<TargetId, JoinHandle<()>>,
    /// When remote targets were last probed.
    asked: BTreeMap<TargetId, Instant>,
    /// The space, price and paid time that each target reported.
    told: BTreeMap<TargetId, ReportedTerms>,
    /// The URL and the credentials that each was opened with.
    opened_as: BTreeMap<TargetId, (String, Option<String>)>,
}

/// The retries of an unreachable target. Times are relative to the report, so clocks need not agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRetries {
    pub away_for_ms: u64,
    /// Zero: it is tried now.
    pub next_in_ms: u64,
}

impl TargetReach {
    /// Forgets the targets that left the zone, and the finished probes.
    fn tidy(&mut self, state: &State) {
        let is_known = |id: &TargetId| state.targets.contains_key(id);
        self.open.retain(|id, _| is_known(id));
        self.away.retain(|id, _| is_known(id));
        self.away_since.retain(|id, _| is_known(id));
        self.silent.retain(is_known);
        self.asked.retain(|id, _| is_known(id));
        self.told.retain(|id, _| is_known(id));
        self.opened_as.retain(|id, _| is_known(id));
        self.looking.retain(|_, look| !look.is_finished());
    }

    /// True if the target has the URL and the credentials of its last probe.
    fn is_same(&self, t: &records::TargetRecord) -> bool {
        self.opened_as.get(&t.id).is_some_and(|(url, credentials)| *url == t.url && *credentials == t.credentials)
    }

    fn is_due(&self, t: &records::TargetRecord, now: Instant) -> bool {
        let is_paid = t.url.starts_with("s3") && self.open.contains_key(&t.id);
        let every = if is_paid { BUCKET_LOOK } else { Duration::from_millis(REMOTE_LOOK_MS) };
        let is_fresh = self.asked.get(&t.id).is_some_and(|at| now.saturating_duration_since(*at) < every);
        let needs_probe = !is_fresh || !self.is_same(t);
        needs_probe && !self.looking.contains_key(&t.id)
    }

    fn found(&mut self, t: &records::TargetRecord, target: Arc<dyn Target>) {
        if self.away.remove(&t.id).is_some() {
            failure_log::target_back(t.id, &t.name);
        }
        self.away_since.remove(&t.id);
        self.silent.remove(&t.id);
        self.open.insert(t.id, target);
    }

    fn missed(&mut self, target: TargetId, e: &ZoneError) {
        self.open.remove(&target);
        self.told.remove(&target);
        self.away.insert(target, chain(e));
        self.away_since.entry(target).or_insert_with(Instant::now);
        if is_silence(e) {
            self.silent.insert(target);
        } else {
            self.silent.remove(&target);
        }
    }

    fn tries(&self, now: Instant) -> BTreeMap<TargetId, TargetRetries> {
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let next_round = match self.looked {
            Some(at) => at + PAUSE,
            None => now,
        };
        let of = |(id, since): (&TargetId, &Instant)| {
            let due = match self.asked.get(id) {
                Some(at) => next_round.max(*at + Duration::from_millis(REMOTE_LOOK_MS)),
                None => next_round,
            };
            let away_for = now.saturating_duration_since(*since);
            let next_in = due.saturating_duration_since(now);
            (*id, TargetRetries { away_for_ms: ms(away_for), next_in_ms: ms(next_in) })
        };
        self.away_since.iter().map(of).collect()
    }
}

fn is_silence(e: &ZoneError) -> bool {
    matches!(e, ZoneError::Target(TargetError::Unreachable { .. }))
}

/// Probes one target, and records the result. `known` is its handle so far. `is_elsewhere`: it is a disk of another
/// node, so its absence here is not logged.
fn look(
    reach: &Mutex<TargetReach>,
    parts: &ZoneParts,
    t: &records::TargetRecord,
    known: Option<Arc<dyn Target>>,
    is_elsewhere: bool,
) {
    match keep_or_open(parts, t, known) {
        Ok(target) => {
            let told = crate::node::quotas::told(&*target);
            let mut reach = reach.lock();
            reach.told.insert(t.id, told);
            reach.found(t, target);
        }
        Err(e) => {
            if !is_elsewhere {
                failure_log::target_away(t.id, &t.name, &e);
            }
            reach.lock().missed(t.id, &e);
        }
    }
}

/// The `known` handle if the target still answers on it, and otherwise a new one.
fn keep_or_open(
    parts: &ZoneParts,
    t: &records::TargetRecord,
    known: Option<Arc<dyn Target>>,
) -> Result<Arc<dyn Target>, ZoneError> {
    if let Some(handle) = known {
        let answer = handle.upkeep().repair().and_then(|_| handle.list_zones()).map_err(ZoneError::from);
        match answer {
            Ok(_) => return Ok(handle),
            // Opening a share that hangs would only take as long again.
            Err(e) if t.is_disk() && is_silence(&e) => return Err(e),
            Err(_) => {}
        }
    }
    open_target(t, &parts.keys, Some(&parts.home))
}

impl RunningNode {
    /// Whether this node can use a target directly now.
    pub fn reaches(&self, target: TargetId) -> bool {
        self.reach.lock().open.contains_key(&target)
    }

    /// The targets that this node can use now.
    pub fn reached(&self) -> Targets {
        self.reach.lock().open.clone()
    }

    /// The targets that it cannot use, and why.
    pub fn away(&self) -> BTreeMap<TargetId, Text> {
        self.reach.lock().away.clone()
    }

    /// How long each of them has been unreachable, and when it is retried.
    pub(super) fn tries(&self) -> BTreeMap<TargetId, TargetRetries> {
        self.reach.lock().tries(Instant::now())
    }

    /// The space, price and paid time that each target reported.
    pub(super) fn target_terms(&self) -> BTreeMap<TargetId, ReportedTerms> {
        self.reach.lock().told.clone()
    }

    /// The limits of targets for this node's plan. A target is absent if no reachable node reads it.
    pub(crate) fn takes(&self, state: &State) -> TargetCapacities {
        let mut takes = self.memory.refused.narrow(state, TargetCapacities::default());
        let is_read = |t: &records::TargetRecord| {
            self.reaches(t.id) || t.reached_by.iter().any(|id| *id != self.id() && self.is_reachable(*id))
        };
        takes.absent = Some(state.targets.values().filter(|t| !is_read(t)).map(|t| t.id).collect());
        takes.free = self.reach.lock().told.iter().filter_map(|(id, told)| Some((*id, told.free_bytes?))).collect();
        takes
    }

    /// Opens new targets, retries unreachable ones, and closes those that do not respond. Each probe has its own
    /// thread, so a target that hangs blocks neither the others nor shutdown.
    pub fn look_at_targets(&self) {
        let Some(parts) = &self.parts else { return };
        let view = self.cluster.view();
        let begun = Instant::now();
        let mut wait = ROUND_WAIT;
        let (ending, ended) = crossbeam_channel::bounded::<()>(0);
        self.reach.lock().tidy(&view);
        for t in view.targets.values() {
            // `search` logs the route to another node's disk.
            let is_elsewhere =
                t.is_disk() && (self.lender(t.id).is_some() || t.reached_by.iter().any(|n| *n != self.id()));
            let mut reach = self.reach.lock();
            if !reach.is_due(t, begun) {
                continue;
            }
            // A target whose URL or credentials changed is opened again.
            let known = if reach.is_same(t) { reach.open.get(&t.id).cloned() } else { None };
            if reach.opened_as.insert(t.id, (t.url.clone(), t.credentials.clone())).is_none() {
                wait = FIRST_WAIT;
            }
            if t.is_disk() {
                reach.asked.remove(&t.id);
            } else {
                reach.asked.insert(t.id, begun);
            }
            let shared = self.reach.clone();
            let parts = parts.clone();
            let target = t.clone();
            let ending = ending.clone();
            let thread = std::thread::Builder::new().name("look".into()).spawn(move || {
                look(&shared, &parts, &target, known, is_elsewhere);
                drop(ending);
            });
            match thread {
                Ok(thread) => {
                    reach.looking.insert(t.id, thread);
                }
                Err(e) => log::dropped::<(), _>("probe a target", Err(e)),
            }
        }
        drop(ending);
        let runs = || ended.recv_timeout(Duration::from_millis(100)).is_err_and(|e| e.is_timeout());
        while !self.stopping() && begun.elapsed() < wait && runs() {}
        self.reach.lock().looked = Some(Instant::now());
    }

    /// Probes one target between two rounds, and returns it if it is available.
    pub(crate) fn look_at(&self, t: &records::TargetRecord) -> Option<Arc<dyn Target>> {
        let keys = &self.parts.as_ref()?.keys;
        let known = self.reach.lock().open.get(&t.id).cloned();
        let kept = || known.filter(|x| x.list_zones().is_ok());
        if !t.is_disk() {
            let kept = kept();
            if kept.is_none() {
                // Opening it may take long: that is left to the next round.
                self.doubt(t.id);
            }
            return kept;
        }
        if self.reach.lock().silent.contains(&t.id) {
            return None;
        }
        // Opening does not wait for a dead mount. The old handle stays, because it has learnt the limits of its disk.
        let opened = open_target(t, keys, None).map(|new| kept().unwrap_or(new));
        match &opened {
            Ok(target) => self.reach.lock().found(t, target.clone()),
            Err(e) => self.reach.lock().missed(t.id, e),
        }
        opened.ok()
    }

    /// Notes that work on a target has failed. The next round, within seconds, probes whether it is there at all.
    pub(crate) fn doubt(&self, target: TargetId) {
        self.reach.lock().asked.remove(&target);
    }

    /// Reports which targets this node can use, if that has changed.
    pub(crate) fn report_reach(&self) -> Result<(), ZoneError> {
        let view = self.cluster.view();
        let open = self.reached();
        let me = self.id();
        let differs = view.targets.values().any(|t| t.reached_by.contains(&me) != open.contains_key(&t.id));
        if self.parts.is_none() || !differs || self.cluster.is_apart() {
            return Ok(());
        }
        match self.cluster.propose(&Command::Reach { targets: open.into_keys().collect() }) {
            // The state has moved on, or the node is stopping.
            done @ Err(CommandError::Refused { .. } | CommandError::Stopped(_)) => {
                log::dropped("report which targets are reachable", done);
                Ok(())
            }
            done => Ok(done.map(drop)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_tried_in_the_next_round_and_a_server_a_minute_after_its_last_try() {
        let (start, disk, server) = (Instant::now(), TargetId([1; 16]), TargetId([2; 16]));
        let at = |seconds| start + Duration::from_secs(seconds);
        let away = [disk, server].map(|id| (id, Text::default())).into();
        let (away_since, asked) = ([(server, start), (disk, at(239))].into(), [(server, at(210))].into());
        let reach = TargetReach { away, away_since, looked: Some(at(239)), asked, ..TargetReach::default() };
        let seen = |now| reach.tries(at(now)).values().map(|t| (t.away_for_ms, t.next_in_ms)).collect::<Vec<_>>();
        assert_eq!(seen(240), [(1_000, 2_000), (240_000, 30_000)]);
        assert_eq!(seen(300), [(61_000, 0), (300_000, 0)]);
    }
}
