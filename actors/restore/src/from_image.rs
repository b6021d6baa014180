//! Restores a file or a folder out of a stored disk image.
//!
//! No catalog lists the files inside an image. So its file system is walked, and each entry goes through the same
//! extractor as in any other restore, with the same rules for existing files. The image may be damaged or hostile:
//! depth is bounded, special rights are dropped, and a bad entry does not stop the others.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use zoneward_base::message::Text;
use zoneward_sectors::extract::{
    DisplacedFolders, EnteredFolder, ExtractError, ExtractResult, ExtractRoot, Extractor, Overwrite, PlacedFile,
};
use zoneward_sectors::fsx;
use zoneward_sectors::pack::is_zero;
use zoneward_sectors::restore::{PrivilegeFilter, RestoreError, RestoreProgress, RestoreReport, WantedEntry};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta};
use zoneward_sources::kinds::shared::image::inside::{ImageBrowser, ImageEntry};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{chain, dropped};

use super::strays::in_use;
use super::tree::join;
use super::{below, date};
use crate::safeguards::parent_access::ParentAccess;
use crate::safeguards::private_parents::{Audience, ClosedParents};

const DEPTH_MAX: usize = 256;

/// A folder's content goes into `to`, and anything else goes there under its name. Special rights are left out.
/// `top` is the entry at `path` in the image.
pub fn restore(
    zone: &Zone,
    inside: &mut ImageBrowser,
    (path, top): (&[u8], ImageEntry),
    to: &Path,
    overwrite: Overwrite,
    progress: &RestoreProgress,
) -> Result<RestoreReport, ZoneError> {
    let is_dir = top.meta.kind == EntryKind::Dir;
    let is_new = !to.exists();
    let way = ParentAccess::to(to, b"", is_dir);
    let closed_parents = closed_parents(inside, path, &top, &real(to))?;
    let root = ExtractRoot::open(to).map_err(RestoreError::from)?.with_overwrite(overwrite).with_needed(in_use(zone));
    let root = root.with_aside(Arc::new(DisplacedFolders::new(&date(now_ms()))), b"");
    let mut copy = ImageCopy {
        inside,
        extractor: root.worker(),
        overwrite,
        is_new,
        progress,
        report: RestoreReport::default(),
        rights: PrivilegeFilter::default(),
        closed_parents,
        above: Vec::new(),
    };
    copy.entry(&top, if is_dir { b"" } else { &top.child.name })?;
    let ImageCopy { mut report, rights, closed_parents, .. } = copy;
    report.restricted += closed_parents.restricted;
    root.sync().map_err(RestoreError::from)?;
    report.limits.add(&rights.taken);
    report.report_aside(&root);
    for moved in &mut report.put_aside {
        moved.from = below(to, &moved.from);
        moved.to = below(to, &moved.to);
    }
    if let Some(way) = &way {
        report.roots_only = way.hand_over().map(|folder| folder.into_os_string().into_encoded_bytes());
    }
    Ok(report)
}

/// Keeps out of the destination those whom the folders above `path` keep out in the image.
fn closed_parents(
    inside: &mut ImageBrowser,
    path: &[u8],
    top: &ImageEntry,
    to: &Path,
) -> Result<ClosedParents, ZoneError> {
    let around = if top.meta.kind == EntryKind::Dir { to.parent().unwrap_or(to) } else { to };
    let outer = Audience::behind(&inside.folders_above(path)?).unenforced_in(around);
    Ok(ClosedParents::new(to.to_owned(), outer))
}

/// Whether the existing entry `now` stays without a look at its content.
fn keeps_existing(overwrite: Overwrite, now: &Meta, stored: &Meta) -> bool {
    let looks_same = now.size == stored.size && now.mtime == stored.mtime;
    if overwrite == Overwrite::IfChanged && looks_same {
        return true;
    }
    !overwrite.allows(Some(stored.mtime), now)
}

struct ImageCopy<'a> {
    inside: &'a mut ImageBrowser,
    extractor: Extractor<'a>,
    overwrite: Overwrite,
    /// The destination was made for this restore. One that existed keeps its mode and owner.
    is_new: bool,
    progress: &'a RestoreProgress,
    report: RestoreReport,
    rights: PrivilegeFilter,
    closed_parents: ClosedParents,
    /// The inodes of the folders above. In a damaged file system, a folder may hold itself.
    above: Vec<u64>,
}

impl ImageCopy<'_> {
    /// Fails only if the restore cannot go on.
    fn entry(&mut self, found: &ImageEntry, path: &[u8]) -> Result<(), ZoneError> {
        if self.progress.stop.load(Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        let mut entry = Entry {
            path: path.into(),
            meta: found.meta,
            xattrs: Vec::new(),
            link: Vec::new(),
            extents: Default::default(),
            unsteady: false,
            form: Default::default(),
        };
        if !self.rights.pass(b"", &mut entry) {
            return Ok(());
        }
        if self.above.is_empty() {
            // A single file is the top too, although it has a name in the destination.
            entry.path.clear();
        }
        // A folder that exists keeps its mode.
        let above = entry.meta.kind == EntryKind::Dir && !self.is_new;
        let mut wish = WantedEntry { above, ..entry.into() };
        self.closed_parents.pass(&mut wish);
        let entry = wish.entry;
        let meta = &entry.meta;
        let made = match meta.kind {
            EntryKind::Dir => self.folder(found, path, meta),
            EntryKind::File => self.file(found, path, meta),
            EntryKind::Symlink => Ok(self.extractor.symlink(path, &found.link, meta, &entry.xattrs)),
            _ => Ok(self.extractor.fifo(path, meta, &entry.xattrs)),
        };
        match self.readable(path, made)? {
            Some(Ok(lacks)) => {
                self.report.lacks(path, meta.kind == EntryKind::Dir, &lacks);
                match meta.kind {
                    EntryKind::Dir => self.report.dirs += 1,
                    EntryKind::File => self.report.files += 1,
                    _ => self.report.others += 1,
                }
            }
            Some(Err(ExtractError::Exists)) => self.report.stayed += 1,
            Some(Err(e)) => self.report.leave_out(path, Text::of(&e)),
            None => {}
        }
        Ok(())
    }

    /// Reports an entry that cannot be read and returns `None`, so that the others go on. At the top, the error is
    /// returned.
    fn readable<T>(&mut self, path: &[u8], read: Result<T, ZoneError>) -> Result<Option<T>, ZoneError> {
        let is_top = self.above.is_empty();
        match read {
            Ok(value) => return Ok(Some(value)),
            Err(e) if is_top => return Err(e),
            Err(e) if e.is_damage() => self.report.leave_unread(path, chain(&e), true),
            Err(ZoneError::Workload { source, .. }) => self.report.leave_out(path, Text::of(&source)),
            Err(e) => return Err(e),
        }
        Ok(None)
    }

    fn folder(&mut self, found: &ImageEntry, path: &[u8], meta: &Meta) -> Result<ExtractResult, ZoneError> {
        let holds_itself = meta.ino != 0 && self.above.contains(&meta.ino);
        if holds_itself || self.above.len() >= DEPTH_MAX {
            return Ok(Err(ExtractError::Io { what: "create the directory", source: rustix::io::Errno::LOOP.into() }));
        }
        if self.extractor.is_home(path) {
            return Ok(Err(ExtractError::Exists));
        }
        let children = self.inside.names(found)?;
        let entered = match self.extractor.enter_dir(path, Some(meta.mtime)) {
            Ok(entered) => entered,
            Err(e) => return Ok(Err(e)),
        };
        self.above.push(meta.ino);
        for child in children {
            let path = join(path, &child.name);
            let described = self.inside.describe(child);
            if let Some(found) = self.readable(&path, described)?.flatten() {
                self.entry(&found, &path)?;
            }
        }
        self.above.pop();
        Ok(match entered {
            EnteredFolder::There { opened, .. } if !self.is_new => {
                if let Some(mode) = opened
                    && let Err(e) = self.extractor.leave_dir(path, mode)
                {
                    return Ok(Err(e));
                }
                Ok(Vec::new())
            }
            _ => self.extractor.finish_dir(path, meta, &Vec::new()),
        })
    }

    fn file(&mut self, found: &ImageEntry, path: &[u8], meta: &Meta) -> Result<ExtractResult, ZoneError> {
        let old = self.extractor.existing(path).ok().flatten();
        if let Some((now, _)) = &old
            && keeps_existing(self.overwrite, now, meta)
        {
            return Ok(Err(ExtractError::Exists));
        }
        let file = match self.extractor.create_file(path, meta.size) {
            Ok(file) => file,
            Err(e) => return Ok(Err(e)),
        };
        let may_be_same = |now: &Meta| file.is_beside() && now.kind == EntryKind::File && now.size == meta.size;
        let same = old.filter(|(now, _)| may_be_same(now)).map(|(_, old)| old);
        let mut sink = Sink { file: &file, at: 0, same, progress: self.progress };
        let read = self.inside.read(found, &mut sink);
        if read.is_err() || sink.same.is_some() {
            dropped("remove the file", self.extractor.give_up(path, &file));
            read?;
            self.report.kept += 1;
            return Ok(self.extractor.touch_up(path, meta, &Vec::new()));
        }
        self.report.bytes += meta.size;
        let finished = file.finish(meta, &Vec::new());
        if finished.is_ok()
            && let Err(e) = self.extractor.land_file(path, &file)
        {
            return Ok(Err(e));
        }
        Ok(finished)
    }
}

/// Writes a file sparsely, and compares it with the existing one on the way.
struct Sink<'a> {
    file: &'a PlacedFile,
    at: u64,
    /// The file that is there already, as long as it has the same bytes.
    same: Option<std::fs::File>,
    progress: &'a RestoreProgress,
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.progress.stop.load(Relaxed) {
            return Err(zoneward_zone::errors::WorkloadError::Stopped.into());
        }
        if let Some(old) = &self.same {
            let mut there = vec![0; bytes.len()];
            if fsx::read_exact_at(old, &mut there, self.at).is_err() || there != bytes {
                self.same = None;
            }
        }
        if !is_zero(bytes) {
            self.file.write_at(bytes, self.at).map_err(|e| io::Error::other(Text::of(&e)))?;
        }
        self.at += bytes.len() as u64;
        self.progress.bytes.fetch_add(bytes.len() as u64, Relaxed);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::tree::entry::Stamp;

    use super::*;

    fn file(size: u64, secs: i64) -> Meta {
        let mtime = Stamp { secs, nanos: 0 };
        Meta {
            kind: EntryKind::File,
            mode: 0,
            uid: 0,
            gid: 0,
            mtime,
            ctime: mtime,
            ino: 0,
            nlink: 1,
            size,
            rdev: (0, 0),
        }
    }

    #[test]
    fn the_overwrite_rule_says_which_existing_files_stay_unread() {
        let stored = file(10, 100);
        for (overwrite, now, stays) in [
            (Overwrite::Never, file(3, 1), true),
            (Overwrite::IfNewer, file(3, 99), false),
            (Overwrite::IfNewer, file(3, 100), true),
            (Overwrite::IfChanged, file(10, 100), true),
            (Overwrite::IfChanged, file(11, 100), false),
            (Overwrite::IfChanged, file(10, 101), false),
            (Overwrite::IfDifferent, file(10, 100), false),
            (Overwrite::Always, file(10, 100), false),
        ] {
            assert_eq!(keeps_existing(overwrite, &now, &stored), stays, "{overwrite:?} {now:?}");
        }
    }
}
