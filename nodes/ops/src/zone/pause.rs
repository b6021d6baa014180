//! Pauses and resumes all transfers of the zone.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::HoldReason;
use zoneward_model::planning::pause::SECONDS_MAX;
use zoneward_model::records::State;
use zoneward_zone::util::clock::now_ms;

use crate::errors::{Failure, table};
use crate::text::units::utc_time;
use crate::{OpContext, OpOutcome};

/// The length of a pause unless another one is named: enough for a film.
pub const DEFAULT_HOURS: u32 = 3;

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Pause)]
pub struct PauseView {
    /// When the pause ends by itself; `null` if there is none.
    #[schema(format = DateTime)]
    pub until: Option<String>,
}

impl PauseView {
    pub fn of(state: &State) -> Self {
        Self { until: until_ms(state, now_ms()).map(utc_time) }
    }
}

/// The end of the pause. This node's clock may be behind the zone's time.
pub fn until_ms(state: &State, now_ms: u64) -> Option<u64> {
    Some(state.pause_at(now_ms.max(state.last_time_ms))?.until_ms())
}

/// Replaces a pause that is already in effect.
pub fn pause(cx: &OpContext, seconds: Option<u32>) -> Result<OpOutcome<()>, Failure> {
    let seconds = seconds.unwrap_or(DEFAULT_HOURS * 3600);
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(Failure::new(table::CHANGE_REFUSED, "a pause can last at most one day")
            .help("to pause one target for longer: zoneward target pause NAME")
            .at("/seconds", t!("1 … {SECONDS_MAX}")));
    }
    cx.propose(Command::Pause { seconds })?;
    Ok(OpOutcome::new(()))
}

pub fn resume(cx: &OpContext) -> Result<OpOutcome<()>, Failure> {
    cx.propose(Command::Pause { seconds: 0 })?;
    Ok(OpOutcome::new(()))
}

/// Why a node defers work.
pub fn hold_text(why: HoldReason, device: &str) -> Text {
    match why {
        HoldReason::Pause => t!("transfers are paused"),
        HoldReason::Metered => t!("{device} is waiting for an unmetered connection"),
        HoldReason::Battery => t!("{device} is waiting for mains power"),
    }
}
