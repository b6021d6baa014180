//! The stored files of a history. Their names say where each belongs, so the catalog alone shows a hole.
//!
//! | path | holds |
//! | --- | --- |
//! | `base/FILE+TIME/` | a base that needs the log from that file on; `whole` in it has the mark of its end |
//! | `log/FILE+OFFSET` | a piece of a file; the last one is `log/FILE+OFFSET+end` |
//! | `marks/FILE+OFFSET+TIME` | marks up to that position, one in a line |

use std::collections::BTreeMap;

use zoneward_model::records::Source;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use super::mark::{FileName, LogMark, LogPosition};
use super::{EngineLog, Result, log_of};

pub(super) const BASE: &str = "base";
pub(super) const LOG: &str = "log";
pub(in crate::kinds::database) const MARKS: &str = "marks";
pub(super) const WHOLE: &str = "whole";
const LAST: &str = "+end";

/// The name of a base: its first file, and the time of its start in the place of an offset.
pub(crate) type BaseName = LogPosition;

#[derive(Clone, Debug)]
pub struct LogPiece {
    pub start: LogPosition,
    pub len: u64,
    pub is_last: bool,
}

impl LogPiece {
    pub fn path(&self) -> String {
        format!("{LOG}/{}{}", self.start, if self.is_last { LAST } else { "" })
    }

    fn end(&self) -> LogPosition {
        self.start.file.at(self.start.offset.saturating_add(self.len))
    }
}

pub(super) fn marks_path(last: &LogMark) -> String {
    format!("{MARKS}/{}+{}", last.end, last.seen_ms)
}

/// The folder of a path, and the position in the next name.
fn place_of(path: &[u8]) -> Option<(&str, LogPosition)> {
    let mut names = str::from_utf8(path).ok()?.split('/');
    Some((names.next()?, LogPosition::parse(names.next()?)?))
}

/// Whether a path is a part of this base, or of the log after it.
pub(super) fn belongs_to(path: &[u8], base: &BaseName) -> bool {
    place_of(path).is_some_and(|(folder, at)| if folder == BASE { at == *base } else { at.file >= base.file })
}

#[derive(Clone, Default)]
pub struct LogLayout {
    /// With their bytes.
    pub bases: BTreeMap<BaseName, u64>,
    pub pieces: BTreeMap<LogPosition, LogPiece>,
    pub end: Option<LogPosition>,
}

impl LogLayout {
    pub fn read(zone: &Zone, layers: &[LayerId]) -> Result<Self, ZoneError> {
        let opener = zone.opener();
        let mut layout = Self::default();
        for entry in zone.catalogs(&opener).entries(layers)? {
            layout.see(&entry?);
        }
        Ok(layout)
    }

    pub fn see(&mut self, entry: &Entry) {
        if entry.meta.kind == EntryKind::File {
            self.see_file(&entry.path, entry.meta.size);
        }
    }

    pub fn see_file(&mut self, path: &[u8], len: u64) {
        match place_of(path) {
            Some((BASE, name)) => *self.bases.entry(name).or_default() += len,
            Some((LOG, start)) => {
                let is_last = path.ends_with(LAST.as_bytes());
                self.pieces.insert(start.clone(), LogPiece { start, len, is_last });
            }
            Some((MARKS, end)) => self.end = self.end.take().max(Some(end)),
            _ => {}
        }
    }

    /// Fails unless the log is unbroken from the first base to the last mark.
    pub fn check(&self, source: &Source) -> Result<()> {
        let Some((base, _)) = self.bases.first_key_value() else { return Ok(()) };
        self.check_between(log_of(source)?, &base.file, self.end.as_ref().unwrap_or(base))
    }

    pub(super) fn check_between(&self, log: &dyn EngineLog, first: &FileName, end: &LogPosition) -> Result<()> {
        let mut at = first.at(0);
        while at < *end {
            let next = self.pieces.get(&at).and_then(|piece| match piece.is_last {
                true => Some(FileName::new(&log.next_file(&piece.end())?)?.at(0)),
                false => Some(piece.end()),
            });
            at = next.filter(|next| *next > at).ok_or_else(|| hole(&at))?;
        }
        Ok(())
    }
}

pub(in crate::kinds::database) fn hole(at: &LogPosition) -> WorkloadError {
    WorkloadError::Failed(t!("its log has a gap at {at} and cannot be replayed past that point"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::database::mariadb::Mariadb;
    use crate::kinds::database::postgres::Postgres;

    #[test]
    fn each_missing_piece_is_a_hole() {
        let segments = ["0000000200000000000000FF", "000000020000000100000000", "000000020000000100000001"];
        for (log, files) in [(&Postgres as &dyn EngineLog, segments), (&Mariadb, ["b.999998", "b.999999", "b.1000000"])]
        {
            let (files, len) = (files.map(|name| FileName::new(name).unwrap()), 8 << 20);
            let starts = files.iter().flat_map(|file| [file.at(0), file.at(len)]).take(5);
            let pieces =
                starts.map(|start| (start.clone(), LogPiece { is_last: start.offset > 0, start, len })).collect();
            let (whole, end) = (LogLayout { pieces, ..LogLayout::default() }, files[2].at(len));
            whole.check_between(log, &files[0], &end).unwrap();
            for start in whole.pieces.keys() {
                let mut torn = whole.clone();
                torn.pieces.remove(start);
                assert_eq!(torn.check_between(log, &files[0], &end).unwrap_err().to_string(), hole(start).to_string());
            }
        }
    }
}
