//! Keeps the sources that await their restore from being due.
//!
//! After a recovery or the replacement of a node, such a source is missing or half restored, and its backup would be
//! refused. So whatever begins backups by itself decides on a state without them. A manual backup is still tried.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

use zoneward_model::records::State;
use zoneward_restore::recover::pending_items::unrestored_sources;
use zoneward_sectors::ids::NodeId;

use super::calendar::{self, ScheduleStatus, ScheduleWait};
use crate::node::machine_load::MachineLoad;

/// The state without the sources that await their restore.
pub(crate) fn hide<'a>(home: &Path, state: &'a State) -> Cow<'a, State> {
    let mut rest = Cow::Borrowed(state);
    for id in unrestored_sources(home, state) {
        rest.to_mut().sources.remove(&id);
    }
    rest
}

/// [`calendar::look`] for the other sources. A schedule that has no others shows its next time.
pub fn look(
    home: &Path,
    state: &State,
    now_ms: u64,
    nodes: &BTreeMap<NodeId, MachineLoad>,
) -> BTreeMap<String, ScheduleStatus> {
    let mut all = calendar::look(&hide(home, state), now_ms, nodes);
    for (name, status) in &mut all {
        if matches!(status, ScheduleStatus::Waits(_, ScheduleWait::Sources))
            && let Some(schedule) = state.policy.schedules.get(name)
            && state.sources.values().any(|source| schedule.covers(source))
            && let Ok(times) = calendar::parse(&schedule.cron, schedule.time_zone.as_deref())
            && let Some(next) = times.after(now_ms)
        {
            *status = ScheduleStatus::Next(next);
        }
    }
    all
}
