//! The first lines of `status`, `top` and the console's Home: how it stands, and at most three things to do.

use zoneward_consensus::levels::{Cause, WEEK_MS};

use super::{Kind, Severity, Sight, Trouble};

const TO_DO_MAX: usize = 3;
/// From this level on nothing can be put off, unless the zone holds nothing yet.
const URGENT: u8 = 5;
/// A zone that holds so much is asked for a place outside the house even in its first week.
const MUCH_LEN: u64 = 10 << 30;

/// The first line.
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
    /// A trouble is worse than the level of reliability shows.
    Attention,
    /// The loss that this level of reliability stands for.
    Level(u8),
}

impl Headline {
    /// The worst fact of a zone that has backups and sources, from its two levels and [`Brief::alarm`].
    pub fn of(reliability: u8, availability: u8, needs_attention: bool) -> Self {
        match (reliability, availability) {
            (6.., _) | (URGENT, ..6) => Self::Level(reliability),
            (_, 6..) => Self::Unreadable,
            (_, 5) => Self::Stopped,
            _ if needs_attention => Self::Attention,
            _ => Self::Level(reliability),
        }
    }

    /// Of the reasons of both levels, the one that explains this line. A trouble explains [`Self::Attention`].
    pub fn reason<'a>(self, reliability: &'a Cause, availability: &'a Cause) -> Option<&'a Cause> {
        match self {
            Self::Attention => None,
            Self::Stopped | Self::Unreadable => Some(availability),
            _ => Some(reliability),
        }
    }
}

/// Whether data is in danger, or files go without a backup.
fn needs_attention(trouble: &Trouble) -> bool {
    use Cause::{Refused, Unread};
    let is_left_out = matches!(
        trouble.kind,
        Kind::Level(Refused { .. } | Unread { .. })
            | Kind::BackupLate { .. }
            | Kind::NoRoom { .. }
            | Kind::NotBack { .. }
            | Kind::TargetFull { free_bytes: 0, .. }
    );
    trouble.severity == Severity::Error || is_left_out
}

#[derive(Debug)]
pub struct Brief {
    pub headline: Headline,
    /// All that a loss has taken, and that is not back yet. None of it is in `to_do`.
    pub not_back: Vec<Trouble>,
    /// The worst first.
    pub to_do: Vec<Trouble>,
    /// Further things to do, those that were put off included.
    pub more: usize,
    pub may_put_off: bool,
    /// The worst trouble that endangers data or keeps files from their backup, whether it was put off or not.
    pub alarm: Option<Trouble>,
}

pub fn brief(sight: Sight<'_>, troubles: &[Trouble]) -> Brief {
    let Sight { state, levels, here, now_ms, .. } = sight;
    let level = levels.reliability.number;
    let is_empty = !state.checkpoints.values().any(|c| c.is_complete()) && level < 6;
    let alarm = troubles.iter().find(|t| needs_attention(t)).cloned();
    let headline = match level {
        _ if is_empty => Headline::Empty,
        ..6 if state.sources.is_empty() => Headline::NoSources,
        _ => Headline::of(level, levels.availability.number, alarm.is_some()),
    };
    let may_put_off = level < URGENT || is_empty;
    let is_reason = |t: &Trouble| matches!(&t.kind, Kind::Level(cause) if *cause == levels.reliability.reason);
    let mut asked: Vec<_> = troubles.iter().filter(|t| asks(sight, t) || (is_reason(t) && level > 3)).collect();
    let not_back = Vec::from_iter(troubles.iter().filter(|t| t.is_not_back()).cloned());
    asked.retain(|t| !not_back.iter().any(|row| row.key == t.key || t.because.as_ref() == Some(&row.key)));
    // The list is sorted by severity. The cure for a bad level goes before all.
    asked.sort_by_key(|t| {
        (
            !(is_reason(t) && (level > 3 || matches!(headline, Headline::Empty | Headline::NoSources))),
            t.severity == Severity::Info,
            matches!(t.kind, Kind::UpgradeReady { .. }),
        )
    });
    let count = asked.len();
    let is_put_off = |key: &String| may_put_off && here.notes.is_put_off(key, now_ms);
    // Who puts off the first target is not asked for the first backup instead.
    asked.retain(|t| !(is_put_off(&t.key) || is_empty && t.hindered_by.as_ref().is_some_and(is_put_off)));
    asked.truncate(TO_DO_MAX);
    Brief {
        headline,
        not_back,
        more: count - asked.len(),
        to_do: asked.into_iter().cloned().collect(),
        may_put_off,
        alarm,
    }
}

/// Whether a person should act on it.
fn asks(sight: Sight<'_>, trouble: &Trouble) -> bool {
    let Sight { state, now_ms, .. } = sight;
    use Cause::{NeverStored, OneDevice, OneSite, PlaceUnknown};
    match &trouble.kind {
        _ if trouble.because.is_some() => false,
        Kind::Level(OneSite { .. } | OneDevice { .. } | PlaceUnknown { .. }) => {
            let stored: u64 = state.copies.values().filter(|c| c.is_stored()).map(|c| c.stored_len).sum();
            stored >= MUCH_LEN || state.zone.as_ref().is_some_and(|z| now_ms.saturating_sub(z.created_ms) >= WEEK_MS)
        }
        Kind::Level(NeverStored { .. }) => state.running().is_none(),
        Kind::SourceLate { off: Some(device), .. } => !sight.is_off_for_the_night(device),
        Kind::TargetFull { .. }
        | Kind::SourceLate { .. }
        | Kind::BacklogGrows { .. }
        | Kind::DeletingWaits { .. }
        | Kind::PruneDue { .. }
        | Kind::UpgradeReady { .. } => true,
        _ => trouble.severity > Severity::Info,
    }
}
