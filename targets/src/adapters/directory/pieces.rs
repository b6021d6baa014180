//! Journal files in a directory. An append must be durable when it returns, and must begin exactly at the file's end.
//! After a failed append the file is truncated, so that no listing counts bytes that may not be on the disk.

use zoneward_base::fsx;
use zoneward_base::ids::ZoneAlias;

use super::dir::{FoundFile, TakenFile, sync_each};
use super::{DirectoryTarget, OpSubject, ZONES, names, space};
use crate::errors::{Op, TargetError};
use crate::journal::{JOURNAL, JournalPiece, PieceStore, ends_at, subject};
use crate::target::in_range;

impl PieceStore for DirectoryTarget {
    fn can_append(&self) -> bool {
        true
    }

    fn journal_files(&self, alias: ZoneAlias, prefix: &str) -> Result<Vec<(String, u64)>, TargetError> {
        let op = Op::List;
        let place = OpSubject::Dir(JOURNAL, alias);
        let mut files = Vec::new();
        self.shared.check(op)?;
        let Some(dir) = self.shared.find(op, alias, Some(JOURNAL))? else { return Ok(files) };
        for name in names(op, &place, &dir)?.into_iter().flatten().filter(|name| name.starts_with(prefix)) {
            if let Some(Ok(len)) = dir.file_len(&name).map_err(|e| TargetError::from_io(op, &place, e))? {
                files.push((name, len));
            }
        }
        Ok(files)
    }

    fn write_piece(&self, piece: JournalPiece, at: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::Write;
        let what = subject(piece.id);
        let name = piece.name();
        let io = |e| TargetError::from_io(op, &what, e);
        let zones = self.shared.root.make(ZONES).map_err(io)?;
        let zone = zones.make(&piece.alias.to_string()).map_err(io)?;
        let dir = zone.make(JOURNAL).map_err(io)?;
        let (file, len) = match dir.take(&name).map_err(io)? {
            TakenFile::Held(file, st) => (file, u64::try_from(st.st_size).unwrap_or(0)),
            TakenFile::Busy => return Err(TargetError::Busy { op, what }),
            TakenFile::Foreign(reason) => return Err(TargetError::Foreign { op, what, reason }),
        };
        let write = || {
            ends_at(piece.id, piece.start + at, piece.start + len)?;
            if at == 0 {
                // Before the first byte, so that a file with bytes always has a durable name.
                sync_each(&[&dir, &zone, &zones, &self.shared.root]).map_err(io)?;
            }
            fsx::write_all_at(&file, bytes, at).and_then(|()| fsx::sync(&file)).map_err(io)
        };
        let written = write();
        if written.is_err() {
            // If the undo fails too, report the first error.
            let _ = if len == 0 { dir.remove(&name) } else { space::resize(&file, len) };
        }
        written
    }

    fn read_piece(&self, piece: JournalPiece, at: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        let op = Op::Read;
        let what = subject(piece.id);
        let io = |e| TargetError::from_io(op, &what, e);
        let Some(dir) = self.shared.find(op, piece.alias, Some(JOURNAL))? else {
            return Err(TargetError::NotFound { op, what });
        };
        match dir.read(&piece.name()).map_err(io)? {
            FoundFile::File(file, _) => {
                let got = fsx::read_full_at(&file, buf, at).map_err(io)?;
                in_range(&what, at, buf.len() as u64, at + got as u64)
            }
            FoundFile::Nothing => Err(TargetError::NotFound { op, what }),
            FoundFile::Foreign(reason) => Err(TargetError::Foreign { op, what, reason }),
        }
    }

    fn remove_piece(&self, piece: JournalPiece) -> Result<(), TargetError> {
        let Some(dir) = self.shared.find(Op::Remove, piece.alias, Some(JOURNAL))? else { return Ok(()) };
        let remove = || dir.remove(&piece.name()).and_then(|()| dir.sync());
        self.urgently(remove).map_err(|e| TargetError::from_io(Op::Remove, subject(piece.id), e))?;
        self.shared.keep_reserve();
        Ok(())
    }
}
