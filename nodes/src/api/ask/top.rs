//! The few facts that stand above every page.

use actix_web::web::Data;

use crate::api::{Api, Problem, levels};

#[derive(Clone, Debug)]
pub struct Top {
    pub name: String,
    /// Reliability, 1 to 7.
    pub level: u8,
    /// Restores that run on this device.
    pub restoring: usize,
}

pub async fn top(api: &Data<Api>) -> Result<Top, Problem> {
    let (state, reports) = (api.now(), api.reports().await?);
    Ok(Top {
        name: state.zone.as_ref().map(|z| z.name.clone()).unwrap_or_default(),
        level: levels::of_now(api, &state, &reports).reliability.number,
        restoring: api.node.restores.open(),
    })
}
