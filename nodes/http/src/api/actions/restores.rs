//! Starting, stopping and repeating a restore on this node.

use std::sync::Arc;

use actix_web::web::{self, Data};
use zoneward_actors::node::RunningNode;
use zoneward_actors::roles::restorer::put_back::{PutBackCall, device_of};
use zoneward_actors::roles::restorer::{RestoreJob, RestoreOrder, RestoreRefusal};
use zoneward_base::message::Text;
use zoneward_model::sources::path_clashes::bare;
use zoneward_ops::Caller;
use zoneward_sectors::ids::RestoreId;
use zoneward_sources::consent::allowed;

use crate::api::changes::{aside, ask_zone};
use crate::api::file_jobs::unread;
use crate::api::queries::files::{chosen, stored_names};
use crate::api::queries::restores::{RestoreView, job, on_device, one};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

pub fn refused(why: RestoreRefusal) -> Problem {
    match why {
        RestoreRefusal::Full => Problem::too_many(&Text::of(&why), 60),
        RestoreRefusal::NotAbsolute
        | RestoreRefusal::Destination(_)
        | RestoreRefusal::InSource
        | RestoreRefusal::NotNew
        | RestoreRefusal::Foreign
        | RestoreRefusal::NotFolder(_)
        | RestoreRefusal::NotWritable(_) => Problem::value("/to", Text::of(&why)),
        RestoreRefusal::NothingLeft => Problem::conflict(Text::of(&why)),
        RestoreRefusal::NoCheckpoint => Problem::value("/checkpoint", Text::of(&why)),
        RestoreRefusal::NotHeld | RestoreRefusal::NotOwn => Problem::value("/paths", Text::of(&why)),
    }
}

/// Starts the restore that `ask` gives, which may wait for disks. The same `id` again starts nothing.
pub async fn start(
    api: &Data<Api>,
    id: RestoreId,
    ask: impl FnOnce(&Arc<RunningNode>) -> Result<RestoreOrder, Problem> + Send + 'static,
) -> Result<RestoreView, Problem> {
    let own = api.clone();
    let take = move |node: &Arc<RunningNode>| {
        let mut ask = ask(node)?;
        // A time in a gap is refused now, and not when its turn comes.
        if ask.when.at_ms().is_some() {
            ask.checkpoint = ask.view(node, &node.stop).map_err(|e| unread(&own, e))?.checkpoint;
        }
        node.restores.ask(node, id, ask).map_err(refused)
    };
    once(api, id, take).await
}

/// Restores files in place, on the node that has them. The same `id` again starts nothing.
/// Only the console may call this, never a REST route: tokens are in the zone's state, so any node can make one.
pub async fn put_back(
    (api, share): (&Data<Api>, &SourceShare),
    id: RestoreId,
    on: Option<&str>,
    paths: &[String],
) -> Result<RestoreView, Problem> {
    let state = api.now();
    let names = stored_names(paths)?;
    let (checkpoint, when) = chosen(&state, on).map(|(c, when)| (c.id, when))?;
    let nowhere = || Problem::value("/paths", "these files do not belong to a single node of the zone");
    let are_own = names.iter().all(|name| share.holds(&state, api.node.id(), name));
    if !are_own {
        return Err(nowhere());
    }
    let device = device_of(&state, api.node.id(), &names).ok_or_else(nowhere)?;
    let paths = names.iter().map(|name| bare(name).to_vec()).collect();
    on_device((api, share), device, PutBackCall::Start { id, checkpoint, when, paths }).await
}

/// Allows or forbids other nodes to restore in place on this one.
pub async fn let_others_put_back(api: &Data<Api>, may: bool) -> Result<(), Problem> {
    let home = api.home.clone();
    let done = aside(move || allowed::let_others_put_back(&home, may)).await?;
    done.map_err(|e| Problem::internal(api.outside(&zoneward_zone::util::log::chain(&e))))
}

/// Starts a restore of what another one left undone.
pub async fn again(api: &Data<Api>, id: RestoreId, before: &str, caller: Caller) -> Result<RestoreView, Problem> {
    let before = job(api, before)?;
    once(api, id, move |node| node.restores.again(node, id, before, is_foreign(node, caller)?).map_err(refused)).await
}

/// Whether the caller is a token of another node. This waits for the disk.
pub fn is_foreign(node: &RunningNode, caller: Caller) -> Result<bool, Problem> {
    let is_own =
        node.parts.as_ref().map(|parts| caller.is_of_this_device(parts.consent(&node.cluster.view()))).transpose();
    is_own.map(|is_own| is_own == Some(false)).map_err(|_| Problem::internal("cannot read the list of allowed sources"))
}

async fn once(
    api: &Data<Api>,
    id: RestoreId,
    take: impl FnOnce(&Arc<RunningNode>) -> Result<RestoreJob, Problem> + Send + 'static,
) -> Result<RestoreView, Problem> {
    let node = api.node.clone();
    let taken = web::block(move || node.restores.get(id).map_or_else(|| take(&node), Ok)).await;
    Ok(RestoreView::of(api, &taken.map_err(|_| Problem::internal("the daemon is shutting down"))??))
}

/// Stops a restore, waiting or running. The files that it wrote stay.
pub async fn stop(api: &Data<Api>, text: &str) -> Result<RestoreView, Problem> {
    let id = job(api, text)?.id;
    match ask_zone(api, move |node| Ok(node.restores.stop(id))).await? {
        true => one(api, text),
        false => Err(Problem::conflict("this restore has already ended")),
    }
}
