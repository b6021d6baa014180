//! Lists and reads the files of a zone, with those in `removed/`. A file's version is its mark there.

use std::fs::File;

use zoneward_base::fsx;
use zoneward_base::ids::ZoneAlias;

use super::dir::{FoundFile, TargetDir};
use super::{DirectoryTarget, OpSubject, REMOVED, SECTORS, SUFFIX, names};
use crate::deleted_files::{VersionedStore, sector_of};
use crate::errors::{Op, TargetError};
use crate::journal::{JOURNAL, JournalPiece};
use crate::protocol::KeptFile;
use crate::target::{ObjectName, Target, TargetReader, in_range};

/// The version of a file that is not removed.
const PRESENT: &str = "present";

fn is_key(name: &str) -> bool {
    ObjectName::KEYS.iter().any(|key| key.file_name() == name)
}

fn is_served(alias: ZoneAlias, name: &str, version: &str) -> bool {
    let is_mark = version.len() == 16 && version.bytes().all(|b| b.is_ascii_hexdigit());
    let is_ours = sector_of(name).is_some() || JournalPiece::parse(alias, name).is_some() || is_key(name);
    is_ours && (is_mark || version == PRESENT)
}

fn list_folder(alias: ZoneAlias, dir: &TargetDir, deleted: bool, all: &mut Vec<KeptFile>) -> Result<(), TargetError> {
    let place = OpSubject::Zone(alias);
    for file in names(Op::List, &place, dir)?.into_iter().flatten() {
        let (name, version) = match file.rsplit_once('.') {
            Some((stem, mark)) if deleted && stem.contains('.') => (stem.to_owned(), mark),
            // A removed sector has no suffix.
            Some((stem, mark)) if deleted => (format!("{stem}{SUFFIX}"), mark),
            _ => (file.clone(), PRESENT),
        };
        if is_served(alias, &name, version)
            && let Some(stat) = dir.stat(&file).map_err(|e| TargetError::from_io(Op::List, &place, e))?
        {
            let seconds = u64::try_from(stat.st_mtime).unwrap_or(0);
            let ms = u32::try_from(stat.st_mtime_nsec / 1_000_000).unwrap_or(0);
            let stored_ms = seconds.saturating_mul(1000).saturating_add(ms.into());
            let len = u64::try_from(stat.st_size).unwrap_or(0);
            all.push(KeptFile { name, version: version.to_owned(), len, stored_ms, deleted });
        }
    }
    Ok(())
}

impl VersionedStore for DirectoryTarget {
    fn kept_files(&self, alias: ZoneAlias) -> Result<Vec<KeptFile>, TargetError> {
        let op = Op::List;
        self.shared.check(op)?;
        let mut all = Vec::new();
        if let Some(sectors) = self.shared.find(op, alias, Some(SECTORS))? {
            for shard in 0..=u8::MAX {
                let opened = sectors.open(&format!("{shard:02x}"));
                if let Some(dir) = super::opened(op, OpSubject::Dir(SECTORS, alias), opened)? {
                    list_folder(alias, &dir, false, &mut all)?;
                }
            }
        }
        // `removed/` comes last, so that a file that moves meanwhile is not missed.
        for folder in [None, Some(JOURNAL), Some(REMOVED)] {
            if let Some(dir) = self.shared.find(op, alias, folder)? {
                list_folder(alias, &dir, folder == Some(REMOVED), &mut all)?;
            }
        }
        all.sort_by_cached_key(KeptFile::path);
        Ok(all)
    }

    fn kept_reader(&self, alias: ZoneAlias, file: &KeptFile) -> Result<Box<dyn TargetReader>, TargetError> {
        self.open_version(alias, &file.name, &file.version)
    }
}

impl DirectoryTarget {
    pub(crate) fn open_version(
        &self,
        alias: ZoneAlias,
        name: &str,
        version: &str,
    ) -> Result<Box<dyn TargetReader>, TargetError> {
        if !is_served(alias, name, version) {
            return Err(TargetError::NotFound { op: Op::Read, what: OpSubject::Zone(alias).to_string() });
        }
        if version != PRESENT {
            // Without parity: that may be of another sector, which was put under the same id.
            return self.open_plain(alias, Some(REMOVED), format!("{}.{version}", name.trim_end_matches(SUFFIX)));
        }
        let present = match sector_of(name) {
            Some(copy) => self.reader(alias, copy),
            None if is_key(name) => self.open_plain(alias, None, name.to_owned()),
            None => self.open_plain(alias, Some(JOURNAL), name.to_owned()),
        };
        match present {
            // It may have been removed since it was listed.
            Err(e) if e.is_not_found() => {
                let aside = self.list_aside(alias)?.into_iter().find(|aside| aside.living_name(alias) == name);
                self.open_plain(alias, Some(REMOVED), aside.ok_or(e)?.name(alias))
            }
            present => present,
        }
    }

    fn open_plain(
        &self,
        alias: ZoneAlias,
        folder: Option<&'static str>,
        what: String,
    ) -> Result<Box<dyn TargetReader>, TargetError> {
        let op = Op::Read;
        self.shared.check(op)?;
        let Some(dir) = self.shared.find(op, alias, folder)? else { return Err(TargetError::NotFound { op, what }) };
        match dir.read(&what).map_err(|e| TargetError::from_io(op, &what, e))? {
            FoundFile::File(file, stat) => {
                Ok(Box::new(PlainReader { file, len: u64::try_from(stat.st_size).unwrap_or(0), what }))
            }
            FoundFile::Nothing => Err(TargetError::NotFound { op, what }),
            FoundFile::Foreign(reason) => Err(TargetError::Foreign { op, what, reason }),
        }
    }
}

struct PlainReader {
    file: File,
    len: u64,
    what: String,
}

impl TargetReader for PlainReader {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        in_range(&self.what, offset, buf.len() as u64, self.len)?;
        fsx::read_exact_at(&self.file, buf, offset).map_err(|e| TargetError::from_io(Op::Read, &self.what, e))
    }
}
