//! The log of one backup. It is read from the zone's state, so each node has it, whichever did the work.

use std::collections::BTreeMap;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, State, TaskState};
use zoneward_ops::health::activity_log::devices_of;
use zoneward_ops::text::units::show_path;

/// A name is `None` if its node or source was removed, and the zone has forgotten it.
#[derive(Debug, PartialEq)]
pub enum RunLogEvent {
    Begun {
        device: Option<String>,
    },
    Read {
        source: Option<String>,
        devices: Vec<String>,
        files: u64,
        new_bytes: u64,
    },
    /// A node could not read it, so another one tried.
    Passed {
        source: Option<String>,
        device: Option<String>,
        why: Text,
    },
    /// The last of its copies has reached a target.
    Stored {
        target: String,
        bytes: u64,
    },
    Ended {
        is_complete: bool,
    },
    Forgotten,
}

/// The oldest first, each with its time.
pub fn of(state: &State, c: &Checkpoint) -> Vec<(u64, RunLogEvent)> {
    let label = |node| state.device_name(node).is_some().then(|| state.label(node));
    let mut all = vec![(c.started_ms, RunLogEvent::Begun { device: label(c.node) })];
    for task in c.tasks.iter().filter(|task| task.state != TaskState::Carried) {
        let known = state.source_ever(task.source);
        let source = known.map(|s| show_path(&s.path));
        for (node, passed) in &task.passed {
            let source = source.clone();
            let device = label(*node);
            let why = passed.why.clone();
            all.push((passed.at_ms, RunLogEvent::Passed { source, device, why }));
        }
        let devices = devices_of(state, known);
        let files = task.stats.files;
        let new_bytes = task.stats.new_bytes;
        if task.state == TaskState::Done {
            // The clocks of two nodes may differ.
            all.push((task.as_of_ms.max(c.started_ms), RunLogEvent::Read { source, devices, files, new_bytes }));
        }
    }
    let mut targets = BTreeMap::<_, (u64, u64)>::new();
    let is_own = |sector| state.sectors.get(sector).is_some_and(|sector| sector.checkpoint == c.id && !sector.system);
    for copy in state.copies.values().filter(|copy| copy.is_stored() && is_own(&copy.sector)) {
        let (at_ms, bytes) = targets.entry(copy.target).or_default();
        *at_ms = copy.stored_ms.max(*at_ms);
        *bytes += copy.stored_len;
    }
    for (id, (at_ms, bytes)) in targets {
        all.extend(state.targets.get(&id).map(|t| (at_ms, RunLogEvent::Stored { target: t.name.clone(), bytes })));
    }
    all.extend(c.finished_ms.map(|at_ms| (at_ms, RunLogEvent::Ended { is_complete: c.is_complete() })));
    all.extend(c.forgotten.map(|mark| (mark.at_ms, RunLogEvent::Forgotten)));
    all.sort_by_key(|(at_ms, _)| *at_ms);
    all
}
