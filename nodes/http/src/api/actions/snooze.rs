//! Snoozing a problem for a week. Notifications and `doctor` still report it.

use actix_web::web::{self, Data};
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::issues::HealthIssueNotes;
use zoneward_zone::util::clock::now_ms;

use crate::api::routes::health_issues;
use crate::api::{Api, Problem};

/// A problem that is over needs nothing.
pub async fn put_off(api: &Data<Api>, key: String) -> Result<(), Problem> {
    let found = health_issues::find(api.clone(), api.now(), api.reports().await?).await?;
    if !found.brief.may_put_off {
        return Err(Problem::conflict("problems cannot be snoozed while important files are at risk"));
    }
    if found.troubles.iter().all(|t| t.key != key) {
        return Ok(());
    }
    let home = api.home.clone();
    let noted = web::block(move || HealthIssueNotes::change(&home, |notes| notes.put_off(&key, now_ms()))).await;
    noted.map_err(|_| Problem::internal("the daemon is shutting down"))?.map_err(|e| {
        let failure = Failure::new(table::HOME_IO, "cannot save the snooze setting").why(Text::of(&e));
        Problem::new(actix_web::http::StatusCode::INSUFFICIENT_STORAGE, failure)
    })
}
