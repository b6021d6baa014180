//! The trash of a target server. A stolen token may delete backups, so the server only moves a sector or a journal to
//! `zones/<alias>/removed/`, where it stays until its lock ends. A plain directory target deletes at once.
//!
//! A sector is named `<copy>.<mark>` there, and a journal's file keeps its name before the mark. The mark is the
//! server's trusted time at the removal, in milliseconds, as 16 hex digits. So no other record is needed, and none can
//! be lost. No move into or out of the trash may overwrite a file. The caller of `purge` checks the lock.

use zoneward_base::ids::{CopyId, ZoneAlias};

use super::dir::sync_each;
use super::{DirectoryTarget, INCOMING, OpSubject, REMOVED, SECTORS, ZONES, exact, names, sector_file, shard};
use crate::errors::{Op, TargetError};
use crate::journal::{JOURNAL, JournalPiece, JournalPieces};

/// If the trash already has this copy with the same mark, the next millisecond is tried, up to so many.
const MARK_TRIES: u64 = 64;

/// A sector, or a piece of a journal, in the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemovedFile {
    pub copy: CopyId,
    /// The start of the piece, if `copy` is a journal.
    pub piece: Option<u64>,
    /// The time of the removal, in milliseconds of trusted time.
    pub mark: u64,
    pub len: u64,
}

impl RemovedFile {
    fn piece_name(self, alias: ZoneAlias) -> Option<String> {
        self.piece.map(|start| JournalPiece { alias, id: self.copy, start }.name())
    }

    /// Its name before the removal.
    pub(super) fn living_name(self, alias: ZoneAlias) -> String {
        self.piece_name(alias).unwrap_or_else(|| sector_file(self.copy))
    }

    pub(super) fn name(self, alias: ZoneAlias) -> String {
        format!("{}.{:016x}", self.piece_name(alias).unwrap_or_else(|| self.copy.to_string()), self.mark)
    }

    fn subject(self) -> String {
        if self.piece.is_some() { crate::journal::subject(self.copy) } else { OpSubject::Sector(self.copy).to_string() }
    }
}

impl DirectoryTarget {
    /// Moves a sealed sector to the trash, durably. False if it is not there.
    pub(crate) fn set_aside(&self, alias: ZoneAlias, copy: CopyId, mark: u64) -> Result<bool, TargetError> {
        self.shared.with_space(|| self.move_aside(alias, RemovedFile { copy, piece: None, mark, len: 0 }))
    }

    /// Moves all pieces of a journal to the trash, the last one first.
    pub(crate) fn set_journal_aside(&self, alias: ZoneAlias, copy: CopyId, mark: u64) -> Result<(), TargetError> {
        for (start, len) in JournalPieces::of(self, alias, copy)?.0.into_iter().rev() {
            self.shared.with_space(|| self.move_aside(alias, RemovedFile { copy, piece: Some(start), mark, len }))?;
        }
        Ok(())
    }

    fn move_aside(&self, alias: ZoneAlias, aside: RemovedFile) -> Result<bool, TargetError> {
        let op = Op::Remove;
        let name = aside.living_name(alias);
        let io = |e| TargetError::from_io(op, aside.subject(), e);
        self.shared.check(op)?;
        let dir = match aside.piece {
            Some(_) => self.shared.find(op, alias, Some(JOURNAL))?,
            None => self.shared.find_shard(op, alias, aside.copy)?,
        };
        let Some(dir) = dir else { return Ok(false) };
        if dir.stat(&name).map_err(io)?.is_none() {
            return Ok(false);
        }
        let zone = self.shared.make_zone(alias).map_err(|(place, e)| TargetError::from_io(op, place, e))?;
        let removed = zone.make(REMOVED).map_err(io)?;
        for late in 0..MARK_TRIES {
            match dir.rename_new(&name, &removed, &RemovedFile { mark: aside.mark + late, ..aside }.name(alias)) {
                Ok(()) => {
                    sync_each(&[&removed, &dir, &zone]).map_err(io)?;
                    return Ok(true);
                }
                Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(false),
                Err(e) => return Err(io(e)),
            }
        }
        Err(TargetError::Busy { op, what: aside.subject() })
    }

    /// Lists the sectors and journal pieces in the trash, sorted by copy and mark.
    pub(crate) fn list_aside(&self, alias: ZoneAlias) -> Result<Vec<RemovedFile>, TargetError> {
        let op = Op::List;
        self.shared.check(op)?;
        let Some(dir) = self.shared.find(op, alias, Some(REMOVED))? else { return Ok(Vec::new()) };
        let place = OpSubject::Dir(REMOVED, alias);
        let mut out = Vec::new();
        for name in names(op, &place, &dir)?.into_iter().flatten() {
            let Some((stem, mark)) = name.rsplit_once('.') else { continue };
            let piece = JournalPiece::parse(alias, stem);
            let copy = match piece {
                Some(piece) => Some(piece.id),
                None => exact(stem),
            };
            let Some(copy) = copy else { continue };
            let Ok(mark) = u64::from_str_radix(mark, 16) else { continue };
            let aside = RemovedFile { copy, piece: piece.map(|piece| piece.start), mark, len: 0 };
            // Another spelling is not ours, and must never be purged.
            if name != aside.name(alias) {
                continue;
            }
            if let Some(Ok(len)) = dir.file_len(&name).map_err(|e| TargetError::from_io(op, &place, e))? {
                out.push(RemovedFile { len, ..aside });
            }
        }
        out.sort_unstable_by_key(|a| (a.copy, a.mark));
        Ok(out)
    }

    /// Moves a file out of the trash, durably. If its old name is taken, this is [`TargetError::Busy`].
    pub(crate) fn take_back(&self, alias: ZoneAlias, aside: RemovedFile) -> Result<(), TargetError> {
        let op = Op::TakeBack;
        let what = aside.subject();
        let io = |e| TargetError::from_io(op, &what, e);
        self.shared.check(op)?;
        let Some(removed) = self.shared.find(op, alias, Some(REMOVED))? else {
            return Err(TargetError::NotFound { op, what });
        };
        let zones = self.shared.root.make(ZONES).map_err(io)?;
        let zone = zones.make(&alias.to_string()).map_err(io)?;
        let (above, folder) = match aside.piece {
            Some(_) => (zone, JOURNAL.to_owned()),
            None => (zone.make(SECTORS).map_err(io)?, shard(aside.copy)),
        };
        let dir = above.make(&folder).map_err(io)?;
        match removed.rename_new(&aside.name(alias), &dir, &aside.living_name(alias)) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {
                return Err(TargetError::Busy { op, what });
            }
            renamed => renamed.map_err(io)?,
        }
        sync_each(&[&dir, &above, &removed]).map_err(io)
    }

    pub(crate) fn purge(&self, alias: ZoneAlias, aside: RemovedFile) -> Result<(), TargetError> {
        let op = Op::Remove;
        let io = |e| TargetError::from_io(op, aside.subject(), e);
        self.shared.check(op)?;
        let Some(removed) = self.shared.find(op, alias, Some(REMOVED))? else { return Ok(()) };
        let remove = || removed.remove(&aside.name(alias)).and_then(|()| removed.sync());
        self.urgently(remove).map_err(io)?;
        if aside.piece.is_none() {
            self.shared.tidy_parity(alias, aside.copy);
        }
        self.shared.keep_reserve();
        Ok(())
    }

    /// Bytes of a sector that was begun and not sealed; `None` if there is none.
    pub(crate) fn incoming_len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        let op = Op::Read;
        self.shared.check(op)?;
        let Some(dir) = self.shared.find(op, alias, Some(INCOMING))? else { return Ok(None) };
        let what = OpSubject::Incoming(copy);
        match dir.file_len(&copy.to_string()).map_err(|e| TargetError::from_io(op, &what, e))? {
            Some(Err(reason)) => Err(TargetError::Foreign { op, what: what.to_string(), reason }),
            Some(Ok(len)) => Ok(Some(len)),
            None => Ok(None),
        }
    }
}
