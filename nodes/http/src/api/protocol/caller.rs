//! The token behind a request, and whether it may set up this node.

use actix_web::web::Data;
use actix_web::{HttpMessage, HttpRequest};
use zoneward_ops::Caller;

use crate::api::changes::operate;
use crate::api::protocol::middleware::TokenLogin;
use crate::api::{Api, Problem};

/// The token of a request to the REST API.
pub fn of_token(api: &Api, req: &HttpRequest) -> Caller {
    let state = api.node.cluster.view();
    Caller::Token(req.extensions().get::<TokenLogin>().and_then(|login| state.tokens.get(&login.token)).map(|t| t.hash))
}

/// Refuses a token that was not made on this node with `--setup`.
pub async fn need_setup(api: &Data<Api>, req: &HttpRequest) -> Result<(), Problem> {
    operate(api, of_token(api, req), |cx| cx.require_setup()).await
}
