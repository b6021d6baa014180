//! A node has many small periodic jobs, such as asking for reports and probing targets. These *chores* run one after
//! another on one thread, in a round every few seconds.
//!
//! A chore that fails or panics does not stop the round, and runs again in a later one. So each must be safe to repeat.
//! Its last result is kept for `status`.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_zone::Authority;
use zoneward_zone::cache::{self, TrimEffort};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::state::feature_level;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::failure_log;

use crate::calls::{device_records, keyfile, secrets};
use crate::node::RunningNode;
use crate::services::{Service, StopSignal};

pub(crate) const PAUSE: Duration = Duration::from_secs(3);

const SWEEP: &str = "delete old indexes of file names";
/// The pause between two checks of the cache's ledger, ms.
const SWEEP_MS: u64 = 60_000;

const DISKS: &str = "query the health of the disks";
/// The pause between two searches for new disks, ms. Each disk is asked once a day.
const DISKS_MS: u64 = 5 * 60_000;

type ChoreFn = fn(&Arc<RunningNode>) -> Result<(), ZoneError>;

struct PeriodicTask {
    name: &'static str,
    is_due: fn(&RunningNode) -> bool,
    run: ChoreFn,
}

/// One round, in order. The other nodes come first: the zone's time is unknown until they answer, and a target may be
/// slow.
const ROUND: [PeriodicTask; 19] = [
    each_round("receive updates from the other nodes", |node| infallible(node, RunningNode::poll_others)),
    PeriodicTask { name: "raise the feature level", is_due: may_raise_level, run: raise_level },
    each_round("check this node's membership", |node| node.look_for_removal()),
    each_round("measure the machine's load", |node| infallible(node, RunningNode::look_around)),
    each_round("probe the targets", |node| infallible(node, RunningNode::look_at_targets)),
    each_round("report the reachable targets", |node| node.report_reach()),
    each_round("look for the targets of other nodes", |node| infallible(node, RunningNode::look_for_lenders)),
    each_round("receive updates from nodes without a target", |node| infallible(node, RunningNode::poll_borrowers)),
    each_round("close sectors left open by other nodes", |node| infallible(node, RunningNode::close_left_sectors)),
    each_round("determine the locations of targets", |node| infallible(node, RunningNode::look_at_places)),
    PeriodicTask {
        name: "track elapsed time",
        is_due: RunningNode::trusted_time_is_due,
        run: |node| node.report_trusted_time(),
    },
    each_round("maintain the zone secrets", |node| secrets::step(node)),
    each_round("maintain the owner key file", keyfile::step),
    PeriodicTask { name: "write the list of allowed sources", is_due: lacks_list, run: begin_list },
    PeriodicTask { name: "look for changed settings", is_due: device_records::is_look_due, run: device_records::look },
    each_round("exchange node records", |node| device_records::exchange(node)),
    each_round("clean up the spool", |node| node.tidy_spool()),
    PeriodicTask { name: SWEEP, is_due: |node| node.chores.is_due(SWEEP, SWEEP_MS, now_ms()), run: trim_cache },
    PeriodicTask {
        name: DISKS,
        is_due: |node| node.chores.is_due(DISKS, DISKS_MS, now_ms()),
        run: |node| infallible(node, ask_disks),
    },
];

const fn each_round(name: &'static str, run: ChoreFn) -> PeriodicTask {
    PeriodicTask { name, is_due: |_| true, run }
}

fn infallible(node: &RunningNode, run: fn(&RunningNode)) -> Result<(), ZoneError> {
    run(node);
    Ok(())
}

/// True on the leader of a zone below the newest level, once every node that is not marked faulty runs this release.
fn may_raise_level(node: &RunningNode) -> bool {
    let Some(rise) = feature_level::rise(&node.cluster.view()) else { return false };
    node.cluster.leads() && node.cluster.takes_part() && node.cluster.all_speak(rise.level())
}

fn raise_level(node: &Arc<RunningNode>) -> Result<(), ZoneError> {
    // The command names the number of nodes that were asked, so the state is read first.
    if let Some(rise) = feature_level::rise(&node.cluster.view())
        && node.cluster.all_speak(rise.level())
    {
        node.offer(rise)?;
    }
    Ok(())
}

/// True if the state directory has no list of allowed sources yet, and a leader can confirm the state for it.
fn lacks_list(node: &RunningNode) -> bool {
    let Some(parts) = &node.parts else { return false };
    let has_list = parts.consent(&node.cluster.view()).has_list();
    !has_list && node.cluster.metrics().leader.is_some()
}

/// Gives a state directory of the first release its list. The state must be current: sources may have come while it was
/// off.
fn begin_list(node: &Arc<RunningNode>) -> Result<(), ZoneError> {
    let state = node.cluster.linearizable()?;
    if let Some(parts) = &node.parts {
        parts.consent(&state).begin();
    }
    Ok(())
}

/// Trims the cache. Even an idle node needs that: other nodes delete backups and make sources write-only, and other
/// programs fill the disk.
fn trim_cache(node: &Arc<RunningNode>) -> Result<(), ZoneError> {
    if node.parts.is_none() {
        return Ok(());
    }
    // An earlier start may have been killed.
    let is_first = node.chores.is_due(SWEEP, u64::MAX, now_ms());
    cache::trim(&node.zone(None)?, if is_first { TrimEffort::Now } else { TrimEffort::IfDue });
    Ok(())
}

fn ask_disks(node: &RunningNode) {
    node.disks.look(&node.cluster.view(), node.id(), node.parts.as_ref().map(|parts| parts.home.dir()));
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChoreReport {
    pub name: Cow<'static, str>,
    /// When the last run ended, by this node's clock.
    pub last_run_ms: u64,
    /// The error of the last run; `None` if it succeeded.
    pub last_error: Option<Text>,
    /// True if the error is not transient, unlike that of an election.
    pub failing: bool,
}

/// The reports of all chores that have run, in the order of a round.
#[derive(Debug, Default)]
pub struct ChoreBoard(Mutex<Vec<ChoreReport>>);

impl ChoreBoard {
    pub fn report(&self) -> Vec<ChoreReport> {
        self.0.lock().clone()
    }

    /// True unless the chore ran within `pause_ms` of `at_ms`. A clock that was set far back does not hold it up.
    fn is_due(&self, name: &str, pause_ms: u64, at_ms: u64) -> bool {
        !self.0.lock().iter().any(|r| r.name == name && r.last_run_ms.abs_diff(at_ms) < pause_ms)
    }

    fn record(&self, name: &'static str, last_run_ms: u64, error: Option<&ZoneError>) {
        // A refusal means that the state has moved on. The next round sees the new state.
        let failing = error.is_some_and(|e| !failure_log::passes(e) && !e.is_refusal());
        let report = ChoreReport { name: name.into(), last_run_ms, last_error: error.map(failure_log::whole), failing };
        let mut all = self.0.lock();
        match all.iter_mut().find(|r| r.name == name) {
            Some(known) => *known = report,
            None => all.push(report),
        }
    }
}

/// Runs the chores. They have their own thread, because a dead mount may block a call for minutes.
#[derive(Default)]
pub(super) struct PeriodicTasks {
    /// Chores that were begun. After a panic the round goes on with the next one.
    begun: AtomicUsize,
    has_tidied: AtomicBool,
}

impl Service for PeriodicTasks {
    fn name(&self) -> &'static str {
        "chores"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        if !self.has_tidied.swap(true, Ordering::SeqCst) {
            remove_leftovers(node);
        }
        while !stop.is_set() {
            let at = self.begun.fetch_add(1, Ordering::SeqCst) % ROUND.len();
            if let Some(chore) = ROUND.get(at)
                && (chore.is_due)(node)
            {
                let error = (chore.run)(node).err();
                if let Some(e) = &error {
                    failure_log::failed(chore.name, e);
                }
                node.chores.record(chore.name, now_ms(), error.as_ref());
            }
            if at + 1 == ROUND.len() {
                pause(node, stop);
            }
        }
        Ok(())
    }
}

/// Waits for the next round. A new target ends the wait, so that it is opened at once.
fn pause(node: &RunningNode, stop: &StopSignal) {
    let known = node.cluster.view().targets.len();
    let until = Instant::now() + PAUSE;
    while stop.nap(node, Duration::from_millis(50)) {
        if Instant::now() >= until || node.cluster.view().targets.len() != known {
            return;
        }
    }
}

/// Deletes the leftovers of an earlier start. A failure stops nothing: the next start tries again.
fn remove_leftovers(node: &RunningNode) {
    let Some(parts) = &node.parts else { return };
    let view = node.cluster.view();
    if let Err(e) = zoneward_sources::consent::allowed::narrow_older_lines(parts.home.dir(), node.id(), &view) {
        failure_log::failed("write the list of allowed commands", &ZoneError::from(e));
    }
    // Offline backups have pieces that the zone's state does not know yet.
    if !zoneward_zone::state::offline_state::exists(&parts.home) {
        zoneward_backup::copies::keyless::forget_pieces(&parts.home, &view);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zoneward_zone::errors::CommandError;

    #[test]
    fn a_chore_is_failing_only_while_its_last_error_is_a_lasting_one() {
        let board = ChoreBoard::default();
        let refused = CommandError::Refused { code: zoneward_model::RefusalCode::State, text: "late".into() };
        let runs = [
            (1, Some(ZoneError::Sector("the disk is full".into())), true),
            (2, None, false),
            (3, Some(CommandError::NoLeader.into()), false),
            (4, Some(refused.into()), false),
        ];
        for (last_run_ms, error, failing) in runs {
            board.record("tidy", last_run_ms, error.as_ref());
            let last_error = error.map(|e| e.to_string());
            assert_eq!(
                board.report(),
                [ChoreReport { name: "tidy".into(), last_run_ms, last_error: last_error.map(Text::plain), failing }]
            );
        }
    }

    #[test]
    fn an_occasional_chore_is_due_at_first_after_its_pause_and_after_a_clock_jump() {
        let board = ChoreBoard::default();
        board.record("tidy", 1000, None);
        assert!(board.is_due(SWEEP, 100, 1000));
        board.record(SWEEP, 1000, None);
        assert_eq!([1000, 1099, 1100, 5].map(|at_ms| board.is_due(SWEEP, 100, at_ms)), [false, false, true, true]);
    }

    #[test]
    fn each_chore_has_one_report_in_the_order_of_a_round() {
        let (board, names) = (ChoreBoard::default(), ROUND.map(|chore| chore.name));
        for name in names.into_iter().chain(names.into_iter().rev()) {
            board.record(name, 1, None);
        }
        assert_eq!(board.report().into_iter().map(|r| r.name).collect::<Vec<_>>(), names);
    }
}
