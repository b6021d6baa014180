//! Fetches the changed files ahead of the packer, and hands them over in order.

use std::collections::VecDeque;
use std::io::{self, Cursor, Read};

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::diff::{Body, Change, Fetched, Unsteady};
use zoneward_sectors::entry::{Entry, Kind};
use zoneward_sectors::limits::SMALL_FILE_MAX;
use zoneward_sectors::walk::Seen;
use zoneward_targets::remote::{Fault, ItemKind};

use super::line::{AHEAD_LEN, Answer, Line, Piece};
use crate::ready::Changes;

/// Each change weighs at least so many bytes.
const WEIGHT_MIN: u64 = 16 << 10;

pub(super) struct Fetcher {
    changes: std::iter::Fuse<Changes>,
    line: Line,
    /// The next change, if it did not fit beside the others.
    waiting: Option<Change>,
    ahead: VecDeque<(Change, Option<Answer<Piece>>)>,
    weight: u64,
}

/// A long file is fetched alone, so that no open one waits for it.
fn weight(change: &Change) -> u64 {
    if let Change::Put(seen) = change { seen.meta.size.clamp(WEIGHT_MIN, AHEAD_LEN) } else { WEIGHT_MIN }
}

fn error(fault: Fault) -> io::Error {
    io::Error::new(if fault == Fault::Gone { io::ErrorKind::NotFound } else { io::ErrorKind::Other }, fault)
}

/// The content of a long file.
struct Download {
    line: Line,
    piece: Cursor<Vec<u8>>,
    /// `None` after the end.
    rest: Option<Answer<Piece>>,
}

impl Read for Download {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = self.piece.read(buf)?;
            let Some(rest) = self.rest.as_ref().filter(|_| len == 0 && !buf.is_empty()) else { return Ok(len) };
            match self.line.wait(rest).map_err(error)? {
                Piece::Bytes(piece) => {
                    self.line.give_back(std::mem::replace(&mut self.piece, Cursor::new(piece)).into_inner())
                }
                Piece::End { is_steady: true } => self.rest = None,
                Piece::End { is_steady: false } => return Err(io::Error::other(Unsteady)),
            }
        }
    }
}

impl Fetcher {
    pub fn new(changes: Changes, line: Line) -> Self {
        Self { changes: changes.fuse(), line, waiting: None, ahead: VecDeque::new(), weight: 0 }
    }

    fn ask(&self, change: &Change) -> Option<Answer<Piece>> {
        let Change::Put(seen) = change else { return None };
        let kind = match seen.meta.kind {
            Kind::File => ItemKind::File,
            Kind::Symlink => ItemKind::Link,
            _ => return None,
        };
        Some(self.line.read(seen.remote_path()?.to_vec(), kind, seen.meta.size))
    }

    fn body(&self, entry: &mut Entry, answer: Answer<Piece>) -> Result<Body, Fault> {
        let mut content = Vec::new();
        while (content.len() as u64) < SMALL_FILE_MAX {
            match self.line.wait(&answer)? {
                Piece::Bytes(piece) if content.is_empty() => content = piece,
                Piece::Bytes(piece) => content.extend(piece),
                Piece::End { .. } if entry.meta.kind == Kind::Symlink => {
                    if content.is_empty() || content.len() >= 4096 || content.contains(&0) {
                        break;
                    }
                    entry.link = content;
                    return Ok(Body::Short(Vec::new()));
                }
                Piece::End { is_steady } => {
                    entry.unsteady = !is_steady;
                    return Ok(Body::Short(content));
                }
            }
        }
        if entry.meta.kind == Kind::Symlink {
            return Err(Fault::Other("it is a link that no file system takes".into()));
        }
        Ok(Body::Long(Box::new(Download { line: self.line.clone(), piece: Cursor::new(content), rest: Some(answer) })))
    }

    fn fetched(&self, seen: Seen, answer: Option<Answer<Piece>>) -> Fetched {
        let (fallback, meta) = (seen.fallback(), seen.meta);
        let (xattrs, link, extents) = Default::default();
        let mut entry =
            Entry { path: seen.path, meta, xattrs, link, extents, unsteady: false, form: Default::default() };
        let body = answer.map_or(Ok(Body::Short(Vec::new())), |answer| self.body(&mut entry, answer));
        Fetched { entry, body: body.unwrap_or_else(|fault| Body::Failed(error(fault))), fallback }
    }

    fn change(&mut self) -> Result<Option<Change>, CatalogError> {
        while let Some(change) = self.waiting.take().map(Ok).or_else(|| self.changes.next()).transpose()? {
            if self.weight >= self.line.busy_len || self.weight + weight(&change) > AHEAD_LEN {
                self.waiting = Some(change);
                break;
            }
            self.weight += weight(&change);
            let answer = self.ask(&change);
            self.ahead.push_back((change, answer));
        }
        let Some((change, answer)) = self.ahead.pop_front() else { return Ok(None) };
        self.weight -= weight(&change);
        Ok(Some(match change {
            Change::Put(seen) => Change::Fetched(self.fetched(seen, answer).into()),
            other => other,
        }))
    }
}

impl Iterator for Fetcher {
    type Item = Result<Change, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.change().transpose()
    }
}
