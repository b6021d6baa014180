//! Starting, stopping and repeating a restore of this device.

use std::sync::Arc;

use actix_web::web::{self, Data};
use zoneward_actors::node::Node;
use zoneward_actors::node::restore_queue::{Ask, Job, Refused};
use zoneward_sectors::ids::RestoreId;

use crate::api::changes::ask_zone;
use crate::api::queries::restores::{RestoreView, job, one};
use crate::api::{Api, Problem};

pub fn refused(why: Refused) -> Problem {
    match why {
        Refused::Full => Problem::too_many(&why.to_string(), 60),
        Refused::NotAbsolute
        | Refused::InHome
        | Refused::InTarget(_)
        | Refused::InSource
        | Refused::NotNew
        | Refused::NotFolder(_)
        | Refused::NotWritable(_) => Problem::value("/to", why.to_string()),
        Refused::NothingLeft => Problem::conflict(why.to_string()),
        Refused::NoCheckpoint => Problem::value("/checkpoint", why.to_string()),
        Refused::NotHeld => Problem::value("/paths", why.to_string()),
    }
}

/// Starts the restore that `ask` gives, which may wait for disks. The same `id` again starts nothing.
pub async fn start(
    api: &Data<Api>,
    id: RestoreId,
    ask: impl FnOnce(&Arc<Node>) -> Result<Ask, Problem> + Send + 'static,
) -> Result<RestoreView, Problem> {
    once(api, id, move |node| node.restores.ask(node, id, ask(node)?).map_err(refused)).await
}

/// Starts a restore of what another one left undone.
pub async fn again(api: &Data<Api>, id: RestoreId, before: &str) -> Result<RestoreView, Problem> {
    let before = job(api, before)?;
    once(api, id, move |node| node.restores.again(node, id, before).map_err(refused)).await
}

async fn once(
    api: &Data<Api>,
    id: RestoreId,
    take: impl FnOnce(&Arc<Node>) -> Result<Job, Problem> + Send + 'static,
) -> Result<RestoreView, Problem> {
    let node = api.node.clone();
    let taken = web::block(move || node.restores.get(id).map_or_else(|| take(&node), Ok)).await;
    Ok(RestoreView::of(api, &taken.map_err(|_| Problem::internal("the daemon stops"))??))
}

/// Stops a restore, waiting or running. The files that it wrote stay.
pub async fn stop(api: &Data<Api>, text: &str) -> Result<RestoreView, Problem> {
    let id = job(api, text)?.id;
    match ask_zone(api, move |node| Ok(node.restores.stop(id))).await? {
        true => one(api, text),
        false => Err(Problem::conflict("this restore has ended")),
    }
}
