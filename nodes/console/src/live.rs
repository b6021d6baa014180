//! The stream of a live page. It sends only "look" (refresh), or "out" when the browser is signed out or locked.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::web::{Bytes, Data, ReqData};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, get, post};
use futures_util::{StreamExt, stream};
use zoneward_http::api::Api;
use zoneward_http::api::actions::browsers::admit;
use zoneward_http::console_auth::browsers::SignInStatus;
use zoneward_http::console_auth::watchers::BrowserStream;

use crate::access::signed_in::{SignedIn, secrets};

/// A page refreshes at most this often.
const TICK: Duration = Duration::from_secs(1);
/// Something is sent at least so often: proxies close a silent stream, and only a write finds a closed one.
const BEAT: Duration = Duration::from_secs(15);

/// Something may have changed between the page and its stream, so a stream begins with a refresh.
const FIRST: &str = "retry: 3000\ndata: look\n\n";
const LOOK: &str = "data: look\n\n";
const OUT: &str = "data: out\n\n";
/// Ends a stream that a newer one has replaced. A page that is still shown reconnects later.
const LATER: &str = "retry: 10000\n\n";
const NOTHING: &str = ":\n\n";

pub fn events() -> HttpResponseBuilder {
    let mut answer = HttpResponse::Ok();
    answer.content_type("text/event-stream").insert_header(("x-accel-buffering", "no")).force_close();
    answer
}

/// The response to an unauthorized browser.
pub fn out() -> HttpResponse {
    events().body(OUT)
}

struct Feed {
    api: Data<Api>,
    secrets: Vec<String>,
    watcher: Arc<BrowserStream>,
    seen: (u64, u64),
}

/// Differs after each change that is worth a refresh.
fn moment(api: &Api) -> (u64, u64) {
    (api.node.cluster.view().revision, api.console_auth.watchers.changes())
}

impl Feed {
    /// The next piece, and the feed if more follows.
    async fn next(mut self) -> Option<(&'static str, Option<Self>)> {
        let begun = Instant::now();
        loop {
            let woken = tokio::time::timeout(TICK, self.watcher.woken.notified()).await.is_ok();
            if self.api.is_stopping() {
                return None;
            } else if !matches!(admit(&self.api, &self.secrets, false), SignInStatus::In(_)) {
                return Some((OUT, None));
            } else if !self.api.console_auth.watchers.has(&self.watcher) {
                return Some((LATER, None));
            } else if woken || begun.elapsed() >= BEAT {
                return Some((NOTHING, Some(self)));
            }
            let now = moment(&self.api);
            if std::mem::replace(&mut self.seen, now) != now {
                return Some((LOOK, Some(self)));
            }
        }
    }
}

#[get("/live")]
pub async fn listen(api: Data<Api>, req: HttpRequest, browser: ReqData<SignedIn>) -> HttpResponse {
    let secrets = secrets(&api, &req);
    let watcher = api.console_auth.watchers.enter(&browser.id);
    let feed = Feed { seen: moment(&api), api, secrets, watcher };
    let rest = stream::unfold(Some(feed), |feed| async { feed?.next().await });
    events().streaming(stream::iter([FIRST]).chain(rest).map(|piece| Ok::<_, Infallible>(Bytes::from(piece))))
}

/// A page reports typing or scrolling. The request itself counts as use, and defers the automatic lock.
#[post("/live")]
pub async fn in_use() -> HttpResponse {
    HttpResponse::NoContent().finish()
}
