//! The part of a round that is the same with and without a daemon.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::{info, warn};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use super::clock::{AlertClock, HOUR_MS};
use super::delivery::{self, Notification};
use super::message::{AlertSender, NotificationHeader, of_letter};
use super::tracking::{RoundView, judge};
use super::{changes, report};
use crate::health::issues::HealthIssue;
use crate::health::quotas;
use crate::notifications::channels::Undelivered;
use crate::notifications::channels::delivery_state::{DeliveryFile, DeliveryState, DeliveryStateError};
use crate::notifications::channels::send::send;

/// Timers start a little sooner or later each night.
const TIMER_SLACK_MS: u64 = 4 * HOUR_MS;

/// Sends what is due from this node. Returns the channels that failed, with the causes.
pub(super) fn deliver(
    shelf: &DeliveryFile,
    sender: AlertSender<'_>,
    view: &RoundView<'_>,
    clock: &AlertClock,
    stop: &AtomicBool,
) -> Result<Vec<(String, Text)>, DeliveryStateError> {
    deliver_by(shelf, sender, clock.now_ms, stop, |book, id| delivery::owed(book, id, view, clock))
}

fn deliver_by(
    shelf: &DeliveryFile,
    sender: AlertSender<'_>,
    now_ms: u64,
    stop: &AtomicBool,
    owed: impl Fn(&DeliveryState, &str) -> Option<Notification>,
) -> Result<Vec<(String, Text)>, DeliveryStateError> {
    let mut failed = Vec::new();
    for (id, channel) in shelf.read()?.live() {
        // Messages about changes come first, up to their daily limit.
        while !stop.load(Ordering::Relaxed) {
            // If the state cannot be written, nothing is sent: it would be sent again in every round.
            let begun = shelf.edit(|book| {
                let letter = owed(book, id)?;
                delivery::begin(book, id, now_ms);
                Some(letter)
            });
            let Some(letter) = begun? else { break };
            let message = of_letter(&letter, NotificationHeader { sender, lang: channel.lang(), now_ms });
            match send(&channel.way, shelf.home(), &message, stop) {
                Ok(_) => {
                    shelf.edit(|book| delivery::arrived(book, id, &letter, now_ms))?;
                    info!(channel = channel.name, troubles = letter.cases.len(), "notice sent");
                    if letter.is_of_changes() {
                        continue;
                    }
                }
                Err(_) if stop.load(Ordering::Relaxed) => {}
                Err(Undelivered { why, in_part }) => {
                    shelf.edit(|book| match in_part {
                        // Those who got it must not get it again and again.
                        true => {
                            let failing_ms = book.post(id).failing_ms;
                            delivery::arrived(book, id, &letter, now_ms);
                            book.note_in_part(id, failing_ms, now_ms);
                        }
                        false => book.note(id, false, now_ms),
                    })?;
                    warn!(channel = channel.name, error = %why, "a notice did not arrive");
                    failed.push((channel.name.clone(), why));
                }
            }
            break;
        }
    }
    shelf.edit(|book| changes::close(book, sender.id(), now_ms))?;
    Ok(failed)
}

/// Reports changes, but no problems. Returns the channels that failed, with the causes.
pub fn changes_without_daemon(zone: &Zone, stop: &AtomicBool) -> Result<Vec<(String, Text)>, DeliveryStateError> {
    let clock = AlertClock { early_ms: TIMER_SLACK_MS, ..AlertClock::at(now_ms()) };
    let state = zone.state();
    let me = zone.node();
    let view = RoundView { state, troubles: &[], me, heard: &[me], ready: vec![me] };
    deliver_by(
        &DeliveryFile::of_home(zone.home.dir()),
        AlertSender::Node { state, me },
        clock.now_ms,
        stop,
        |book, id| delivery::owed(book, id, &view, &clock).filter(Notification::is_of_changes),
    )
}

/// One round for a single-node zone that runs no daemon. Returns the channels that failed, with the causes.
pub fn without_daemon(
    zone: &Zone,
    troubles: &[HealthIssue],
    stop: &AtomicBool,
) -> Result<Vec<(String, Text)>, DeliveryStateError> {
    let clock = AlertClock { early_ms: TIMER_SLACK_MS, ..AlertClock::at(now_ms()) };
    let sender = AlertSender::Node { state: zone.state(), me: zone.node() };
    let shelf = DeliveryFile::of_home(zone.home.dir());
    let mut failed = alone(&shelf, sender, troubles, &clock, stop)?;
    let me = zone.node();
    let view = RoundView { state: zone.state(), troubles, me, heard: &[me], ready: vec![me] };
    if report::is_any_owed(&shelf.read()?, &view, &clock) {
        let stats = report::measure(zone, &quotas::of_zone(zone, None), clock.now_ms);
        failed.extend(report::deliver(&shelf, &stats, &view, &clock, stop)?);
    }
    Ok(failed)
}

/// One round of a sender that shares its state with nobody.
pub(super) fn alone(
    shelf: &DeliveryFile,
    sender: AlertSender<'_>,
    troubles: &[HealthIssue],
    clock: &AlertClock,
    stop: &AtomicBool,
) -> Result<Vec<(String, Text)>, DeliveryStateError> {
    let me = sender.id();
    let no_zone = State::default();
    let state = if let AlertSender::Node { state, .. } = sender { state } else { &no_zone };
    let view = RoundView { state, troubles, me, heard: &[me], ready: vec![me] };
    shelf.edit(|book| judge(book, &view, clock))?;
    deliver(shelf, sender, &view, clock, stop)
}
