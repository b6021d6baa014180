//! Files that were fetched from another computer have no owner on this one, and SMB and rclone give no modes either.
//! Their catalogs say "only the daemon's user", so a share could not serve the restored files.
//!
//! So they inherit the owner and the permissions of the folder that they are restored into. They must
//! never be more open than that folder, and a folder that anybody could have made passes nothing on.

use std::ffi::{CStr, OsStr};
use std::fs::Metadata;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, Gid, Mode, OFlags, Uid, XattrFlags, fchmod, fchown, fsetxattr, fstat, mkdirat, open, openat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};
use zoneward_model::records::{Source, State};
use zoneward_model::sources::workloads::{Protocol, Workload};
use zoneward_sectors::fsx::file_owner::NewFileOwner;
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_below};
use zoneward_zone::home::real;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::paths::is_within;

const ACCESS_ACL: &CStr = c"system.posix_acl_access";
const DEFAULT_ACL: &CStr = c"system.posix_acl_default";
const SET_GID: u32 = 0o2000;
const STICKY: u32 = 0o1000;
const OTHERS_WRITE: u32 = 0o002;
/// The mode of a folder that a restore has made and not finished.
const UNFINISHED: u32 = 0o1700;

pub(crate) fn has_no_modes(source: &Source) -> bool {
    matches!(source.workload(), Some(Workload::Remote(Protocol::Smb | Protocol::Rclone)))
}

/// The owner and the permissions that a destination passes on.
#[derive(Clone, Debug)]
pub(crate) struct InheritedAccess {
    uid: u32,
    gid: u32,
    /// `None`: the entries keep their own modes.
    permissions: Option<Permissions>,
}

type Acls = Vec<(&'static CStr, Vec<u8>)>;

#[derive(Clone, Debug)]
struct Permissions {
    mode: u32,
    acl: Option<Vec<u8>>,
    /// The ACL is also the default for new entries.
    is_default: bool,
}

/// An ACL as Linux stores it: a version of four bytes, then a tag, the rights and an id for each entry.
mod acl {
    const OWNER: u8 = 1;
    const GROUP: u8 = 4;
    const MASK: u8 = 0x10;
    const OTHERS: u8 = 0x20;

    pub fn read(folder: &super::Path, name: &super::CStr) -> Option<Vec<u8>> {
        let mut acl = vec![0; 64 << 10];
        let len = rustix::fs::getxattr(folder, name, &mut acl[..]).ok()?;
        acl.get(..len).map(<[u8]>::to_vec)
    }

    pub fn mode(acl: &[u8]) -> u32 {
        let entries = || acl.get(4..).unwrap_or_default().as_chunks::<8>().0.iter();
        let rights = |tag| entries().find(|entry| entry[0] == tag).map(|entry| u32::from(entry[2] & 7));
        let group = rights(MASK).or(rights(GROUP));
        (rights(OWNER).unwrap_or(0) << 6) | (group.unwrap_or(0) << 3) | rights(OTHERS).unwrap_or(0)
    }

    pub fn without_execute(acl: &[u8]) -> Vec<u8> {
        let mut acl = acl.to_vec();
        for entry in acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0 {
            entry[2] &= 6;
        }
        acl
    }
}

impl Permissions {
    fn of(folder: &Path, meta: &Metadata) -> Self {
        match acl::read(folder, DEFAULT_ACL) {
            Some(acl) => Self { mode: acl::mode(&acl) | (meta.mode() & SET_GID), acl: Some(acl), is_default: true },
            None => Self { mode: meta.mode() & 0o2777, acl: acl::read(folder, ACCESS_ACL), is_default: false },
        }
    }

    /// Whether the folder was set up for several people.
    fn are_shared(&self) -> bool {
        self.mode & SET_GID != 0 || self.acl.is_some()
    }

    /// The ACLs of a folder, sorted by name.
    fn acls(&self) -> Acls {
        match &self.acl {
            Some(acl) if self.is_default => vec![(ACCESS_ACL, acl.clone()), (DEFAULT_ACL, acl.clone())],
            Some(acl) => vec![(ACCESS_ACL, acl.clone())],
            None => Vec::new(),
        }
    }

    /// The mode and the ACL of a file.
    fn of_file(&self, is_program: bool) -> (u32, Acls) {
        if is_program {
            (self.mode & 0o777, self.acl.iter().map(|acl| (ACCESS_ACL, acl.clone())).collect())
        } else {
            (self.mode & 0o666, self.acl.iter().map(|acl| (ACCESS_ACL, acl::without_execute(acl))).collect())
        }
    }
}

/// Whether a folder is sticky and world-writable.
fn is_like_tmp(folder: &Path) -> bool {
    let Ok(meta) = folder.metadata() else { return false };
    meta.mode() & STICKY != 0 && meta.mode() & OTHERS_WRITE != 0
}

/// Whether a folder is like `/tmp`, or is in a folder that another user has created in such a one.
fn is_anybodys(folder: &Path) -> bool {
    let trusted = [0, geteuid().as_raw(), NewFileOwner::behind_sudo().map_or(0, NewFileOwner::uid)];
    let has_trusted_owner = |path: &Path| path.metadata().is_ok_and(|meta| trusted.contains(&meta.uid()));
    if is_like_tmp(folder) {
        return true;
    }
    for path in folder.ancestors() {
        if let Some(parent) = path.parent()
            && is_like_tmp(parent)
            && !has_trusted_owner(path)
        {
            return true;
        }
    }
    false
}

impl InheritedAccess {
    /// For a restore of a source into `to`, which need not exist. `None`: its entries stay as they are stored.
    pub fn of(source: &Source, to: &Path) -> Option<Self> {
        if source.is_remote() { Self::of_folder(to, !has_no_modes(source)) } else { None }
    }

    fn of_folder(to: &Path, has_own_modes: bool) -> Option<Self> {
        let to = real(to);
        let (folder, meta) = to.ancestors().find_map(|path| Some((path, path.metadata().ok()?)))?;
        if is_anybodys(folder) {
            return None;
        }
        let mut permissions = Permissions::of(folder, &meta);
        let is_root = geteuid().is_root();
        let uid = if is_root { meta.uid() } else { geteuid().as_raw() };
        let mut gid = meta.gid();
        let is_member = getgroups().is_ok_and(|all| all.iter().any(|group| group.as_raw() == gid));
        let inherits_group = permissions.mode & SET_GID != 0;
        let gets_group = is_root || is_member || gid == getegid().as_raw() || inherits_group;
        if !gets_group {
            // The files get this user's group instead, which must have no more rights than everybody.
            gid = getegid().as_raw();
            let mode = (meta.mode() & 0o707) | ((meta.mode() & 7) << 3);
            permissions = Permissions { mode, acl: None, is_default: false };
        }
        permissions.mode |= 0o700;
        if !has_own_modes || permissions.are_shared() {
            Some(Self { uid, gid, permissions: Some(permissions) })
        } else if is_root && uid != 0 {
            Some(Self { uid, gid, permissions: None })
        } else {
            None
        }
    }

    fn apply(&self, entry: &mut Entry) {
        entry.meta.uid = self.uid;
        entry.meta.gid = self.gid;
        let Some(permissions) = &self.permissions else { return };
        let (mode, acls) = match entry.meta.kind {
            EntryKind::Symlink => return,
            EntryKind::Dir => (permissions.mode, permissions.acls()),
            _ => permissions.of_file(entry.meta.mode & 0o100 != 0),
        };
        entry.meta.mode = mode;
        entry.xattrs = acls.into_iter().map(|(name, acl)| (name.to_bytes().to_vec(), acl)).collect();
    }

    /// The mode and owner for a folder above the source.
    pub fn above(&self) -> ParentFolder {
        let mode = match &self.permissions {
            Some(permissions) => permissions.mode,
            None => 0o700,
        };
        ParentFolder { mode, uid: self.uid, gid: self.gid }
    }

    /// Makes the missing folders of `to`, so that an interrupted restore finds the same permissions again.
    pub fn make_folder(&self, to: &Path) -> io::Result<()> {
        if to.exists() {
            return Ok(());
        }
        let to = real(to);
        let Some(there) = to.ancestors().find(|path| path.exists()) else { return Ok(()) };
        let mut around = open(there, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        for name in to.strip_prefix(there).map_err(io::Error::other)? {
            let is_made = match mkdirat(&around, name, Mode::RWXU) {
                Ok(()) => true,
                Err(Errno::EXIST) => false,
                Err(e) => return Err(e.into()),
            };
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            around = openat(&around, name, flags, Mode::empty())?;
            if is_made {
                // Some disks have no owners or modes. The restore reports that for its files.
                dropped("set the owner of a new folder", self.give(&around));
            }
        }
        Ok(())
    }

    fn give(&self, folder: &OwnedFd) -> io::Result<()> {
        // The owner of the folder around it could have put another one in its place.
        let is_own = fstat(folder)?.st_uid == geteuid().as_raw();
        let is_own_and_empty = is_own && Dir::read_from(folder)?.nth(2).is_none();
        if !is_own_and_empty {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        fchown(folder, Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)))?;
        for (name, acl) in self.permissions.iter().flat_map(Permissions::acls) {
            fsetxattr(folder, name, &acl, XattrFlags::empty())?;
        }
        Ok(fchmod(folder, Mode::from_raw_mode(self.above().mode))?)
    }
}

/// Gives the entries of one source their permissions, in path order.
///
/// A folder that exists in the destination may be private, and hold other files. So it keeps its own permissions, and
/// passes those on.
pub(crate) struct AccessInheritance {
    access: InheritedAccess,
    /// The folder that the entries' paths begin in.
    place: PathBuf,
    /// The existing folders around the last entry, the outermost first.
    existing: Vec<(Vec<u8>, InheritedAccess)>,
}

impl AccessInheritance {
    pub fn new(access: InheritedAccess, place: PathBuf) -> Self {
        Self { access, place, existing: Vec::new() }
    }

    pub fn apply(&mut self, entry: &mut Entry) {
        while let Some((folder, _)) = self.existing.last()
            && !is_below(&entry.path, folder)
        {
            self.existing.pop();
        }
        match self.existing.last() {
            Some((_, of_folder)) => of_folder.apply(entry),
            None => self.access.apply(entry),
        }
        if entry.meta.kind != EntryKind::Dir || self.access.permissions.is_none() {
            return;
        }
        let folder = self.place.join(OsStr::from_bytes(&entry.path));
        let Ok(meta) = folder.symlink_metadata() else { return };
        if !meta.is_dir() || meta.mode() & 0o1777 == UNFINISHED {
            return;
        }
        entry.meta.mode = meta.mode() & 0o7777;
        entry.meta.uid = meta.uid();
        entry.meta.gid = meta.gid();
        let own_acl = |name: &CStr| Some((name.to_bytes().to_vec(), acl::read(&folder, name)?));
        entry.xattrs = [ACCESS_ACL, DEFAULT_ACL].into_iter().filter_map(own_acl).collect();
        if let Some(access) = InheritedAccess::of_folder(&folder, false) {
            self.existing.push((entry.path.clone(), access));
        }
    }
}

/// Makes a restore's new folder with the permissions of the one around it, if all names are in one fetched source.
pub fn make_destination(state: &State, names: &[Vec<u8>], to: &Path) -> io::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let holds_all = |source: &&Source| names.iter().all(|name| is_within(name, &source.path));
    match state.sources_ever().filter(holds_all).find_map(|source| InheritedAccess::of(source, to)) {
        Some(access) => access.make_folder(to),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown};

    use zoneward_sectors::tree::entry::Stamp;

    use super::*;
    use crate::tree::dates::made_up_folder;

    fn folder(mode: u32) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(mode)).unwrap();
        dir
    }

    /// The modes of a folder, a file and a program.
    fn modes(access: &InheritedAccess) -> [u32; 3] {
        [(EntryKind::Dir, 0o700), (EntryKind::File, 0o600), (EntryKind::File, 0o700)].map(|(kind, mode)| {
            let mut entry = made_up_folder(Vec::new(), (501, 20), Stamp::default());
            entry.meta.kind = kind;
            entry.meta.mode = mode;
            access.apply(&mut entry);
            entry.meta.mode
        })
    }

    #[test]
    fn files_are_as_open_as_their_destination_and_a_second_run_finds_the_same() {
        for (mode, wanted) in [(0o700, [0o700, 0o600, 0o700]), (0o2770, [0o2770, 0o660, 0o770])] {
            let dir = folder(mode);
            let to = dir.path().join("new/deeper");
            let access = InheritedAccess::of_folder(&to, false).unwrap();
            assert_eq!(modes(&access), wanted);
            access.make_folder(&to).unwrap();
            assert!(to.is_dir());
            assert_eq!(modes(&InheritedAccess::of_folder(&to, false).unwrap()), wanted);
        }
    }

    #[test]
    fn a_folder_that_is_there_keeps_its_permissions_and_passes_them_on() {
        let dir = folder(0o755);
        for (name, mode) in [("cut", UNFINISHED), ("private", 0o700)] {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        let mut inheritance =
            AccessInheritance::new(InheritedAccess::of_folder(dir.path(), false).unwrap(), dir.path().to_owned());
        for (path, kind, mode) in [
            ("", EntryKind::Dir, 0o755),
            ("cut", EntryKind::Dir, 0o755),
            ("private", EntryKind::Dir, 0o700),
            ("private/new", EntryKind::Dir, 0o700),
            ("private/new/key", EntryKind::File, 0o600),
            ("public", EntryKind::File, 0o644),
        ] {
            let mut entry = made_up_folder(path.into(), (501, 20), Stamp::default());
            entry.meta.kind = kind;
            entry.meta.mode = 0o600;
            inheritance.apply(&mut entry);
            assert_eq!(entry.meta.mode, mode, "{path}");
        }
    }

    #[test]
    fn real_modes_give_way_only_in_a_shared_folder() {
        assert!(InheritedAccess::of_folder(folder(0o755).path(), true).is_none());
        assert_eq!(modes(&InheritedAccess::of_folder(folder(0o2750).path(), true).unwrap()), [0o2750, 0o640, 0o750]);
    }

    #[test]
    fn a_folder_that_anybody_could_have_made_passes_nothing_on() {
        let tmp = folder(0o1777);
        assert!(InheritedAccess::of_folder(&tmp.path().join("new"), false).is_none());
        let inner = tmp.path().join("made/inner");
        fs::create_dir_all(&inner).unwrap();
        assert!(InheritedAccess::of_folder(&inner, false).is_some());
        // Only root can play the stranger.
        if chown(tmp.path().join("made"), Some(54321), None).is_ok() {
            assert!(InheritedAccess::of_folder(&inner, false).is_none());
        }
    }
}
