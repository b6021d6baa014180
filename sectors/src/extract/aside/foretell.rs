//! Predicts whether a file could be put aside, replaced or created. Changes nothing.

use std::rc::Rc;

use rustix::fs::{Access, AtFlags, accessat, fstat, fstatfs, statat};
use rustix::io::Errno;

use super::{NAMES_MAX, WHAT, dated, inside, is_full, joined, tops};
use crate::beneath::split;
use crate::entry::{Kind, Meta};
use crate::extract::dirs::Dir;
use crate::extract::{ExtractError, Extractor};
use crate::kernel::{is_mount_point, status};

/// File systems for memory cards and sticks: they know files and folders, and nothing else.
const CARDS: [u64; 2] = [0x4d44, 0x2011_bab0];
const STICKY: u32 = 0o1000;

/// Whether things may be made in a directory, if its owner opens it for that.
fn may_write(dir: &Dir, me: u32) -> rustix::io::Result<()> {
    match accessat(&dir.fd, c".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty()) {
        Err(Errno::ACCESS) if fstat(&dir.fd).is_ok_and(|s| s.st_uid == me) => Ok(()),
        r => r,
    }
}

/// Whether a thing may lose its name. `moves`: it gets one in another directory.
fn may_go(dir: &Dir, name: &[u8], moves: bool, me: u32) -> rustix::io::Result<()> {
    let s = status(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if s.is_locked() {
        return Err(Errno::PERM);
    }
    if is_mount_point(&dir.fd, name, &s, dir.device) {
        return Err(Errno::BUSY);
    }
    if me == 0 || s.uid == me {
        return Ok(());
    }
    let around = fstat(&dir.fd)?;
    if around.st_mode & STICKY != 0 && around.st_uid != me {
        return Err(Errno::PERM);
    }
    // A directory that moves is written to: it notes what lies above it.
    let is_dir = s.file_type().is_dir();
    if moves && is_dir { accessat(&dir.fd, name, Access::WRITE_OK, AtFlags::empty()) } else { Ok(()) }
}

impl Extractor<'_> {
    /// Whether what stands at `path` may be replaced by something else, as far as rights say that.
    pub fn may_replace_at(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        may_go(&dir, &name, false, self.root.uid).map_err(ExtractError::of("replace what is there"))
    }

    /// Whether this user may read the file at `path`.
    pub fn may_read(&mut self, path: &[u8]) -> bool {
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        accessat(&dir.fd, &name[..], Access::READ_OK, AtFlags::empty()).is_ok()
    }

    /// The metadata at `path`, if another user owns it. Only they may change its mode and time.
    pub fn foreign(&mut self, path: &[u8]) -> Option<Meta> {
        let me = self.root.uid;
        self.seen(path).ok().flatten().flatten().filter(|now| me != 0 && now.uid != me)
    }

    /// Whether a folder above a source can be made: nobody opens what is around it for that.
    pub fn may_make_parent(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let (dir, _) = self.dir_of(path)?;
        let may = accessat(&dir.fd, c".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty());
        may.map_err(ExtractError::of("make the directory above"))
    }

    /// The directory above `path`, or the nearest one that is there.
    fn near(&mut self, path: &[u8]) -> Option<Rc<Dir>> {
        let mut above = split(path).0;
        loop {
            match self.dir_at(above) {
                Ok(dir) => return Some(dir),
                Err(_) if above.is_empty() => return None,
                Err(_) => above = split(above).0,
            }
        }
    }

    fn is_card(&mut self, path: &[u8]) -> bool {
        let disk = self.near(path).and_then(|dir| fstatfs(&dir.fd).ok());
        disk.is_some_and(|s| CARDS.contains(&(s.f_type as u64 & 0xffff_ffff)))
    }

    /// Whether a thing of this kind can be at `path` at all, as far as the user and the disk tell.
    pub fn may_be(&mut self, path: &[u8], kind: Kind) -> Result<(), ExtractError> {
        let (what, is_roots) = match kind {
            Kind::Symlink => ("make the link", false),
            Kind::Fifo => ("make the fifo", false),
            Kind::CharDevice | Kind::BlockDevice => ("make the device", true),
            Kind::File | Kind::Dir | Kind::HardLink => return Ok(()),
        };
        match (is_roots && self.root.uid != 0) || self.is_card(path) {
            true => Err(ExtractError::of(what)(Errno::PERM)),
            false => Ok(()),
        }
    }

    /// Whether two paths can be names of one thing.
    pub fn may_link(&mut self, path: &[u8], other: &[u8]) -> bool {
        let disk = |dir: Option<Rc<Dir>>| dir.map(|dir| dir.device);
        disk(self.near(path)) == disk(self.near(other)) && !self.is_card(path)
    }

    /// Where what stands at `path` would go if something else is put there; `None` if it is not kept.
    pub fn would_keep(&mut self, path: &[u8]) -> Result<Option<Vec<u8>>, ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        // A directory that holds something is kept in any case.
        if self.root.keeps() || is_full(&dir, &name) { self.would_put_aside(path) } else { Ok(None) }
    }

    /// Where [`Extractor::put_aside`] would put what stands at `path`.
    pub fn would_put_aside(&mut self, path: &[u8]) -> Result<Option<Vec<u8>>, ExtractError> {
        let Some(aside) = self.root.aside.clone() else { return Ok(None) };
        let (above, name) = split(path);
        let (dir, its_name) = self.dir_of(path)?;
        let me = self.root.uid;
        may_write(&dir, me).and_then(|()| may_go(&dir, &its_name, true, me)).map_err(ExtractError::of(WHAT))?;
        let mut why = Errno::XDEV;
        for top in tops(self.root.top_of(above), above) {
            let base = self.dirs.open(self.root, top)?;
            if base.device != dir.device {
                continue;
            }
            if let Err(e) = may_write(&base, me) {
                why = e;
                continue;
            }
            let free = |n: &u32| statat(&base.fd, dated(&aside.name, *n), AtFlags::SYMLINK_NOFOLLOW).is_err();
            let folder = dated(&aside.name, (1..NAMES_MAX).find(free).unwrap_or(NAMES_MAX));
            return Ok(Some(joined([top, folder.as_bytes(), inside(above, top), name])));
        }
        Err(ExtractError::of(WHAT)(why))
    }
}
