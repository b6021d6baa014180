//! Proposing changes to the zone, and idempotent requests.

use std::sync::Arc;

use actix_web::{HttpMessage, HttpRequest, web};
use serde::Serialize;
use tracing::Span;
use zoneward_actors::node::RunningNode;
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::{Caller, OpContext};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::Digest;
use zoneward_zone::errors::ZoneError;

use super::{Api, Problem};
use crate::api::protocol::middleware::TokenLogin;

/// Characters of an `Idempotency-Key`.
const KEY_LEN_MAX: usize = 128;

impl Api {
    /// The context of an operation. Operations block, so they run off the server's threads.
    pub(super) fn context(&self, caller: Caller) -> OpContext<'_> {
        OpContext::of_node(&self.node, &self.home, caller, || Arc::new(self.node.reports()))
    }
}

/// The version of a record that a change was made from.
#[derive(Clone, Copy)]
pub enum ChangeBasis<'a> {
    IfMatch(&'a HttpRequest),
    /// The field `seen` of the view that a form was drawn from.
    Form(&'a str),
}

impl ChangeBasis<'_> {
    /// Returns the record's settings if they are the ones that were seen.
    pub fn check(self, settings: Digest) -> Result<Digest, Problem> {
        match self {
            Self::IfMatch(req) => crate::api::protocol::reply::if_match(req, &settings).map(|()| settings),
            Self::Form(seen) if seen == settings.to_string() => Ok(settings),
            Self::Form(_) => Err(Problem::stale()),
        }
    }
}

/// Runs a call that may wait for a disk, off the server's threads.
pub async fn aside<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    web::block(call).await.map_err(|_| Problem::internal("the daemon is shutting down"))
}

/// Runs a call that waits for other nodes, off the server's threads.
pub async fn ask_zone<T: Send + 'static>(
    api: &web::Data<Api>,
    call: impl FnOnce(&Arc<RunningNode>) -> Result<T, ZoneError> + Send + 'static,
) -> Result<T, Problem> {
    let node = api.node.clone();
    let span = Span::current();
    let done = web::block(move || span.in_scope(|| call(&node))).await;
    done.map_err(|_| Problem::internal("the daemon is shutting down"))?.map_err(|e| Problem::of_zone(api, &e))
}

/// Runs an operation off the server's threads.
pub async fn operate<T: Send + 'static>(
    api: &web::Data<Api>,
    caller: Caller,
    operation: impl FnOnce(&OpContext) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Problem> {
    let own = api.clone();
    let span = Span::current();
    let run = move || operation(&own.context(caller));
    aside(move || span.in_scope(run)).await?.map_err(|failure| Problem::of_failure(api, failure))
}

/// Derives the id of a POST's result from token, route, key and body. A repeated request finds the first one's result,
/// on any node and after any restart. Nothing has to be remembered for it, so nothing has to be bounded.
pub struct IdempotentId {
    id: Option<[u8; 16]>,
}

/// The earlier use of an idempotency key.
pub enum EarlierRequest {
    Nothing,
    Same,
    Other,
}

impl IdempotentId {
    pub fn of(req: &HttpRequest, body: &impl Serialize) -> Result<Self, Problem> {
        let Some(key) = req.headers().get("Idempotency-Key") else { return Ok(Self { id: None }) };
        let bad = || {
            Problem::malformed("the Idempotency-Key cannot be used").at("Idempotency-Key", "1 … 128 visible characters")
        };
        let key = key.to_str().map_err(|_| bad())?;
        if key.is_empty() || key.len() > KEY_LEN_MAX {
            return Err(bad());
        }
        let token = req.extensions().get::<TokenLogin>().map(|l| l.token).unwrap_or_default();
        let body = serde_json::to_vec(body).map_err(|e| Problem::internal(Text::of(&e)))?;
        let first = sha256(&[b"zoneward once\0", &token.0, req.path().as_bytes(), b"\0", key.as_bytes()]);
        let second = sha256(&[&first.0, &body]);
        let mut id = [0; 16];
        id[..8].copy_from_slice(&first.0[..8]);
        id[8..].copy_from_slice(&second.0[..8]);
        Ok(Self { id: Some(id) })
    }

    /// The id of the created record.
    pub fn id(&self, random: impl FnOnce() -> [u8; 16]) -> [u8; 16] {
        self.id.unwrap_or_else(random)
    }

    /// Looks for a record that this key has already created.
    pub fn before(&self, ids: impl Iterator<Item = [u8; 16]>) -> EarlierRequest {
        let Some(id) = self.id else { return EarlierRequest::Nothing };
        let mut found = EarlierRequest::Nothing;
        for other in ids.filter(|other| other[..8] == id[..8]) {
            if other == id {
                return EarlierRequest::Same;
            }
            found = EarlierRequest::Other;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use actix_web::test::TestRequest;
    use zoneward_sectors::ids::{SourceId, TokenId};

    fn once(key: &str, token: u8, body: &str) -> IdempotentId {
        let req =
            TestRequest::default().uri("/api/v1/sources").insert_header(("Idempotency-Key", key)).to_http_request();
        let rate = crate::api::protocol::rate_limit::RateAllowance { remaining: 1, reset_s: 1 };
        req.extensions_mut().insert(TokenLogin { token: TokenId([token; 16]), rate });
        IdempotentId::of(&req, &body).unwrap()
    }

    #[test]
    fn repeated_request_with_the_same_key_finds_its_first_result() {
        let first = once("k", 1, "body");
        let id = first.id(|| panic!("not random"));
        let all: BTreeMap<SourceId, ()> = [(SourceId(id), ())].into();
        assert!(matches!(once("k", 1, "body").before(all.keys().map(|id| id.0)), EarlierRequest::Same));
        assert!(matches!(once("k", 1, "other").before(all.keys().map(|id| id.0)), EarlierRequest::Other));
        assert!(matches!(once("l", 1, "body").before(all.keys().map(|id| id.0)), EarlierRequest::Nothing));
        assert!(matches!(once("k", 2, "body").before(all.keys().map(|id| id.0)), EarlierRequest::Nothing));
        let none = IdempotentId::of(&TestRequest::default().to_http_request(), &"body").unwrap();
        assert!(matches!(none.before(all.keys().map(|id| id.0)), EarlierRequest::Nothing));
    }

    #[test]
    fn malformed_idempotency_key_is_refused() {
        let long = "x".repeat(KEY_LEN_MAX + 1);
        for key in ["", &long, "\u{e9}"] {
            let req = TestRequest::default().insert_header(("Idempotency-Key", key)).to_http_request();
            assert_eq!(IdempotentId::of(&req, &"b").err().map(|p| p.status.as_u16()), Some(400), "{key:?}");
        }
    }
}
