//! Checks of journals.

use zoneward_base::ids::{CopyId, ZoneAlias};

use super::{ConformanceChecks, ConformanceResult, ConformanceStop, StoreUnderTest, bytes, refused, same, want};
use crate::errors::TargetError;
use crate::limits::JOURNAL_APPEND_MAX;
use crate::target::{JournalSupport, SectorListing};

pub(super) const CHECKS: ConformanceChecks = &[
    ("a journal grows, and any range of it is read", grows),
    ("a journal takes bytes only at its end", only_at_the_end),
    ("a removed journal is gone and can begin again", removed),
];

/// A new journal, made of these appends.
fn journal(s: &StoreUnderTest, appends: &[&[u8]]) -> Result<CopyId, ConformanceStop> {
    if s.target.journals().support() == JournalSupport::None {
        return Err(ConformanceStop::Skipped("it keeps no journals".to_owned()));
    }
    let id = s.copy();
    let mut len = 0;
    for bytes in appends {
        s.target.journals().append(s.alias, id, len, bytes)?;
        len += bytes.len() as u64;
    }
    Ok(id)
}

fn read(s: &StoreUnderTest, id: CopyId, offset: usize, len: usize) -> Result<Vec<u8>, TargetError> {
    let mut found = vec![0; len];
    s.target.journals().read(s.alias, id, offset as u64, &mut found).map(|()| found)
}

fn grows(s: &StoreUnderTest) -> ConformanceResult {
    let data = bytes(1, 1000 + JOURNAL_APPEND_MAX);
    let (short, longest) = data.split_at(1000);
    let id = journal(s, &short.chunks(111).chain([longest]).collect::<Vec<_>>())?;
    same("journals", s.again().journals().lengths(s.alias)?, vec![(id, data.len() as u64)])?;
    for (offset, len) in [(0, data.len()), (0, 1), (111, 111), (110, 113), (data.len() - 1, 1), (5, 0)] {
        want(read(s, id, offset, len)? == data[offset..offset + len], || format!("other bytes at {offset}"))?;
    }
    let cut = |e: &TargetError| matches!(e, TargetError::Truncated { have, .. } if *have == data.len() as u64);
    refused("a range across the end", read(s, id, data.len() - 1, 2), cut)?;
    let long = s.target.journals().append(s.alias, id, data.len() as u64, &data);
    refused("appending more than the limit", long, |e| matches!(e, TargetError::TooLarge { .. }))?;
    same("sectors", s.target.list(s.alias)?, SectorListing::default())?;
    same("journals of another zone", s.target.journals().lengths(ZoneAlias::random())?, vec![])
}

fn only_at_the_end(s: &StoreUnderTest) -> ConformanceResult {
    let id = journal(s, &[b"one"])?;
    s.again().journals().append(s.alias, id, 3, b"two")?;
    for (id, offset, end) in [(id, 3, 6), (id, 0, 6), (id, 5, 6), (id, 7, 6), (s.copy(), 3, 0)] {
        let wrong = |e: &TargetError| matches!(e, TargetError::WrongLength { found, .. } if *found == end);
        refused("an append elsewhere", s.target.journals().append(s.alias, id, offset, b"bad"), wrong)?;
    }
    same("journals", s.target.journals().lengths(s.alias)?, vec![(id, 6)])?;
    same("bytes", &read(s, id, 0, 6)?[..], b"onetwo")
}

fn removed(s: &StoreUnderTest) -> ConformanceResult {
    let id = journal(s, &[b"one", b"two"])?;
    let other = journal(s, &[b"other"])?;
    for alias in [s.alias, s.alias, ZoneAlias::random()] {
        s.target.journals().delete(alias, id)?;
    }
    refused("reading a removed journal", read(s, id, 0, 1), TargetError::is_not_found)?;
    s.target.journals().append(s.alias, id, 0, b"new")?;
    same("journals", s.target.journals().lengths(s.alias)?, vec![(id, 3), (other, 5)])
}
