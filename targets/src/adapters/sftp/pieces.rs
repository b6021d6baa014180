//! The files of journals behind SSH.

use zoneward_base::ids::ZoneAlias;

use super::SftpTarget;
use super::folder::file_len;
use super::wire::{CREATE, READ, TRUNCATE, WRITE, wait_all};
use crate::errors::{Op, TargetError};
use crate::journal::{JournalPiece, PieceStore, ends_at, folder, subject};
use crate::target::Upkeep;

impl PieceStore for SftpTarget {
    fn can_append(&self) -> bool {
        self.can_append
    }

    fn journal_files(&self, alias: ZoneAlias, _: &str) -> Result<Vec<(String, u64)>, TargetError> {
        let files = self.names(&folder(alias))?.into_iter().filter(|(_, attrs)| attrs.is_file());
        Ok(files.map(|(name, attrs)| (name, attrs.len)).collect())
    }

    fn write_piece(&self, piece: JournalPiece, at: u64, bytes: &[u8]) -> Result<(), TargetError> {
        if at == 0 {
            // The mount point of an absent disk must stay empty.
            self.repair()?;
        }
        let path = self.place.path(&piece.path());
        let found = self.place.line.with(Op::Write, &subject(piece.id), |s| {
            let parents = self.place.parents(s, &path);
            let stat = s.stat(&path);
            parents.make()?;
            // After a disconnect, some of the bytes may be there.
            let len = file_len(stat)?.unwrap_or(0);
            if len == at {
                let handle = s.open(&path, if at == 0 { WRITE | CREATE | TRUNCATE } else { WRITE }).wait()?;
                let mut steps = s.write(&handle, at, bytes);
                steps.extend(s.sync_and_close(&handle, bytes.len() as u64));
                // A failed write before one that succeeded would leave a hole.
                let undo = || if at == 0 { s.remove(&path) } else { s.truncate(&path, at) };
                wait_all(steps).inspect_err(|_| drop(undo().wait()))?;
            }
            Ok(len)
        });
        ends_at(piece.id, piece.start + at, piece.start.saturating_add(found.map_err(|e| self.place.or_full(e))?))
    }

    fn read_piece(&self, piece: JournalPiece, at: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        self.place.line.with(Op::Read, &subject(piece.id), |s| {
            let handle = s.open(&self.place.path(&piece.path()), READ).wait()?;
            let read = s.read(&handle, at, buf);
            drop(s.close(&handle));
            read
        })
    }

    fn remove_piece(&self, piece: JournalPiece) -> Result<(), TargetError> {
        self.place.remove(Op::Remove, &subject(piece.id), &self.place.path(&piece.path()))
    }
}
