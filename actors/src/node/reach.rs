//! The targets that this node can use, and why it cannot use the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use zoneward_consensus::command::Command;
use zoneward_consensus::terms::Told;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::Target;

use crate::log;
use crate::log::chain;
use crate::node::Node;
use crate::node::engine::chores::PAUSE;
use crate::sync::lock;
use crate::zone::copy_reader::Targets;
use crate::zone::errors::CommandError;
use crate::zone::errors::ZoneError;
use crate::zone::failure_log;
use crate::zone::open_target;

/// How often a target behind a network is asked whether it is there, ms: each question may cost money.
const REMOTE_LOOK_MS: u64 = 60_000;

/// The targets as this node finds them.
#[derive(Default)]
pub(super) struct Reach {
    open: Targets,
    away: BTreeMap<TargetId, String>,
    /// Since when each of those has been away, as far as this start has seen.
    away_since: BTreeMap<TargetId, Instant>,
    /// When the last look at all targets ended.
    looked: Option<Instant>,
    /// When targets behind a network were last asked.
    asked: BTreeMap<TargetId, Instant>,
    /// The room, price and paid time that each target reported.
    told: BTreeMap<TargetId, Told>,
    /// The URL and the credentials that each was opened with.
    opened_as: BTreeMap<TargetId, (String, Option<String>)>,
}

/// The tries at a target that is away. They are spans from the moment of the report, so no two clocks must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tries {
    pub away_for_ms: u64,
    /// Zero: it is tried now.
    pub next_in_ms: u64,
}

impl Reach {
    /// Dates the targets that have gone away since `before`.
    fn date(&mut self, before: &BTreeMap<TargetId, Instant>, now: Instant) {
        self.away_since = self.away.keys().map(|id| (*id, before.get(id).copied().unwrap_or(now))).collect();
    }

    fn tries(&self, now: Instant) -> BTreeMap<TargetId, Tries> {
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let round = self.looked.map_or(now, |at| at + PAUSE);
        let of = |(id, since): (&TargetId, &Instant)| {
            let due = self.asked.get(id).map_or(round, |at| round.max(*at + Duration::from_millis(REMOTE_LOOK_MS)));
            let (away_for, next_in) = (now.saturating_duration_since(*since), due.saturating_duration_since(now));
            (*id, Tries { away_for_ms: ms(away_for), next_in_ms: ms(next_in) })
        };
        self.away_since.iter().map(of).collect()
    }
}

impl Node {
    /// Whether this node can use a target by itself now.
    pub fn reaches(&self, target: TargetId) -> bool {
        lock(&self.reach).open.contains_key(&target)
    }

    /// The targets that this node can use now.
    pub fn reached(&self) -> Targets {
        lock(&self.reach).open.clone()
    }

    /// The targets that it cannot use, and why.
    pub fn away(&self) -> BTreeMap<TargetId, String> {
        lock(&self.reach).away.clone()
    }

    /// For how long each of them has been away, and when it is tried again.
    pub(super) fn tries(&self) -> BTreeMap<TargetId, Tries> {
        lock(&self.reach).tries(Instant::now())
    }

    /// The room, price and paid time that each target reported.
    pub(super) fn target_terms(&self) -> BTreeMap<TargetId, Told> {
        lock(&self.reach).told.clone()
    }

    /// Opens the targets that are new, tries those again that were away, and lets go of those that do not answer.
    pub fn look_at_targets(&self) {
        let Some(parts) = &self.parts else { return };
        let view = self.cluster.view();
        let (known, away, asked, told, opened_as) = {
            let reach = lock(&self.reach);
            (reach.open.clone(), reach.away.clone(), reach.asked.clone(), reach.told.clone(), reach.opened_as.clone())
        };
        let mut next = Reach::default();
        for t in view.targets.values() {
            let now_as = (t.url.clone(), t.credentials.clone());
            // A target whose URL or credentials changed is opened again.
            let same = opened_as.get(&t.id) == Some(&now_as);
            next.opened_as.insert(t.id, now_as);
            let known = known.get(&t.id).filter(|_| same);
            if !t.url.starts_with("file:") {
                let fresh = |at: &&Instant| same && at.elapsed() < Duration::from_millis(REMOTE_LOOK_MS);
                if let Some(at) = asked.get(&t.id).filter(fresh) {
                    next.asked.insert(t.id, *at);
                    known.into_iter().for_each(|x| drop(next.open.insert(t.id, x.clone())));
                    away.get(&t.id).into_iter().for_each(|why| drop(next.away.insert(t.id, why.clone())));
                    told.get(&t.id).into_iter().for_each(|x| drop(next.told.insert(t.id, x.clone())));
                    continue;
                }
                next.asked.insert(t.id, Instant::now());
            }
            let kept = known.filter(|x| x.mend().and_then(|_| x.list_zones()).is_ok());
            match kept.cloned().map_or_else(|| open_target(t, &parts.keys, Some(&parts.home)), Ok) {
                Ok(target) => {
                    if away.contains_key(&t.id) {
                        failure_log::target_back(t.id, &t.name);
                    }
                    next.told.insert(t.id, crate::node::terms::told(&*target));
                    next.open.insert(t.id, target);
                }
                Err(e) => {
                    // A disk that is attached to another device is where it belongs. `search` logs the way to it.
                    let is_elsewhere = self.lender(t.id).is_some() || t.reached_by.iter().any(|n| *n != self.id());
                    if !is_elsewhere || !t.url.starts_with("file:") {
                        failure_log::target_away(t.id, &t.name, &e);
                    }
                    next.away.insert(t.id, chain(&e));
                }
            }
        }
        let (mut reach, now) = (lock(&self.reach), Instant::now());
        next.date(&reach.away_since, now);
        *reach = Reach { looked: Some(now), ..next };
    }

    /// Looks at one target between two rounds, and returns it if it is at hand.
    pub(super) fn look_at(&self, t: &zoneward_consensus::model::Target) -> Option<Arc<dyn Target>> {
        let keys = &self.parts.as_ref()?.keys;
        let known = lock(&self.reach).open.get(&t.id).cloned();
        let kept = || known.filter(|x| x.list_zones().is_ok());
        if !t.url.starts_with("file:") {
            let kept = kept();
            if kept.is_none() {
                // Opening it may take long: that is left to the next round.
                self.doubt(t.id);
            }
            return kept;
        }
        // Opening does not wait for a dead mount. The old handle stays, because it has learnt the limits of its disk.
        let opened = open_target(t, keys, None).map(|new| kept().unwrap_or(new));
        let mut reach = lock(&self.reach);
        match &opened {
            Ok(target) => {
                if reach.away.remove(&t.id).is_some() {
                    failure_log::target_back(t.id, &t.name);
                }
                reach.open.insert(t.id, target.clone());
            }
            Err(e) => {
                reach.open.remove(&t.id);
                reach.away.insert(t.id, chain(e));
            }
        }
        let before = std::mem::take(&mut reach.away_since);
        reach.date(&before, Instant::now());
        opened.ok()
    }

    /// A target did not do what it was asked: the next look, within seconds, sees whether it is there at all.
    pub(crate) fn doubt(&self, target: TargetId) {
        lock(&self.reach).asked.remove(&target);
    }

    /// Reports which targets this node can use, if that has changed.
    pub(crate) fn report_reach(&self) -> Result<(), ZoneError> {
        let (view, open) = (self.cluster.view(), self.reached());
        let me = self.id();
        let differs = view.targets.values().any(|t| t.reached_by.contains(&me) != open.contains_key(&t.id));
        if self.parts.is_none() || !differs {
            return Ok(());
        }
        match self.cluster.propose(&Command::Reach { targets: open.into_keys().collect() }) {
            // The state has moved on, or the node is stopping.
            done @ Err(CommandError::Refused { .. } | CommandError::Stopped(_)) => {
                log::dropped("report which targets are within reach", done);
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
        let away = [disk, server].map(|id| (id, String::new())).into();
        let mut reach = Reach { away, looked: Some(at(239)), asked: [(server, at(210))].into(), ..Reach::default() };
        reach.date(&[(server, start), (TargetId([3; 16]), start)].into(), at(239));
        let seen = |now| reach.tries(at(now)).values().map(|t| (t.away_for_ms, t.next_in_ms)).collect::<Vec<_>>();
        assert_eq!(seen(240), [(1_000, 2_000), (240_000, 30_000)]);
        assert_eq!(seen(300), [(61_000, 0), (300_000, 0)]);
    }
}
