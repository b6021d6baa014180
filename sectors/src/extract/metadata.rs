//! Sets the owner, extended attributes, mode and times of restored entries. These calls undo or block each other, so
//! only one order works:
//!
//! 1. the owner, because `chown` clears set-uid bits and capabilities;
//! 2. the attributes, while the file is still private and writable: `user.*` cannot be set on a read-only file, and the
//!    mode must not let in a group that the ACL keeps out;
//! 3. the mode;
//! 4. the mtime, which marks the entry as complete.
//!
//! A call that fails becomes a [`MissingPropertyWarning`]. An entry that did not get its owner gets no set-uid or
//! set-gid bit.

mod unsupported;

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use rustix::fs::{
    AtFlags, CWD, Gid, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags, chmod, chownat, fchmod, fchown,
    fremovexattr, fsetxattr, futimens, openat, removexattr, setxattr, utimensat,
};
use rustix::io::Errno;
use zoneward_base::message::Text;

use self::unsupported::{compare, reason};
use super::dirs::ExtractDir;
use super::{ExtractError, ExtractResult};
use crate::fsx::{FileCall, gate};
use crate::kernel::status_of;
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Stamp, Xattrs};

pub use unsupported::{MissingProperty, MissingPropertyWarning};

/// Mode of a file before it is complete.
pub(super) const NEW_FILE: u32 = 0o600;
/// The mode of an unfinished file that will get another mode. The sticky bit has no effect on files. It shows a later
/// run that a restore was interrupted here, so the file is not mistaken for somebody's work.
pub const UNDER_WAY: u32 = 0o1600;
pub(super) const DIR_UNDER_WAY: u32 = 0o1700;
/// The attribute that changes a mode.
const ACL: &[u8] = b"system.posix_acl_access";

#[derive(Clone, Copy, Debug)]
pub(super) struct CurrentMeta {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    /// `None` for a new entry.
    pub mtime: Option<Stamp>,
    /// It may have an access list from its directory.
    pub inherits: bool,
}

impl CurrentMeta {
    pub fn of(meta: &Meta) -> Self {
        Self { uid: meta.uid, gid: meta.gid, mode: meta.mode, mtime: Some(meta.mtime), inherits: false }
    }
}

fn times(mtime: Stamp) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec: mtime.secs, tv_nsec: mtime.nanos.into() },
    }
}

/// Runs a call that sets one property of `fd`. A failure is added to `out` as a warning.
fn set(
    out: &mut Vec<MissingPropertyWarning>,
    fd: impl AsFd,
    lack: MissingProperty,
    what: &Text,
    call: impl FnOnce() -> rustix::io::Result<()>,
) {
    let done = gate(FileCall::SetMeta).and_then(|()| Ok(call()?));
    if let Err(e) = done {
        out.push(MissingPropertyWarning { lack, what: what.into(), source: reason(fd.as_fd(), e) });
    }
}

fn set_attribute(
    out: &mut Vec<MissingPropertyWarning>,
    fd: impl AsFd,
    name: &[u8],
    call: impl FnOnce() -> rustix::io::Result<()>,
) {
    let lack =
        if name.starts_with(b"system.posix_acl_") { MissingProperty::AccessList } else { MissingProperty::Attribute };
    set(out, fd, lack, &t!("attribute {}", name.escape_ascii()), call);
}

/// Treats the removal of a missing attribute as a success.
fn ignore_missing(removed: rustix::io::Result<()>) -> rustix::io::Result<()> {
    match removed {
        Err(Errno::NODATA) => Ok(()),
        r => r,
    }
}

/// Drops set-uid and set-gid, so that a file with the wrong owner does not run with that user's rights.
fn mode_without_owner(mode: u32) -> u32 {
    mode & 0o1777
}

/// Whether the existing inode `now` may be changed for the entry `meta`. It may not if it has hard links and the entry
/// has none, because unrelated names would change with it.
pub(super) fn has_no_extra_names(now: &Meta, meta: &Meta) -> bool {
    now.nlink == 1 || meta.nlink > 1
}

pub(super) fn apply_metadata(
    fd: impl AsFd,
    now: &CurrentMeta,
    meta: &Meta,
    xattrs: &[(Vec<u8>, Vec<u8>)],
) -> Vec<MissingPropertyWarning> {
    let fd = fd.as_fd();
    let mut lacks = Vec::new();
    let needs_owner = (meta.uid, meta.gid) != (now.uid, now.gid);
    if needs_owner {
        let own = || fchown(fd, Some(Uid::from_raw(meta.uid)), Some(Gid::from_raw(meta.gid)));
        set(&mut lacks, fd, MissingProperty::Owner, &t!("owner"), own);
    }
    let wanted = if lacks.is_empty() { meta.mode } else { mode_without_owner(meta.mode) };
    let mut mode = now.mode;
    let needs_write_bit = !xattrs.is_empty() && mode & 0o200 == 0;
    if needs_write_bit && fchmod(fd, Mode::from_raw_mode(mode | 0o200)).is_ok() {
        mode |= 0o200;
    }
    // The ACL comes last, because it carries the owner's bits and may make the file read-only.
    let list = xattrs.iter().filter(|x| x.0 == ACL);
    let others = xattrs.iter().filter(|x| x.0 != ACL);
    for (name, value) in others.chain(list) {
        set_attribute(&mut lacks, fd, name, || fsetxattr(fd, &name[..], value, XattrFlags::empty()));
    }
    let has_acl = xattrs.iter().any(|(name, _)| name == ACL);
    let has_inherited_acl = now.inherits && !has_acl;
    if has_inherited_acl {
        set_attribute(&mut lacks, fd, ACL, || ignore_missing(fremovexattr(fd, ACL)));
    }
    // A change of the owner or the ACL may have changed the mode.
    let needs_mode = wanted != mode || needs_owner || has_inherited_acl || has_acl;
    if needs_mode {
        set(&mut lacks, fd, MissingProperty::Mode, &t!("mode"), || fchmod(fd, Mode::from_raw_mode(wanted)));
    }
    let needs_time = now.mtime != Some(meta.mtime);
    if needs_time {
        set(&mut lacks, fd, MissingProperty::Time, &t!("time"), || futimens(fd, &times(meta.mtime)));
    }
    if needs_mode || needs_time {
        compare(&mut lacks, fd, meta, wanted);
    }
    lacks
}

/// Corrects the metadata of an existing entry. Right values are left alone, and surplus attributes are removed.
pub(super) fn adjust(fd: impl AsFd, now: &Meta, meta: &Meta, xattrs: &Xattrs) -> Vec<MissingPropertyWarning> {
    let fd = fd.as_fd();
    let has = attrs::read_xattrs(fd).unwrap_or_default();
    let mut lacks = Vec::new();
    for (name, _) in &has {
        // A restore does not remove the system's own labels (security modules, overlays).
        let ours =
            name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_") || name == b"security.capability";
        if ours && xattrs.iter().all(|(n, _)| n != name) {
            set_attribute(&mut lacks, fd, name, || fremovexattr(fd, &name[..]));
        }
    }
    let different: Xattrs = xattrs.iter().filter(|x| !has.contains(x)).cloned().collect();
    lacks.extend(apply_metadata(fd, &CurrentMeta::of(now), meta, &different));
    let me = rustix::process::geteuid().as_raw();
    let is_foreign = me != 0 && me != now.uid;
    if is_foreign && !lacks.is_empty() && lacks.iter().all(MissingPropertyWarning::is_natural) {
        return vec![MissingPropertyWarning::foreign()];
    }
    lacks
}

/// Sets the metadata of a new entry that cannot be opened: a link, fifo or device.
pub(super) fn apply_to_made(dir: &ExtractDir, name: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
    let (fd, now) = hold_made(dir, name, meta)?;
    let mut lacks = Vec::new();
    // A link has no access list.
    if dir.inherits && meta.kind != EntryKind::Symlink {
        set_attribute(&mut lacks, &fd, ACL, || ignore_missing(removexattr(held(&fd).as_str(), ACL)));
    }
    lacks.extend(apply_to_held(&fd, &now, meta, xattrs));
    Ok(lacks)
}

/// Opens a path-only descriptor of a new entry, and then checks it. Someone may have swapped in another file, which
/// must not get this owner and mode.
pub(super) fn hold_made(dir: &ExtractDir, name: &[u8], meta: &Meta) -> Result<(OwnedFd, Meta), ExtractError> {
    let what = "inspect the created item";
    gate(FileCall::Open).map_err(ExtractError::of(what))?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = openat(&dir.fd, name, flags, Mode::empty()).map_err(ExtractError::of(what))?;
    let found = status_of(&fd).map_err(ExtractError::of(what))?;
    let Some(now) = attrs::meta_from(&found) else { return Err(ExtractError::InTheWay) };
    let is_device = matches!(meta.kind, EntryKind::CharDevice | EntryKind::BlockDevice);
    let is_other_device = is_device && now.rdev != meta.rdev;
    if now.kind != meta.kind || is_other_device || !has_no_extra_names(&now, meta) {
        return Err(ExtractError::InTheWay);
    }
    Ok((fd, now))
}

/// Sets the metadata through a path-only descriptor, whatever the name means by now.
pub(super) fn apply_to_held(fd: &OwnedFd, now: &Meta, meta: &Meta, xattrs: &Xattrs) -> Vec<MissingPropertyWarning> {
    let mut lacks = Vec::new();
    let needs_owner = (meta.uid, meta.gid) != (now.uid, now.gid);
    if needs_owner {
        let uid = Some(Uid::from_raw(meta.uid));
        let gid = Some(Gid::from_raw(meta.gid));
        set(&mut lacks, fd, MissingProperty::Owner, &t!("owner"), || chownat(fd, c"", uid, gid, AtFlags::EMPTY_PATH));
    }
    let wanted = if lacks.is_empty() { meta.mode } else { mode_without_owner(meta.mode) };
    for (name, value) in xattrs {
        let to = held(fd);
        set_attribute(&mut lacks, fd, name, || setxattr(to.as_str(), &name[..], value, XattrFlags::empty()));
    }
    let needs_mode = wanted != now.mode || needs_owner || !xattrs.is_empty();
    if needs_mode && meta.kind != EntryKind::Symlink {
        set(&mut lacks, fd, MissingProperty::Mode, &t!("mode"), || {
            chmod(held(fd).as_str(), Mode::from_raw_mode(wanted))
        });
    }
    set(&mut lacks, fd, MissingProperty::Time, &t!("time"), || set_time(fd.as_fd(), meta.mtime));
    lacks
}

/// Sets the mtime through a path-only descriptor.
pub(super) fn set_time(fd: BorrowedFd<'_>, mtime: Stamp) -> rustix::io::Result<()> {
    match utimensat(fd, c"", &times(mtime), AtFlags::EMPTY_PATH) {
        // Linux before 5.8.
        Err(Errno::INVAL) => utimensat(CWD, held(fd).as_str(), &times(mtime), AtFlags::empty()),
        r => r,
    }
}

/// Gives this user all permissions on their own directory, so that it can be filled. Returns the former mode, if it
/// changed.
pub(super) fn open_up(fd: &OwnedFd, uid: u32) -> io::Result<Option<u32>> {
    let stat = rustix::fs::fstat(fd)?;
    // Root needs no bits.
    if uid == 0 || stat.st_uid != uid || stat.st_mode & 0o700 == 0o700 {
        return Ok(None);
    }
    set_mode(fd, stat.st_mode | 0o700)?;
    Ok(Some(stat.st_mode & 0o7777))
}

/// Sets the mode through a path-only descriptor.
pub(super) fn set_mode(fd: &OwnedFd, mode: u32) -> io::Result<()> {
    gate(FileCall::SetMeta)?;
    Ok(chmod(held(fd).as_str(), Mode::from_raw_mode(mode & 0o7777))?)
}

/// The `/proc` path of a descriptor, for calls that take no path-only descriptor. It resolves to the inode itself, even
/// if that is a symlink.
pub(super) fn held(fd: impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}
