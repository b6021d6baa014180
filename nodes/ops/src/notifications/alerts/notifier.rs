//! The rounds of a daemon.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::warn;
use zoneward_actors::node::RunningNode;
use zoneward_actors::scan_pace::ScanPace;
use zoneward_actors::services::{ScopeGuard, Service, StopSignal};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::levels;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{again, chain};

use super::clock::{AlertClock, MINUTE_MS};
use super::message::AlertSender;
use super::tracking::{RoundView, judge};
use super::{delivery, report, round};
use crate::health::issues::{HealthInputs, LocalObservations, sleeps, troubles};
use crate::notifications::channels::delivery_state::DeliveryStateError;
use crate::notifications::channels::exchange::{self, NotificationService};

pub(super) const ROUND_MS: u64 = MINUTE_MS;
/// A node that has just started or woken up has not found its network, targets and peers yet.
const SETTLE_MS: u64 = 2 * MINUTE_MS;
/// The shortest round and the shortest time to settle, on the short days of tests.
pub(super) const SHORTEST_MS: (u64, u64) = (250, 2_000);

/// The service that sends notifications.
pub struct Notifier {
    desk: Arc<NotificationService>,
    day_ms: u64,
}

struct Rounds<'a> {
    node: &'a Arc<RunningNode>,
    desk: &'a NotificationService,
    day_ms: u64,
    stop: &'a StopSignal,
    pace: ScanPace,
}

impl Notifier {
    pub fn new(node: &Arc<RunningNode>, day_ms: u64) -> Self {
        let desk = Arc::default();
        exchange::serve(node, &desk);
        Self { desk, day_ms }
    }
}

impl Service for Notifier {
    fn name(&self) -> &'static str {
        "notifier"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        // After a panic, the others must not leave the work to this node.
        let _away = ScopeGuard(|| {
            self.desk.ready.store(false, Ordering::SeqCst);
            self.desk.sending.store(false, Ordering::SeqCst);
        });
        Rounds { node, desk: &self.desk, day_ms: self.day_ms, stop, pace: ScanPace::default() }.run();
        Ok(())
    }
}

impl Rounds<'_> {
    fn clock(&self) -> AlertClock {
        AlertClock { day_ms: self.day_ms, ..AlertClock::at(self.node.cluster.time().now_ms) }
    }

    fn run(&self) {
        let span = |ms, least: u64| Duration::from_millis(self.clock().span(ms).max(least));
        let pause = span(ROUND_MS, SHORTEST_MS.0);
        let settle = span(SETTLE_MS, SHORTEST_MS.1);
        let mut awake = Instant::now();
        let mut last = (Instant::now(), now_ms());
        while !self.stop.is_set() {
            // The monotonic clock stops while the node sleeps.
            if now_ms().abs_diff(last.1 + zoneward_zone::util::log::millis(last.0.elapsed())) > MINUTE_MS {
                awake = Instant::now();
            }
            last = (Instant::now(), now_ms());
            self.desk.ready.store(awake.elapsed() >= settle, Ordering::SeqCst);
            if let Err(error) = self.round().map_err(|e| chain(&e)) {
                // The others must not leave the work to this node.
                self.desk.ready.store(false, Ordering::SeqCst);
                if again("notices", &error).is_some() {
                    warn!(%error, "this node cannot send notices");
                }
            }
            self.stop.pause(pause);
        }
    }

    fn round(&self) -> Result<(), DeliveryStateError> {
        let node = self.node;
        let me = node.id();
        let Some(shelf) = exchange::shelf(node) else { return Ok(()) };
        // Any node that has a channel sends it here.
        if shelf.read()?.channels.iter().next().is_none() {
            return Ok(());
        }
        let reports = node.reports();
        let now_ms = now_ms();
        let heard = exchange::heard(me, &reports);
        let peers = exchange::with(node, &heard)?;
        let book = shelf.read()?;
        if !self.desk.ready.load(Ordering::SeqCst) || book.live().next().is_none() {
            return Ok(());
        }

        let state = node.cluster.view();
        // Channels with a pending change notification or retry wait for this too.
        if !self.pace.is_due(&state) {
            return Ok(());
        }
        let levels = levels(&state, &crate::health::observations::of_node(node, &state, &reports, now_ms), now_ms);
        let here = LocalObservations::of_node(node, crate::health::quotas::of_reports(&state, &reports, now_ms));
        let troubles =
            troubles(HealthInputs { state: &state, reports: &reports, levels: &levels, here: &here, now_ms });
        let ready = peers.iter().filter(|(_, peer)| peer.ready).map(|(id, _)| *id).chain([me]).collect();
        let view = RoundView { state: &state, troubles: &troubles, me, heard: &heard, ready };
        let clock = self.clock();
        let owes = shelf.edit(|book| {
            for (id, report) in heard.iter().filter_map(|id| reports.get_key_value(id)) {
                book.sleepers.put(&id.to_string(), sleeps(report), clock.now_ms);
            }
            judge(book, &view, &clock);
            book.live().any(|(id, _)| delivery::owed(book, id, &view, &clock).is_some())
        })?;
        let reporters = peers.iter().filter(|(_, peer)| peer.ready && peer.reports).map(|(id, _)| *id).chain([me]);
        let reporters = RoundView { ready: reporters.collect(), ..view };
        let owes_report = report::is_any_owed(&book, &reporters, &clock);
        let others: Vec<_> = peers.into_keys().collect();
        let stop = &self.stop.flag;
        if owes {
            let sender = AlertSender::Node { state: &state, me };
            self.send_alone(&others, || round::deliver(&shelf, sender, &view, &clock, stop))?;
        }
        if owes_report {
            // Measuring may take long, so it comes after the alerts, and before the others are kept from sending.
            match node.zone(None) {
                Ok(zone) => {
                    let targets = crate::health::quotas::of_reports(&state, &reports, now_ms);
                    let stats = report::measure(&zone, &targets, now_ms);
                    self.send_alone(&others, || report::deliver(&shelf, &stats, &reporters, &clock, stop))?;
                }
                Err(e) => {
                    let error = chain(&e);
                    if again("report", &error).is_some() {
                        warn!(%error, "this node cannot send notices");
                    }
                }
            }
        }
        if !owes && !owes_report {
            self.pace.found_nothing(&state);
        }
        Ok(())
    }

    /// The flag is raised before the others are asked. Of two nodes that both think it their turn, at least one sees
    /// the other's flag, or what the other has sent.
    fn send_alone(
        &self,
        others: &[NodeId],
        deliver: impl FnOnce() -> Result<Vec<(String, Text)>, DeliveryStateError>,
    ) -> Result<(), DeliveryStateError> {
        self.desk.sending.store(true, Ordering::SeqCst);
        let sent = exchange::with(self.node, others).and_then(|peers| match peers.values().any(|peer| peer.sending) {
            true => Ok(Vec::new()),
            false => deliver(),
        });
        self.desk.sending.store(false, Ordering::SeqCst);
        sent.and_then(|_| exchange::with(self.node, others)).map(drop)
    }
}
