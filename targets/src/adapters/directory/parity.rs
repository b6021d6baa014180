//! Creates and deletes the files below `zones/<alias>/parity/`.
//!
//! A parity failure never fails a sector. A sector without parity gains it on its next full read.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::sync::Arc;

use tracing::warn;
use zoneward_base::fsx::{self, LockedFile};
use zoneward_base::ids::{CopyId, ZoneAlias};
use zoneward_base::page_cache;
use zoneward_base::parity::{ParityBuilder, ParityLayout, crc, crc_of_both};

use super::dir::{FoundFile, TakenFile, TargetDir};
use super::repair::DirectoryReader;
use super::{
    DirectoryTarget, INCOMING, OpenDirectory, PARITY, REMOVED, SECTORS, ZONES, exact, marker, sector_file, shard,
};
use crate::errors::{Op, TargetError};
use crate::target::ParityWork;

/// In the target's own folder `parity`: no new parity is made.
const OFF: &str = "off";
/// A write of this length is a window of a long sector, and goes to the disk at once.
const WRITE_OUT_MIN: usize = 1 << 20;
/// A parity file up to this length is fetched with its header, which spares a second seek for its checksums.
const SHORT_PARITY_LEN: u64 = 160 << 10;

fn parity_file(copy: CopyId) -> String {
    format!("{copy}.zwp")
}

fn new_file(copy: CopyId) -> String {
    format!("{copy}.new")
}

pub(super) struct Parity {
    pub file: File,
    pub layout: ParityLayout,
    len: u64,
}

/// A file beside the parity that will replace another. Deleted on drop.
pub(super) struct DraftFile {
    above: TargetDir,
    dir: TargetDir,
    name: String,
    pub file: LockedFile,
}

impl DraftFile {
    pub fn new(shared: &OpenDirectory, alias: ZoneAlias, copy: CopyId) -> io::Result<Self> {
        let above = shared.make_zone(alias).map_err(|(_, e)| e)?.make(PARITY)?;
        let dir = above.make(&shard(copy))?;
        let name = new_file(copy);
        let TakenFile::Held(file, st) = dir.take(&name)? else { return Err(io::ErrorKind::ResourceBusy.into()) };
        let draft = Self { above, dir, name, file };
        if st.st_size > 0 {
            super::space::resize(&draft.file, 0)?;
        }
        Ok(draft)
    }

    pub fn place(&self, to: &TargetDir, name: &str) -> io::Result<()> {
        // Not earlier: while a sector is written, a sync waits for the disk's whole queue, and all writers with it.
        self.above.sync()?;
        self.dir.rename(&self.name, to, name).and_then(|()| to.sync())
    }
}

impl Drop for DraftFile {
    fn drop(&mut self) {
        // The sweep finds any leftover.
        if self.dir.holds(&self.name, &self.file).unwrap_or(false) {
            let _ = self.dir.remove(&self.name);
        }
    }
}

pub(super) struct NewParity {
    shared: Arc<OpenDirectory>,
    alias: ZoneAlias,
    copy: CopyId,
    builder: ParityBuilder,
    /// Created on the first write.
    draft: Option<DraftFile>,
}

impl NewParity {
    pub fn begin(shared: &Arc<OpenDirectory>, alias: ZoneAlias, copy: CopyId) -> Option<Self> {
        shared.makes_parity().then(|| Self {
            shared: shared.clone(),
            alias,
            copy,
            builder: ParityBuilder::default(),
            draft: None,
        })
    }

    fn with_draft(
        &mut self,
        work: impl FnOnce(&mut ParityBuilder, zoneward_base::parity::WriteAt<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let Self { shared, alias, copy, builder, draft } = self;
        work(builder, &mut |bytes, at| {
            let open = draft.take().map_or_else(|| DraftFile::new(shared, *alias, *copy), Ok)?;
            let file = &draft.insert(open).file;
            fsx::write_all_at(file, bytes, at)?;
            if bytes.len() >= WRITE_OUT_MIN {
                page_cache::evict(file, at..at + bytes.len() as u64);
            }
            Ok(())
        })
    }

    /// `false`: it is abandoned.
    pub fn add(&mut self, bytes: &[u8], offset: u64) -> bool {
        let copy = self.copy;
        self.with_draft(|builder, write| builder.add(bytes, offset, write)).inspect_err(|e| tell(copy, e)).is_ok()
    }

    /// Writes the rest, and hands it to the disk.
    fn complete(&mut self, len: u64, sector: zoneward_base::parity::ReadAt<'_>) -> io::Result<()> {
        let copy = self.copy;
        self.with_draft(|builder, write| std::mem::take(builder).finish(copy, len, sector, write))?;
        if let Some(draft) = &self.draft {
            page_cache::evict_from(&draft.file, 0);
        }
        Ok(())
    }

    fn place(self) -> io::Result<()> {
        let draft = self.draft.as_ref().ok_or(io::ErrorKind::NotFound)?;
        fsx::sync(&draft.file)?;
        page_cache::evict_from(&draft.file, WRITE_OUT_MIN as u64);
        draft.place(&draft.dir, &parity_file(self.copy))?;
        marker::keep_spare(&self.shared.root, self.shared.id)
    }

    /// `false`: it is abandoned.
    pub fn complete_or_report(&mut self, sector: &File, len: u64) -> bool {
        let copy = self.copy;
        self.complete(len, &|buf, at| fsx::read_exact_at(sector, buf, at)).inspect_err(|e| tell(copy, e)).is_ok()
    }

    pub fn place_or_report(self) {
        let copy = self.copy;
        self.place().unwrap_or_else(|e| tell(copy, &e));
    }
}

fn tell(copy: CopyId, e: &io::Error) {
    warn!(%copy, error = %e, "a sector has no parity until its next full read");
}

/// `None` if the folder is missing.
fn below(dir: &TargetDir, names: &[&str]) -> io::Result<Option<TargetDir>> {
    let Some((first, rest)) = names.split_first() else { return Ok(None) };
    match dir.open(first).and_then(|dir| rest.iter().try_fold(dir, |dir, name| dir.open(name))) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn texts(dir: &TargetDir) -> io::Result<impl Iterator<Item = String> + use<>> {
    Ok(dir.names()?.ok_or(io::ErrorKind::FileTooLarge)?.into_iter().filter_map(|name| name.into_string().ok()))
}

fn has_whole_parity(reader: &DirectoryReader, copy: CopyId) -> bool {
    let Some(Parity { file, layout, len }) = &reader.parity else { return false };
    layout.len == reader.len
        && !reader.has_left_harm()
        && layout.is_whole(&|buf, at| fsx::read_exact_at(file, buf, at), *len, copy)
}

impl OpenDirectory {
    pub(super) fn lacks_parity(&self, alias: ZoneAlias, copy: CopyId) -> Result<bool, TargetError> {
        if !self.makes_parity() {
            return Ok(false);
        }
        let reader = DirectoryReader::open(self, alias, copy)?;
        Ok(!has_whole_parity(&reader, copy) || marker::spare(&self.root) != Some(self.id))
    }

    fn makes_parity(&self) -> bool {
        !self.root.open(PARITY).and_then(|dir| dir.stat(OFF)).is_ok_and(|off| off.is_some())
    }

    fn in_zone(&self, alias: ZoneAlias, names: &[&str]) -> io::Result<Option<TargetDir>> {
        below(&self.root, &[&[ZONES, &alias.to_string()], names].concat())
    }

    /// `None` if it is unusable: the sector is then read without parity.
    pub(super) fn open_parity(&self, alias: ZoneAlias, copy: CopyId, spins: bool) -> Option<Parity> {
        let dir = self.in_zone(alias, &[PARITY, &shard(copy)]).ok()??;
        let FoundFile::File(file, st) = dir.read(&parity_file(copy)).ok()? else { return None };
        let len = u64::try_from(st.st_size).ok()?;
        if spins && len <= SHORT_PARITY_LEN {
            page_cache::prefetch(&file, 0..len);
        }
        let layout = ParityLayout::of_file(&|buf, at| fsx::read_exact_at(&file, buf, at), len, copy)?;
        Some(Parity { file, layout, len })
    }

    /// A sector passes these locations in this order, so one that moves meanwhile is found.
    fn has_sector(&self, alias: ZoneAlias, copy: CopyId) -> io::Result<bool> {
        for (folder, name) in [(&[INCOMING][..], copy.to_string()), (&[SECTORS, &shard(copy)], sector_file(copy))] {
            if let Some(dir) = self.in_zone(alias, folder)?
                && dir.stat(&name)?.is_some()
            {
                return Ok(true);
            }
        }
        let Some(removed) = self.in_zone(alias, &[REMOVED])? else { return Ok(false) };
        let stem = format!("{copy}.");
        Ok(texts(&removed)?.any(|name| name.starts_with(&stem)))
    }

    fn tidy_in(&self, dir: &TargetDir, alias: ZoneAlias, copy: CopyId) -> io::Result<()> {
        let draft = new_file(copy);
        if dir.stat(&draft)?.is_some()
            && let TakenFile::Held(_held, _) = dir.take(&draft)?
        {
            dir.remove(&draft)?;
        }
        if self.has_sector(alias, copy)? { Ok(()) } else { dir.remove(&parity_file(copy)) }
    }

    /// Runs after a sector's removal. The sweep finds leftovers.
    pub(super) fn tidy_parity(&self, alias: ZoneAlias, copy: CopyId) {
        if let Ok(Some(dir)) = self.in_zone(alias, &[PARITY, &shard(copy)]) {
            let _ = self.tidy_in(&dir, alias, copy);
        }
    }

    fn sweep(&self, alias: ZoneAlias) -> io::Result<()> {
        let Some(above) = self.in_zone(alias, &[PARITY])? else { return Ok(()) };
        // Whatever else is there is not ours.
        for dir in texts(&above)?.filter_map(|name| above.open(&name).ok()) {
            let copies = BTreeSet::from_iter(texts(&dir)?.filter_map(|name| exact::<CopyId>(name.split('.').next()?)));
            for copy in copies {
                self.tidy_in(&dir, alias, copy)?;
            }
        }
        Ok(())
    }
}

impl DirectoryTarget {
    pub fn has_parity(&self) -> bool {
        self.shared.makes_parity()
    }

    /// Sets whether new sectors get parity. Existing parity stays, and is used.
    pub fn set_parity(&self, is_on: bool) -> Result<(), TargetError> {
        let set = || {
            let dir = self.shared.root.make(PARITY)?;
            if is_on { dir.remove(OFF) } else { dir.take(OFF).map(drop) }?;
            dir.sync().and_then(|()| self.shared.root.sync())
        };
        self.shared.check(Op::Write)?;
        set().map_err(|e| TargetError::from_io(Op::Write, &self.shared.url, e))
    }

    pub(super) fn tend(&self, alias: ZoneAlias, work: ParityWork) -> io::Result<()> {
        match work {
            ParityWork::Look => Ok(()),
            ParityWork::Rewrite => {
                self.rewrite_all(alias);
                Ok(())
            }
            ParityWork::Sweep => self.shared.sweep(alias),
            ParityWork::Protect { copy, crc } => self.protect(alias, copy, crc),
        }
    }

    fn protect(&self, alias: ZoneAlias, copy: CopyId, verified: u32) -> io::Result<()> {
        let Some(mut new) = NewParity::begin(&self.shared, alias, copy) else { return Ok(()) };
        let reader = DirectoryReader::open(&self.shared, alias, copy).map_err(io::Error::other)?;
        if has_whole_parity(&reader, copy) {
            return marker::keep_spare(&self.shared.root, self.shared.id);
        }
        let mut all = crc(&[]);
        reader.each_piece(|piece, at| {
            all = crc_of_both(all, crc(piece), piece.len() as u64);
            new.with_draft(|builder, write| builder.add(piece, at, write))
        })?;
        if all != verified {
            return Err(io::Error::other(t!("the disk returned data that differs from what was verified")));
        }
        new.complete(reader.len, &|buf, at| reader.read(buf, at).map(drop))?;
        new.place()
    }
}
