//! The requests of the target protocol (`docs/dev/target-protocol.md`), one function each.
//!
//! A token may be stolen, so no request may destroy a sealed sector. A delete only moves it to the trash, and a put
//! keeps the key or head that it replaces. Only `chores.rs` purges sectors. Each handler checks the token's role and
//! the zone's owner before it touches the zone's files.

mod journals;

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Instant;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{self, Data, Payload};
use actix_web::{App, HttpRequest, HttpResponse};
use tracing::{Instrument, debug, debug_span};
use zoneward_base::crypto::fill_random;
use zoneward_base::ids::{CopyId, ZoneAlias, hex};
use zoneward_base::message::Text;

use super::append::{AnnouncedAppend, next};
use super::range::RangeBody;
use super::refusal::ServerRefusal;
use super::tokens::TokenBearer;
use super::trusted_time::wall_ms;
use super::uploads::UploadKey;
use super::{TargetServer, failed_thread};
use crate::adapters::directory::ReplacedVersion;
use crate::deleted_files::VersionedStore;
use crate::errors::TargetError;
use crate::limits::{APPEND_LEN_MAX, ASK_LEN_MAX, DISK_RESERVE, OBJECT_LEN_MAX, PAGE_LEN, SECTOR_LEN_MAX, WRITER_HOLD};
use crate::protocol::{
    AHEAD, BegunUploads, Challenge, KeptPage, ListingPage, PARTIAL_UPLOAD, ProblemCode, ProofDigest, ROOT, RemovedList,
    ReplacedList, ReplacedObject, STRIPES, SYSTEM, ServerDocument, TURN, TokenRole, TrashEntry, UPLOAD_COMPLETE,
    UPLOAD_LIMIT, UPLOAD_OFFSET, VERSION, WRITER, ZoneList,
};
use crate::target::{ObjectName, Target, TargetReader};

type RouteResult = Result<HttpResponse, ServerRefusal>;
type ServerData = Data<TargetServer>;

pub(super) fn app(
    server: Arc<TargetServer>,
) -> App<
    impl ServiceFactory<
        ServiceRequest,
        Config = (),
        Response = ServiceResponse<impl MessageBody>,
        Error = actix_web::Error,
        InitError = (),
    >,
> {
    let zone = |rest: &str| format!("{ROOT}/zones/{{alias}}/{rest}");
    App::new()
        .wrap(from_fn(logged))
        .app_data(Data::from(server))
        .route(&format!("{ROOT}/"), web::get().to(document))
        .route(&format!("{ROOT}/zones"), web::get().to(zones))
        .route(&zone("sectors"), web::get().to(sectors))
        .service(
            web::resource(zone("sectors/{copy}"))
                .route(web::head().to(length))
                .route(web::get().to(range))
                .route(web::delete().to(remove)),
        )
        .route(&zone("sectors/{copy}/prove"), web::post().to(prove))
        .route(&zone("incoming"), web::get().to(incoming))
        .service(
            web::resource(zone("incoming/{copy}"))
                .route(web::put().to(begin))
                .route(web::head().to(offset))
                .route(web::patch().to(append))
                .route(web::delete().to(discard)),
        )
        .route(&zone("incoming/{copy}/hold"), web::delete().to(let_go))
        .route(&zone("journal"), web::get().to(journals::list))
        .service(
            web::resource(zone("journal/{copy}"))
                .route(web::patch().to(journals::append))
                .route(web::get().to(journals::range))
                .route(web::delete().to(journals::remove)),
        )
        .route(&zone("kept"), web::get().to(kept))
        .route(&zone("kept/{name}/{version}"), web::get().to(kept_range))
        .route(&zone("removed"), web::get().to(removed))
        .service(
            web::resource(zone("removed/{copy}")).route(web::post().to(take_back)).route(web::delete().to(purge_early)),
        )
        .service(
            web::resource(zone("objects/{name}")).route(web::get().to(get_object)).route(web::put().to(put_object)),
        )
        .route(&zone("objects/{name}/replaced"), web::get().to(replaced))
        .route(&zone("objects/{name}/replaced/{mark}"), web::get().to(get_replaced))
        .route(&zone("reserve/{len}"), web::put().to(reserve))
        .route(&zone("scrub"), web::get().to(scrub))
        .default_service(web::to(nothing))
}

/// Logs a request under an id of its own: zones are not asked for theirs, and learn nothing of this one.
async fn logged(
    req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let method = req.method().clone();
    let begun = Instant::now();
    let answer = async move {
        let res = next.call(req).await?;
        let ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        let route = res.request().match_pattern();
        let error = res.response().error().map(ToString::to_string);
        debug!(method = method.as_str(), route, status = res.status().as_u16(), error, ms, "answered");
        Ok(res)
    };
    answer.instrument(debug_span!("request", request = random_id())).await
}

fn random_id() -> String {
    let mut bytes = [0; 8];
    fill_random(&mut bytes);
    hex(&bytes)
}

async fn nothing(server: ServerData, req: HttpRequest) -> RouteResult {
    server.who(&req, None)?;
    Err(ServerRefusal::new(ProblemCode::NotFound, "nothing exists with this name"))
}

fn bad(what: impl Into<Text>) -> ServerRefusal {
    ServerRefusal::new(ProblemCode::BadRequest, what)
}

/// An id in a path, in exactly the spelling of the protocol.
fn part<T: FromStr + Display>(req: &HttpRequest, name: &str) -> Result<T, ServerRefusal> {
    let text = req.match_info().get(name).unwrap_or_default();
    text.parse::<T>().ok().filter(|id| id.to_string() == text).ok_or_else(|| bad("the path contains no id"))
}

fn key(req: &HttpRequest) -> Result<UploadKey, ServerRefusal> {
    Ok((part::<ZoneAlias>(req, "alias")?, part::<CopyId>(req, "copy")?))
}

fn field<'a>(req: &'a HttpRequest, name: &str) -> Option<&'a str> {
    req.headers().get(name)?.to_str().ok()
}

fn number(req: &HttpRequest, name: &str) -> Result<u64, ServerRefusal> {
    let text = field(req, name).filter(|t| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit()));
    text.and_then(|t| t.parse().ok()).ok_or_else(|| bad(t!("{name} is missing or not a number")))
}

/// The writer's id: 32 hex digits of its own choice.
fn writer(req: &HttpRequest) -> Result<String, ServerRefusal> {
    let text = field(req, WRITER).filter(|t| t.len() == 32 && t.bytes().all(|b| b.is_ascii_hexdigit()));
    text.map(str::to_owned).ok_or_else(|| bad("zoneward-writer is missing or not 32 hex digits"))
}

fn json(value: &impl serde::Serialize) -> RouteResult {
    let text = serde_json::to_string(value)
        .map_err(|_| ServerRefusal::new(ProblemCode::Store, "cannot build the response"))?;
    Ok(HttpResponse::Ok().content_type("application/json").insert_header(("cache-control", "no-store")).body(text))
}

/// Runs what touches the disk on a blocking thread.
async fn on_disk<T: Send + 'static>(
    server: &ServerData,
    work: impl FnOnce(&TargetServer) -> Result<T, ServerRefusal> + Send + 'static,
) -> Result<T, ServerRefusal> {
    let server = server.clone().into_inner();
    tokio::task::spawn_blocking(move || work(&server)).await.map_err(failed_thread)?
}

/// A body of at most `limit` bytes.
async fn body(mut payload: Payload, limit: usize) -> Result<Vec<u8>, ServerRefusal> {
    let mut out = Vec::new();
    while let Some(chunk) = next(&mut payload).await {
        let chunk = chunk?;
        if out.len() + chunk.len() > limit {
            let mut refusal = ServerRefusal::new(ProblemCode::TooLarge, "the request body is too large");
            refusal.limit = Some(limit as u64);
            return Err(refusal);
        }
        out.extend_from_slice(&chunk);
    }
    Ok(out)
}

impl TargetServer {
    /// The caller, if their token is valid and has the role.
    fn who(&self, req: &HttpRequest, role: Option<TokenRole>) -> Result<TokenBearer, ServerRefusal> {
        let token = field(req, "authorization").and_then(|text| text.strip_prefix("Bearer "));
        let Some(who) = token.and_then(|token| self.bearer_of(token)) else {
            return Err(ServerRefusal::new(ProblemCode::Unauthorized, "the token is unknown or has expired"));
        };
        if let Some(role) = role
            && !who.roles.contains(&role)
        {
            return Err(ServerRefusal::new(
                ProblemCode::Forbidden,
                t!("the token does not have the {} role", role.name()),
            ));
        }
        Ok(who)
    }

    fn bearer_of(&self, token: &str) -> Option<TokenBearer> {
        let look_up = || self.tokens.read().who(token, wall_ms());
        if let Some(who) = look_up() {
            return Some(who);
        }
        // The token may have been made a moment ago. If the file is unchanged, this costs one `stat`.
        self.take_up_tokens();
        look_up()
    }

    /// The caller, the zone that they ask about, and whether it is theirs. Another account's zone is refused.
    fn at_zone(&self, req: &HttpRequest, role: TokenRole) -> Result<(TokenBearer, ZoneAlias, bool), ServerRefusal> {
        let who = self.who(req, Some(role))?;
        let alias = part(req, "alias")?;
        let mine = self.accounts.mine(&who, alias)?;
        Ok((who, alias, mine))
    }

    /// The caller and the copy that they ask about. A missing zone has no copies.
    fn at_copy(&self, req: &HttpRequest, role: TokenRole) -> Result<(TokenBearer, UploadKey), ServerRefusal> {
        let (who, _, mine) = self.at_zone(req, role)?;
        if mine {
            Ok((who, key(req)?))
        } else {
            Err(ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"))
        }
    }
}

async fn document(server: ServerData, req: HttpRequest) -> RouteResult {
    let who = server.who(&req, None)?;
    let document = on_disk(&server, move |s| {
        let space = s.target.capabilities();
        let used = s.accounts.used(&who.name);
        let free = space.free_bytes.unwrap_or(0).saturating_sub(DISK_RESERVE);
        let free_bytes = match who.account.quota_bytes {
            Some(quota) => free.min(quota.saturating_sub(used + s.accounts.held_back(&who.name))),
            None => free,
        };
        Ok(ServerDocument {
            protocol: VERSION,
            target: s.target.id(),
            fixed_sectors: s.settings.fixed_sectors,
            max_class_log2: space.max_class_log2.min(s.settings.max_class_log2),
            resume: true,
            proofs: vec![STRIPES.to_owned()],
            lock_days: s.settings.lock_days,
            writer_hold_s: WRITER_HOLD.as_secs(),
            append_len_max: APPEND_LEN_MAX,
            free_bytes,
            quota_bytes: who.account.quota_bytes,
            used_bytes: used,
            price: s.settings.price.clone(),
            expires_ms: who.expires_ms,
            roles: who.roles.into_iter().collect(),
            objects: ObjectName::ALL.map(|n| n.file_name().to_owned()).into(),
            journals: !s.settings.fixed_sectors,
            kept: true,
            system_bytes: Some(s.accounts.system_len(&who.name)),
        })
    });
    json(&document.await?)
}

async fn zones(server: ServerData, req: HttpRequest) -> RouteResult {
    let who = server.who(&req, Some(TokenRole::Auditor))?;
    json(&ZoneList { zones: server.accounts.zones_of(&who.name) })
}

/// The part of a sorted list that follows `after`.
fn page<T: Clone>(req: &HttpRequest, all: &[T], copy: impl Fn(&T) -> CopyId) -> Result<(Vec<T>, bool), ServerRefusal> {
    let after = req.query_string().strip_prefix("after=");
    let from = match after {
        None if req.query_string().is_empty() => 0,
        Some(text) => {
            let after: CopyId = text.parse().map_err(|_| bad("after is not an id"))?;
            all.partition_point(|x| copy(x) <= after)
        }
        None => return Err(bad("the query is not after=…")),
    };
    let rest = all.get(from..).unwrap_or_default();
    Ok((rest.iter().take(PAGE_LEN).cloned().collect(), rest.len() > PAGE_LEN))
}

async fn sectors(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    if !mine {
        return json(&ListingPage::default());
    }
    let list = on_disk(&server, move |s| Ok(s.target.list(alias)?)).await?;
    let (sectors, more) = page(&req, &list.sectors, |(copy, _)| *copy)?;
    json(&ListingPage { sectors, foreign: list.foreign, more })
}

async fn incoming(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    if !mine {
        return json(&BegunUploads::default());
    }
    let list = on_disk(&server, move |s| Ok(s.target.list_incoming(alias)?)).await?;
    let (incoming, more) = page(&req, &list, |copy| *copy)?;
    json(&BegunUploads { incoming, more })
}

async fn begin(server: ServerData, req: HttpRequest) -> RouteResult {
    let who = server.who(&req, Some(TokenRole::Writer))?;
    let key = key(&req)?;
    let writer = writer(&req)?;
    let epoch = if req.headers().contains_key(TURN) { Some(number(&req, TURN)?) } else { None };
    let system = field(&req, SYSTEM) == Some("?1");
    let name = who.name.clone();
    on_disk(&server, move |s| s.accounts.claim(&s.target, &who, key.0)).await?;
    let offset = server.clone().into_inner().begin(key, &name, &writer, epoch, system).await?;
    Ok(HttpResponse::Created()
        .insert_header((UPLOAD_OFFSET, offset.to_string()))
        .insert_header((UPLOAD_COMPLETE, "?0"))
        .insert_header((AHEAD, "?1"))
        .insert_header((UPLOAD_LIMIT, format!("max-size={SECTOR_LEN_MAX}, max-append-size={APPEND_LEN_MAX}")))
        .finish())
}

async fn offset(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, key) = server.at_copy(&req, TokenRole::Writer)?;
    if field(&req, WRITER).is_some() {
        // A writer's keep-alive.
        server.uploads.held_by(key, &writer(&req)?)?;
    }
    let len = on_disk(&server, move |s| Ok(s.target.incoming_len(key.0, key.1)?)).await?;
    let len = len.ok_or_else(|| ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"))?;
    Ok(HttpResponse::NoContent()
        .insert_header((UPLOAD_OFFSET, len.to_string()))
        .insert_header((UPLOAD_COMPLETE, "?0"))
        .insert_header(("cache-control", "no-store"))
        .finish())
}

/// Appends; with `Upload-Complete: ?1`, seals at where the append ends.
async fn append(server: ServerData, req: HttpRequest, payload: Payload) -> RouteResult {
    let (who, key) = server.at_copy(&req, TokenRole::Writer)?;
    if field(&req, "content-type") != Some(PARTIAL_UPLOAD) {
        return Err(bad("the content-type of an append must be application/partial-upload"));
    }
    let writer = writer(&req)?;
    let offset = number(&req, UPLOAD_OFFSET)?;
    let len = number(&req, "content-length")?;
    let complete = match field(&req, UPLOAD_COMPLETE) {
        Some("?0") => false,
        Some("?1") => true,
        _ => return Err(bad("upload-complete must be ?0 or ?1")),
    };
    let account = who.name.clone();
    let inner = server.clone().into_inner();
    if field(&req, AHEAD) == Some("?1") {
        server.uploads.wait_for_offset(key, &writer, offset).await?;
    }
    let mut held = offset;
    if len > 0 || !complete {
        let announced = AnnouncedAppend { key, who, writer: writer.clone(), offset, len };
        // In a task of its own, so that the received bytes are written even if the connection breaks.
        held = actix_web::rt::spawn(inner.clone().append(announced, payload)).await.map_err(failed_thread)??;
    }
    if complete {
        let seal = async move { inner.seal(key, &account, &writer, held).await };
        actix_web::rt::spawn(seal).await.map_err(failed_thread)??;
    }
    Ok(HttpResponse::NoContent()
        .insert_header((UPLOAD_OFFSET, held.to_string()))
        .insert_header((UPLOAD_COMPLETE, if complete { "?1" } else { "?0" }))
        .finish())
}

async fn discard(server: ServerData, req: HttpRequest) -> RouteResult {
    let (who, _, mine) = server.at_zone(&req, TokenRole::Writer)?;
    if mine {
        let writer = if req.headers().contains_key(WRITER) { Some(writer(&req)?) } else { None };
        server.clone().into_inner().discard(key(&req)?, &who.name, writer.as_deref()).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}

/// A writer ends its hold. Its bytes stay, for the next writer.
async fn let_go(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, key) = server.at_copy(&req, TokenRole::Writer)?;
    let writer = writer(&req)?;
    if let Ok(slot) = server.uploads.held_by(key, &writer) {
        // Its file closes here, so that the next writer can open it.
        *slot.lock().await = None;
        server.uploads.let_go(key, &writer);
    }
    Ok(HttpResponse::NoContent().finish())
}

async fn length(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, (alias, copy)) = server.at_copy(&req, TokenRole::Auditor)?;
    let len = on_disk(&server, move |s| Ok(s.target.len(alias, copy)?)).await?;
    let len = len.ok_or_else(|| ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"))?;
    Ok(HttpResponse::NoContent().insert_header(("zoneward-length", len.to_string())).finish())
}

/// The first and last byte that a `Range: bytes=a-b` asks for; other forms are not spoken.
fn asked(req: &HttpRequest) -> Option<(u64, u64)> {
    let (first, last) = field(req, "range")?.strip_prefix("bytes=")?.split_once('-')?;
    let number = |t: &str| if t.bytes().all(|b| b.is_ascii_digit()) { t.parse::<u64>().ok() } else { None };
    Some((number(first)?, number(last)?)).filter(|(first, last)| first <= last)
}

async fn range(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, (alias, copy)) = server.at_copy(&req, TokenRole::Auditor)?;
    let asked = asked(&req).ok_or_else(|| bad("a range bytes=first-last is needed"))?;
    let reader = on_disk(&server, move |s| Ok(s.target.reader(alias, copy)?)).await?;
    Ok(ranged(reader, asked))
}

fn ranged(reader: Box<dyn TargetReader>, (first, last): (u64, u64)) -> HttpResponse {
    let len = reader.len();
    if last >= len {
        return HttpResponse::RangeNotSatisfiable().insert_header(("content-range", format!("bytes */{len}"))).finish();
    }
    HttpResponse::PartialContent()
        .insert_header(("content-range", format!("bytes {first}-{last}/{len}")))
        .content_type("application/octet-stream")
        .body(RangeBody::new(Arc::from(reader), first, last - first + 1))
}

/// Moves a sector to the trash. It is purged when its lock ends.
async fn remove(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Marker)?;
    let copy: CopyId = part(&req, "copy")?;
    if mine {
        on_disk(&server, move |s| Ok(s.target.set_aside(alias, copy, s.now_ms())?)).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}

async fn kept(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    if !mine {
        return json(&KeptPage::default());
    }
    let mut files = on_disk(&server, move |s| Ok(s.target.kept_files(alias)?)).await?;
    if let Some(after) = req.query_string().strip_prefix("after=") {
        files.retain(|file| file.path().as_str() > after);
    }
    let more = files.len() > PAGE_LEN;
    files.truncate(PAGE_LEN);
    json(&KeptPage { files, more })
}

async fn kept_range(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    if !mine {
        return Err(ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"));
    }
    let name: String = part(&req, "name")?;
    let version: String = part(&req, "version")?;
    let asked = asked(&req).ok_or_else(|| bad("a range bytes=first-last is needed"))?;
    let reader = on_disk(&server, move |s| Ok(s.target.open_version(alias, &name, &version)?)).await?;
    Ok(ranged(reader, asked))
}

async fn removed(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    if !mine {
        return json(&RemovedList::default());
    }
    let list = on_disk(&server, move |s| Ok(s.target.list_aside(alias)?)).await?;
    let now = server.now_ms();
    let of = |a: &crate::adapters::directory::RemovedFile| TrashEntry {
        copy: a.copy,
        len: a.len,
        locked_s: server.locked_ms(a.mark, now).div_ceil(1000),
    };
    json(&RemovedList { removed: list.iter().take(PAGE_LEN).map(of).collect() })
}

/// Restores the newest removed sector of an id.
async fn take_back(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, (alias, copy)) = server.at_copy(&req, TokenRole::Writer)?;
    let work = move |s: &TargetServer| {
        let all = s.target.list_aside(alias)?;
        let newest = all.into_iter().rfind(|a| a.copy == copy);
        let newest = newest.ok_or_else(|| ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"))?;
        Ok(s.target.take_back(alias, newest)?)
    };
    on_disk(&server, work).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Always refuses, because no token may purge. The refusal says how long the lock still lasts.
async fn purge_early(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, (alias, copy)) = server.at_copy(&req, TokenRole::Marker)?;
    let all = on_disk(&server, move |s| Ok(s.target.list_aside(alias)?)).await?;
    let now = server.now_ms();
    let locked = all.iter().filter(|a| a.copy == copy).map(|a| server.locked_ms(a.mark, now)).max();
    let locked = locked.ok_or_else(|| ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"))?;
    let mut refusal =
        ServerRefusal::new(ProblemCode::Locked, "it is protected by the retention lock, which no token can shorten");
    refusal.locked_s = Some(locked.div_ceil(1000));
    Err(refusal)
}

async fn prove(server: ServerData, req: HttpRequest, payload: Payload) -> RouteResult {
    let (_, (alias, copy)) = server.at_copy(&req, TokenRole::Auditor)?;
    let asked = body(payload, ASK_LEN_MAX).await?;
    let challenge: Challenge = serde_json::from_slice(&asked).map_err(|_| bad("this is not a valid challenge"))?;
    if !challenge.fits() {
        return Err(bad("it requests windows that do not exist, or too many windows"));
    }
    let work = move |s: &TargetServer| {
        let reader = s.target.reader(alias, copy)?;
        challenge.answer(copy, reader.as_ref()).map_err(|e| match e {
            TargetError::Truncated { .. } => bad("a window extends past the end"),
            e => e.into(),
        })
    };
    json(&ProofDigest { digest: on_disk(&server, work).await? })
}

fn object(req: &HttpRequest) -> Result<ObjectName, ServerRefusal> {
    let text = req.match_info().get("name").unwrap_or_default();
    let named = ObjectName::ALL.into_iter().find(|n| n.file_name() == text);
    named.ok_or_else(|| ServerRefusal::new(ProblemCode::NotFound, "there is no object with this name"))
}

async fn get_object(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    let name = object(&req)?;
    if !mine {
        return Err(ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"));
    }
    let bytes = on_disk(&server, move |s| Ok(s.target.get_object(alias, name, OBJECT_LEN_MAX)?)).await?;
    Ok(HttpResponse::Ok().content_type("application/json").insert_header(("cache-control", "no-store")).body(bytes))
}

async fn reserve(server: ServerData, req: HttpRequest) -> RouteResult {
    let who = server.who(&req, Some(TokenRole::Writer))?;
    let alias = part(&req, "alias")?;
    let len = part(&req, "len")?;
    on_disk(&server, move |s| s.accounts.set_system_len(&s.target, &who, alias, len)).await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn put_object(server: ServerData, req: HttpRequest, payload: Payload) -> RouteResult {
    let who = server.who(&req, Some(TokenRole::Writer))?;
    let alias: ZoneAlias = part(&req, "alias")?;
    let name = object(&req)?;
    let bytes = body(payload, OBJECT_LEN_MAX as usize).await?;
    let work = move |s: &TargetServer| {
        s.accounts.claim(&s.target, &who, alias)?;
        let space = s.target.put_object_keeping(alias, name, &bytes, (s.now_ms(), s.lock_ms()))?;
        // An account whose quota is used up must still be able to write its head.
        s.accounts.charge(&who.name, space.taken);
        s.accounts.give_back(&who.name, space.freed);
        Ok(())
    };
    on_disk(&server, work).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Serves earlier versions of an object while they are locked.
async fn replaced(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    let name = object(&req)?;
    if !mine {
        return json(&ReplacedList::default());
    }
    let list = on_disk(&server, move |s| Ok(s.target.list_replaced(alias)?)).await?;
    let now = server.now_ms();
    let of = |r: &ReplacedVersion| ReplacedObject {
        mark: format!("{:016x}", r.mark),
        len: r.len,
        locked_s: server.locked_ms(r.mark, now).div_ceil(1000),
    };
    json(&ReplacedList { replaced: list.iter().filter(|r| r.name == name).map(of).collect() })
}

async fn get_replaced(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    let name = object(&req)?;
    let mark = req.match_info().get("mark").unwrap_or_default().to_owned();
    let gone = || ServerRefusal::new(ProblemCode::NotFound, "it is not on this server");
    let work = move |s: &TargetServer| {
        let all = if mine { s.target.list_replaced(alias)? } else { Vec::new() };
        let one = all.into_iter().find(|r| r.name == name && format!("{:016x}", r.mark) == mark);
        Ok(s.target.replaced(alias, one.ok_or_else(gone)?)?)
    };
    let bytes = on_disk(&server, work).await?;
    Ok(HttpResponse::Ok().content_type("application/json").insert_header(("cache-control", "no-store")).body(bytes))
}

async fn scrub(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    json(&on_disk(&server, move |s| Ok(if mine { s.scrub_report(alias) } else { Default::default() })).await?)
}
