//! The second phase of a rollback: the changed files move to `old`, and the staged ones from `new` into their place.
//! The source's directory itself must stay, because it may be a mount point or have excluded entries. So the swap is a
//! series of renames, and a crash can come between any two. The same holds for each subfolder that holds
//! unchanged or spared paths.
//!
//! The intent log records the direction before the first rename. The next run moves the rest in that direction: `old`
//! and `new` show how far the last one came. No rename may overwrite anything. If a program has meanwhile created a
//! name that is in the way, that entry moves to `late`.
//!
//! `RENAME_EXCHANGE` would leave no name missing, but would need a durable record for each name to survive a crash.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, chmod, mkdirat, open, openat, statat};
use rustix::io::Errno;
use zoneward_base::message::Text;
use zoneward_sectors::beneath::open_beneath;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::fsx::{self, FileCall, gate};
use zoneward_sectors::kernel::rename_free;

use super::RollbackError;
use super::intent_log::{PathBytes, RollbackLog, RollbackPhase, Swap, SwapSide, SwapStep, UnlockedDir};
use crate::tree::join;

pub(super) const OLD: &str = "old";
pub(super) const NEW: &str = "new";
pub(super) const LATE: &str = "late";
/// The flags that open a directory for listing, and follow no link.
pub(super) const LIST: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
/// The most retries when one name is in the way.
const LATE_MAX: u32 = 10_000;
const OWNER_WRITES: u32 = 0o200;

pub(super) struct SwapEffects<'a> {
    /// Makes the intent log durable.
    pub save: &'a mut dyn FnMut(&RollbackLog) -> Result<(), RollbackError>,
    /// Called at each crash point. Tests interrupt the steps there.
    pub pass: &'a mut dyn FnMut(&'static str) -> Result<(), RollbackError>,
    /// Warnings for the user.
    pub told: Vec<Text>,
    /// How many of the warnings are no failure, because the file system or the user's rights allow nothing else.
    pub natural: usize,
}

impl SwapEffects<'_> {
    fn save(&mut self, intent_log: &RollbackLog) -> Result<(), RollbackError> {
        (self.pass)("rollback-journal:before")?;
        (self.save)(intent_log)?;
        (self.pass)("rollback-journal:after")
    }
}

pub(super) fn failed<E: Into<io::Error>>(what: &'static str, path: &Path) -> impl FnOnce(E) -> RollbackError {
    move |e| RollbackError::Move { what, path: path.to_owned(), source: e.into() }
}

/// The open directories of one swap, or of one of its held subfolders.
struct SwapDirs {
    dir: PathBuf,
    /// The subfolder's path in the swap's directory.
    below: Vec<u8>,
    place: OwnedFd,
    folder: OwnedFd,
    old: OwnedFd,
    new: OwnedFd,
}

impl SwapDirs {
    fn open(swap: &Swap) -> Result<Self, RollbackError> {
        let dir = swap.dir.path();
        let kept = swap.kept();
        let place = open(&dir, LIST, Mode::empty()).map_err(failed("open", &dir))?;
        let folder = match openat(&place, swap.folder.as_str(), LIST, Mode::empty()) {
            Err(Errno::NOENT) => return Err(RollbackError::Gone { folder: kept }),
            opened => opened.map_err(failed("open", &kept))?,
        };
        let side = |name: &str| openat(&folder, name, LIST, Mode::empty()).map_err(failed("open", &kept.join(name)));
        let old = side(OLD)?;
        let new = side(NEW)?;
        Ok(Self { dir, below: Vec::new(), place, folder, old, new })
    }

    /// The sides of a held subfolder. `None` if a program has removed or replaced it. It is made writable, and gets its
    /// recorded mode at the end of the swap.
    fn enter(&self, name: &CStr) -> io::Result<Option<Self>> {
        let open = |side: &OwnedFd| -> io::Result<OwnedFd> {
            let held = hold_dir(side.as_fd(), name.to_bytes())?;
            let stat = rustix::fs::fstat(&held)?;
            if stat.st_mode & 0o700 != 0o700 && stat.st_uid == rustix::process::geteuid().as_raw() {
                set_mode(&held, stat.st_mode & 0o7777 | 0o700)?;
            }
            Ok(openat(&held, c".", LIST, Mode::empty())?)
        };
        let place = match open(&self.place) {
            Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP)) => {
                return Ok(None);
            }
            place => place?,
        };
        make_dir(self.old.as_fd(), name)?;
        make_dir(self.new.as_fd(), name)?;
        Ok(Some(Self {
            dir: self.dir.join(PathBytes(name.to_bytes().to_vec()).path()),
            below: join(&self.below, name.to_bytes()),
            place,
            folder: self.folder.try_clone()?,
            old: open(&self.old)?,
            new: open(&self.new)?,
        }))
    }

    fn fd(&self, side: SwapSide) -> BorrowedFd<'_> {
        match side {
            SwapSide::Place => self.place.as_fd(),
            SwapSide::Old => self.old.as_fd(),
            SwapSide::New => self.new.as_fd(),
        }
    }

    /// Moves an entry that a program has created meanwhile into a free numbered folder in `late`.
    fn move_to_late(&self, name: &CStr) -> io::Result<()> {
        make_dir(self.folder.as_fd(), LATE)?;
        let late = openat(&self.folder, LATE, LIST, Mode::empty())?;
        for n in 0..LATE_MAX {
            make_dir(late.as_fd(), n.to_string())?;
            let free = openat(&late, n.to_string(), LIST, Mode::empty())?;
            match rename_free(self.place.as_fd(), name, free.as_fd(), name) {
                Err(Errno::EXIST | Errno::NOTEMPTY) => {}
                renamed => return Ok(renamed?),
            }
        }
        Err(Errno::EXIST.into())
    }
}

pub(super) fn make_dir(dir: BorrowedFd<'_>, name: impl rustix::path::Arg) -> io::Result<()> {
    gate(FileCall::Mkdir)?;
    match mkdirat(dir, name, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(e) => Err(e.into()),
    }
}

/// Names in a directory, in order.
pub(super) fn names(dir: BorrowedFd<'_>) -> io::Result<Vec<CString>> {
    gate(FileCall::List)?;
    let mut all = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            all.push(entry.file_name().to_owned());
        }
    }
    all.sort();
    Ok(all)
}

/// Sets a mode through an `O_PATH` descriptor, which `fchmod` does not accept.
pub(super) fn set_mode(fd: &OwnedFd, mode: u32) -> io::Result<()> {
    gate(FileCall::SetMeta)?;
    Ok(chmod(format!("/proc/self/fd/{}", fd.as_raw_fd()).as_str(), Mode::from_raw_mode(mode))?)
}

/// An `O_PATH` descriptor of a directory. It needs no permission on that directory.
pub(super) fn hold_dir(dir: BorrowedFd<'_>, name: &[u8]) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(dir, name, flags, Mode::empty())
}

/// Restores the mode of a directory that was made writable for its rename, on whichever side a crash has left it.
fn close_again(sides: &SwapDirs, ajar: &UnlockedDir) -> io::Result<()> {
    for side in [ajar.to, ajar.from] {
        match open_beneath(sides.fd(side), &ajar.name.0, OFlags::PATH | OFlags::DIRECTORY, Mode::empty()) {
            Ok(fd) if rustix::fs::fstat(&fd)?.st_ino == ajar.ino => return set_mode(&fd, ajar.mode),
            Ok(_) => {}
            Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP)) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

fn swap_mut(intent_log: &mut RollbackLog, index: usize) -> Result<&mut Swap, RollbackError> {
    intent_log.swaps.get_mut(index).ok_or(RollbackError::WrongStep)
}

fn step_of(intent_log: &RollbackLog, index: usize) -> Result<SwapStep, RollbackError> {
    intent_log.swaps.get(index).map(|swap| swap.step).ok_or(RollbackError::WrongStep)
}

fn set_step(
    intent_log: &mut RollbackLog,
    index: usize,
    step: SwapStep,
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    swap_mut(intent_log, index)?.step = step;
    effects.save(intent_log)
}

fn set_phase(
    intent_log: &mut RollbackLog,
    phase: RollbackPhase,
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    intent_log.phase = phase;
    effects.save(intent_log)
}

/// Moves the staged files into place. It continues where an earlier run stopped.
pub(super) fn forward(intent_log: &mut RollbackLog, effects: &mut SwapEffects<'_>) -> Result<(), RollbackError> {
    match intent_log.phase {
        RollbackPhase::Staging => set_phase(intent_log, RollbackPhase::Swapping, effects)?,
        RollbackPhase::Swapping => {}
        _ => return Err(RollbackError::WrongStep),
    }
    for index in 0..intent_log.swaps.len() {
        loop {
            match step_of(intent_log, index)? {
                SwapStep::Waiting => set_step(intent_log, index, SwapStep::Aside, effects)?,
                SwapStep::Aside => {
                    carry(intent_log, index, SwapSide::Place, SwapSide::Old, effects)?;
                    set_step(intent_log, index, SwapStep::In, effects)?;
                }
                SwapStep::In => {
                    carry(intent_log, index, SwapSide::New, SwapSide::Place, effects)?;
                    set_attributes(intent_log, index, SwapSide::New, effects)?;
                    set_step(intent_log, index, SwapStep::Swapped, effects)?;
                }
                SwapStep::Swapped => break,
                SwapStep::Out | SwapStep::Back | SwapStep::Undone => return Err(RollbackError::WrongStep),
            }
        }
    }
    set_phase(intent_log, RollbackPhase::Swapped, effects)
}

/// Moves the replaced files back, the last source first. It continues where an earlier run stopped.
pub(super) fn back(intent_log: &mut RollbackLog, effects: &mut SwapEffects<'_>) -> Result<(), RollbackError> {
    match intent_log.phase {
        RollbackPhase::Swapping | RollbackPhase::Swapped => {
            for swap in &mut intent_log.swaps {
                swap.step = match swap.step {
                    // No staged file is in place yet. But the rollback's folder has changed the directory's time.
                    SwapStep::Waiting | SwapStep::Aside => SwapStep::Back,
                    SwapStep::In | SwapStep::Swapped => SwapStep::Out,
                    step @ (SwapStep::Out | SwapStep::Back | SwapStep::Undone) => step,
                };
            }
            set_phase(intent_log, RollbackPhase::Undoing, effects)?;
        }
        RollbackPhase::Undoing => {}
        _ => return Err(RollbackError::WrongStep),
    }
    for index in (0..intent_log.swaps.len()).rev() {
        loop {
            match step_of(intent_log, index)? {
                SwapStep::Out => {
                    carry(intent_log, index, SwapSide::Place, SwapSide::New, effects)?;
                    set_step(intent_log, index, SwapStep::Back, effects)?;
                }
                SwapStep::Back => {
                    carry(intent_log, index, SwapSide::Old, SwapSide::Place, effects)?;
                    set_attributes(intent_log, index, SwapSide::Old, effects)?;
                    set_step(intent_log, index, SwapStep::Undone, effects)?;
                }
                SwapStep::Undone => break,
                SwapStep::Waiting | SwapStep::Aside | SwapStep::In | SwapStep::Swapped => {
                    return Err(RollbackError::WrongStep);
                }
            }
        }
    }
    set_phase(intent_log, RollbackPhase::Undone, effects)
}

/// Moves all entries of a swap from one side to the other, and syncs both directories.
fn carry(
    intent_log: &mut RollbackLog,
    index: usize,
    from: SwapSide,
    to: SwapSide,
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    let swap = swap_mut(intent_log, index)?;
    let sides = SwapDirs::open(swap)?;
    if let Some(ajar) = &swap.ajar {
        close_again(&sides, ajar).map_err(failed("close", &sides.dir.join(ajar.name.path())))?;
    }
    let has_subfolders = !swap.held.is_empty();
    carry_entries(intent_log, index, &sides, (from, to), effects)?;
    if has_subfolders {
        return sync_all(&sides.place).map_err(failed("flush", &sides.dir));
    }
    for side in [to, from] {
        gate(FileCall::Sync)
            .and_then(|()| Ok(rustix::fs::fsync(sides.fd(side))?))
            .map_err(failed("flush", &sides.dir))?;
    }
    Ok(())
}

/// Syncs a whole file system, which is much faster than syncing thousands of its folders.
fn sync_all(dir: &OwnedFd) -> io::Result<()> {
    gate(FileCall::Sync)?;
    Ok(rustix::fs::syncfs(dir)?)
}

/// Moves the entries of one directory, except the unchanged and the spared ones.
fn carry_entries(
    intent_log: &mut RollbackLog,
    index: usize,
    sides: &SwapDirs,
    (from, to): (SwapSide, SwapSide),
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    for name in &names(sides.fd(from)).map_err(failed("list", &sides.dir))? {
        let swap = swap_mut(intent_log, index)?;
        let path = PathBytes(join(&sides.below, name.to_bytes()));
        let stays_at_top = from == SwapSide::Place && sides.below.is_empty() && !swap.moves(&path.0);
        let is_unchanged = from != SwapSide::New && !swap.changes.touches(&path.0);
        if stays_at_top || is_unchanged || swap.spared.contains(&path) {
            continue;
        }
        if swap.held.contains_key(&path)
            && let Some(inner) = sides.enter(name).map_err(failed("open", &swap.dir.path().join(path.path())))?
        {
            carry_entries(intent_log, index, &inner, (from, to), effects)?;
            continue;
        }
        (effects.pass)("rollback-move:before")?;
        carry_one(intent_log, index, sides, name, (from, to), effects)?;
        (effects.pass)("rollback-move:after")?;
    }
    Ok(())
}

fn carry_one(
    intent_log: &mut RollbackLog,
    index: usize,
    sides: &SwapDirs,
    name: &CStr,
    (from, to): (SwapSide, SwapSide),
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    let at = || sides.dir.join(PathBytes(name.to_bytes().to_vec()).path());
    let rename = || {
        gate(FileCall::Rename)?;
        Ok(rename_free(sides.fd(from), name, sides.fd(to), name)?)
    };
    // Each retry follows the removal of one obstacle.
    for _ in 0..LATE_MAX {
        let e: io::Error = match rename() {
            Ok(()) => return Ok(()),
            Err(e) => e,
        };
        match Errno::from_io_error(&e) {
            // A program removed it meanwhile.
            Some(Errno::NOENT) if from == SwapSide::Place => return Ok(()),
            Some(Errno::EXIST | Errno::NOTEMPTY) => {
                sides.move_to_late(name).map_err(failed("move aside", &at()))?;
                effects.told.push(t!(
                    "{} was recreated in the meantime: it has been moved to {}",
                    at().display(),
                    swap_mut(intent_log, index)?.kept().join(LATE).display()
                ));
                if from == SwapSide::Place {
                    return Ok(());
                }
            }
            Some(Errno::ACCESS) if is_closed(sides.fd(from), name) => {
                return carry_closed(intent_log, index, sides, name, (from, to), effects);
            }
            _ => return Err(failed("move", &at())(e)),
        }
    }
    Err(failed("move", &at())(Errno::EXIST))
}

/// Whether an entry is a read-only directory. Moving a directory to another parent needs write permission on it.
fn is_closed(dir: BorrowedFd<'_>, name: &CStr) -> bool {
    let Ok(stat) = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) else { return false };
    FileType::from_raw_mode(stat.st_mode).is_dir() && stat.st_mode & OWNER_WRITES == 0
}

/// Moves a read-only directory, which is writable only for the rename. Its mode is in the intent log before it changes.
fn carry_closed(
    intent_log: &mut RollbackLog,
    index: usize,
    sides: &SwapDirs,
    name: &CStr,
    (from, to): (SwapSide, SwapSide),
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    let at = sides.dir.join(PathBytes(name.to_bytes().to_vec()).path());
    let fd = hold_dir(sides.fd(from), name.to_bytes()).map_err(failed("open", &at))?;
    let stat = rustix::fs::fstat(&fd).map_err(failed("look at", &at))?;
    let mode = stat.st_mode & 0o7777;
    let name_bytes = PathBytes(join(&sides.below, name.to_bytes()));
    swap_mut(intent_log, index)?.ajar = Some(UnlockedDir { name: name_bytes, ino: stat.st_ino, mode, from, to });
    effects.save(intent_log)?;
    set_mode(&fd, mode | OWNER_WRITES).map_err(failed("temporarily add write permission to", &at))?;
    (effects.pass)("rollback-ajar")?;
    let moved = rename_free(sides.fd(from), name, sides.fd(to), name);
    set_mode(&fd, mode).map_err(failed("restore the permissions of", &at))?;
    moved.map_err(failed("move", &at))?;
    swap_mut(intent_log, index)?.ajar = None;
    Ok(())
}

/// Gives the directory and its held subfolders the attributes of the tree that came from `side`. This comes after the
/// renames, which change their times.
fn set_attributes(
    intent_log: &RollbackLog,
    index: usize,
    side: SwapSide,
    effects: &mut SwapEffects<'_>,
) -> Result<(), RollbackError> {
    let swap = intent_log.swaps.get(index).ok_or(RollbackError::WrongStep)?;
    let is_undo = side == SwapSide::Old;
    // A subfolder comes before its parent, which may be closed afterwards.
    let mut all = Vec::new();
    for (path, held) in swap.held.iter().rev() {
        let after = if is_undo { None } else { held.after.as_ref() };
        all.push((&path.0[..], after.unwrap_or(&held.before)));
    }
    let own = if is_undo { &swap.before } else { &swap.after };
    all.extend(own.iter().map(|attributes| (&b""[..], attributes)));
    if all.is_empty() {
        return Ok(());
    }
    let dir = swap.dir.path();
    let fd = open(&dir, LIST, Mode::empty()).map_err(failed("open", &dir))?;
    let place = ExtractRoot::at(fd.try_clone().map_err(failed("open", &dir))?);
    let mut worker = place.worker();
    for (path, attributes) in all {
        let at = if path.is_empty() { dir.clone() } else { dir.join(PathBytes(path.to_vec()).path()) };
        let (meta, xattrs) = attributes.parts();
        match worker.finish_dir(path, &meta, &xattrs) {
            Ok(lacks) => {
                effects.natural += lacks.iter().filter(|lack| lack.is_natural()).count();
                effects.told.extend(lacks.into_iter().map(|w| t!("{}: {w}", at.display())));
            }
            Err(e) if path.is_empty() => return Err(failed("set the attributes of", &dir)(io::Error::other(e))),
            // A program may have removed the subfolder.
            Err(e) => effects.told.push(t!("{}: {e}", at.display())),
        }
    }
    let synced = if swap.held.is_empty() { fsx::sync_dir(&dir) } else { sync_all(&fd) };
    synced.map_err(failed("flush", &dir))
}

/// Whether programs created files again during the swap.
pub(super) fn has_late(swap: &Swap) -> bool {
    swap.kept().join(LATE).exists()
}

#[cfg(test)]
mod tests;
