//! The fuzz targets of the write-ahead log, and of all that splits PostgreSQL's SQL.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::io::Read;
use std::os::unix::fs::FileExt;

use super::archive::ArchiveEdits;
use super::wal::{Wal, lsn, position};
use super::{quoted, roles};
use crate::fuzz::file_of;
use crate::kinds::database::log_archive::mark::LogPosition;
use crate::kinds::database::log_archive::replay::ReplayStop;
use crate::kinds::shared::tool::WaitLimits;

const FILE: &str = "000000010000000000000001";
const FILE_LEN: u64 = 1 << 20;
const PAGE_LEN: u64 = 1 << 10;

/// The first line of a base's label, and then the first file of a log with pages of 1 KiB. The walk stays before the
/// stop, changes only bytes of that file, and ends at the same record once they are changed.
pub fn wal(data: &[u8]) {
    let (label, log) = data.split_at(data.iter().position(|b| *b == b'\n').map_or(0, |end| end + 1));
    let log = &log[..log.len().min(FILE_LEN as usize)];
    let (file, path) = file_of(log, FILE_LEN);
    let dir = std::env::temp_dir().join(format!("zoneward-fuzz-{}", std::process::id()));
    std::fs::create_dir(&dir).and_then(|()| std::os::unix::fs::symlink(path, dir.join(FILE))).unwrap();
    let at = |offset: usize| position(FILE, FILE_LEN, FILE_LEN + offset.max(1) as u64).unwrap();
    let whole = at(log.len() / 4);
    let stop = ReplayStop { least: at(log.len() / 2), most: at(log.len()), clock_ms: 1_800_000_000_000 };
    let walk = || {
        let mut wal =
            Wal::open(dir.clone(), FILE_LEN, PAGE_LEN, &String::from_utf8_lossy(label), &whole, &stop).ok()?;
        let mut write = |at: &LogPosition, bytes: &[u8]| {
            assert!(at.file.as_str() == FILE && at.offset + bytes.len() as u64 <= stop.most.offset);
            Ok(file.write_all_at(bytes, at.offset)?)
        };
        wal.last_wanted(&WaitLimits::unstoppable(300), &mut write).ok()
    };
    let lasts = [walk(), walk()];
    std::fs::remove_dir_all(&dir).unwrap();
    assert!(lasts[0] == lasts[1] && lasts[0] < lsn(&stop.most, FILE_LEN));
}

/// The script of the roles, the head of an archive, and a name. No name becomes a statement.
pub fn postgres_sql(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (script, _) = roles::missing(&text, &["postgres".to_owned()].into(), |_| true);
    assert!(script.len() <= 2 * text.len() + 20);
    let creation = format!("CREATE ROLE {};\n", quoted(&text, "\""));
    let (script, made) = roles::missing(&creation, &BTreeSet::new(), |_| true);
    assert_eq!((script, made), (format!("begin;\n{creation}commit;\n"), vec![text.to_string()]));

    let edited = |edits: ArchiveEdits| {
        let mut bytes = Vec::new();
        edits.apply(data).unwrap().read_to_end(&mut bytes).unwrap();
        bytes
    };
    assert_eq!(edited(ArchiveEdits::default()), data);
    assert!(
        edited(ArchiveEdits { search_path: Some("public".into()), is_without_cron: true }).len() <= data.len() + 100
    );
}
