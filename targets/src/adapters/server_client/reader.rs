//! Ranges of a sealed sector.

use std::sync::Arc;

use hyper::{Method, StatusCode};
use zoneward_base::ids::{CopyId, ZoneAlias};
use zoneward_base::message::Text;

use super::link::{LinkAnswer, LinkRequest};
use super::{RemoteServer, sector};
use crate::errors::{Op, TargetError};
use crate::journal::JournalPiece;
use crate::limits::{ANSWER_LEN_MAX, RANGE_LEN_MAX};
use crate::protocol::{KeptFile, ROOT};
use crate::target::{ReadAccess, TargetReader, in_range};

pub(super) struct ServerReader {
    shared: Arc<RemoteServer>,
    path: String,
    what: String,
    len: u64,
    /// A journal may be longer by now.
    may_grow: bool,
}

impl ServerReader {
    pub fn new(shared: &Arc<RemoteServer>, alias: ZoneAlias, copy: CopyId, len: u64) -> Self {
        let path = format!("{ROOT}/zones/{alias}/sectors/{copy}");
        Self { shared: shared.clone(), path, what: sector(copy), len, may_grow: false }
    }

    pub fn of_kept(shared: &Arc<RemoteServer>, alias: ZoneAlias, file: &KeptFile) -> Self {
        let path = format!("{ROOT}/zones/{alias}/kept/{}", file.path());
        let may_grow = JournalPiece::parse(alias, &file.name).is_some();
        Self { shared: shared.clone(), path, what: file.name.clone(), len: file.len, may_grow }
    }

    /// One range, which must come exactly as it was asked for.
    fn range(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let op = Op::Read;
        let wanted = buf.len() as u64;
        let last = offset + wanted - 1;
        let ask = LinkRequest::new(Method::GET, self.path.clone())
            .field("range", format!("bytes={offset}-{last}"))
            .limit(wanted.max(ANSWER_LEN_MAX))
            .carries(wanted);
        let got = self.shared.link.ask(ask).map_err(|e| e.named(op, &self.what))?;
        let wrong = |how: Text| LinkAnswer::misbehaves(op, &self.what, how);
        match got.status {
            StatusCode::PARTIAL_CONTENT => {}
            StatusCode::RANGE_NOT_SATISFIABLE => {
                return Err(wrong(t!("it had {} bytes and now reports fewer", self.len)));
            }
            status if status.is_success() => return Err(wrong(t!("status {} for a range request", status.as_u16()))),
            _ => return Err(got.refusal(op, &self.what)),
        }
        let told = got.headers.get("content-range").and_then(|v| v.to_str().ok()).unwrap_or_default();
        let total = match told.rsplit_once('/') {
            Some((_, total)) if self.may_grow => total.to_owned(),
            _ => self.len.to_string(),
        };
        if told != format!("bytes {offset}-{last}/{total}") {
            let told: String = told.chars().filter(|c| !c.is_control()).take(80).collect();
            return Err(wrong(t!("it sent the range {told:?} instead of bytes {offset}-{last}/{}", self.len)));
        }
        if got.len() != wanted {
            return Err(wrong(t!("it sent {} bytes instead of the requested {wanted}", got.len())));
        }
        let mut rest = buf;
        for frame in &got.frames {
            let (now, later) = rest.split_at_mut(frame.len());
            now.copy_from_slice(frame);
            rest = later;
        }
        Ok(())
    }
}

impl TargetReader for ServerReader {
    fn len(&self) -> u64 {
        self.len
    }

    fn access(&self) -> ReadAccess {
        ReadAccess::Ranges
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let wanted = buf.len() as u64;
        in_range(&self.what, offset, wanted, self.len)?;
        let mut at = offset;
        for piece in buf.chunks_mut(RANGE_LEN_MAX as usize) {
            self.range(piece, at)?;
            at += piece.len() as u64;
        }
        Ok(())
    }
}
