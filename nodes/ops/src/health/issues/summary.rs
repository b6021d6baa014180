//! The first lines of `status`, `top` and the console's Home: the overall state, and at most three things to do.
//!
//! One dead node causes several problems, and most zones have some advice open for months. Neither may hide that node.
//! So the cause comes first, then all other events, and advice last.

use zoneward_model::health::safety_rating::{RatingCause, SafetyRatings, WEEK_MS};

use super::causes::is_about_own_disk;
use super::{HealthInputs, HealthIssue, HealthIssueKind, Severity};

const TO_DO_MAX: usize = 3;
/// From this rating on nothing can be deferred, unless the zone holds nothing yet.
const URGENT: u8 = 5;
/// A zone that holds this much is asked for an off-site target even in its first week.
const MUCH_LEN: u64 = 10 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Headline {
    /// No backup has ended yet.
    Empty,
    /// There are backups, but no source is left.
    NoSources,
    /// No backup can be taken.
    Stopped,
    /// Some backups cannot be restored now.
    Unreadable,
    /// Something has happened that the safety rating does not show.
    Attention,
    /// The loss that this safety rating stands for.
    Level(u8),
}

impl Headline {
    /// The worst fact of a zone that has backups and sources, from its two ratings and [`StatusSummary::alarm`].
    pub(super) fn of(reliability: u8, availability: u8, needs_attention: bool) -> Self {
        match (reliability, availability) {
            (6.., _) | (URGENT, ..6) => Self::Level(reliability),
            (_, 6..) => Self::Unreadable,
            (_, 5) => Self::Stopped,
            _ if needs_attention => Self::Attention,
            _ => Self::Level(reliability),
        }
    }

    /// Of the reasons of both ratings, the one that explains this line. A problem explains [`Self::Attention`].
    pub fn reason<'a>(self, reliability: &'a RatingCause, availability: &'a RatingCause) -> Option<&'a RatingCause> {
        match self {
            Self::Attention => None,
            Self::Stopped | Self::Unreadable => Some(availability),
            _ => Some(reliability),
        }
    }
}

impl HealthIssue {
    /// Whether data is in danger, or files go without a backup.
    pub fn needs_attention(&self) -> bool {
        use RatingCause::{Refused, Unread};
        let is_left_out = matches!(
            self.kind,
            HealthIssueKind::Level(Refused { .. } | Unread { .. })
                | HealthIssueKind::BackupLate { .. }
                | HealthIssueKind::SourceEmpty { .. }
                | HealthIssueKind::SourceUnscheduled { .. }
                | HealthIssueKind::MountUnsaved { .. }
                | HealthIssueKind::DatabaseInFolder { .. }
                | HealthIssueKind::FileStuck { .. }
                | HealthIssueKind::NoRoom { .. }
                | HealthIssueKind::NotBack { .. }
                | HealthIssueKind::TargetFull { free_bytes: 0, .. }
        );
        self.severity == Severity::Error || is_left_out
    }

    /// Whether it is this finding of a rating.
    pub fn is_finding(&self, cause: &RatingCause) -> bool {
        matches!(&self.kind, HealthIssueKind::Level(own) if own == cause)
    }
}

#[derive(Debug)]
pub struct StatusSummary {
    pub headline: Headline,
    /// The first of `to_do` is an event, and is the cause of the headline.
    pub begins_with_cause: bool,
    /// The reason of the headline, if it follows from that cause and is not in `to_do` itself.
    pub effect: Option<HealthIssue>,
    /// Everything that was lost and is not yet restored. None of it is in `to_do`.
    pub not_back: Vec<HealthIssue>,
    /// Events, and then advice. In each part the worst comes first.
    pub to_do: Vec<HealthIssue>,
    /// Further things to do, those that were deferred included.
    pub more: usize,
    pub may_put_off: bool,
    /// The worst problem that endangers data or keeps files from being backed up, deferred or not.
    pub alarm: Option<HealthIssue>,
}

pub fn brief(sight: HealthInputs<'_>, issues: &[HealthIssue]) -> StatusSummary {
    let HealthInputs { state, levels, here, now_ms, .. } = sight;
    let level = levels.reliability.number;
    let is_empty = !state.checkpoints.values().any(|c| c.is_complete()) && level < 6;
    let may_put_off = level < URGENT || is_empty;
    let alarm = issues.iter().find(|t| t.needs_attention());
    let not_back = Vec::from_iter(issues.iter().filter(|t| t.is_pending_item()).cloned());
    let is_reason = |t: &HealthIssue| t.is_finding(&levels.reliability.reason);

    let mut asked: Vec<_> = issues.iter().filter(|t| asks(sight, t) || (is_reason(t) && level > 3)).collect();
    asked.retain(|t| !not_back.iter().any(|row| row.key == t.key || t.because.as_ref() == Some(&row.key)));
    let count = asked.len();
    let is_deferred = |key: &String| may_put_off && here.notes.is_deferred(key, now_ms);
    // A user who defers the first target is not asked for the first backup instead.
    asked.retain(|t| !(is_deferred(&t.key) || is_empty && t.hindered_by.as_ref().is_some_and(is_deferred)));

    let has_happened = alarm.is_some() || asked.iter().any(|t| !t.kind.is_advice());
    let headline = if is_empty { Headline::Empty } else { headline_of(sight, alarm.is_some(), has_happened) };
    let reason = match headline.reason(&levels.reliability.reason, &levels.availability.reason) {
        Some(cause) => issues.iter().find(|t| t.is_finding(cause)),
        None => alarm.or_else(|| asked.iter().copied().find(|t| !t.kind.is_advice())),
    };
    // A new zone lacks a target, and nothing has happened to it.
    let can_be_cause = |t: &&HealthIssue| {
        asked.contains(t) && !t.kind.is_advice() && !(is_empty && t.is_finding(&RatingCause::NoTargets))
    };
    let deepest = with_causes(reason, issues).into_iter().rfind(can_be_cause);
    // A lost quorum names the offline node too, and offers the other remedy.
    let cause = deepest.map(|cause| asked.iter().copied().find(|t| repeats(cause, t)).unwrap_or(cause));

    // The list is sorted by severity. The fix for a bad rating comes first in its part.
    asked.sort_by_key(|t| (cause != Some(*t), t.kind.is_advice(), !(is_reason(t) && level > 3)));
    let mut to_do: Vec<HealthIssue> = Vec::new();
    for issue in asked {
        if to_do.len() < TO_DO_MAX && !to_do.iter().any(|earlier| repeats(issue, earlier)) {
            to_do.push(issue.clone());
        }
    }
    StatusSummary {
        headline,
        begins_with_cause: cause.is_some(),
        effect: reason.filter(|reason| cause.is_some() && !to_do.contains(reason)).cloned(),
        not_back,
        more: count - to_do.len(),
        to_do,
        may_put_off,
        alarm: alarm.cloned(),
    }
}

/// The first line of a zone that has backups.
fn headline_of(sight: HealthInputs<'_>, has_alarm: bool, has_happened: bool) -> Headline {
    let SafetyRatings { reliability, availability, .. } = sight.levels;
    if sight.state.sources.is_empty() && reliability.number < 6 {
        return Headline::NoSources;
    }
    // A rating that only reflects advice yields to an event.
    if has_happened && reliability.number < 6 && HealthIssueKind::Level(reliability.reason.clone()).is_advice() {
        return match availability.number {
            6.. => Headline::Unreadable,
            5 => Headline::Stopped,
            _ => Headline::Attention,
        };
    }
    Headline::of(reliability.number, availability.number, has_alarm)
}

/// A problem, then the one that explains or blocks it, and so on.
fn with_causes<'a>(first: Option<&'a HealthIssue>, all: &'a [HealthIssue]) -> Vec<&'a HealthIssue> {
    let cause_of = |t: &&HealthIssue| {
        let key = t.because.as_ref().or(t.hindered_by.as_ref())?;
        all.iter().find(|cause| cause.key == *key)
    };
    std::iter::successors(first, cause_of).take(all.len()).collect()
}

/// Whether a problem would only repeat one that the user has just read.
fn repeats(issue: &HealthIssue, earlier: &HealthIssue) -> bool {
    use RatingCause::{NoMajority, NodeDown, NothingWorks};
    let HealthIssueKind::Level(own) = &issue.kind else { return false };
    let HealthIssueKind::Level(reported) = &earlier.kind else { return false };
    match (own, reported) {
        (NodeDown { node, .. }, NoMajority { node: named, .. } | NothingWorks { node: named, .. }) => node == named,
        _ => is_about_own_disk(own) && is_about_own_disk(reported),
    }
}

/// Whether a person should act on it.
fn asks(sight: HealthInputs<'_>, issue: &HealthIssue) -> bool {
    let HealthInputs { state, now_ms, .. } = sight;
    use RatingCause::{NeverStored, OneDevice, OneSite, PlaceUnknown};
    match &issue.kind {
        _ if issue.because.is_some() => false,
        HealthIssueKind::Level(OneSite { .. } | OneDevice { .. } | PlaceUnknown { .. }) => {
            let stored: u64 = state.copies.values().filter(|c| c.is_stored()).map(|c| c.stored_len).sum();
            stored >= MUCH_LEN || state.zone.as_ref().is_some_and(|z| now_ms.saturating_sub(z.created_ms) >= WEEK_MS)
        }
        HealthIssueKind::Level(NeverStored { .. }) => state.running().is_none(),
        HealthIssueKind::SourceLate { off: Some(device), .. } => !sight.is_off_for_the_night(device),
        HealthIssueKind::TargetFull { .. }
        | HealthIssueKind::SourceLate { .. }
        | HealthIssueKind::BacklogGrows { .. }
        | HealthIssueKind::DeletingWaits { .. }
        | HealthIssueKind::PruneDue { .. }
        | HealthIssueKind::PruneWaits { .. } => true,
        _ => issue.severity > Severity::Info,
    }
}
