//! The token behind a request, and whether it may set up this device (decision 0101).

use actix_web::http::StatusCode;
use actix_web::{HttpMessage, HttpRequest};
use zoneward_ops::Asker;
use zoneward_ops::errors::{Failure, table};
use zoneward_sources::allowed::is_allowed_for_setup;
use zoneward_zone::log::chain;

use super::changes::aside;
use super::front::Login;
use super::{Api, Problem};

/// The token of a request to the REST API.
pub fn of_token(api: &Api, req: &HttpRequest) -> Asker {
    let state = api.node.cluster.view();
    Asker::Token(req.extensions().get::<Login>().and_then(|login| state.tokens.get(&login.token)).map(|t| t.hash))
}

/// Refuses a token that was not made on this device with `--setup`.
pub async fn need_setup(api: &Api, req: &HttpRequest) -> Result<(), Problem> {
    let home = api.home.clone();
    if let Asker::Token(Some(hash)) = of_token(api, req) {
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
