//! Who asks for a change, and what this device lets them do. A token's scopes hold in the whole zone; the files and the
//! network of one device open only to those whom somebody on that device let in (decision 0101).

use actix_web::http::StatusCode;
use actix_web::{HttpMessage, HttpRequest};
use zoneward_actors::home::HomeError;
use zoneward_actors::home::consent::Consent;
use zoneward_actors::log::chain;
use zoneward_actors::sources::allowed::is_allowed_for_setup;
use zoneward_ops::errors::{Failure, table};
use zoneward_sectors::ids::Digest;

use super::changes::aside;
use super::front::Login;
use super::{Api, Problem};

#[derive(Clone, Copy, Debug)]
pub enum Asker {
    /// A browser that is signed in to this device's console.
    Browser,
    /// A token by its hash; `None` if it was revoked meanwhile.
    Token(Option<Digest>),
}

impl Asker {
    /// The token of a request to the REST API.
    pub fn token(api: &Api, req: &HttpRequest) -> Self {
        let state = api.node.cluster.view();
        Self::Token(req.extensions().get::<Login>().and_then(|login| state.tokens.get(&login.token)).map(|t| t.hash))
    }

    /// Whether a source that they name counts as typed on this device.
    pub fn is_of_this_device(self, consent: Consent<'_>) -> Result<bool, HomeError> {
        match self {
            Self::Browser => Ok(true),
            Self::Token(hash) => hash.map_or(Ok(false), |hash| consent.is_own_token(hash)),
        }
    }
}

/// Refuses a token that was not made on this device with `--setup`.
pub async fn need_setup(api: &Api, req: &HttpRequest) -> Result<(), Problem> {
    let home = api.home.clone();
    if let Asker::Token(Some(hash)) = Asker::token(api, req) {
        let allowed = aside(move || is_allowed_for_setup(&home, hash)).await?;
        if allowed.map_err(|e| Problem::internal(api.outside(&chain(&e))))? {
            return Ok(());
        }
    }
    let failure = Failure::new(table::SETUP_TOKEN_NEEDED, "the token may not set up this device")
        .why("no scope alone opens a device's folders, or lets it call a new server")
        .help("on this device: zoneward token create --setup, with the scope that the request needs");
    Err(Problem::new(StatusCode::FORBIDDEN, failure))
}
