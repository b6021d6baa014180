//! A person may want all transfers to stop for a while. A pause that somebody forgets to end would silently stop the
//! backups.
//!
//! So a pause is one record with its end in it, at most a day later. It expires without a command, and no node has to
//! be on for that. Consecutive pauses keep the start of the first, so that a long series can be detected.

use serde::{Deserialize, Serialize};

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::records::State;
use crate::records::time::SLACK_MS;

/// The longest pause: a day.
pub const SECONDS_MAX: u32 = 24 * 3600;
/// Pauses with a shorter gap count as one series.
const GAP_MS: u64 = 3_600_000;

/// The zone's last pause. It stays after its end, so that a series of pauses is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZonePause {
    /// The entry that set it. Work that a person asks for afterwards is not paused.
    pub revision: u64,
    pub from_ms: u64,
    /// Zero if a person ended the pause at `from_ms`.
    pub seconds: u32,
    /// The start of the first pause in this series.
    pub since_ms: u64,
}

impl ZonePause {
    pub fn length_ms(self) -> u64 {
        u64::from(self.seconds) * 1000
    }

    pub fn until_ms(self) -> u64 {
        self.from_ms.saturating_add(self.length_ms())
    }
}

impl State {
    /// The pause that holds at this time. One that a wrong clock dated far ahead does not.
    pub fn pause_at(&self, now_ms: u64) -> Option<ZonePause> {
        let pause = self.policy.pause?;
        let span = pause.from_ms.saturating_sub(SLACK_MS)..pause.until_ms();
        let was_ended = pause.seconds == 0;
        if was_ended || !span.contains(&now_ms) {
            return None;
        }
        Some(pause)
    }
}

/// Begins a pause of so many seconds, or ends the present one with 0.
pub(crate) fn set(change: &mut StateChange<'_>, seconds: u32) -> ApplyResult {
    if seconds > SECONDS_MAX {
        return Err(Refusal::Range("the time to wait"));
    }
    if seconds == 0 && change.state.pause_at(change.now).is_none() {
        return Ok(());
    }
    let since_ms = match change.state.policy.pause {
        Some(last) if change.now < last.until_ms().saturating_add(GAP_MS) => last.since_ms,
        _ => change.now,
    };
    change.state.policy.pause = Some(ZonePause { revision: change.index, from_ms: change.now, seconds, since_ms });
    change.rows.insert(StateRow::Policy);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::samples as s;

    const HOUR: u64 = 3_600_000;

    fn pause(state: &mut State, at_hour: u64, hours: u32) -> bool {
        let index = state.revision + 1;
        apply(state, index, at_hour * HOUR, s::node(), &Command::Pause { seconds: hours * 3600 }).0
            == CommandOutcome::Done
    }

    #[test]
    fn a_pause_is_bounded_and_ends_by_itself_or_on_request() {
        let mut state = s::state_after(&s::begin());
        assert!(!pause(&mut state, 100, 25) && pause(&mut state, 100, 2));
        assert_eq!([100, 101, 102].map(|hour| state.pause_at(hour * HOUR).is_some()), [true, true, false]);
        assert!(pause(&mut state, 101, 0));
        assert_eq!(state.pause_at(101 * HOUR - 1), None, "also by a clock that is a little late");
    }

    #[test]
    fn a_clock_that_was_a_year_ahead_makes_no_pause_of_a_year() {
        let mut state = s::state_after(&s::begin());
        pause(&mut state, 9000, 2);
        assert_eq!(state.pause_at(100 * HOUR), None);
        assert_eq!(crate::records::time::redated(&state, 100 * HOUR).policy.pause.unwrap().until_ms(), 102 * HOUR);
    }

    #[test]
    fn a_short_gap_does_not_hide_a_row_of_pauses() {
        let mut state = s::state_after(&s::begin());
        for (at_hour, hours, since_hour) in [(100, 24, 100), (123, 0, 100), (123, 2, 100), (125, 1, 100), (127, 1, 127)]
        {
            pause(&mut state, at_hour, hours);
            assert_eq!(state.policy.pause.unwrap().since_ms, since_hour * HOUR);
        }
    }
}
