//! If this node is lost, another one must know which journals it left, and on which targets. This thread keeps that
//! recorded in the zone's state, and audits the journals' copies once a day.
//!
//! Changes are batched, because each command wakes the disk of every node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::journal::spool::JournalSpool;
use zoneward_backup::journal::survey;
use zoneward_model::sources::journals::news;
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use crate::node::RunningNode;
use crate::services::StopSignal;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Changes wait this long, so that a compaction's old and new journals share one entry.
const GATHER: Duration = Duration::from_secs(40);
/// They wait less while a user waits for a target to be empty.
const GATHER_WHILE_MOVING: Duration = Duration::from_secs(4);
/// The pause between two audits of the journals that no backup has taken over.
const AUDIT_EVERY: Duration = Duration::from_secs(24 * 3600);

pub(super) fn run(node: &Arc<RunningNode>, spool: &Arc<JournalSpool>, (): (), stop: &StopSignal) {
    let mut news_since = None;
    let mut audited = Instant::now();
    while stop.nap(node, LOOK_EVERY) {
        if node.cluster.is_linked_with_majority() {
            dropped("register a journal with the zone", note(node, spool, &mut news_since));
            dropped("audit the journals", audit(node, &mut audited));
        }
    }
}

fn note(node: &Arc<RunningNode>, spool: &JournalSpool, since: &mut Option<Instant>) -> Result<(), ZoneError> {
    let state = node.view();
    let needed = node.journaler.needed.lock().clone();
    let is_spent = |id| needed.as_ref().is_some_and(|needed| !needed.contains(&id));
    let Some(command) = news(&state, node.id(), spool.records(&state, node.id()), &is_spent) else {
        *since = None;
        return Ok(());
    };
    let gather = if state.targets.values().any(|target| target.leaving) { GATHER_WHILE_MOVING } else { GATHER };
    if since.get_or_insert_with(Instant::now).elapsed() >= gather {
        *since = None;
        node.offer(command)?;
    }
    Ok(())
}

fn audit(node: &Arc<RunningNode>, audited: &mut Instant) -> Result<(), ZoneError> {
    if audited.elapsed() < AUDIT_EVERY || node.is_restrained() {
        return Ok(());
    }
    // A journal with changes is being written, so its disk is awake.
    let is_changing = node.journaler.sources.lock().values().any(|(_, wish)| *wish != Default::default());
    if is_changing && node.view().waiting_journals().any(|journal| journal.node == node.id()) {
        *audited = Instant::now();
        survey::audit(&mut node.zone(None)?, &[node.id()].into())?;
    }
    Ok(())
}
