//! The few facts that are shown above every page.

use actix_web::web::Data;
use zoneward_model::health::safety_rating::SafetyRatings;
use zoneward_model::records::State;

use crate::api::routes::safety_rating;
use crate::api::{Api, Problem};

#[derive(Clone, Debug)]
pub struct TopBar {
    pub name: String,
    /// Reliability, 1 to 7.
    pub level: u8,
    /// Restores that run on this node.
    pub restoring: usize,
}

impl TopBar {
    pub fn of(api: &Data<Api>, state: &State, levels: &SafetyRatings) -> Self {
        Self {
            name: state.zone.as_ref().map(|z| z.name.clone()).unwrap_or_default(),
            level: levels.reliability.number,
            restoring: api.node.restores.open(),
        }
    }
}

pub async fn top(api: &Data<Api>) -> Result<TopBar, Problem> {
    let state = api.now();
    let reports = api.reports().await?;
    Ok(TopBar::of(api, &state, &safety_rating::of_now(api, &state, &reports)))
}
