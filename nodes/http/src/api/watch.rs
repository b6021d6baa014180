//! The service that keeps the activity history, and keeps the nodes' reports fresh while somebody uses the console.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::web::Data;
use parking_lot::Mutex;
use zoneward_actors::node::RunningNode;
use zoneward_actors::scan_pace::ScanPace;
use zoneward_actors::services::{Service, StopSignal};
use zoneward_ops::health::activity_log::ActivityEvent;
use zoneward_ops::health::issues::HealthIssueNotes;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::is_being_wiped;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use super::queries::overview::BacklogView;
use super::views::is_up;
use super::{Api, NodeReports, queries};
use crate::api::routes::safety_rating;

const TICK: Duration = Duration::from_secs(1);
/// How often the history is updated, and the rating is checked. A rating counts once it was seen twice.
const LOOK: Duration = Duration::from_secs(30);
/// How long after a page the reports are kept fresh. An open page refreshes within this time.
const VISITED: Duration = Duration::from_secs(90);

/// Times that the watch and the handlers share.
#[derive(Default)]
pub struct WatchTimes {
    visited: Mutex<Option<Instant>>,
    repair_state: Mutex<Option<Instant>>,
}

impl WatchTimes {
    pub fn visit(&self) {
        *self.visited.lock() = Some(Instant::now());
    }

    pub fn is_visited(&self) -> bool {
        self.visited.lock().is_some_and(|at| at.elapsed() < VISITED)
    }

    /// For how long availability has been at 4 or worse, given its rating now.
    pub fn repair_state(&self, availability: u8) -> Duration {
        let mut since = self.repair_state.lock();
        *since = (availability >= 4).then(|| since.unwrap_or_else(Instant::now));
        since.map(|at| at.elapsed()).unwrap_or_default()
    }
}

pub struct ActivityWatch(pub Data<Api>);

impl Service for ActivityWatch {
    fn name(&self) -> &'static str {
        "activity"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let api = &self.0;
        let mut looked = Instant::now();
        let pace = ScanPace::default();
        let mut level = None;
        let mut shown = Default::default();
        let pause = || if api.marks.is_visited() { stop.pause(TICK) } else { stop.nap(node, TICK) };
        while pause() {
            if api.marks.is_visited() {
                let now = (outline(&api.reports_within(Duration::ZERO)), node.places.all());
                if std::mem::replace(&mut shown, now) != shown {
                    api.console_auth.watchers.changed();
                }
            }
            let state = node.cluster.view();
            let is_due = looked.elapsed() >= LOOK && (api.marks.is_visited() || pace.is_due(&state));
            if is_due && node.parts.is_some() && !is_being_wiped(&api.home) {
                level = Some(look(api, &api.reports_within(TICK), level));
                looked = Instant::now();
                pace.found_nothing(&state);
            }
        }
        Ok(())
    }
}

/// The part of the reports that pages must show at once: for each node, whether it is online, and the targets that it
/// misses.
fn outline(reports: &NodeReports) -> Vec<(bool, Vec<TargetId>)> {
    reports.values().map(|r| (is_up(reports, r.node), r.away.keys().copied().collect())).collect()
}

/// Records all that is new, and returns the reliability rating.
fn look(api: &Data<Api>, reports: &NodeReports, level_before: Option<u8>) -> u8 {
    let state = api.node.cluster.view();
    queries::activity::catch_up(api, &state);
    // So a page seldom has to compute them.
    api.levels.forget();
    let levels = safety_rating::of_now(api, &state, reports);
    api.marks.repair_state(levels.availability.number);
    let to = levels.reliability.number;
    let noted = |event: &ActivityEvent| if let ActivityEvent::Level { to, .. } = event { Some(*to) } else { None };
    let from = api.past.read(|lines| lines.iter().rev().find_map(|line| noted(&line.event)));
    // Without a source the rating says nothing about anybody's files.
    if level_before == Some(to) && from != Some(to) && !state.sources.is_empty() {
        api.past.note(ActivityEvent::Level { from, to });
    }
    let waiting = BacklogView::of(&state, reports).bytes;
    dropped("note the backlog", HealthIssueNotes::change(&api.home, |notes| notes.note_backlog(waiting, now_ms())));
    to
}
