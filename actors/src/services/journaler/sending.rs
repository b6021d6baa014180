//! A journal protects nothing while it is only in the state directory. This thread sends the new records to one target,
//! so a slow target blocks no other.
//!
//! A failure is retried with backoff, and its reason goes into the node's report. Journals wait during a pause and on a
//! metered network, but not on battery.

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::journal::sender::JournalSender;
use zoneward_backup::journal::spool::JournalSpool;
use zoneward_base::message::Text;
use zoneward_model::planning::gate::{HoldReason, WorkCost};
use zoneward_sectors::ids::TargetId;
use zoneward_targets::JournalSupport;
use zoneward_zone::Authority;
use zoneward_zone::util::failure_log::failed;
use zoneward_zone::util::log::chain;

use crate::node::RunningNode;
use crate::services::StopSignal;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A target that cannot append gets a new object at this interval.
const PIECE_EVERY: Duration = Duration::from_secs(60);
/// The pause after a failure doubles within these.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

pub(super) fn run(node: &Arc<RunningNode>, spool: &Arc<JournalSpool>, id: TargetId, stop: &StopSignal) {
    let mut sender = JournalSender::new(spool.clone(), id);
    let mut again = AGAIN.0;
    let mut goes_on = true;
    loop {
        let begun = Instant::now();
        let mut wait = LOOK_EVERY;
        if sender.has_news(&node.view()) {
            match send(node, &mut sender, id) {
                Ok(kind) => {
                    node.journaler.unsent.lock().remove(&id);
                    if kind == JournalSupport::Pieces {
                        wait = PIECE_EVERY;
                    }
                    again = AGAIN.0;
                }
                Err(why) => {
                    node.journaler.unsent.lock().insert(id, why);
                    wait = begun.elapsed() + again;
                    again = AGAIN.1.min(again * 2);
                }
            }
        }
        if !goes_on {
            break;
        }
        // One more round follows the stop, for the marks.
        let left = wait.saturating_sub(begun.elapsed());
        goes_on = if wait == LOOK_EVERY { stop.nap(node, left) } else { stop.pause(left) };
    }
    node.journaler.unsent.lock().remove(&id);
}

fn send(node: &Arc<RunningNode>, sender: &mut JournalSender, id: TargetId) -> Result<JournalSupport, Text> {
    let zone = node.zone(None).map_err(|e| chain(&e))?;
    let Some(known) = zone.state().usable_targets().find(|t| t.id == id) else { return Ok(JournalSupport::None) };
    let name = &known.name;
    let target = zone.target(id).ok_or_else(|| t!("target {name} is unreachable"))?;
    if target.journals().support() == JournalSupport::None {
        return Err(t!("target {name} does not accept journals, so it receives the recovery points hourly"));
    }
    // Journals are small, and a laptop on battery is where they matter.
    let cost = WorkCost { uses_line: !known.is_disk() || target.connection().through().is_some(), is_heavy: false };
    let send = |stop: &Arc<_>| {
        zone.stop_transfers_on(Arc::clone(stop));
        sender.send(&zone, &**target)
    };
    let Ok(sent) = node.unless(|| node.hold(cost).is_some(), send) else {
        return Err(match node.hold(cost) {
            Some(HoldReason::Metered) => t!("the connection to target {name} is metered"),
            _ => t!("transfers are paused"),
        });
    };
    if let Err(e) = sent {
        failed("send_journal", &e);
        return Err(chain(&e));
    }
    Ok(target.journals().support())
}
