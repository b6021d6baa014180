//! The route of the events, and the feeding of one stream.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use actix_web::web::{self, Bytes};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, get};
use serde::Deserialize;
use tokio::sync::mpsc;
use utoipa::IntoParams;
use zoneward_sectors::ids::TokenId;
use zoneward_zone::util::clock::now_ms;

use crate::api::difference::StateSnapshot;
use crate::api::events::{NextEvent, StreamSlot, TOPICS};
use crate::api::protocol::connection::TIMEOUT;
use crate::api::protocol::middleware::TokenLogin;
use crate::api::{Api, HttpResult, Problem};

/// Something is sent at least this often: proxies close silent streams, and a write detects a lost client.
const BEAT: Duration = Duration::from_secs(15);
/// Chunks that wait for a client.
const WAITING_MAX: usize = 16;
/// A client's delay before it reconnects, ms.
const RETRY_MS: u32 = 3000;

/// The route: the only one that HEAD does not reach.
pub const PATH: &str = "/api/v1/events";

/// What to listen to.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Listen {
    /// Some of `zone,nodes,sources,targets,checkpoints,sectors,steps`; all by default.
    pub topics: Option<String>,
}

fn topics(text: Option<&str>) -> Result<BTreeSet<&'static str>, Problem> {
    let Some(text) = text else { return Ok(TOPICS.into()) };
    let find = |word: &str| TOPICS.into_iter().find(|t| *t == word);
    let unknown = |w: &str| {
        Problem::malformed("a topic is unknown").at("topics", t!("{w:?} is not one of {}", TOPICS.join(", ")))
    };
    text.split(',').map(|w| find(w).ok_or_else(|| unknown(w))).collect()
}

/// Changes as they happen: `change` names what is new, changed or gone, `resync` says to read everything again. The id
/// of an event is the revision; `Last-Event-ID` resumes after it.
#[utoipa::path(tag = "events", security(("token" = ["status:read"])),
    params(Listen, ("Last-Event-ID" = Option<u64>, Header, description = "The last event that was seen")),
    responses((status = 200, description = "A stream", content_type = "text/event-stream", body = String)))]
#[get("/api/v1/events")]
pub async fn events(api: web::Data<Api>, req: HttpRequest, q: web::Query<Listen>) -> HttpResult {
    let topics = topics(q.topics.as_deref())?;
    let last = req.headers().get("Last-Event-ID").map(|v| v.to_str().unwrap_or_default().trim().parse::<u64>());
    let last = last
        .transpose()
        .map_err(|_| Problem::malformed("Last-Event-ID is not a revision").at("Last-Event-ID", "a number"))?;
    let token =
        req.extensions().get::<TokenLogin>().map(|l| l.token).ok_or_else(|| Problem::unauthorized("there is none"))?;
    let place = api.events.enter(token, StateSnapshot::of(&api.node))?;
    let now = api.now().revision;
    let (to, pieces) = mpsc::channel(WAITING_MAX);
    let feed = Feed { api: api.clone(), topics, token, to };
    // It ends when the client goes, the token ends, or the node stops.
    actix_web::rt::spawn(async move { feed.run(last.unwrap_or(now)).await });
    let mut answer = HttpResponse::Ok();
    answer.insert_header((CONTENT_TYPE, "text/event-stream")).insert_header((CACHE_CONTROL, "no-store"));
    answer.insert_header(("X-Accel-Buffering", "no")).force_close();
    Ok(answer.body(BoxBody::new(Stream { pieces, _slot: place })))
}

/// The body: chunks as they come.
struct Stream {
    pieces: mpsc::Receiver<Bytes>,
    _slot: StreamSlot,
}

impl MessageBody for Stream {
    type Error = std::convert::Infallible;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        self.pieces.poll_recv(cx).map(|piece| piece.map(Ok))
    }
}

struct Feed {
    api: web::Data<Api>,
    topics: BTreeSet<&'static str>,
    token: TokenId,
    to: mpsc::Sender<Bytes>,
}

impl Feed {
    /// `None` once the client is gone.
    async fn send(&self, text: String) -> Option<()> {
        tokio::time::timeout(TIMEOUT, self.to.send(Bytes::from(text))).await.ok()?.ok()
    }

    async fn resync(&self, revision: u64) -> Option<()> {
        self.send(format!("event: resync\nid: {revision}\ndata: {{\"revision\":{revision}}}\n\n")).await
    }

    /// Whether the token still lets its bearer listen.
    fn permitted(&self) -> bool {
        let state = self.api.node.cluster.view();
        state.tokens.get(&self.token).is_some_and(|t| t.expires_ms > now_ms().max(state.last_time_ms))
    }

    async fn run(self, mut at: u64) -> Option<()> {
        let all = self.api.events.clone();
        let mut newest = all.subscribe();
        self.send(format!("retry: {RETRY_MS}\nid: {at}\n: revision {at}\n\n")).await?;
        let mut beat = tokio::time::interval(BEAT);
        beat.tick().await;
        loop {
            match all.after(at) {
                NextEvent::Event(event) => {
                    at = event.revision;
                    if let Some(text) = event.text(&self.topics) {
                        self.send(text).await?;
                    }
                    continue;
                }
                NextEvent::Resync(end) => {
                    at = end;
                    self.resync(end).await?;
                }
                NextEvent::Wait => {}
            }
            if all.stopped() || !self.permitted() {
                return None;
            }
            tokio::select! {
                _ = self.to.closed() => return None,
                changed = newest.changed() => changed.ok()?,
                // With the id, so that a client that reconnects can skip what does not concern it.
                _ = beat.tick() => self.send(format!("id: {at}\n: still here\n\n")).await?,
            }
        }
    }
}
