//! An intruder forgets backups, shortens retention and stops the schedules. None of that is a problem, because owners
//! do it too. So such a change is only reported, once to each channel.
//!
//! The operation records it as a case, so it gets the retries and sender rotation of any alert. Pending changes of one
//! kind become one case. They have their own messages and daily limit, so that no flood hides a change or a problem.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::State;
use zoneward_model::retention::previous_policy::WAIT_MS;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use super::clock::AlertClock;
use super::delivery::{CatalogUpdates, Notification};
use super::message::{AlertSender, NotificationHeader, of_letter};
use super::sentences;
use crate::OpContext;
use crate::errors::typed;
use crate::health::issues::{Severity, Subject};
use crate::notifications::channels::delivery_state::{
    AlertOccurrence, CaseRepeat, CaseStage, CaseSummary, CaseText, DeliveredCase, DeliveryFile, DeliveryState,
    stored_command, told_key,
};
use crate::notifications::channels::send::Message;
use crate::notifications::channels::{Channel, ChannelKind};
use crate::text::units::show_path;

const KEY: &str = "change#";
/// The backups that one command names, and the other names in one sentence.
const NUMBERS_MAX: usize = 100;
const NAMES_MAX: usize = 5;
const NAME_LEN_MAX: usize = 80;
/// Bytes of the cases in one message. The rest waits for the next one.
const LETTER_LEN_MAX: usize = 1500;
/// Messages per channel and day. Half of them are reserved for changes that delete.
pub(super) const A_DAY_MAX: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// These three name the numbers of backups.
    Forgotten,
    VersionsForgotten,
    Untagged,
    /// These two name the command that restores the previous setting.
    RulesShortened,
    MomentsShortened,
    ShortenedByOwner,
    RuinClaimed,
    Erased,
    SourceMoved,
    TargetRemoved,
    TargetStopped,
    TargetMoved,
    SourceRemoved,
    SourceNarrowed,
    ScheduleStopped,
    ScheduleChanged,
    ChannelRemoved,
    ChannelReplaced,
}

impl ChangeKind {
    fn name(self) -> &'static str {
        match self {
            Self::Forgotten => "backups-forgotten",
            Self::VersionsForgotten => "versions-forgotten",
            Self::Erased => "erasure-ordered",
            Self::SourceMoved => "source-moved",
            Self::Untagged => "backups-untagged",
            Self::RulesShortened => "rules-shortened",
            Self::MomentsShortened => "moments-shortened",
            Self::ShortenedByOwner => "shortened-by-owner",
            Self::RuinClaimed => "ruin-claimed",
            Self::TargetRemoved => "target-removed",
            Self::TargetStopped => "target-stopped",
            Self::TargetMoved => "target-moved",
            Self::SourceRemoved => "source-removed",
            Self::SourceNarrowed => "source-narrowed",
            Self::ScheduleStopped => "schedule-stopped",
            Self::ScheduleChanged => "schedule-changed",
            Self::ChannelRemoved => "channel-removed",
            Self::ChannelReplaced => "channel-replaced",
        }
    }

    fn severity(self) -> Severity {
        match self {
            Self::Forgotten
            | Self::VersionsForgotten
            | Self::Erased
            | Self::Untagged
            | Self::RulesShortened
            | Self::MomentsShortened
            | Self::RuinClaimed => Severity::Warning,
            _ => Severity::Info,
        }
    }

    fn commands(self, names: &[String]) -> Vec<Text> {
        let numbers = names[..names.len().min(NUMBERS_MAX)].join(" ");
        let command = match self {
            Self::Forgotten | Self::VersionsForgotten => t!("zoneward undelete {numbers}"),
            Self::Erased => t!("zoneward erase --status"),
            Self::Untagged => t!("zoneward tag {numbers} --add undeleted"),
            Self::RulesShortened | Self::MomentsShortened => {
                return Vec::from_iter(names.first().map(|command| stored_command(command)));
            }
            Self::RuinClaimed => return names.iter().map(|name| t!("zoneward undo {}", typed(name))).collect(),
            Self::ShortenedByOwner => t!("zoneward retention show"),
            Self::TargetRemoved | Self::TargetStopped | Self::TargetMoved => t!("zoneward target ls"),
            Self::SourceRemoved | Self::SourceNarrowed | Self::SourceMoved => t!("zoneward source ls"),
            Self::ScheduleStopped | Self::ScheduleChanged => t!("zoneward schedule ls"),
            Self::ChannelRemoved | Self::ChannelReplaced => t!("zoneward notify ls"),
        };
        if self == Self::Forgotten && names.len() > NUMBERS_MAX {
            return vec![command, t!("zoneward checkpoints --forgotten")];
        }
        vec![command]
    }

    fn line(self, state: &State, names: &[String]) -> CaseSummary {
        let short = |name: &String| String::from_iter(name.chars().take(NAME_LEN_MAX));
        let mut shown = Vec::from_iter(names.iter().take(NAMES_MAX).map(short));
        if names.len() > NAMES_MAX {
            shown.push("…".into());
        }
        let text = CaseText {
            what: sentences::change(self, &shown.join(", ")),
            advice: Some(sentences::change_advice(self, state.policy.grace_s)),
            commands: self.commands(names),
        };
        CaseSummary::new(self.name(), self.severity().name(), serde_json::json!(Subject::Zone), None, text)
    }
}

pub(super) fn is_change(key: &str) -> bool {
    key.starts_with(KEY)
}

fn deletes(case: &AlertOccurrence) -> bool {
    case.line.severity == Severity::Warning.name()
}

/// Reports a change that an operation has made. A zone without backups is still being set up.
pub(crate) fn note(cx: &OpContext, kind: ChangeKind, names: Vec<String>) {
    let state = cx.state();
    if state.newest().is_none() || cx.is_rehearsal() {
        return;
    }
    if let Err(e) = DeliveryFile::of_home(cx.home()).edit(|book| enter(book, &state, cx.me(), kind, names, now_ms())) {
        tracing::warn!(error = %chain(&e), "this node cannot send notices");
    }
}

/// Records a change, replacing this node's last one of its kind if that is still pending. Returns its key.
pub(crate) fn enter(
    book: &mut DeliveryState,
    state: &State,
    me: NodeId,
    kind: ChangeKind,
    new: Vec<String>,
    now_ms: u64,
) -> String {
    close(book, me, now_ms);
    let mut names = Vec::new();
    for (key, case) in open(book) {
        if case.owner == Some(me) && case.line.kind == kind.name() {
            names.extend(book.changed.get(&key).into_iter().flatten().cloned());
            book.cases.put(&key, AlertOccurrence { stage: CaseStage::Over(now_ms), ..case }, now_ms);
        }
    }
    if matches!(kind, ChangeKind::Forgotten | ChangeKind::VersionsForgotten) {
        // `undelete` refuses a backup that is already undeleted, or gone.
        names.retain(|seq| seq.parse().is_ok_and(|seq| state.checkpoints.of(seq).any(|c| c.has_forgotten())));
    }
    for name in new {
        if names.len() <= NUMBERS_MAX && !names.contains(&name) {
            names.push(name);
        }
    }
    let key = format!("{KEY}{}", NodeId::random());
    book.cases.put(&key, new_case(kind.line(state, &names), me, now_ms), now_ms);
    book.changed.put(&key, names, now_ms);
    key
}

fn new_case(line: CaseSummary, me: NodeId, now_ms: u64) -> AlertOccurrence {
    AlertOccurrence {
        opened_ms: now_ms,
        since_ms: now_ms,
        owner: Some(me),
        stage: CaseStage::Open,
        repeat: CaseRepeat::Event,
        line,
        worded_ms: now_ms,
    }
}

/// Records each "that was me" that has cleared a corruption alarm without the passphrase. The state shows them, because
/// a backup that carries the tag answers its own alarm, and that is never a problem.
pub(super) fn enter_claims(book: &mut DeliveryState, state: &State, me: NodeId, now_ms: u64) {
    for alarm in state.alarm_records().filter(|alarm| alarm.is_of_corruption() && alarm.stands() && !alarm.is_open()) {
        let key = format!("{KEY}{}-{}", alarm.source, alarm.seq);
        if let Some(source) = state.source_ever(alarm.source)
            && book.cases.get(&key).is_none()
        {
            let line = ChangeKind::RuinClaimed.line(state, &[show_path(&state.full_name(source))]);
            book.cases.put(&key, new_case(line, me, now_ms), now_ms);
        }
    }
}

fn open(book: &DeliveryState) -> Vec<(String, AlertOccurrence)> {
    let all = book.cases.iter().filter(|(key, case)| is_change(key) && case.stage == CaseStage::Open);
    all.map(|(key, case)| (key.to_owned(), case.clone())).collect()
}

/// A ping can only fail. A script that forgets each night must not keep its monitor red.
fn is_owed(book: &DeliveryState, id: &str, channel: &Channel, key: &str, case: &AlertOccurrence) -> bool {
    let is_for_it = !matches!(channel.way, ChannelKind::Ping(_)) || case.line.kind == ChangeKind::RulesShortened.name();
    is_for_it && book.told.get(&told_key(id, key)).is_none()
}

/// Closes the changes that all channels have received, and abandons this node's after 30 days.
pub(super) fn close(book: &mut DeliveryState, me: NodeId, now_ms: u64) {
    for (key, case) in open(book) {
        let is_stale = case.owner == Some(me) && now_ms.saturating_sub(case.opened_ms) > WAIT_MS;
        if is_stale || !book.live().any(|(id, channel)| is_owed(book, id, channel, &key, &case)) {
            book.cases.put(&key, AlertOccurrence { stage: CaseStage::Over(now_ms), ..case }, now_ms);
        }
    }
}

/// Skips a change for one channel.
pub(crate) fn skip(book: &mut DeliveryState, id: &str, key: &str, now_ms: u64) {
    book.told.put(
        &told_key(id, key),
        DeliveredCase { first_ms: now_ms, last_ms: now_ms, as_error: false, resolved: false },
        now_ms,
    );
}

/// All that a channel has not received. Changes that delete come first.
fn letters(book: &DeliveryState, id: &str, channel: &Channel) -> Vec<Notification> {
    let mut cases = open(book);
    cases.retain(|(key, case)| is_owed(book, id, channel, key, case));
    cases.sort_by_key(|(_, case)| (!deletes(case), case.opened_ms));
    let mut all: Vec<Notification> = Vec::new();
    let mut filled = 0;
    for (key, case) in cases {
        let CaseText { what, advice, commands } = case.line.text();
        let len: usize = commands.into_iter().chain([what]).chain(advice).map(|text| text.english().len()).sum();
        match all.last_mut() {
            Some(letter) if filled + len <= LETTER_LEN_MAX => letter.cases.push((CatalogUpdates::New, key, case)),
            _ => {
                all.push(Notification { cases: vec![(CatalogUpdates::New, key, case)], ..Notification::default() });
                filled = 0;
            }
        }
        filled += len;
    }
    all
}

/// The next message about changes, if the daily limit allows it.
pub(super) fn owed(book: &DeliveryState, id: &str, channel: &Channel, clock: &AlertClock) -> Option<Notification> {
    let letter = letters(book, id, channel).into_iter().next()?;
    let most = if letter.cases.iter().any(|(_, _, case)| deletes(case)) { A_DAY_MAX } else { A_DAY_MAX / 2 };
    let is_recent = |ms: &&u64| !clock.is_ahead(**ms) && clock.now_ms < **ms + clock.span(DAY_MS);
    (book.post(id).changes_ms.iter().filter(is_recent).count() < most).then_some(letter)
}

/// Whether a channel has yet to receive a change.
pub fn has_untold_changes(book: &DeliveryState) -> bool {
    book.live().any(|(id, channel)| !letters(book, id, channel).is_empty())
}

/// The last messages of a channel that is being removed. No limit applies.
pub(crate) fn last_messages(
    book: &DeliveryState,
    id: &str,
    channel: &Channel,
    sender: AlertSender<'_>,
) -> Vec<Message> {
    let from = NotificationHeader { sender, lang: channel.lang(), now_ms: now_ms() };
    letters(book, id, channel).iter().map(|letter| of_letter(letter, from)).collect()
}
