//! A *remote* source is on a computer without Zoneward, which may be off when its schedule is due. The leader cannot
//! tell. So the node that reads such a source probes the computer every ten minutes while the backup is due, and begins
//! the backup once it responds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_model::records::Source;
use zoneward_sources::kinds::remote::address_of;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use super::{Service, StopSignal, TICK};
use crate::node::RunningNode;
use crate::roles::scheduler::{begin_due, calendar};

/// A source that is due is probed this many times a day: every ten minutes.
const POLLS_A_DAY: u32 = 144;
/// The pause if the computer answered, but another backup began first. A laptop may be open for only a few minutes.
const RETRY: Duration = Duration::from_secs(10);

pub(super) struct RemotePoller;

impl Service for RemotePoller {
    fn name(&self) -> &'static str {
        "knocker"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let mut next_polls = BTreeMap::new();
        while stop.nap(node, TICK) {
            let state = node.cluster.view();
            next_polls.retain(|_, at: &mut Instant| *at > Instant::now());
            for source in state.sources.values().filter(|source| source.is_remote() && source.is_on(node.id())) {
                if next_polls.contains_key(&source.id) || due(node, source).is_none() {
                    continue;
                }
                let polled_at = Instant::now();
                let mut pause = node.awake.day() / POLLS_A_DAY;
                // The backup itself reports a wrong address.
                let may_be_on = address_of(source).is_none_or(|address| address.answers_bootstrap());
                if may_be_on && !begin(node, source) {
                    pause = pause.min(RETRY);
                }
                next_polls.insert(source.id, polled_at + pause);
            }
        }
        Ok(())
    }
}

/// Returns whether the backup began. The state may have changed during the probe, so it must still be due.
fn begin(node: &Arc<RunningNode>, source: &Source) -> bool {
    let Some(due) = due(node, source) else { return false };
    let begun = begin_due(node, due);
    let has_begun = matches!(begun, Ok(true));
    dropped("begin a backup", begun);
    has_begun
}

fn due(node: &RunningNode, source: &Source) -> Option<calendar::DueBackup> {
    let state = node.cluster.view();
    let has_target = state.usable_targets().any(|target| node.reaches(target.id)) || node.borrows(&state, node.id());
    let here = BTreeMap::from([(node.id(), node.load())]);
    let now_ms = node.cluster.time().now_ms;
    if !has_target {
        return None;
    }
    calendar::due_remote(&state, now_ms, &here, source.id)
}
