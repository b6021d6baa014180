//! Walks the record headers in a write-ahead log, to find the last one that a point in time needs.
//!
//! The server's own `recovery_target_time` fails if no later commit exists. It also replays all up to that commit, and
//! `DROP DATABASE` deletes its files before it commits. Checksums are left to the server.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Instant;

use crc_fast::{CrcAlgorithm, checksum};
use zoneward_zone::errors::WorkloadError;

use crate::kinds::database::Result;
use crate::kinds::database::log_archive::layout::hole;
use crate::kinds::database::log_archive::mark::{FileName, LogPosition};
use crate::kinds::database::log_archive::replay::ReplayStop;
use crate::kinds::shared::tool::{WaitLimits, unexpected};

/// Header bytes of a file's first page, of another page, and of a record.
pub(super) const FILE_HEAD_LEN: u64 = 40;
pub(super) const PAGE_HEAD_LEN: u64 = 24;
pub(super) const RECORD_HEAD_LEN: usize = 24;
/// The checksum is the last field of a record header.
pub(super) const CHECKSUM_AT: usize = 20;
/// Bytes that are read of a record. One that makes a tablespace is shorter.
const KEPT_LEN: usize = 2048;
/// The flag of a page that replaces the rest of a record truncated by a crash.
const OVERWRITES: u16 = 8;
/// Resource managers, and kinds of their records.
const XLOG: u8 = 0;
const SWITCH: u8 = 0x40;
const TRANSACTION: u8 = 1;
const COMMITS: [u8; 2] = [0x00, 0x30];
const TABLESPACE: u8 = 5;
const CREATE: u8 = 0x00;
/// The start of the year 2000, from which the server counts.
const EPOCH_MS: i64 = 946_684_800_000;

/// The position of a log sequence number, on the timeline of the file `like`. A boundary belongs to the file before it.
pub(super) fn position(like: &str, file_len: u64, lsn: u64) -> Option<LogPosition> {
    if !file_len.is_power_of_two() {
        return None;
    }
    let last = lsn.checked_sub(1)?;
    let name = format!("{}{:08X}{:08X}", like.get(..8)?, last >> 32, (last & 0xffff_ffff) / file_len);
    Some(FileName::new(&name)?.at(last % file_len + 1))
}

pub(super) fn lsn(at: &LogPosition, file_len: u64) -> Option<u64> {
    let part = |range| u64::from_str_radix(at.file.as_str().get(range)?, 16).ok();
    (part(8..16)? << 32).checked_add(part(16..24)?.checked_mul(file_len)?)?.checked_add(at.offset)
}

pub(super) fn lsn_text(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn as u32)
}

fn start_in(label: &str) -> Option<u64> {
    first_lsn(label.strip_prefix(r"START WAL LOCATION: ")?)
}

/// The log sequence number up to which a replay went, by the server's messages.
pub(super) fn reached(messages: &str) -> Option<u64> {
    [r"redo done at ", r"WAL redo at "].into_iter().find_map(|words| first_lsn(messages.rsplit_once(words)?.1))
}

fn first_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.split_whitespace().next()?.split_once('/')?;
    let lsn = u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?;
    // The walk adds to it.
    i64::try_from(lsn).is_ok().then_some(lsn)
}

pub(super) fn bytes<const N: usize>(all: &[u8], at: usize) -> Option<[u8; N]> {
    all.get(at..)?.first_chunk().copied()
}

/// The time in a commit's record, in microseconds.
fn commit_us(record: &[u8]) -> Option<i64> {
    bytes(record, data_at(record)?).map(i64::from_ne_bytes)
}

pub(super) fn checksum_of(record: &[u8]) -> [u8; 4] {
    (checksum(CrcAlgorithm::Crc32Iscsi, &[&record[RECORD_HEAD_LEN..], &record[..CHECKSUM_AT]].concat()) as u32)
        .to_ne_bytes()
}

/// Whether a record of at least [`RECORD_HEAD_LEN`] bytes fits its checksum.
pub(super) fn is_whole(record: &[u8]) -> bool {
    bytes(record, CHECKSUM_AT) == Some(checksum_of(record))
}

/// The start of the data in a record that names no blocks. It follows the headers of an origin, a parent and the data.
fn data_at(record: &[u8]) -> Option<usize> {
    let mut at = RECORD_HEAD_LEN;
    loop {
        match record.get(at)? {
            255 => return Some(at + 2),
            254 => return Some(at + 5),
            253 => at += 3,
            252 => at += 5,
            _ => return None,
        }
    }
}

/// Writes bytes over those of the log, from a position on.
pub(super) type LogPatcher<'a> = &'a mut dyn FnMut(&LogPosition, &[u8]) -> Result<()>;

pub(super) struct Wal {
    dir: PathBuf,
    /// The base's end. Its file names the timeline.
    base_end: LogPosition,
    /// The wanted time by the server's clock.
    clock_ms: u64,
    file_len: u64,
    /// The open file and the page in memory, each with its start.
    file: Option<(u64, File)>,
    page: (Option<u64>, Vec<u8>),
    at: u64,
    /// The start and the length of each range that was read of the last record.
    stretches: Vec<(u64, usize)>,
    /// The base's end, and the two bounds of the stop.
    whole: u64,
    least: u64,
    most: u64,
}

impl Wal {
    /// Begins at the record that a base's label names.
    pub fn open(
        dir: PathBuf,
        file_len: u64,
        page_len: u64,
        label: &str,
        base_end: &LogPosition,
        stop: &ReplayStop,
    ) -> Result<Self> {
        let is_sound = page_len.is_power_of_two() && (1 << 10..=64 << 10).contains(&page_len) && file_len >= page_len;
        let bounds = [base_end, &stop.least, &stop.most].map(|at| lsn(at, file_len));
        if !is_sound {
            return Err(unexpected("pg_basebackup"));
        }
        let at = start_in(label).ok_or_else(|| unexpected("pg_basebackup"))?;
        let [Some(whole), Some(least), Some(most)] = bounds else {
            return Err(unexpected("pg_basebackup"));
        };
        Ok(Self {
            dir,
            base_end: base_end.clone(),
            clock_ms: stop.clock_ms,
            file_len,
            file: None,
            page: (None, vec![0; page_len as usize]),
            at,
            stretches: Vec::new(),
            whole,
            least,
            most,
        })
    }

    pub fn position(&self) -> LogPosition {
        position(self.base_end.file.as_str(), self.file_len, self.at + 1).unwrap_or_else(|| self.base_end.clone())
    }

    fn broken(&self) -> WorkloadError {
        hole(&self.position())
    }

    /// Loads the current page, and skips its header. Returns the offset in it.
    fn enter_page(&mut self) -> Result<usize> {
        let start = self.at - self.at % self.page.1.len() as u64;
        let first = self.at - self.at % self.file_len;
        if self.page.0.replace(start) != Some(start) {
            let file = match self.file.take().filter(|(known, _)| *known == first) {
                Some((_, file)) => file,
                None => File::open(self.dir.join(self.position().file.as_str())).map_err(|_| self.broken())?,
            };
            file.read_exact_at(&mut self.page.1, start - first)?;
            self.file = Some((first, file));
            if bytes(&self.page.1, 8) != Some(start.to_ne_bytes()) {
                return Err(self.broken());
            }
        }
        self.at = self.at.max(start + if start == first { FILE_HEAD_LEN } else { PAGE_HEAD_LEN });
        Ok((self.at - start) as usize)
    }

    /// Passes a record. Returns its start, and puts its first bytes into `head`. `None` if it ends after the stop.
    fn next(&mut self, head: &mut Vec<u8>) -> Result<Option<u64>> {
        let mut start = None;
        let mut left = 0;
        self.at = self.at.next_multiple_of(8);
        while self.at < self.most {
            let offset = self.enter_page()?;
            let page = &self.page.1;
            let number = |at| bytes(page, at).map_or(0, u32::from_ne_bytes) as usize;
            if self.at >= self.most {
                break;
            } else if start.is_none() || bytes(page, 2).map_or(0, u16::from_ne_bytes) & OVERWRITES != 0 {
                (start, left) = (Some(self.at), number(offset));
                head.clear();
                self.stretches.clear();
            } else if number(16) != left {
                return Err(self.broken());
            }
            let len = left.min(page.len() - offset);
            let kept = len.min(KEPT_LEN - head.len());
            head.extend_from_slice(&page[offset..offset + kept]);
            if kept > 0 {
                self.stretches.push((self.at, kept));
            }
            (self.at, left) = (self.at + len as u64, left - len);
            if left == 0 {
                if head.len() < RECORD_HEAD_LEN {
                    return Err(self.broken());
                }
                return Ok(if self.at <= self.most { start } else { None });
            }
        }
        Ok(None)
    }

    /// Empties the path in the last record, which makes a tablespace. The server then makes that inside its data
    /// folder. The path is the live server's, and a replay would write and delete there.
    fn keep_inside(&self, record: &mut [u8], write: LogPatcher<'_>) -> Result<()> {
        // The path follows the tablespace's number.
        let path_at = data_at(record).map(|at| at + 4).filter(|at| is_whole(record) && *at < record.len());
        record[path_at.ok_or_else(|| self.broken())?] = 0;
        let sum = checksum_of(record);
        record[CHECKSUM_AT..RECORD_HEAD_LEN].copy_from_slice(&sum);
        let mut done = 0;
        for (start, len) in &self.stretches {
            let at = position(self.base_end.file.as_str(), self.file_len, start + 1).ok_or_else(|| self.broken())?;
            write(&at.file.at(at.offset - 1), &record[done..done + len])?;
            done += len;
        }
        Ok(())
    }

    /// The start of the last wanted commit, or else of the base's last record. Tablespaces on the way are made
    /// harmless.
    pub fn last_wanted(&mut self, timeouts: &WaitLimits, write: LogPatcher<'_>) -> Result<u64> {
        let until_us = i64::try_from(self.clock_ms).map_or(i64::MAX, |ms| (ms - EPOCH_MS).saturating_mul(1000));
        let mut head = Vec::new();
        let mut last = None;
        let since = Instant::now();
        while let Some(start) = self.next(&mut head)? {
            let kind = head[16] & 0xf0;
            let manager = head[17];
            let is_commit = manager == TRANSACTION && COMMITS.contains(&(kind & 0x70));
            if is_commit && self.at > self.least && commit_us(&head).ok_or_else(|| self.broken())? > until_us {
                break;
            }
            if is_commit || self.at <= self.whole {
                timeouts.check("postgres", since)?;
                last = Some(start);
            }
            match (manager, kind) {
                (XLOG, SWITCH) => self.at = self.at.next_multiple_of(self.file_len),
                (TABLESPACE, CREATE) => self.keep_inside(&mut head, write)?,
                _ => {}
            }
        }
        last.ok_or_else(|| self.broken())
    }
}
