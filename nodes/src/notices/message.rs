//! Puts a letter into words, and into JSON.

use serde_json::{Value, json};
use zoneward_consensus::model::{State, TaskState};
use zoneward_sectors::ids::NodeId;

use super::letters::{Letter, News};
use crate::channels::book::{Case, Stage};
use crate::channels::send::{Message, Urgency};
use crate::output::one_line;
use crate::troubles::device_name;
use crate::units::utc_time;
use crate::words::notices as words;
use crate::words::{Lang, troubles::on_device};

/// Bytes of troubles in one text. With the rest it stays below ntfy's limit of 4,096.
const TROUBLES_LEN_MAX: usize = 2800;

/// Who writes, and when.
#[derive(Clone, Copy)]
pub struct From<'a> {
    pub state: &'a State,
    pub me: NodeId,
    pub lang: Lang,
    pub now_ms: u64,
}

impl From<'_> {
    fn message(self, kind: &str, summary: &str, mut paragraphs: Vec<String>, troubles: Vec<Value>) -> Message {
        let (zone, me) = (self.state.zone.as_ref().map_or("", |z| &z.name), device_name(self.state, self.me));
        paragraphs.push(words::sent_by(self.lang, &me));
        let (title, text) = (words::title(self.lang, zone, summary), paragraphs.join("\n\n"));
        let json = json!({
            "schema": "zoneward.notice/1", "id": NodeId::random(), "type": kind, "time": utc_time(self.now_ms),
            "zone": zone, "sender": me, "title": title, "text": text, "troubles": troubles,
        });
        Message { title, text, urgency: Urgency::Low, well: true, json }
    }

    /// Each device with the age of its stalest source, and the size of all copies.
    fn proof(self) -> String {
        let (state, complete) = (self.state, self.state.complete());
        let newest = |source| {
            let tasks = complete.iter().flat_map(|c| &c.tasks);
            tasks.filter(|t| t.source == source && t.state == TaskState::Done).map(|t| t.as_of_ms).max()
        };
        let device = |node: &zoneward_consensus::model::Node| {
            let own: Vec<_> =
                state.sources.values().filter(|s| state.can_read(node.id, s)).map(|s| newest(s.id)).collect();
            let age_ms = own.iter().min()?.map(|ms| self.now_ms.saturating_sub(ms));
            Some(words::device(self.lang, &node.name, own.len() as u64, age_ms))
        };
        let stored = state.copies.values().filter(|c| c.is_stored()).map(|c| c.stored_len).sum();
        let all = words::stored(self.lang, complete.len() as u64, stored, state.targets.len() as u64);
        state.nodes.values().filter_map(device).chain([all]).collect::<Vec<_>>().join("\n")
    }

    fn paragraph(self, news: News, case: &Case) -> String {
        let (what, advice) = if self.lang == Lang::Zh { &case.line.zh } else { &case.line.en };
        // Such a sentence says "here" or "this node".
        let seen_by = case.owner.map(|id| format!("[{}] ", device_name(self.state, id))).unwrap_or_default();
        let what = format!("{seen_by}{what}");
        let mut lines = match (news, case.stage) {
            (_, Stage::Over(ms)) => {
                return one_line(&words::resolved(self.lang, ms.saturating_sub(case.since_ms), &what));
            }
            (News::New, _) => vec![words::new(self.lang, case.since_ms, &what)],
            _ => vec![words::still(self.lang, self.now_ms.saturating_sub(case.since_ms), &what)],
        };
        lines.extend(advice.iter().map(|advice| words::advice(self.lang, advice)));
        let commands = on_device(self.lang, case.line.commands.clone(), case.line.device.as_deref());
        lines.extend(commands.iter().map(|command| format!("  {command}")));
        lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n")
    }
}

fn trouble_json((news, key, case): &(News, String, Case)) -> Value {
    let line = &case.line;
    json!({
        "state": news, "key": key, "kind": line.kind, "severity": line.severity, "subject": line.subject,
        "since": utc_time(case.since_ms), "text": line.en.0, "commands": line.commands, "device": line.device,
    })
}

pub fn of_letter(letter: &Letter, from: From<'_>) -> Message {
    let count = |which| letter.cases.iter().filter(|(news, ..)| *news == which).count();
    let (new, still) = (count(News::New), count(News::Still));
    let (mut paragraphs, mut len) = (Vec::new(), 0);
    for (news, _, case) in &letter.cases {
        let paragraph = from.paragraph(*news, case);
        len += paragraph.len() + 2;
        if len > TROUBLES_LEN_MAX {
            paragraphs.push(words::more(from.lang, letter.cases.len() - paragraphs.len()));
            break;
        }
        paragraphs.push(paragraph);
    }
    if letter.proof || letter.cases.is_empty() {
        paragraphs.push(from.proof());
    }
    let urgency = match new + still {
        _ if letter.has_new_error() => Urgency::High,
        0 => Urgency::Low,
        _ => Urgency::Usual,
    };
    let summary = words::summary(from.lang, new, still, count(News::Resolved));
    let troubles = letter.cases.iter().map(trouble_json).collect();
    let message = from.message(if letter.proof { "proof" } else { "troubles" }, &summary, paragraphs, troubles);
    Message { urgency, well: letter.well, ..message }
}

pub fn test_message(state: &State, me: NodeId, lang: Lang, now_ms: u64) -> Message {
    let (summary, text) = words::test(lang);
    Message {
        urgency: Urgency::Usual,
        ..From { state, me, lang, now_ms }.message("test", summary, vec![text.into()], vec![])
    }
}
