//! Renders a notification as text and as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::records::{State, TaskState};
use zoneward_sectors::ids::NodeId;

use super::delivery::{CatalogUpdates, Notification};
use super::sentences;
use crate::health::issues::sentences::on_device;
use crate::health::issues::{HealthIssue, HealthIssueKind, Subject, device_name};
use crate::i18n::{Lang, shown, translated};
use crate::notifications::channels::delivery_state::{AlertOccurrence, CaseStage, CaseSummary, CaseText};
use crate::notifications::channels::send::{Message, MessageUrgency};
use crate::text::escape::one_line;
use crate::text::units::{local_time, utc_time};

/// Bytes of problems or sources in one text. With the rest it stays below ntfy's limit of 4,096.
pub(super) const TEXT_LEN_MAX: usize = 2800;
/// Accounts that a server's heartbeat message names, for the same reason.
const ACCOUNTS_MAX: usize = 10;

#[derive(Clone, Copy)]
pub enum AlertSender<'a> {
    Node {
        state: &'a State,
        me: NodeId,
    },
    /// A target server, with the time at which each account last stored something.
    Server {
        host: &'a str,
        accounts: &'a BTreeMap<String, u64>,
    },
}

impl AlertSender<'_> {
    /// Its id in the state. A server is the only one that uses its state.
    pub fn id(self) -> NodeId {
        match self {
            Self::Node { me, .. } => me,
            Self::Server { .. } => NodeId([0; 16]),
        }
    }

    pub fn name_of(self, device: NodeId) -> String {
        match self {
            Self::Node { state, .. } => device_name(state, device),
            Self::Server { host, .. } => host.to_owned(),
        }
    }
}

/// The sender and the time.
#[derive(Clone, Copy)]
pub struct NotificationHeader<'a> {
    pub sender: AlertSender<'a>,
    pub lang: Lang,
    pub now_ms: u64,
}

impl NotificationHeader<'_> {
    pub(super) fn message(
        self,
        kind: &str,
        summary: Text,
        mut paragraphs: Vec<String>,
        troubles: Vec<Value>,
    ) -> Message {
        let me = self.sender.name_of(self.sender.id());
        let zone = match self.sender {
            AlertSender::Node { state, .. } => Some(state.zone.as_ref().map_or("", |z| &z.name)),
            AlertSender::Server { .. } => None,
        };
        paragraphs.push(translated(self.lang, t!("Sent by {me}.")));
        let title = translated(self.lang, t!("Zoneward {}: {summary}", zone.unwrap_or(&me)));
        let text = paragraphs.join("\n\n");
        let json = json!({
            "schema": "zoneward.notice/1", "id": NodeId::random(), "type": kind, "time": utc_time(self.now_ms),
            "zone": zone, "sender": me, "title": title, "text": text, "troubles": troubles,
        });
        Message { title, text, urgency: MessageUrgency::Low, well: true, json }
    }

    fn proof(self) -> Text {
        match self.sender {
            AlertSender::Node { state, .. } => self.proof_of_zone(state),
            AlertSender::Server { accounts, .. } => {
                let line = |(name, ms): (&String, &u64)| sentences::account(name, self.now_ms.saturating_sub(*ms));
                let more = accounts.len().checked_sub(ACCOUNTS_MAX).filter(|n| *n > 0).map(|n| t!("… +{n}"));
                Text::join(accounts.iter().take(ACCOUNTS_MAX).map(line).chain(more), "\n")
            }
        }
    }

    /// Each node with the age of its stalest source, and the size of all copies.
    fn proof_of_zone(self, state: &State) -> Text {
        let complete = state.complete();
        let newest = |source| {
            let tasks = complete.iter().flat_map(|c| &c.tasks);
            tasks.filter(|t| t.source == source && t.state == TaskState::Done).map(|t| t.as_of_ms).max()
        };
        let device = |node: &zoneward_model::records::Node| {
            let own: Vec<_> =
                state.sources.values().filter(|s| state.can_read(node.id, s)).map(|s| newest(s.id)).collect();
            let age_ms = own.iter().min()?.map(|ms| self.now_ms.saturating_sub(ms));
            Some(sentences::device(&node.name, own.len() as u64, age_ms))
        };
        let stored = state.copies.values().filter(|c| c.is_stored()).map(|c| c.stored_len).sum();
        let all = sentences::stored(complete.len() as u64, stored, state.targets.len() as u64);
        Text::join(state.nodes.values().filter_map(device).chain([all]), "\n")
    }

    fn paragraph(self, news: CatalogUpdates, key: &str, case: &AlertOccurrence) -> String {
        let CaseText { what, advice, commands } = case.line.text();
        // Such a sentence says "here" or "this node".
        let seen_by = case.owner.map(|id| format!("[{}] ", self.sender.name_of(id))).unwrap_or_default();
        let what = Text::plain(seen_by) + what;
        let first = match (news, case.stage) {
            (_, CaseStage::Over(ms)) => {
                return one_line(&translated(self.lang, sentences::resolved(ms.saturating_sub(case.since_ms), &what)));
            }
            _ if super::changes::is_change(key) => Text::plain(local_time(case.since_ms) + " ") + what,
            (CatalogUpdates::New, _) => t!("New, since {}: {what}", local_time(case.since_ms)),
            _ => sentences::still(self.now_ms.saturating_sub(case.since_ms), &what),
        };
        let mut lines = vec![translated(self.lang, first)];
        lines.extend(advice.map(|advice| translated(self.lang, t!("What to do: {advice}"))));
        let commands = on_device(commands, case.line.device.as_deref());
        lines.extend(commands.iter().map(|command| format!("  {}", shown(self.lang, command))));
        Vec::from_iter(lines.iter().map(|line| one_line(line))).join("\n")
    }
}

fn line_json(news: CatalogUpdates, key: &str, line: &CaseSummary, since_ms: u64) -> Value {
    let text = line.text();
    json!({
        "state": news, "key": key, "kind": line.kind, "severity": line.severity, "subject": line.subject,
        "since": utc_time(since_ms), "text": text.what, "commands": text.commands, "device": line.device,
    })
}

pub fn of_letter(letter: &Notification, from: NotificationHeader<'_>) -> Message {
    let count = |which| letter.cases.iter().filter(|(news, ..)| *news == which).count();
    let new = count(CatalogUpdates::New);
    let still = count(CatalogUpdates::Still);
    let mut paragraphs = Vec::new();
    let mut len = 0;
    for (news, key, case) in &letter.cases {
        let paragraph = from.paragraph(*news, key, case);
        len += paragraph.len() + 2;
        if len > TEXT_LEN_MAX {
            let n = letter.cases.len() - paragraphs.len();
            paragraphs.push(translated(from.lang, t!("… and {n} more: zoneward status")));
            break;
        }
        paragraphs.push(paragraph);
    }
    if letter.proof || letter.cases.is_empty() {
        paragraphs.push(translated(from.lang, from.proof()));
    }
    let urgency = match new + still {
        _ if letter.has_new_error() => MessageUrgency::High,
        0 => MessageUrgency::Low,
        _ => MessageUrgency::Usual,
    };
    let summary = match letter.is_of_changes() {
        true => t!("something was changed. Was that you?"),
        false => sentences::summary(new, still, count(CatalogUpdates::Resolved)),
    };
    let troubles =
        letter.cases.iter().map(|(news, key, case)| line_json(*news, key, &case.line, case.since_ms)).collect();
    let message = from.message(if letter.proof { "proof" } else { "troubles" }, summary, paragraphs, troubles);
    Message { urgency, well: letter.well, ..message }
}

/// The one problem of a node whose zone does not open, so that it cannot run a round.
pub fn failure_message(sender: AlertSender<'_>, lang: Lang, now_ms: u64, code: u16) -> Message {
    let issue = HealthIssue::new(HealthIssueKind::BackupFailed { code }, Subject::Zone);
    let line = super::tracking::line(&issue);
    let text = translated(lang, crate::health::issues::sentences::text(&issue));
    let json = line_json(CatalogUpdates::New, &issue.key, &line, now_ms);
    let from = NotificationHeader { sender, lang, now_ms };
    let message = from.message("troubles", sentences::summary(1, 0, 0), vec![text], vec![json]);
    Message { urgency: MessageUrgency::High, well: false, ..message }
}

pub fn test_message(sender: AlertSender<'_>, lang: Lang, now_ms: u64) -> Message {
    let text = translated(lang, "This channel works. You will be notified here when the backups need attention.");
    Message {
        urgency: MessageUrgency::Usual,
        ..NotificationHeader { sender, lang, now_ms }.message("test", t!("test"), vec![text], vec![])
    }
}
