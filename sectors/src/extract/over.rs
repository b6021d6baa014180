//! Creates an entry whose name is taken.
//!
//! If old files are not kept, the old one is removed first. Otherwise the new one is made beside it and renamed when it
//! is complete, so a failed or interrupted restore leaves the old one. An old file that is stored is then replaced. Any
//! other is put aside. An old file that lends its content to the new one stays until then too, where there is room.

use std::borrow::Cow;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::fs::{AtFlags, fstat, fstatvfs, renameat, statat, unlinkat};
use rustix::io::Errno;

use super::dirs::Dir;
use super::extractor::Extractor;
use super::metadata::UNDER_WAY;
use super::{ExtractError, ExtractRoot, Overwrite};
use crate::attrs;
use crate::diff::unchanged;
use crate::entry::{Kind, Meta, Stamp};
use crate::fsx::{Call, gate};
use crate::kernel::{rename_free, status};

/// How often something in the way is removed before it is left there: someone may be making it again.
const CLEAR_MAX: usize = 2;
/// The prefix of incomplete files. An interrupted restore may leave one, which the next restore replaces.
pub const NEW_PREFIX: &str = ".zoneward-new-";

/// Something that is made beside its place.
#[derive(Clone, Debug)]
pub(super) struct Beside {
    /// Its names.
    now: Vec<u8>,
    then: Vec<u8>,
    /// The identity of the new file. Another restore may put its own file under the same name.
    id: Id,
}

/// Device and inode.
pub(super) type Id = (u64, u64);

/// The device and inode behind a name.
pub(super) fn id_at(dir: &Dir, name: &[u8]) -> rustix::io::Result<Id> {
    statat(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW).map(|s| (s.st_dev, s.st_ino))
}

impl Beside {
    /// Whether it is still there.
    pub fn is_there(&self, dir: &Dir) -> Result<(), ExtractError> {
        if id_at(dir, &self.now) == Ok(self.id) { Ok(()) } else { Err(ExtractError::Raced) }
    }

    /// Takes the very thing that is open for what was made, whatever stands under the name by now.
    pub fn hold(&mut self, fd: &OwnedFd) {
        if let Ok(s) = fstat(fd) {
            self.id = (s.st_dev, s.st_ino);
        }
    }

    /// Removes it, if it is still there.
    pub fn remove(&self, dir: &Dir) -> rustix::io::Result<()> {
        if self.is_there(dir).is_ok() { unlinkat(&dir.fd, &self.now[..], AtFlags::empty()) } else { Ok(()) }
    }
}

/// Where something was made.
#[derive(Debug)]
pub(super) struct Spot {
    pub dir: Rc<Dir>,
    pub beside: Option<Beside>,
}

impl Spot {
    /// Its name in the directory, for now.
    pub fn name<'a>(&'a self, root: &ExtractRoot, path: &'a [u8]) -> Cow<'a, [u8]> {
        self.beside.as_ref().map_or_else(|| root.name_of(path), |b| Cow::Borrowed(&b.now))
    }
}

/// The name for something under way that will have this name. Always the same, so that no run leaves a second one.
fn beside(name: &[u8]) -> Vec<u8> {
    format!("{NEW_PREFIX}{:.16}", blake3::hash(name).to_hex()).into_bytes()
}

impl ExtractRoot {
    /// Notes that a checkpoint holds what stands at `path`, as long as it looks like this.
    pub fn note_stored(&self, path: Vec<u8>, meta: Meta) {
        self.stored.write().unwrap_or_else(|e| e.into_inner()).insert(path, meta);
    }

    /// Forgets these notes.
    pub fn forget_stored(&self) {
        self.stored.write().unwrap_or_else(|e| e.into_inner()).clear();
        self.lent.write().unwrap_or_else(|e| e.into_inner()).clear();
    }

    /// Whether the file at `path` stays only to be read, and goes when the new one is complete.
    pub(crate) fn is_lent(&self, path: &[u8]) -> bool {
        self.lent.read().unwrap_or_else(|e| e.into_inner()).contains(path)
    }

    /// Notes that the hard links of a replaced file are stored too, although losing a link changes their metadata.
    fn note_further_names(&self, now: &Meta) {
        if now.nlink > 1 {
            self.shared.write().unwrap_or_else(|e| e.into_inner()).insert(now.ino, (now.size, now.mtime));
        }
    }

    /// Whether a cut restore left it half written.
    pub fn is_half(&self, now: &Meta) -> bool {
        now.kind == Kind::File && now.mode == UNDER_WAY && now.uid == self.uid && now.nlink == 1
    }

    /// Whether the rule lets an entry of this time replace what stands there.
    pub fn allows(&self, mtime: Option<Stamp>, now: &Meta) -> bool {
        self.overwrite.allows(mtime, now) || self.is_half(now)
    }

    /// Whether nothing is lost with what stands at `path`: a checkpoint holds it, or a cut restore left it half written.
    pub fn is_stored(&self, path: &[u8], now: &Meta) -> bool {
        let stored = self.stored.read().unwrap_or_else(|e| e.into_inner());
        let shared = || {
            let shared = self.shared.read().unwrap_or_else(|e| e.into_inner());
            now.kind != Kind::Dir && shared.get(&now.ino) == Some(&(now.size, now.mtime))
        };
        self.is_half(now)
            || shared()
            || stored.get(path).is_some_and(|then| {
                let kind = if then.kind == Kind::HardLink { Kind::HardLink } else { now.kind };
                // Without an inode it was stored so soon after a change that another one may hide. With another
                // inode it may be another file of the same times.
                then.ino != 0 && then.ino == now.ino && now.kind != Kind::Dir && unchanged(now, then, kind)
            })
    }

    /// Whether what is replaced is kept.
    pub(super) fn keeps(&self) -> bool {
        self.aside.is_some() && self.overwrite != Overwrite::Always
    }
}

/// The metadata of an existing entry; `Some(None)` for a socket.
pub(super) fn standing(dir: &Dir, name: &[u8]) -> Result<Option<Option<Meta>>, ExtractError> {
    let what = "look at what is there";
    gate(Call::Stat).map_err(ExtractError::of(what))?;
    match status(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(s) => Ok(Some(attrs::meta_from(&s))),
        Err(Errno::NOENT) => Ok(None),
        Err(e) => Err(ExtractError::of(what)(e)),
    }
}

impl Extractor<'_> {
    /// Lets the file at `path` stay until the new one is complete. One that is not kept anyway stays only if its disk has
    /// room for `len` more bytes, and a quarter to spare.
    pub(crate) fn keep_until_replaced(&mut self, path: &[u8], len: u64) -> bool {
        if self.root.keeps() {
            return true;
        }
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        // A cut run may have left one, which takes room.
        let _ = unlinkat(&dir.fd, &beside(&name)[..], AtFlags::empty());
        let needed = len.saturating_add(len / 4);
        let has_room = fstatvfs(&dir.fd).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= needed);
        if has_room {
            self.root.lent.write().unwrap_or_else(|e| e.into_inner()).insert(path.to_vec());
        }
        has_room
    }

    /// Makes something at `path`, where something stands. `mtime` is its time, if the rule asks for that.
    pub(super) fn make_over<T>(
        &mut self,
        dir: Rc<Dir>,
        path: &[u8],
        what: &'static str,
        mtime: Option<Stamp>,
        op: &impl Fn(&Dir, &[u8]) -> rustix::io::Result<T>,
    ) -> Result<(Spot, T), ExtractError> {
        let name = self.root.name_of(path);
        let name = &name[..];
        self.may_replace(&dir, name, mtime)?;
        self.root.refuse_needed(&dir, name)?;
        let mut made = Err(Errno::EXIST);
        if self.root.keeps() || self.root.is_lent(path) {
            let now = beside(name);
            for _ in 0..=CLEAR_MAX {
                made = op(&dir, &now);
                if !matches!(made, Err(Errno::EXIST)) {
                    break;
                }
                // A cut run left it. If another restore is at work there, that one finds out.
                unlinkat(&dir.fd, &now[..], AtFlags::empty()).map_err(ExtractError::of(what))?;
            }
            let made = made.map_err(ExtractError::of(what))?;
            let id = id_at(&dir, &now).map_err(|_| ExtractError::Raced)?;
            return Ok((Spot { dir, beside: Some(Beside { now, then: name.to_vec(), id }) }, made));
        }
        for _ in 0..CLEAR_MAX {
            self.clear(&dir, name, path)?;
            made = op(&dir, name);
            if !matches!(made, Err(Errno::EXIST)) {
                break;
            }
        }
        made.map(|made| (Spot { dir, beside: None }, made)).map_err(ExtractError::of(what))
    }

    /// Whether the rule lets something be made where something stands.
    pub(super) fn may_replace(&self, dir: &Dir, name: &[u8], mtime: Option<Stamp>) -> Result<(), ExtractError> {
        if !matches!(self.root.overwrite, Overwrite::Never | Overwrite::IfNewer) {
            return Ok(());
        }
        let may = match standing(dir, name)? {
            Some(Some(now)) => self.root.allows(mtime, &now),
            Some(None) => self.root.overwrite != Overwrite::Never,
            None => true,
        };
        if may { Ok(()) } else { Err(ExtractError::Exists) }
    }

    /// Gives what was made beside its place its name, now that it is complete.
    pub(super) fn land(&mut self, dir: &Rc<Dir>, beside: Option<&Beside>, path: &[u8]) -> Result<(), ExtractError> {
        let Some(names) = beside else { return Ok(()) };
        names.is_there(dir)?;
        let done = self.take_place(dir, names, path);
        if done.is_err() {
            // Its time would tell the next run that it is complete, but nobody asks for this name.
            let _ = names.remove(dir);
        }
        done
    }

    fn take_place(&mut self, dir: &Rc<Dir>, names: &Beside, path: &[u8]) -> Result<(), ExtractError> {
        let what = "put it in its place";
        for _ in 0..=CLEAR_MAX {
            match standing(dir, &names.then)? {
                Some(Some(now)) if now.kind == Kind::File && self.root.is_lent(path) => {
                    gate(Call::Rename).map_err(ExtractError::of(what))?;
                    return renameat(&dir.fd, &names.now[..], &dir.fd, &names.then[..]).map_err(ExtractError::of(what));
                }
                Some(Some(now)) if self.root.is_stored(path, &now) => {
                    gate(Call::Rename).map_err(ExtractError::of(what))?;
                    self.root.note_further_names(&now);
                    renameat(&dir.fd, &names.now[..], &dir.fd, &names.then[..]).map_err(ExtractError::of(what))?;
                    // Two names of one file: renaming one to the other does nothing.
                    let _ = names.remove(dir);
                    return Ok(());
                }
                Some(_) => self.move_aside(dir, &names.then, path)?,
                None => {}
            }
            match rename_free(&dir.fd, &names.now[..], &dir.fd, &names.then[..]) {
                Err(Errno::EXIST | Errno::NOTEMPTY) => {}
                r => return r.map_err(ExtractError::of(what)),
            }
        }
        Err(ExtractError::InTheWay)
    }

    /// Makes room for a directory: what stands there is none.
    pub(super) fn make_way(&mut self, dir: &Rc<Dir>, path: &[u8]) -> Result<(), ExtractError> {
        let name = self.root.name_of(path);
        let name = &name[..];
        self.root.refuse_needed(dir, name)?;
        if !self.root.keeps() {
            return self.clear(dir, name, path);
        }
        match standing(dir, name)? {
            Some(Some(now)) if self.root.is_stored(path, &now) => self.clear(dir, name, path),
            Some(_) => self.move_aside(dir, name, path),
            None => Ok(()),
        }
    }

    /// Removes what stands where something else is to be made. A directory that holds something is put
    /// aside, or stays where nothing can be.
    pub(super) fn clear(&mut self, dir: &Rc<Dir>, name: &[u8], path: &[u8]) -> Result<(), ExtractError> {
        let what = "remove what stood there";
        gate(Call::Remove).map_err(ExtractError::of(what))?;
        match unlinkat(&dir.fd, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR) => match unlinkat(&dir.fd, name, AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOENT) => {
                    self.dirs.forget(path);
                    Ok(())
                }
                Err(Errno::NOTEMPTY | Errno::EXIST) if self.root.aside.is_some() => self.move_aside(dir, name, path),
                Err(Errno::NOTEMPTY | Errno::EXIST | Errno::BUSY) => Err(ExtractError::InTheWay),
                Err(e) => Err(ExtractError::of(what)(e)),
            },
            Err(e) => Err(ExtractError::of(what)(e)),
        }
    }
}
