//! A command uses the targets of other nodes through its daemon, which has the links. Both ends of that are here.

use std::sync::Arc;

use actix_web::{HttpResponse, web};
use hyper::Method;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::adapters::lent::{LenderConnection, LenderError};
use zoneward_transport::limits::RPC_BODY_MAX;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::borrowed_targets::{LenderSearch, Lenders};
use zoneward_zone::util::log::chain;

use super::client::{ClientError, DaemonClient};
use super::local::{LocalContext, on_node};

pub(super) fn routes(config: &mut web::ServiceConfig) {
    let target = web::resource("/local/targets/{id}").app_data(web::PayloadConfig::new(RPC_BODY_MAX));
    config.service(target.get(way).post(carry));
}

async fn way(shared: web::Data<LocalContext>, id: web::Path<String>) -> HttpResponse {
    let Ok(id) = id.parse() else { return HttpResponse::NotFound().finish() };
    let way = on_node(&shared, move |node| {
        let lender = node.lender_of(id);
        if node.stopping() { Err(ZoneError::Interrupted) } else { Ok(lender) }
    });
    way.await.map_or_else(|e| e, |way| HttpResponse::Ok().json(way))
}

async fn carry(shared: web::Data<LocalContext>, id: web::Path<String>, call: web::Bytes) -> HttpResponse {
    let Ok(id) = id.parse() else { return HttpResponse::NotFound().finish() };
    let answer = on_node(&shared, move |node| match node.carry(id, &[call]) {
        Err(_) if node.stopping() => Err(ZoneError::Interrupted),
        done => Ok(done.unwrap_or_else(|e| e.to_answer())),
    });
    answer.await.map_or_else(|e| e, |answer| HttpResponse::Ok().body(answer))
}

fn path(target: TargetId) -> String {
    format!("/local/targets/{target}")
}

impl Lenders for DaemonClient {
    fn find(&self, target: TargetId) -> LenderSearch {
        let why = match self.get(&path(target)) {
            Ok(Some(way)) => return way,
            Ok(None) => chain(&ClientError::Answer),
            Err(e) => chain(&e),
        };
        LenderSearch::Closed { hint: Some(t!("could not try to reach it through another node, because {why}")) }
    }

    fn line(&self, target: TargetId) -> Arc<dyn LenderConnection> {
        Arc::new(Socket(self.clone(), path(target)))
    }
}

struct Socket(DaemonClient, String);

impl LenderConnection for Socket {
    fn call(&self, call: &[web::Bytes]) -> Result<Vec<u8>, LenderError> {
        match self.0.ask(Method::POST, &self.1, call.concat()) {
            Ok(answer) => Ok(answer.unwrap_or_default().into()),
            Err(ClientError::Late) => Err(LenderError::Late),
            Err(e) => Err(LenderError::Lost(chain(&e))),
        }
    }
}
