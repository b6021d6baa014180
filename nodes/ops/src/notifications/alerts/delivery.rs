//! What is due for a channel, which node sends it, and what is recorded afterwards. Pure.

use zoneward_model::health::safety_rating::{DAY_MS, WEEK_MS};

use super::changes::{self, is_change};
use super::clock::{AlertClock, HOUR_MS, MINUTE_MS};
use super::tracking::{NO_MAJORITY, RoundView};
use crate::notifications::channels::delivery_state::{
    AlertOccurrence, CaseRepeat, CaseStage, ChannelDeliveries, DeliveredCase, DeliveryState, told_key,
};
use crate::notifications::channels::{Channel, ChannelKind};

/// Messages per channel and day. The last one is reserved for errors.
const A_DAY_MAX: usize = 6;
/// A reminder is skipped if the case was in a message this recently.
const NEAR_MS: u64 = 12 * HOUR_MS;
const PAUSE_MAX_MS: u64 = 4 * HOUR_MS;
/// A day, and the grace period of a monitor.
const PING_MISSED_MS: u64 = DAY_MS + 4 * HOUR_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CatalogUpdates {
    New,
    Resolved,
    Still,
}

#[derive(Clone, Debug, Default)]
pub struct Notification {
    /// With the key of each case; new errors first.
    pub cases: Vec<(CatalogUpdates, String, AlertOccurrence)>,
    /// It is the monthly heartbeat message.
    pub proof: bool,
    /// The report of a ping.
    pub well: bool,
}

impl Notification {
    pub fn is_of_changes(&self) -> bool {
        self.cases.iter().any(|(_, key, _)| is_change(key))
    }

    pub fn has_new_error(&self) -> bool {
        self.cases.iter().any(|(news, _, case)| *news == CatalogUpdates::New && case.line.is_error())
    }
}

/// What the channel was sent about this occurrence of a problem.
fn told<'b>(
    book: &'b DeliveryState,
    id: &str,
    key: &str,
    case: &AlertOccurrence,
    now_ms: u64,
) -> Option<&'b DeliveredCase> {
    // A case from the future was opened by a clock that was ahead.
    let is_this_one = |told: &DeliveredCase| told.last_ms >= case.opened_ms || case.opened_ms > now_ms;
    book.told.get(&told_key(id, key)).filter(|told| !told.resolved && is_this_one(told))
}

fn is_time_to_remind(repeat: CaseRepeat, told: &DeliveredCase, clock: &AlertClock) -> bool {
    // The age of the case at its last mention, on a clock that is not shortened.
    let age_ms = told.last_ms.saturating_sub(told.first_ms).saturating_mul(DAY_MS / clock.day_ms) + NEAR_MS;
    let next = |every_ms: u64| (age_ms / every_ms + 1) * every_ms;
    let next_ms = match repeat {
        CaseRepeat::Often => [DAY_MS, 3 * DAY_MS].into_iter().find(|ms| *ms > age_ms).or(Some(next(WEEK_MS))),
        CaseRepeat::Monthly => Some(next(30 * DAY_MS)),
        CaseRepeat::Event => Some(DAY_MS).filter(|ms| *ms > age_ms),
    };
    next_ms.is_some_and(|ms| clock.passed(told.first_ms, ms) || clock.is_ahead(told.last_ms))
}

/// Pauses double from a minute to four hours. After a day of failures there is one try a day.
fn may_try(post: &ChannelDeliveries, clock: &AlertClock) -> bool {
    let Some(doublings) = post.tries.checked_sub(1) else { return true };
    let is_hopeless = post.failing_ms.is_some_and(|ms| post.tried_ms >= ms + clock.span(DAY_MS));
    let pause_ms = if is_hopeless { DAY_MS } else { (MINUTE_MS << doublings.min(16)).min(PAUSE_MAX_MS) };
    clock.passed(post.tried_ms, pause_ms)
}

/// Whether it is this node's turn. The one that added the channel comes first, and each failure passes the turn on.
pub(super) fn has_turn(view: &RoundView<'_>, channel: &Channel, tries: u32) -> bool {
    let mut able = view.in_order();
    able.retain(|id| channel.can_be_used_by(*id));
    able.sort_by_key(|id| *id != channel.device);
    (tries as usize).checked_rem(able.len()).is_some_and(|n| able[n] == view.me)
}

fn fails_pings(case: &AlertOccurrence, clock: &AlertClock) -> bool {
    let is_stale_event = case.repeat == CaseRepeat::Event && clock.passed(case.opened_ms, DAY_MS);
    case.stage == CaseStage::Open && case.repeat != CaseRepeat::Monthly && !is_stale_event
}

/// Whether the test of a ping may report success. It must not reset a monitor that was sent a problem, or that has
/// missed its daily ping.
pub fn test_is_well(book: &DeliveryState, channel: &Channel, now_ms: u64) -> bool {
    let clock = AlertClock::at(now_ms);
    let is_calm = |(id, known): (&str, &Channel)| {
        let post = book.post(id);
        let last_ms = post.sent_ms.last().copied().unwrap_or(known.added_ms);
        post.well != Some(false) && now_ms < last_ms + PING_MISSED_MS
    };
    book.live().filter(|(_, known)| known.leads_where(channel)).all(is_calm)
        && !book.cases.iter().any(|(key, case)| !is_change(key) && fails_pings(case, &clock))
}

/// The message that this node is to send through a channel now.
pub fn owed(book: &DeliveryState, id: &str, view: &RoundView<'_>, clock: &AlertClock) -> Option<Notification> {
    let channel = book.channels.get(id)?.as_ref()?;
    let post = book.post(id);
    let cut_off = view.is_cut_off();
    if !has_turn(view, channel, post.tries) || !may_try(&post, clock) {
        return None;
    }
    if let Some(letter) = changes::owed(book, id, channel, clock) {
        return Some(letter);
    }
    let mut letter = Notification { well: true, ..Notification::default() };
    let mut is_due = false;
    for (key, case) in book.cases.iter().filter(|(key, _)| !is_change(key) && (!cut_off || *key == NO_MAJORITY)) {
        let told = told(book, id, key, case, clock.now_ms);
        letter.well &= !fails_pings(case, clock);
        let (news, due) = match (case.stage, told) {
            (CaseStage::Gathering(_) | CaseStage::Open, Some(told)) if told.as_error || !case.line.is_error() => {
                (CatalogUpdates::Still, is_time_to_remind(case.repeat, told, clock))
            }
            (CaseStage::Gathering(_) | CaseStage::Open, _) => (CatalogUpdates::New, case.stage == CaseStage::Open),
            (CaseStage::Over(_), Some(_)) if case.repeat != CaseRepeat::Event && !cut_off => {
                (CatalogUpdates::Resolved, true)
            }
            _ => continue,
        };
        is_due |= due;
        letter.cases.push((news, key.to_owned(), case.clone()));
    }
    letter.cases.sort_by_key(|(news, _, case)| (*news, !case.line.is_error(), case.repeat == CaseRepeat::Monthly));
    if matches!(channel.way, ChannelKind::Ping(_)) {
        let is_a_day_ago = post.sent_ms.last().is_none_or(|ms| clock.passed(*ms, DAY_MS));
        is_due = is_a_day_ago || post.well != Some(letter.well);
    } else {
        // The same hour of a date is at most two days apart in any two time zones.
        let last_ms = if clock.is_ahead(post.proof_ms) { 0 } else { post.proof_ms.max(channel.added_ms) };
        letter.proof =
            !cut_off && clock.first_sunday_ms().is_some_and(|ms| (last_ms + 2 * DAY_MS..=clock.now_ms).contains(&ms));
    }
    let is_recent = |ms: &&u64| !clock.is_ahead(**ms) && clock.now_ms < **ms + clock.span(DAY_MS);
    let has_space = post.sent_ms.iter().filter(is_recent).count() < A_DAY_MAX - usize::from(!letter.has_new_error());
    // A partitioned node must not report that all is well.
    ((is_due || letter.proof) && has_space && !(cut_off && letter.well)).then_some(letter)
}

/// Records an attempt beforehand, so that one that kills its daemon is not repeated at once.
pub fn begin(book: &mut DeliveryState, id: &str, now_ms: u64) {
    let post = book.post(id);
    book.posts.put(id, ChannelDeliveries { tries: post.tries.saturating_add(1), tried_ms: now_ms, ..post }, now_ms);
}

/// Records that a message was delivered.
pub fn arrived(book: &mut DeliveryState, id: &str, letter: &Notification, now_ms: u64) {
    book.note(id, true, now_ms);
    let mut post = book.post(id);
    let (sent_ms, most) = match letter.is_of_changes() {
        true => (&mut post.changes_ms, changes::A_DAY_MAX),
        false => (&mut post.sent_ms, A_DAY_MAX),
    };
    sent_ms.push(now_ms);
    sent_ms.drain(..sent_ms.len().saturating_sub(most));
    post.well = Some(letter.well);
    if letter.proof {
        post.proof_ms = now_ms;
    }
    book.posts.put(id, post, now_ms);
    for (news, key, case) in &letter.cases {
        let before =
            told(book, id, key, case, now_ms).filter(|told| *news != CatalogUpdates::New && told.first_ms <= now_ms);
        let first_ms = before.map_or(now_ms, |told| told.first_ms);
        let told = DeliveredCase {
            first_ms,
            last_ms: now_ms,
            as_error: case.line.is_error(),
            resolved: *news == CatalogUpdates::Resolved,
        };
        book.told.put(&told_key(id, key), told, now_ms);
    }
}
