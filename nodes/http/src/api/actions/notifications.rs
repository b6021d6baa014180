//! The notification channels, for the console. No view has their secrets.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::Lang;
use zoneward_ops::notifications::alerts::AlertSender;
use zoneward_ops::notifications::alerts::channel_editor::{ChannelEditor, named};
use zoneward_ops::notifications::channels::delivery_state::DeliveryFile;
use zoneward_ops::notifications::channels::{ChannelKind, exchange};

use crate::api::changes::aside;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default)]
pub struct ChannelView {
    pub name: String,
    pub to: String,
    pub arrived_ms: Option<u64>,
    pub failing_ms: Option<u64>,
    /// The only node that can use it, if that is another one.
    pub only_on: Option<String>,
    /// Whether it gets the nightly report. `None` for a kind that cannot.
    pub report: Option<bool>,
}

/// The advice of such failures is about options of the command line.
pub fn refused(failure: Failure) -> Problem {
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, Failure { help: None, ..failure })
}

pub async fn all(api: &Data<Api>) -> Result<Vec<ChannelView>, Problem> {
    let shelf = DeliveryFile::of_home(&api.home);
    let state = api.now();
    let me = api.node.id();
    let book = aside(move || shelf.read()).await?.map_err(|e| Problem::of_failure(api, e.into()))?;
    let views = book.live().map(|(id, channel)| ChannelView {
        name: channel.name.clone(),
        to: channel.way.destination(),
        arrived_ms: book.post(id).arrived_ms,
        failing_ms: book.post(id).failing_ms,
        only_on: (!channel.can_be_used_by(me)).then(|| state.label(channel.device)),
        report: if channel.way.can_report() { Some(book.gets_report(&channel.name)) } else { None },
    });
    let mut all: Vec<_> = views.collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

/// Runs a change between two exchanges with the other nodes.
async fn edit<T: Send + 'static>(
    api: &Data<Api>,
    work: impl FnOnce(&ChannelEditor) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Problem> {
    let api = api.clone();
    let edited = aside(move || {
        let node = &api.node;
        let shelf = DeliveryFile::of_home(&api.home);
        let state = api.now();
        let others = exchange::heard(node.id(), &node.reports());
        exchange::with(node, &others)?;
        let sender = AlertSender::Node { state: &state, me: node.id() };
        let done = work(&ChannelEditor { shelf: &shelf, sender, stop: &node.stop, say: &|_| () })?;
        exchange::with(node, &others)?;
        Ok(done)
    });
    edited.await?.map_err(refused)
}

/// Adds a channel if its test arrives. Returns its name.
pub async fn add(api: &Data<Api>, way: ChannelKind, lang: Lang) -> Result<String, Problem> {
    edit(api, move |editor| editor.add(way, None, lang, true).map(|added| added.channel.name)).await
}

pub async fn remove(api: &Data<Api>, name: String) -> Result<(), Problem> {
    edit(api, move |editor| editor.remove(&name)).await
}

pub async fn set_report(api: &Data<Api>, name: String, is_on: bool) -> Result<(), Problem> {
    edit(api, move |editor| editor.set_report(&name, is_on)).await
}

/// Returns why the test did not arrive.
pub async fn test(api: &Data<Api>, name: String) -> Result<Option<Text>, Problem> {
    edit(api, move |editor| {
        let all = named(&editor.shelf.read()?, &name)?;
        let sent: Result<Vec<_>, _> = all.iter().map(|(id, channel)| editor.test(id, channel)).collect();
        Ok(sent?.into_iter().find_map(Result::err))
    })
    .await
}
