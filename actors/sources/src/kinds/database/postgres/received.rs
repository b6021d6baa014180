//! `pg_receivewal` reports its position only once a second, and its files show no length: it fills each with zeros
//! first.
//!
//! But it writes in order. So a position has arrived if its file was renamed, or if the record that reaches it fits its
//! checksum. Where neither can be seen, the report decides. Zeros must never pass for log.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use zoneward_zone::errors::WorkloadError;

use super::wal::{FILE_HEAD_LEN, PAGE_HEAD_LEN, RECORD_HEAD_LEN, bytes, is_whole};
use crate::kinds::database::Result;
use crate::kinds::database::log_archive::mark::LogPosition;
use crate::kinds::database::log_archive::receiver::open_received;

/// Bytes that are read on each side of the position. It is a multiple of every size of a page.
const REACH: u64 = 64 << 10;
/// In a page header: the bytes left of a record that began earlier. In a file header: the page size.
const REST_AT: usize = 16;
const PAGE_LEN_AT: usize = 36;

/// Whether the receiver's files prove that it has written the log up to `wanted`.
pub(super) fn has_arrived(inbox: &Path, wanted: &LogPosition) -> Result<bool> {
    let Some((path, file)) = open_received(inbox, &wanted.file)? else { return Ok(false) };
    if path.ends_with(wanted.file.as_str()) {
        return Ok(true);
    }
    has_record_at(&file, wanted.offset).map_err(WorkloadError::at(&path))
}

/// Whether the first record that ends at or after `offset` is intact.
fn has_record_at(mut file: impl Read + Seek, offset: u64) -> io::Result<bool> {
    let page_len = number(&read(&mut file, 0, FILE_HEAD_LEN)?, PAGE_LEN_AT);
    if !page_len.is_power_of_two() || !(1 << 10..=REACH as usize).contains(&page_len) {
        return Ok(false);
    }
    let start = offset.saturating_sub(REACH) / REACH * REACH;
    let pages = read(&mut file, start, offset - start + REACH)?;

    // The records without their page headers, and how many of those bytes are before the offset.
    let mut records = Vec::new();
    let mut wanted_len = 0;
    let mut page_start = start;
    for page in pages.chunks_exact(page_len) {
        // A page header is written in one piece, and begins with a magic number.
        if page.starts_with(&[0, 0]) {
            break;
        }
        let head_len = if page_start == 0 { FILE_HEAD_LEN } else { PAGE_HEAD_LEN };
        if offset > page_start {
            wanted_len = records.len() + (offset - page_start).saturating_sub(head_len) as usize;
        }
        records.extend_from_slice(&page[head_len as usize..]);
        page_start += page_len as u64;
    }
    if page_start < offset {
        return Ok(false);
    }

    let mut at = number(&pages, REST_AT).min(records.len()).next_multiple_of(8);
    loop {
        let len = number(&records, at);
        let Some(record) = records.get(at..).and_then(|rest| rest.get(..len)) else { return Ok(false) };
        if len < RECORD_HEAD_LEN {
            return Ok(false);
        }
        at += len.next_multiple_of(8);
        if at >= wanted_len {
            return Ok(is_whole(record));
        }
    }
}

fn read(file: &mut (impl Read + Seek), start: u64, len_max: u64) -> io::Result<Vec<u8>> {
    let mut all = Vec::with_capacity(len_max as usize);
    file.seek(SeekFrom::Start(start))?;
    file.take(len_max).read_to_end(&mut all)?;
    Ok(all)
}

fn number(all: &[u8], at: usize) -> usize {
    bytes(all, at).map_or(0, u32::from_ne_bytes) as usize
}

#[cfg(test)]
mod tests {
    use super::super::wal::{CHECKSUM_AT, checksum_of};
    use super::*;

    const PAGE_LEN: usize = 1 << 10;

    /// A file of the log, and the end of each record in it. Each record ends with zeros, some for more than a page.
    fn log() -> (Vec<u8>, Vec<usize>) {
        let mut file = Vec::new();
        let mut ends = Vec::new();
        for len in [34, 99, 3001, 500, 26, 1400].repeat(30) {
            let mut record = vec![7; len / 4 + RECORD_HEAD_LEN];
            record.resize(len, 0);
            record[..4].copy_from_slice(&(len as u32).to_ne_bytes());
            let sum = checksum_of(&record);
            record[CHECKSUM_AT..RECORD_HEAD_LEN].copy_from_slice(&sum);
            record.resize(len.next_multiple_of(8), 0);
            for (i, word) in record.chunks(8).enumerate() {
                if file.len().is_multiple_of(PAGE_LEN) {
                    let rest = if i == 0 { 0 } else { len - 8 * i };
                    let mut head = [0xd1; FILE_HEAD_LEN as usize];
                    head[REST_AT..REST_AT + 4].copy_from_slice(&(rest as u32).to_ne_bytes());
                    head[PAGE_LEN_AT..].copy_from_slice(&(PAGE_LEN as u32).to_ne_bytes());
                    let head_len = if file.is_empty() { FILE_HEAD_LEN } else { PAGE_HEAD_LEN };
                    file.extend_from_slice(&head[..head_len as usize]);
                }
                file.extend_from_slice(word);
            }
            ends.push(file.len());
        }
        (file, ends)
    }

    #[test]
    fn a_position_has_arrived_once_all_its_bytes_are_there_and_no_sooner() {
        let (file, ends) = log();
        assert!(file.len() as u64 > 2 * REACH);
        let has = |written: usize, offset: usize| {
            let mut padded = vec![0; 256 << 10];
            padded[..written].copy_from_slice(&file[..written]);
            has_record_at(io::Cursor::new(padded), offset as u64).unwrap()
        };
        let mut start = 0;
        for end in ends {
            assert!(has(end, end) && has(file.len(), end), "{end}");
            assert!(!has(start, end), "{end}");
            // The checksum alone would pass if only zeros of the record lie on the missing page.
            let last_page = (end - 1) / PAGE_LEN * PAGE_LEN;
            assert!(!has(last_page, end), "{end}");
            if last_page > start {
                assert!(has(end, last_page), "{end}");
            } else if start > last_page {
                assert!(!has(start + 8, end), "{end}");
            }
            start = end;
        }
    }
}
