//! `/files`: stored names and content. Only `admin` may ask, as for restores.
//!
//! `status:read` would not do: dashboards hold such tokens, and were never meant to read files.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderValue, RETRY_AFTER};
use actix_web::{get, web};
use serde::{Deserialize, Serialize};
use utoipa::IntoParams;
use zoneward_ops::i18n::Lang;

use crate::api::download::{ArchiveRequest, PartsView};
use crate::api::protocol::pagination::PageParams;
use crate::api::protocol::reply;
use crate::api::queries::files::versions::VersionsView;
use crate::api::queries::files::{self as queries, BrowseOptions, FileJobPending, FilesView};
use crate::api::share::SourceShare;
use crate::api::{Api, HttpResult, Problem, download};

/// How long a request waits before it gets the reply that the result is pending.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// A folder at one point in time.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Folder {
    /// The folder's path as answers show it; `/` by default.
    at: Option<String>,
    /// A checkpoint's number or id, a time as for `--at`, or `latest` for the newest recovery point. Default: the
    /// newest checkpoint.
    on: Option<String>,
    /// Without `on`: the last checkpoint that began before this time, or else the first one.
    #[param(format = DateTime)]
    before: Option<String>,
    /// Entries that only earlier checkpoints hold are listed too.
    deleted: Option<bool>,
    /// Continuous folders are shown at their newest recovery point, and `deleted` includes earlier ones. Not with `on`
    /// or `before`.
    moments: Option<bool>,
    /// Items of one answer.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// `next` of the page before. Send `on` or `moments` with it.
    cursor: Option<String>,
}

/// A search.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Search {
    /// Words that a file's name contains. With `*` or `/`, a pattern as for `zoneward find`. Case and accents do not
    /// matter.
    q: String,
    /// A checkpoint's number or id, a time as for `--at`, or `latest` for the newest recovery point. Default: the
    /// newest checkpoint.
    on: Option<String>,
    /// All earlier checkpoints are searched too.
    deleted: Option<bool>,
    /// Continuous folders are searched at their newest recovery point, and `deleted` includes earlier ones. Not with
    /// `on`.
    moments: Option<bool>,
}

/// The versions of a path.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Versions {
    /// The path as answers show it.
    of: String,
    /// Also lists versions in the recovery points of continuous folders.
    moments: Option<bool>,
    /// Items of one answer.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// `next` of the page before.
    cursor: Option<String>,
}

/// A file at one point in time.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Content {
    /// The path as answers show it.
    of: String,
    /// A checkpoint's number or id, a time as for `--at`, or `latest` for the newest recovery point. Default: the
    /// newest checkpoint.
    on: Option<String>,
}

/// A folder at one point in time, or a part of it.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Archive {
    /// The folder's path as answers show it.
    of: String,
    /// As for a file. With `part`, give the `on` of the list of parts.
    on: Option<String>,
    /// The number of a part, from 1. Without it: the whole folder.
    part: Option<u64>,
    /// Bytes of each part at most, as in the list of parts.
    #[param(minimum = 1048576)]
    part_size: Option<u64>,
}

/// A folder at one point in time, in parts.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ArchiveParts {
    /// The folder's path as answers show it.
    of: String,
    /// A checkpoint's number or id, a time as for `--at`, or `latest` for the newest recovery point. Default: the
    /// newest checkpoint.
    on: Option<String>,
    /// Bytes of each part at most; 2 GiB by default. A larger file is a part by itself.
    #[param(minimum = 1048576)]
    part_size: Option<u64>,
}

/// 202 while the answer is incomplete, so that no program takes it for an empty one.
pub fn whole_or_later(reading: Option<FileJobPending>, view: &impl Serialize) -> HttpResult {
    let mut answer = reply::of_now(view)?;
    if reading.is_some() {
        *answer.status_mut() = StatusCode::ACCEPTED;
        answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    Ok(answer)
}

/// The value of a parameter in RFC 3339.
pub fn time_ms(name: &str, text: Option<&str>) -> Result<Option<u64>, Problem> {
    let time = text.map(str::parse::<jiff::Timestamp>).transpose();
    let time = time.map_err(|_| Problem::value(name, "a time as in 2026-12-18T09:30:00Z"))?;
    Ok(time.map(|time| time.as_millisecond().max(0).unsigned_abs()))
}

fn manner(
    on: Option<String>,
    before_ms: Option<u64>,
    deleted: Option<bool>,
    moments: Option<bool>,
) -> Result<BrowseOptions, Problem> {
    let moments = moments.unwrap_or(false);
    if moments && (on.is_some() || before_ms.is_some()) {
        return Err(Problem::value("moments", "it does not go with on or before"));
    }
    let deleted = deleted.unwrap_or(false);
    Ok(BrowseOptions {
        share: SourceShare::All,
        on,
        before_ms,
        deleted,
        only_deleted: false,
        moments,
        timeouts: (TIMEOUT, TIMEOUT),
    })
}

/// The entries directly in a folder of a checkpoint. The image of a disk is a folder of its partitions.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(Folder),
    responses((status = 200, body = FilesView), (status = 202, body = FilesView, description = "Still being read: repeat the request")))]
#[get("/api/v1/files")]
pub async fn folder(api: web::Data<Api>, q: web::Query<Folder>) -> HttpResult {
    let Folder { at, on, before, deleted, moments, limit, cursor } = q.into_inner();
    let manner = manner(on, time_ms("before", before.as_deref())?, deleted, moments)?;
    let page = (cursor.as_deref(), PageParams { limit, ..PageParams::default() }.limit()?);
    let view = queries::folder(&api, at.as_deref().unwrap_or("/"), page, &manner).await?;
    whole_or_later(view.reading, &view)
}

/// The first 200 names that match.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(Search),
    responses((status = 200, body = FilesView), (status = 202, body = FilesView, description = "Still being read: repeat the request")))]
#[get("/api/v1/files/search")]
pub async fn search(api: web::Data<Api>, q: web::Query<Search>) -> HttpResult {
    let view = queries::search(&api, &q.q, &manner(q.on.clone(), None, q.deleted, q.moments)?).await?;
    whole_or_later(view.reading, &view)
}

/// Each content that a path has had, the newest first.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(Versions),
    responses((status = 200, body = VersionsView), (status = 202, body = VersionsView, description = "Still being read: repeat the request")))]
#[get("/api/v1/files/versions")]
pub async fn versions(api: web::Data<Api>, q: web::Query<Versions>) -> HttpResult {
    let page = (q.cursor.as_deref(), PageParams { limit: q.limit, ..PageParams::default() }.limit()?);
    let moments = q.moments.unwrap_or(false);
    let view = queries::versions::versions((&api, &SourceShare::All), (q.of.as_str(), moments), page, TIMEOUT).await?;
    whole_or_later(view.reading, &view)
}

/// The bytes of a file. If they cannot all be read, the connection ends before `Content-Length` is reached.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(Content),
    responses((status = 200, description = "An attachment", content_type = "application/octet-stream", body = String,
        headers(("X-Zoneward-Alarm" = String, description = "Only if this version is suspect: the console's page of the alarm")))))]
#[get("/api/v1/files/content")]
pub async fn content(api: web::Data<Api>, q: web::Query<Content>) -> HttpResult {
    download::download((&api, &SourceShare::All), &q.of, q.on.as_deref()).await
}

/// A folder as a ZIP file. `NAME-left-out.txt` in it lists what is missing or renamed. If a target is unreachable, the
/// connection ends before the last chunk.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(Archive),
    responses((status = 200, description = "An attachment", content_type = "application/zip", body = String,
        headers(("X-Zoneward-Alarm" = String, description = "Only if this version is suspect: the console's page of the alarm")))))]
#[get("/api/v1/files/archive")]
pub async fn archive(api: web::Data<Api>, q: web::Query<Archive>) -> HttpResult {
    let request =
        ArchiveRequest { of: &q.of, on: q.on.as_deref(), part: q.part, part_size: q.part_size, lang: Lang::En };
    download::archive((&api, &SourceShare::All), request).await
}

/// The parts in which a large folder can be downloaded. Each is a ZIP file that opens alone.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(ArchiveParts),
    responses((status = 200, body = PartsView), (status = 202, body = PartsView, description = "Still being read: repeat the request")))]
#[get("/api/v1/files/parts")]
pub async fn archive_parts(api: web::Data<Api>, q: web::Query<ArchiveParts>) -> HttpResult {
    let view = download::parts((&api, &SourceShare::All), &q.of, q.on.as_deref(), q.part_size, TIMEOUT).await?;
    whole_or_later(view.reading, &view)
}

/// A photo, or the first page of a PDF, with at most 400 pixels on its longer side.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(Content),
    responses((status = 200, description = "A picture", content_type = "image/jpeg", body = String)))]
#[get("/api/v1/files/thumbnail")]
pub async fn thumbnail(api: web::Data<Api>, q: web::Query<Content>) -> HttpResult {
    download::thumbnail((&api, &SourceShare::All), &q.of, q.on.as_deref()).await
}
