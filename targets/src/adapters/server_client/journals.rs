//! The requests about journals.

use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use zoneward_base::ids::{CopyId, ZoneAlias};

use super::link::{LinkAnswer, LinkRequest};
use super::{PAGES_MAX, RemoteServer, fits_a_page, in_order, paged};
use crate::errors::{Op, TargetError};
use crate::journal::{append_fits, folder, subject};
use crate::limits::{ANSWER_LEN_MAX, SLOWEST_BYTES_PER_S};
use crate::protocol::{JournalPage, PARTIAL_UPLOAD, ROOT, UPLOAD_OFFSET};

/// Bytes in one request.
const APPEND_LEN: usize = 1 << 20;

fn about(method: Method, alias: ZoneAlias, id: CopyId) -> LinkRequest {
    LinkRequest::new(method, format!("{ROOT}/{}/{id}", folder(alias)))
}

pub(super) fn append(
    s: &RemoteServer,
    alias: ZoneAlias,
    id: CopyId,
    mut offset: u64,
    mut bytes: &[u8],
) -> Result<(), TargetError> {
    append_fits(id, bytes)?;
    s.check_writable(Op::Write, &subject(id))?;
    loop {
        let (piece, rest) = bytes.split_at(bytes.len().min(APPEND_LEN));
        let ask = about(Method::PATCH, alias, id)
            .field("content-type", PARTIAL_UPLOAD)
            .field(UPLOAD_OFFSET, offset.to_string());
        // No keep-alives accompany it to show that the connection is merely slow.
        let silence = s.link.timing().request + Duration::from_secs(piece.len() as u64 / SLOWEST_BYTES_PER_S);
        s.ask(Op::Write, &subject(id), ask.time(silence).body(Bytes::copy_from_slice(piece)))?;
        if rest.is_empty() {
            return Ok(());
        }
        offset += piece.len() as u64;
        bytes = rest;
    }
}

pub(super) fn list(s: &RemoteServer, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
    let what = folder(alias);
    let mut all = Vec::<(CopyId, u64)>::new();
    for _ in 0..PAGES_MAX {
        let path = paged(format!("{ROOT}/{what}"), all.last().map(|(id, _)| id));
        let page: JournalPage = s.ask(Op::List, &what, LinkRequest::new(Method::GET, path))?.json(Op::List, &what)?;
        fits_a_page(&what, page.journals.len())?;
        all.extend(page.journals);
        in_order(&what, &all, |(id, _)| *id)?;
        if !page.more {
            return Ok(all);
        }
    }
    Err(LinkAnswer::misbehaves(Op::List, &what, "its listing never ends"))
}

pub(super) fn read(
    s: &RemoteServer,
    alias: ZoneAlias,
    id: CopyId,
    mut offset: u64,
    buf: &mut [u8],
) -> Result<(), TargetError> {
    let op = Op::Read;
    let what = subject(id);
    for part in buf.chunks_mut(ANSWER_LEN_MAX as usize) {
        let wanted = part.len() as u64;
        let last = offset.saturating_add(wanted - 1);
        let ask = about(Method::GET, alias, id).field("range", format!("bytes={offset}-{last}")).carries(wanted);
        let got = s.link.ask(ask).map_err(|e| e.named(op, &what))?;
        let reported =
            got.headers.get("content-range").and_then(|v| v.to_str().ok()?.strip_prefix("bytes */")?.parse().ok());
        match (got.status, reported) {
            (StatusCode::PARTIAL_CONTENT, _) if got.len() == wanted => part.copy_from_slice(&got.body()),
            (StatusCode::PARTIAL_CONTENT, _) => {
                return Err(LinkAnswer::misbehaves(
                    op,
                    &what,
                    t!("it sent {} bytes instead of the requested {wanted}", got.len()),
                ));
            }
            (StatusCode::RANGE_NOT_SATISFIABLE, Some(have)) => {
                return Err(TargetError::Truncated { op, what, offset, wanted, have });
            }
            _ => return Err(got.refusal(op, &what)),
        }
        offset = last.saturating_add(1);
    }
    Ok(())
}

pub(super) fn remove(s: &RemoteServer, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError> {
    s.ask(Op::Remove, &subject(id), about(Method::DELETE, alias, id)).map(drop)
}
