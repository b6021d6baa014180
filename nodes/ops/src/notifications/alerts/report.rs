//! The nightly report: what the backups since the last report have added, and the space that each source takes. Like
//! every notification it names sources, and never a file.
//!
//! Reports have their own records in the delivery state, which release 0.5.0 ignores. So they neither use up a
//! channel's messages about problems, nor wait for the turn of a node that cannot send them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;
use serde_json::json;
use tracing::{info, warn};
use zoneward_base::message::Text;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::{CheckpointKind, State, TaskState};
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;

use super::clock::{AlertClock, HOUR_MS};
use super::delivery::has_turn;
use super::message::{AlertSender, NotificationHeader, TEXT_LEN_MAX};
use super::tracking::RoundView;
use crate::i18n::translated;
use crate::notifications::channels::delivery_state::{
    DeliveryFile, DeliveryState, DeliveryStateError, ReportDeliveries,
};
use crate::notifications::channels::send::{Message, send};
use crate::notifications::channels::{Channel, Undelivered};
use crate::stats::{SourceStats, ZoneStats, of_sources};
use crate::text::escape::one_line;
use crate::text::units::{bytes, count, local_time, plural, utc_time};

/// The local hour at which the report of a night is due.
const HOUR: i8 = 8;
/// The least time between two reports. Nodes in different time zones would otherwise each send one.
const GAP_MS: u64 = 12 * HOUR_MS;

/// Whether this node is to send a channel its report now. `view` has only the nodes that can send reports.
pub(super) fn is_owed(book: &DeliveryState, channel: &Channel, view: &RoundView<'_>, clock: &AlertClock) -> bool {
    // Release 0.5.0 may have replaced the channel by a ping.
    let is_wanted = book.gets_report(&channel.name) && channel.way.can_report();
    if !is_wanted || view.is_cut_off() || view.state.newest().is_none() {
        return false;
    }
    let past = book.reported.get(&channel.name).copied().unwrap_or_default();
    let is_new_day = clock.last_time_at(HOUR).is_some_and(|morning_ms| past.sent_ms < morning_ms);
    let is_due = clock.passed(past.sent_ms, if is_new_day { GAP_MS } else { DAY_MS + GAP_MS });
    let may_try = past.tries == 0 || clock.passed(past.tried_ms, HOUR_MS << (past.tries - 1).min(3));
    is_due && may_try && has_turn(view, channel, past.tries)
}

pub(super) fn is_any_owed(book: &DeliveryState, view: &RoundView<'_>, clock: &AlertClock) -> bool {
    book.live().any(|(_, channel)| is_owed(book, channel, view, clock))
}

/// This may read all catalogs.
pub(super) fn measure(zone: &Zone, targets: &BTreeMap<TargetId, TargetOutlook>, now_ms: u64) -> ZoneStats {
    ZoneStats::of(zone.state(), zone.node(), &of_sources(zone, now_ms).answer(), targets, now_ms)
}

/// Sends the reports that are due from this node. Returns the channels that failed, with the causes.
pub(super) fn deliver(
    shelf: &DeliveryFile,
    stats: &ZoneStats,
    view: &RoundView<'_>,
    clock: &AlertClock,
    stop: &AtomicBool,
) -> Result<Vec<(String, Text)>, DeliveryStateError> {
    let now_ms = clock.now_ms;
    let sender = AlertSender::Node { state: view.state, me: view.me };
    let mut failed = Vec::new();
    for (id, channel) in shelf.read()?.live() {
        // The attempt is recorded first, so that one that kills its daemon is not repeated at once.
        let begun = shelf.edit(|book| {
            if stop.load(Ordering::Relaxed) || !is_owed(book, channel, view, clock) {
                return None;
            }
            let past = book.reported.get(&channel.name).copied().unwrap_or_default();
            let tried = ReportDeliveries { tries: past.tries.saturating_add(1), tried_ms: now_ms, ..past };
            book.reported.put(&channel.name, tried, now_ms);
            Some(past)
        });
        let Some(past) = begun? else { continue };
        let has_past = past.sent_ms > 0 && !clock.is_ahead(past.sent_ms.max(past.covered_ms));
        let after_ms = if has_past { past.covered_ms } else { now_ms.saturating_sub(DAY_MS) };
        let night = NightChanges::after(view.state, after_ms);
        let since_ms = if has_past { past.sent_ms } else { after_ms };
        let message = message(stats, &night, since_ms, NotificationHeader { sender, lang: channel.lang(), now_ms });
        let sent = send(&channel.way, shelf.home(), &message, stop);
        if sent.is_err() && stop.load(Ordering::Relaxed) {
            break;
        }
        shelf.edit(|book| {
            book.note(id, sent.is_ok(), now_ms);
            // Those who got it must not get it again.
            if matches!(sent, Ok(_) | Err(Undelivered { in_part: true, .. })) {
                let done = ReportDeliveries { sent_ms: now_ms, covered_ms: night.until_ms, tries: 0, tried_ms: now_ms };
                book.reported.put(&channel.name, done, now_ms);
            }
        })?;
        match sent {
            Ok(_) => info!(channel = channel.name, "report sent"),
            Err(Undelivered { why, .. }) => {
                warn!(channel = channel.name, error = %why, "a notice did not arrive");
                failed.push((channel.name.clone(), why));
            }
        }
    }
    Ok(failed)
}

/// The sums over the backups of one source.
#[derive(Clone, Copy, Default, Serialize)]
struct SourceChanges {
    backups: u64,
    new_files: u64,
    changed_files: u64,
    gone_files: u64,
    /// Content that no earlier backup had, before compression.
    added_bytes: u64,
}

struct NightChanges {
    /// By the id of the source.
    sources: BTreeMap<String, SourceChanges>,
    /// The end of the last backup that is counted. The next report goes on from there.
    until_ms: u64,
}

impl NightChanges {
    fn after(state: &State, after_ms: u64) -> Self {
        let mut night = Self { sources: BTreeMap::new(), until_ms: after_ms };
        for checkpoint in state.history().filter(|c| c.kind != CheckpointKind::Synthetic) {
            let Some(finished_ms) = checkpoint.finished_ms.filter(|ms| *ms > after_ms) else { continue };
            night.until_ms = night.until_ms.max(finished_ms);
            for task in checkpoint.tasks.iter().filter(|task| task.state == TaskState::Done) {
                let sum = night.sources.entry(task.source.to_string()).or_default();
                sum.backups += 1;
                sum.new_files += task.stats.new_files;
                sum.changed_files += task.stats.changed_files;
                sum.gone_files += task.stats.removed;
                sum.added_bytes += task.stats.new_bytes;
            }
        }
        night
    }

    fn of(&self, source: &SourceStats) -> SourceChanges {
        self.sources.get(&source.id).copied().unwrap_or_default()
    }
}

fn source_lines(source: &SourceStats, changes: SourceChanges) -> [Text; 2] {
    let name = &source.name;
    let first = if changes.backups > 0 {
        t!(
            "{name}: {} new, {} changed, {} deleted; {} added",
            count(changes.new_files),
            count(changes.changed_files),
            count(changes.gone_files),
            bytes(changes.added_bytes)
        )
    } else if source.removed {
        t!("{name}: no longer backed up")
    } else {
        t!("{name}: no new backup")
    };
    let space = t!(
        "{} stored, {} exclusive, {} of growth since {}",
        bytes(source.stored_bytes),
        bytes(source.exclusive_bytes),
        bytes(source.growth_bytes),
        source.growth_day()
    );
    let cost = source.cost_text();
    [first, if cost.is_empty() { space } else { t!("{space}; {cost} a month") }]
}

fn message(stats: &ZoneStats, night: &NightChanges, since_ms: u64, from: NotificationHeader<'_>) -> Message {
    let line = |text: Text| one_line(&translated(from.lang, text));
    let mut paragraphs = vec![line(t!("What has changed since {}:", local_time(since_ms)))];
    let mut len = 0;
    for (at, source) in stats.sources.iter().enumerate() {
        let paragraph = source_lines(source, night.of(source)).map(line).join("\n");
        len += paragraph.len() + 2;
        if len > TEXT_LEN_MAX {
            paragraphs.push(line(t!("… and {n} more: zoneward stats", n = stats.sources.len() - at)));
            break;
        }
        paragraphs.push(paragraph);
    }
    paragraphs.push(line(stats.totals()));
    if !stats.warnings.is_empty() {
        paragraphs.push(line(t!("Some figures are only estimates. For the reason: zoneward stats")));
    }
    let backed_up = stats.sources.iter().filter(|source| night.of(source).backups > 0).count();
    let sources = plural(backed_up as u64, "source", "sources");
    let added = bytes(night.sources.values().map(|changes| changes.added_bytes).sum());
    let mut message =
        from.message("report", t!("nightly report: {sources} backed up, {added} added"), paragraphs, vec![]);
    let mut report = json!(stats);
    for (at, source) in stats.sources.iter().enumerate() {
        report["sources"][at]["changes"] = json!(night.of(source));
    }
    report["since"] = utc_time(since_ms).into();
    message.json["report"] = report;
    message
}
