//! The daemon's routes on the socket in its state directory: the state, commands, and the node's health. For this
//! release's own command line; programs use the REST API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::Next;
use actix_web::{HttpRequest, HttpResponse, web};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tracing::{Instrument, Span, debug, error_span};
use zoneward_actors::calls::mandates::collect;
use zoneward_actors::calls::{change_members, device_records};
use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_actors::node::join::{close_invite, open_invite};
use zoneward_actors::node::{RunningNode, role_name};
use zoneward_base::message::{Text, serialize_in_full};
use zoneward_http::api::actions::people::PersonChange;
use zoneward_http::console_auth::ConsoleAuth;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::WorkRequest;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::notifications::channels::exchange;
use zoneward_ops::process::request_id::{REQUEST_ID, is_request_id, request_id};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_transport::InviteCode;
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::util::log::{chain, millis};

use super::outdated::OutdatedClients;
use super::sent_states::SentStates;

pub struct LocalContext {
    pub node: Arc<RunningNode>,
    pub console_auth: Arc<ConsoleAuth>,
    pub outdated: OutdatedClients,
    pub sent_states: SentStates,
}

/// A refusal, as it is sent to the command line.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "SentRefusal", into = "SentRefusal")]
pub struct DaemonRefusal {
    pub code: RefusalCode,
    pub text: Text,
}

/// The commands of 0.5.0 read only `text`, and its daemon sends only that.
#[derive(Serialize, Deserialize)]
struct SentRefusal {
    code: RefusalCode,
    text: Text,
    #[serde(default, serialize_with = "serialize_in_full")]
    message: Option<Text>,
}

impl From<DaemonRefusal> for SentRefusal {
    fn from(DaemonRefusal { code, text }: DaemonRefusal) -> Self {
        Self { code, message: Some(text.clone()), text }
    }
}

impl From<SentRefusal> for DaemonRefusal {
    fn from(sent: SentRefusal) -> Self {
        Self { code: sent.code, text: sent.message.unwrap_or(sent.text) }
    }
}

impl DaemonRefusal {
    /// True if the cause is that the zone has no quorum.
    pub fn lacks_majority(&self) -> bool {
        matches!(self.code, RefusalCode::NoLeader | RefusalCode::MajorityLost)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NewInvite {
    /// The invite's text. It is sent only over the socket.
    pub invite: String,
    pub name: Option<String>,
}

/// A certificate that a joiner waits for.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignedCertificate {
    pub certificate: String,
}

#[derive(Deserialize)]
struct After {
    after: Option<u64>,
    /// The feature level of the program that asks. A request without it is refused.
    level: Option<u32>,
    /// The state must include every command that is committed so far.
    #[serde(default)]
    confirmed: bool,
}

pub fn routes(config: &mut web::ServiceConfig) {
    config
        .route("/local/state", web::get().to(state))
        .route("/local/status", web::get().to(status))
        .route("/local/log", web::get().to(|| async { web::Json(crate::log::recent::entries()) }))
        .route("/local/steps", web::get().to(steps))
        .route("/local/following", web::get().to(following))
        .route("/local/commands", web::post().to(command))
        .route("/local/requests", web::post().to(ask_for))
        .route("/local/majority", web::get().to(majority))
        .route("/local/adoptions", web::post().to(adoptions))
        .route("/local/upgrade", web::post().to(upgrade))
        .route("/local/members", web::post().to(members))
        .route("/local/mandates", web::post().to(mandates))
        .route("/local/records", web::post().to(records))
        .route("/local/notices", web::post().to(notices))
        .route("/local/console", web::post().to(console))
        .route("/local/people", web::post().to(people))
        .route("/local/person", web::post().to(person))
        .route("/local/stop", web::post().to(stop))
        .route("/local/invites", web::post().to(invite))
        .route("/local/invites/{token}", web::get().to(look_at_invite))
        .route("/local/invites/{token}", web::delete().to(take_invite_back))
        .route("/local/invites/{token}/certificate", web::put().to(sign));
}

/// Gives a request the id that the command line sent with it, or a new one, for all that is logged meanwhile.
pub async fn known(
    shared: web::Data<LocalContext>,
    req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let sent = req.headers().get(REQUEST_ID).and_then(|v| v.to_str().ok()).filter(|id| is_request_id(id));
    let span = error_span!("request", request = sent.map_or_else(request_id, str::to_owned));
    let method = req.method().clone();
    let begun = Instant::now();
    async move {
        shared.node.cluster.rouse();
        let res = next.call(req).await?;
        shared.node.cluster.rouse();
        let route = res.request().match_pattern();
        let ms = millis(begun.elapsed());
        debug!(method = method.as_str(), route, status = res.status().as_u16(), ms, "answered");
        Ok(res)
    }
    .instrument(span)
    .await
}

/// Creates a console code. The socket opens shortly before the console does.
async fn console(shared: web::Data<LocalContext>) -> HttpResponse {
    if shared.console_auth.places.subscribe().wait_for(Option::is_some).await.is_err() {
        return refused(&ZoneError::Interrupted);
    }
    HttpResponse::Ok().json(shared.console_auth.invite(zoneward_zone::util::clock::now_ms()))
}

/// Imports the people of a lost node.
async fn people(shared: web::Data<LocalContext>, lost: web::Json<serde_json::Value>) -> HttpResponse {
    let auth = shared.console_auth.clone();
    match away(move || Ok(auth.inherit(lost.0))).await {
        Ok(Ok(names)) => HttpResponse::Ok().json(names),
        Ok(Err(e)) => HttpResponse::Conflict().json(DaemonRefusal { code: RefusalCode::Failed, text: chain(&e) }),
        Err(refused) => refused,
    }
}

/// Adds, changes or removes a person. The command has checked the change, so only a race gets it refused here.
async fn person(shared: web::Data<LocalContext>, change: web::Json<PersonChange>) -> HttpResponse {
    let auth = shared.console_auth.clone();
    let failed = |text| HttpResponse::Conflict().json(DaemonRefusal { code: RefusalCode::Failed, text });
    if change.into_inner().apply(&shared.node.view(), &mut auth.browsers()).is_err() {
        return failed(t!("the console accounts were changed in the meantime"));
    }
    auth.watchers.changed();
    match away(move || Ok(auth.save())).await {
        Ok(Ok(())) => HttpResponse::NoContent().finish(),
        Ok(Err(e)) => failed(chain(&e)),
        Err(refused) => refused,
    }
}

impl LocalContext {
    /// An answer that has messages.
    fn answer(&self, body: impl Serialize) -> HttpResponse {
        self.node.view().for_all_nodes(|| HttpResponse::Ok().json(body))
    }
}

fn refused(e: &ZoneError) -> HttpResponse {
    let code = match e {
        ZoneError::Command(CommandError::Refused { code, .. }) => code.clone(),
        ZoneError::Command(CommandError::NoLeader) => RefusalCode::NoLeader,
        ZoneError::Command(CommandError::NoMajority { sent: false, .. }) => RefusalCode::NoLeader,
        ZoneError::Command(CommandError::NoMajority { sent: true, .. }) => RefusalCode::MajorityLost,
        ZoneError::Forked => RefusalCode::Forked,
        ZoneError::LeaseEnded => RefusalCode::Lease,
        ZoneError::Interrupted => RefusalCode::Stopping,
        _ => RefusalCode::Failed,
    };
    HttpResponse::Conflict().json(DaemonRefusal { code, text: chain(e) })
}

/// Runs work that may wait for other nodes off the server's own thread.
#[expect(clippy::result_large_err, reason = "the error is the response")]
pub(super) async fn away<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ZoneError> + Send + 'static,
) -> Result<T, HttpResponse> {
    let span = Span::current();
    match web::block(move || span.in_scope(work)).await {
        Ok(Ok(t)) => Ok(t),
        Ok(Err(e)) => Err(refused(&e)),
        Err(_) => Err(refused(&ZoneError::Interrupted)),
    }
}

/// Like [`away`]. A failure while the daemon stops is reported as that stop, so that the command asks the next daemon.
#[expect(clippy::result_large_err, reason = "the error is the response")]
pub(super) async fn on_node<T: Send + 'static>(
    shared: &LocalContext,
    work: impl FnOnce(&Arc<RunningNode>) -> Result<T, ZoneError> + Send + 'static,
) -> Result<T, HttpResponse> {
    let node = shared.node.clone();
    away(move || work(&node).map_err(|e| if node.stopping() { ZoneError::Interrupted } else { e })).await
}

/// The state as this node last applied it; 204 if it is no newer than `after`.
async fn state(request: HttpRequest, shared: web::Data<LocalContext>, after: web::Query<After>) -> HttpResponse {
    if after.confirmed
        && let Err(e) = on_node(&shared, |node| node.with_majority(|node| node.catch_up())).await
    {
        return e;
    }
    let view = shared.node.view();
    if view.feature_level() > after.level.unwrap_or(0) {
        if after.after.is_some() {
            shared.outdated.add(&request);
        }
        return too_old(&shared);
    }
    shared.outdated.take(&request);
    if after.after.is_some_and(|a| a >= view.revision) {
        return HttpResponse::NoContent().finish();
    }
    shared.sent_states.answer(&request, view)
}

fn too_old(shared: &LocalContext) -> HttpResponse {
    let text = t!("the zone has feature level {}: use a newer zoneward", shared.node.view().feature_level());
    HttpResponse::Conflict().json(DaemonRefusal { code: RefusalCode::Failed, text })
}

/// Lists this node's running steps at once, without asking the others.
async fn steps(shared: web::Data<LocalContext>) -> HttpResponse {
    shared.answer(shared.node.board.report())
}

async fn following(shared: web::Data<LocalContext>) -> HttpResponse {
    on_node(&shared, |node| Ok(node.following())).await.map_or_else(|e| e, |all| shared.answer(all))
}

async fn status(request: HttpRequest, shared: web::Data<LocalContext>) -> HttpResponse {
    if shared.outdated.take(&request) {
        return too_old(&shared);
    }
    let node = shared.node.clone();
    let reports = match away(move || Ok(node.reports())).await {
        Ok(r) => r,
        Err(e) => return e,
    };
    let node = &shared.node;
    let m = shared.node.cluster.metrics();
    shared.answer(NodeStatus {
        node: node.id(),
        address: node.cluster.address(),
        addresses: node.cluster.addresses(),
        searching: node.cluster.is_searching(),
        version: node.version.to_owned(),
        leader: m.leader,
        role: role_name(m.role).to_owned(),
        term: m.term,
        applied: m.last_applied.unwrap_or(0),
        voters: m.voters.into_iter().collect(),
        learners: m.learners.into_iter().collect(),
        members: node.cluster.members(),
        reports,
        repaired: m.repaired,
        missed_ports: zoneward_ops::process::ports::missed().clone(),
        actors: shared.node.actors.all(),
        services: shared.node.services().all(),
        chores: node.chores.report(),
    })
}

/// Commits a command; returns the resulting state.
async fn command(request: HttpRequest, shared: web::Data<LocalContext>, command: web::Json<Command>) -> HttpResponse {
    let propose = move |node: &Arc<RunningNode>| {
        // A command on the socket comes from a person on this node.
        if let Some(parts) = &node.parts {
            parts.consent(&node.cluster.view()).note(&command)?;
        }
        node.request(command.into_inner())
    };
    match on_node(&shared, propose).await {
        Ok(state) => shared.sent_states.answer(&request, state),
        Err(e) => e,
    }
}

async fn ask_for(shared: web::Data<LocalContext>, request: web::Json<WorkRequest>) -> HttpResponse {
    done(on_node(&shared, move |node| node.ask_for(request.0)).await)
}

async fn majority(shared: web::Data<LocalContext>) -> HttpResponse {
    done(on_node(&shared, move |node| node.need_majority()).await)
}

async fn adoptions(shared: web::Data<LocalContext>) -> HttpResponse {
    on_node(&shared, RunningNode::adopt_now).await.map_or_else(|e| e, |away| shared.answer(away))
}

async fn upgrade(shared: web::Data<LocalContext>, without_absent: web::Json<bool>) -> HttpResponse {
    let outcome = on_node(&shared, move |node| Ok(node.cluster.upgrade(*without_absent))).await;
    outcome.map_or_else(|e| e, |outcome| shared.answer(outcome))
}

async fn members(shared: web::Data<LocalContext>, change: web::Json<MemberChange>) -> HttpResponse {
    done(on_node(&shared, move |node| node.with_majority(move |node| change_members(node, &change))).await)
}

/// The nodes that are to give their mandates, and the voters for whom.
#[derive(Serialize, Deserialize)]
pub struct MandatesWanted {
    pub of: Vec<NodeId>,
    pub voters: BTreeSet<NodeId>,
}

async fn mandates(shared: web::Data<LocalContext>, wanted: web::Json<MandatesWanted>) -> HttpResponse {
    done(on_node(&shared, move |node| node.with_majority(move |node| collect(node, &wanted.of, &wanted.voters))).await)
}

/// Exchanges the node records with the other nodes at once.
async fn records(shared: web::Data<LocalContext>) -> HttpResponse {
    let exchanged = on_node(&shared, |node| {
        // The reports say which nodes have other records.
        node.reports();
        device_records::exchange(node)
    });
    done(exchanged.await)
}

/// Exchanges the notification channels with the other nodes at once. Returns those that took part.
async fn notices(shared: web::Data<LocalContext>) -> HttpResponse {
    let exchanged = on_node(&shared, |node| {
        let peers = exchange::with(node, &exchange::heard(node.id(), &node.reports()));
        Ok(peers.map_err(|e| CommandError::Stopped(chain(&e)))?.into_keys().collect::<Vec<_>>())
    });
    exchanged.await.map_or_else(|e| e, |others| HttpResponse::Ok().json(others))
}

fn done(result: Result<(), HttpResponse>) -> HttpResponse {
    result.map_or_else(|e| e, |()| HttpResponse::NoContent().finish())
}

/// The daemon ends as by a signal.
async fn stop(shared: web::Data<LocalContext>) -> HttpResponse {
    shared.node.stop.store(true, Ordering::SeqCst);
    HttpResponse::NoContent().finish()
}

fn bad(text: &Text) -> HttpResponse {
    HttpResponse::BadRequest().json(DaemonRefusal { code: RefusalCode::BadRequest, text: text.to_owned() })
}

async fn invite(shared: web::Data<LocalContext>, new: web::Json<NewInvite>) -> HttpResponse {
    let new = new.into_inner();
    let Ok(invite) = InviteCode::parse(&new.invite) else { return bad(&t!("this is not an invite")) };
    // Opening it needs the runtime of the links.
    done(on_node(&shared, move |node| open_invite(node, &invite, new.name)).await)
}

fn token(text: &str) -> Option<Digest> {
    text.parse().ok()
}

async fn look_at_invite(shared: web::Data<LocalContext>, path: web::Path<String>) -> HttpResponse {
    match token(&path).and_then(|t| shared.node.desk.look(&t)) {
        Some(waiting) => HttpResponse::Ok().json(waiting),
        None => HttpResponse::NotFound().finish(),
    }
}

async fn take_invite_back(shared: web::Data<LocalContext>, path: web::Path<String>) -> HttpResponse {
    let Some(token) = token(&path) else { return bad(&t!("this is not a token")) };
    done(on_node(&shared, move |node| close_invite(node, &token)).await)
}

async fn sign(
    shared: web::Data<LocalContext>,
    path: web::Path<String>,
    signed: web::Json<SignedCertificate>,
) -> HttpResponse {
    let Some(token) = token(&path) else { return bad(&t!("this is not a token")) };
    if STANDARD.decode(&signed.certificate).is_err() {
        return bad(&t!("this is not a certificate"));
    }
    if shared.node.desk.sign(&token, signed.into_inner().certificate) {
        HttpResponse::NoContent().finish()
    } else {
        HttpResponse::Conflict()
            .json(DaemonRefusal { code: RefusalCode::Nobody, text: t!("no request is waiting for this certificate") })
    }
}
