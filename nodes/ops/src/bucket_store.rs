//! Operations on the zone's own store: S3 buckets on the disks of its nodes.
//!
//! They change the state. The daemons reconcile the engines, and [`settle`] waits for that.

mod buckets;
mod disks;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use zoneward_actors::services::garage::StoreCensus;
use zoneward_actors::services::garage::engine::GarageError;
use zoneward_actors::services::garage::engine::program::{GarageProgram, TESTED};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::{BucketStore, StoreChange};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

pub use self::buckets::{add_bucket, remove_bucket, set_copies, write_key};
pub use self::disks::{DiskChangePlan, DiskRequest, Forecast, NewDisk, free_device};
pub use self::view::{BucketView, DiskView, StoreDiskState, StoreLevel, StoreView};
use crate::errors::{Failure, exit, table};
use crate::health::issues::{HealthIssue, HealthIssueKind, Severity, garage_issue, sentences};
use crate::text::units::count;
use crate::{OpContext, OpOutcome};

/// The interval between two polls of the nodes.
const LOOK: Duration = Duration::from_millis(250);
/// A problem that lasts so long ends a wait. An engine that starts again takes less.
const HINDRANCE: Duration = Duration::from_secs(30);
/// The pause between two lines of progress.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// The link to whoever waits for an operation.
pub struct StoreObserver<'a> {
    pub stop: Arc<AtomicBool>,
    pub say: &'a dyn Fn(Text),
}

impl From<GarageError> for Failure {
    fn from(e: GarageError) -> Self {
        match e {
            GarageError::Zone(e) => e.into(),
            e => Failure::new(table::STORE_FAILED, chain(&e)),
        }
    }
}

fn refused(what: impl Into<Text>) -> Failure {
    Failure::new(table::STORE_REFUSED, what)
}

fn known(state: &State) -> Result<&BucketStore, Failure> {
    state.bucket_store().ok_or_else(no_store)
}

pub fn no_store() -> Failure {
    refused("the zone has no store").help("zoneward store init creates one")
}

fn change(cx: &OpContext, change: StoreChange) -> Result<Arc<State>, Failure> {
    cx.propose(Command::Store { change })
}

/// The problem of this node, if it has no Garage that can be used.
pub fn garage_lack(device: String) -> Option<HealthIssue> {
    GarageProgram::find().err().map(|unfit| garage_issue(device, unfit))
}

/// Fails unless this node can run the store.
fn require_garage() -> Result<(), Failure> {
    let Err(unfit) = GarageProgram::find() else { return Ok(()) };
    let what = match &unfit.found {
        None => t!("the store requires the garage program, version {TESTED}"),
        Some(found) => t!("the store requires garage {TESTED}, but this node has version {found}"),
    };
    Err(garage_issue(String::new(), unfit)
        .commands()
        .into_iter()
        .fold(Failure::new(table::GARAGE_UNFIT, what), Failure::help))
}

/// The end of a wait for the store, with the problem that caused it.
fn not_whole(issue: &HealthIssue, me: &str) -> Failure {
    let is_lost = matches!(issue.kind, HealthIssueKind::StoreObjectsLost { .. });
    let kind = if is_lost { table::STORE_NOT_WHOLE.with_exit(exit::DAMAGE) } else { table::STORE_NOT_WHOLE };
    let failure = Failure::new(kind, "the store is incomplete").why(sentences::text(issue));
    sentences::commands(issue, me).into_iter().take(1).fold(failure, Failure::help)
}

pub fn init(cx: &OpContext, copies: u8) -> Result<OpOutcome<()>, Failure> {
    let state = cx.confirmed_state()?;
    let command = Command::Store { change: StoreChange::Init { copies } };
    if state.bucket_store().is_some() {
        return Err(refused("the zone already has a store").help("zoneward store ls shows it"));
    }
    cx.propose(command)?;
    Ok(OpOutcome::new(()))
}

/// Resets all counts, and waits until each node has checked its copy.
pub fn check(cx: &OpContext, read_data: bool, watch: &StoreObserver) -> Result<OpOutcome<()>, Failure> {
    known(&cx.state())?;
    change(cx, StoreChange::Check { read_data })?;
    settle(cx, watch).map(OpOutcome::new)
}

/// Whether nothing is being moved, made or checked.
fn is_settled(store: &BucketStore, count: &StoreCensus<'_>) -> bool {
    count.is_whole && !store.has_leaving_disks() && has_buckets(store, count)
}

/// Whether each engine that runs has seen the buckets and keys of the state work.
fn has_buckets(store: &BucketStore, count: &StoreCensus<'_>) -> bool {
    !count.running.is_empty() && count.running.values().all(|report| report.ready_turn >= store.turn)
}

/// Waits until each copy is in its place, and checked.
pub fn settle(cx: &OpContext, watch: &StoreObserver) -> Result<(), Failure> {
    wait(cx, watch, is_settled)
}

/// Fails when objects are lost, or when a problem lasts that keeps the store from its goal.
fn wait(
    cx: &OpContext,
    watch: &StoreObserver,
    is_reached: impl Fn(&BucketStore, &StoreCensus<'_>) -> bool,
) -> Result<(), Failure> {
    let mut said = Instant::now();
    let mut unhindered = Instant::now();
    loop {
        let reports = cx.reports().ok_or_else(|| {
            Failure::new(table::NO_DAEMON, "the store is available only while the daemon is running")
                .help("start it: zoneward up")
        })?;
        let state = cx.newest_state();
        let store = known(&state)?;
        let found = StoreCensus::of(&state, &reports, now_ms());
        let me = state.label(cx.me());
        if is_reached(store, &found) {
            return Ok(());
        }
        let troubles = crate::health::issues::of_store(&state, &reports, &found, now_ms());
        let hinders = |t: &&HealthIssue| {
            t.severity > Severity::Info
                && !matches!(
                    t.kind,
                    HealthIssueKind::StoreFull { .. }
                        | HealthIssueKind::BucketUnsaved { .. }
                        | HealthIssueKind::BucketEmptied { .. }
                )
        };
        let repair_state = found.running.values().filter(|report| report.unfetched.is_empty());
        let blocks: u64 = repair_state.map(|report| report.missing_blocks).sum();
        match troubles.iter().find(hinders) {
            Some(t)
                if !found.lost.is_empty() || store.lacks() > 0 || (blocks == 0 && unhindered.elapsed() > HINDRANCE) =>
            {
                return Err(not_whole(t, &me));
            }
            Some(_) => {}
            None => unhindered = Instant::now(),
        }
        if said.elapsed() > SAY_EVERY {
            let checked = found.counted.len();
            let all = store.staying().count();
            (watch.say)(t!("nodes checked: {checked} of {all}; blocks to fetch: {}", count(blocks)));
            said = Instant::now();
        }
        std::thread::sleep(LOOK);
        if watch.stop.load(Ordering::Relaxed) {
            return Err(Failure::new(table::INTERRUPTED, "interrupted")
                .help("the daemons continue in the background; zoneward store ls shows their progress"));
        }
    }
}
