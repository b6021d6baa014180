//! The requests about journals. Roles, quota and lock are those of sectors.

use std::time::Duration;

use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};

use super::{RouteResult, ServerData, bad, body, json, key, number, on_disk, page, ranged};
use crate::errors::TargetError;
use crate::journal::JournalPieces;
use crate::limits::{APPEND_PAUSE_MAX, APPEND_RATE_MIN, DISK_RESERVE, JOURNAL_APPEND_MAX, REQUEST_TIME};
use crate::protocol::{JournalPage, ProblemCode, TokenRole, UPLOAD_OFFSET};
use crate::server::TargetServer;
use crate::server::refusal::ServerRefusal;
use crate::server::uploads::UploadKey;
use crate::target::{Target, TargetReader};

pub(super) async fn list(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, alias, mine) = server.at_zone(&req, TokenRole::Auditor)?;
    let all = if mine { on_disk(&server, move |s| Ok(s.target.journals().lengths(alias)?)).await? } else { Vec::new() };
    let (journals, more) = page(&req, &all, |(id, _)| *id)?;
    json(&JournalPage { journals, more })
}

pub(super) async fn append(server: ServerData, req: HttpRequest, payload: Payload) -> RouteResult {
    let (who, ..) = server.at_zone(&req, TokenRole::Writer)?;
    let (alias, id) = key(&req)?;
    let offset = number(&req, UPLOAD_OFFSET)?;
    if server.settings.fixed_sectors {
        return Err(ServerRefusal::new(ProblemCode::NotFound, "nothing exists with this name"));
    }
    let turn = tokio::time::timeout(REQUEST_TIME, server.appends.acquire()).await;
    let Ok(Ok(_turn)) = turn else {
        return Err(ServerRefusal::new(ProblemCode::Busy, "too much data is being written at once"));
    };
    let time = APPEND_PAUSE_MAX + Duration::from_secs(JOURNAL_APPEND_MAX as u64 / APPEND_RATE_MIN);
    let bytes = tokio::time::timeout(time, body(payload, JOURNAL_APPEND_MAX)).await;
    let bytes = bytes.map_err(|_| bad("the request body arrived too slowly"))??;
    let len = bytes.len() as u64;
    let work = move |s: &TargetServer| {
        s.accounts.claim(&s.target, &who, alias)?;
        if let Some(free) = s.target.capabilities().free_bytes
            && free < len + DISK_RESERVE
        {
            return Err(ServerRefusal::new(ProblemCode::Full, "the disk is full"));
        }
        let mut space = s.accounts.reserve(&who, len, false)?;
        s.target.journals().append(alias, id, offset, &bytes)?;
        space.keep(len);
        Ok(())
    };
    on_disk(&server, work).await?;
    Ok(HttpResponse::NoContent().insert_header((UPLOAD_OFFSET, (offset + len).to_string())).finish())
}

/// A journal, as long as it was when the request came.
struct Reader {
    server: ServerData,
    key: UploadKey,
    len: u64,
}

impl TargetReader for Reader {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        self.server.target.journals().read(self.key.0, self.key.1, offset, buf)
    }
}

pub(super) async fn range(server: ServerData, req: HttpRequest) -> RouteResult {
    let (_, key) = server.at_copy(&req, TokenRole::Auditor)?;
    let asked = super::asked(&req).ok_or_else(|| bad("a range bytes=first-last is needed"))?;
    let pieces = on_disk(&server, move |s| Ok(JournalPieces::of(&s.target, key.0, key.1)?)).await?;
    if pieces.0.is_empty() {
        return Err(ServerRefusal::new(ProblemCode::NotFound, "it is not on this server"));
    }
    Ok(ranged(Box::new(Reader { server, key, len: pieces.end() }), asked))
}

/// Moves a journal to the trash. It is purged when its lock ends.
pub(super) async fn remove(server: ServerData, req: HttpRequest) -> RouteResult {
    let (.., mine) = server.at_zone(&req, TokenRole::Marker)?;
    let (alias, id) = key(&req)?;
    if mine {
        on_disk(&server, move |s| Ok(s.target.set_journal_aside(alias, id, s.now_ms())?)).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}
