//! Journals as files of `zones/<alias>/journal/`, the same on every store.
//!
//! A journal is a chain of pieces: `<id>.zwj`, then `<id>.<offset>.zwj` for the offset at which the chain ends so far.
//! A store that can append extends the last piece, and any other adds one. So a folder that was copied from another
//! kind of store stays readable.

use std::collections::BTreeMap;

use zoneward_base::ids::{CopyId, ZoneAlias};

use crate::errors::{Op, TargetError};
use crate::limits::{JOURNAL_APPEND_MAX, JOURNAL_READS_AT_ONCE};
use crate::target::{JournalSupport, Journals, in_range};

pub(crate) const JOURNAL: &str = "journal";

pub(crate) fn folder(alias: ZoneAlias) -> String {
    format!("{}/{JOURNAL}", crate::transfer::net::object_names::zone(alias))
}

/// A journal's name in messages.
pub(crate) fn subject(id: CopyId) -> String {
    format!("journal {id}")
}

#[derive(Clone, Copy)]
pub(crate) struct JournalPiece {
    pub alias: ZoneAlias,
    pub id: CopyId,
    /// The offset of its first byte in the journal.
    pub start: u64,
}

impl JournalPiece {
    pub fn parse(alias: ZoneAlias, name: &str) -> Option<Self> {
        let stem = name.strip_suffix(".zwj")?;
        let (id, start) = stem.split_once('.').unwrap_or((stem, "0"));
        Some(Self { alias, id: id.parse().ok()?, start: start.parse().ok()? }).filter(|piece| piece.name() == name)
    }

    pub fn name(self) -> String {
        if self.start == 0 { format!("{}.zwj", self.id) } else { format!("{}.{}.zwj", self.id, self.start) }
    }

    pub fn path(self) -> String {
        format!("{}/{}", folder(self.alias), self.name())
    }
}

/// The calls that journals need of a store.
pub(crate) trait PieceStore: Sync {
    /// Whether a file can grow. If not, each append is a piece of its own.
    fn can_append(&self) -> bool {
        false
    }

    /// Names and lengths of the files in the folder. Those without the prefix may be left out.
    fn journal_files(&self, alias: ZoneAlias, prefix: &str) -> Result<Vec<(String, u64)>, TargetError>;

    /// Writes durably at the end of a piece that is `at` long. That is 0 unless the store appends.
    fn write_piece(&self, piece: JournalPiece, at: u64, bytes: &[u8]) -> Result<(), TargetError>;

    fn read_piece(&self, piece: JournalPiece, at: u64, buf: &mut [u8]) -> Result<(), TargetError>;

    /// Succeeds if missing.
    fn remove_piece(&self, piece: JournalPiece) -> Result<(), TargetError>;
}

/// The lengths of a journal's pieces by start offset, including those after a gap.
#[derive(Default)]
pub(crate) struct JournalPieces(pub BTreeMap<u64, u64>);

impl JournalPieces {
    pub fn of(store: &impl PieceStore, alias: ZoneAlias, id: CopyId) -> Result<Self, TargetError> {
        Ok(Self::all(store, alias, &id.to_string())?.remove(&id).unwrap_or_default())
    }

    pub fn all(store: &impl PieceStore, alias: ZoneAlias, prefix: &str) -> Result<BTreeMap<CopyId, Self>, TargetError> {
        let mut all = BTreeMap::<CopyId, Self>::new();
        for (name, len) in store.journal_files(alias, prefix)? {
            if let Some(piece) = JournalPiece::parse(alias, &name) {
                all.entry(piece.id).or_default().0.insert(piece.start, len);
            }
        }
        Ok(all)
    }

    /// Start and end of each piece, up to the first that is missing or empty.
    fn chain(&self) -> impl Iterator<Item = (u64, u64)> {
        let at = |start: u64| Some((start, start.checked_add(*self.0.get(&start).filter(|len| **len > 0)?)?));
        std::iter::successors(at(0), move |(_, end)| at(*end))
    }

    pub fn end(&self) -> u64 {
        self.chain().last().map_or(0, |(_, end)| end)
    }
}

/// Refuses an append that is longer than targets take.
pub(crate) fn append_fits(id: CopyId, bytes: &[u8]) -> Result<(), TargetError> {
    let len = bytes.len() as u64;
    let limit = JOURNAL_APPEND_MAX as u64;
    if len > limit { Err(TargetError::TooLarge { op: Op::Write, what: subject(id), len, limit }) } else { Ok(()) }
}

pub(crate) fn ends_at(id: CopyId, expected: u64, found: u64) -> Result<(), TargetError> {
    if found != expected {
        return Err(TargetError::WrongLength { op: Op::Write, what: subject(id), expected, found });
    }
    Ok(())
}

impl<S: PieceStore> Journals for S {
    fn support(&self) -> JournalSupport {
        if self.can_append() { JournalSupport::Appends } else { JournalSupport::Pieces }
    }

    fn append(&self, alias: ZoneAlias, id: CopyId, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        append_fits(id, bytes)?;
        // Listed each time: many stores ignore the condition of a PUT, and no condition notices a lost piece.
        let (last, end) = JournalPieces::of(self, alias, id)?.chain().last().unwrap_or_default();
        ends_at(id, offset, end)?;
        let start = if self.can_append() { last } else { end };
        if bytes.is_empty() { Ok(()) } else { self.write_piece(JournalPiece { alias, id, start }, end - start, bytes) }
    }

    fn lengths(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
        Ok(JournalPieces::all(self, alias, "")?.iter().map(|(id, pieces)| (*id, pieces.end())).collect())
    }

    fn read(&self, alias: ZoneAlias, id: CopyId, offset: u64, mut buf: &mut [u8]) -> Result<(), TargetError> {
        let pieces = JournalPieces::of(self, alias, id)?;
        let op = Op::Read;
        let what = subject(id);
        if pieces.0.is_empty() {
            return Err(TargetError::NotFound { op, what });
        }
        in_range(&what, offset, buf.len() as u64, pieces.end())?;
        let until = offset + buf.len() as u64;
        let mut reads = Vec::new();
        for (start, end) in pieces.chain() {
            let from = start.max(offset);
            let to = end.min(until);
            if from < to {
                let (part, rest) = buf.split_at_mut((to - from) as usize);
                reads.push(move || self.read_piece(JournalPiece { alias, id, start }, from - start, part));
                buf = rest;
            }
        }
        if let [only] = &mut reads[..] {
            return only();
        }
        for some in reads.chunks_mut(JOURNAL_READS_AT_ONCE) {
            std::thread::scope(|scope| -> Result<(), TargetError> {
                let begun: Vec<_> =
                    some.iter_mut().map(|read| std::thread::Builder::new().spawn_scoped(scope, read)).collect();
                for thread in begun {
                    let thread = thread.map_err(|e| TargetError::from_io(op, &what, e))?;
                    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// The last piece goes first, so an interrupted removal leaves a journal that is readable and removable.
    fn delete(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError> {
        for start in JournalPieces::of(self, alias, id)?.0.into_keys().rev() {
            self.remove_piece(JournalPiece { alias, id, start })?;
        }
        Ok(())
    }
}
