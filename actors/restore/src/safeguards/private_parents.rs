//! Files are often readable by all, and private only because a parent folder such as a home directory is closed. A
//! restore into another folder leaves that parent behind.
//!
//! So the topmost restored entries lose the permissions of those whom the parent kept out, unless the destination keeps
//! them out too. All entries below keep their stored modes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zoneward_sectors::beneath::split;
use zoneward_sectors::restore::WantedEntry;
use zoneward_sectors::tree::accounts::has_access_list;
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::{EntryKind, is_below};
use zoneward_zone::catalogs::{Catalogs, above_of};
use zoneward_zone::errors::ZoneError;

use crate::tree::{Branch, ancestors, below};

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const ENTER: u32 = 0o111;
const SET_GID: u32 = 0o2000;

/// The users who can enter a folder, besides its owner. The narrowest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    Nobody,
    Group(u32),
    Everybody,
}

impl Audience {
    fn of(mode: u32, gid: u32) -> Self {
        if mode & OTHERS & ENTER != 0 {
            Self::Everybody
        } else if mode & GROUP & ENTER != 0 {
            Self::Group(gid)
        } else {
            Self::Nobody
        }
    }

    /// Those who can pass both folders. Of two different groups, no member is known to be in both.
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Everybody, narrower) | (narrower, Self::Everybody) => narrower,
            _ if self == other => self,
            _ => Self::Nobody,
        }
    }

    pub fn behind(folders: &[ParentFolder]) -> Self {
        folders.iter().fold(Self::Everybody, |all, folder| all.and(Self::of(folder.mode, folder.gid)))
    }

    /// The part of this stored limit that an existing folder and its parents do not enforce. A missing folder will be
    /// created private.
    pub fn unenforced_in(self, folder: &Path) -> Self {
        let Ok(folder) = folder.canonicalize() else { return Self::Everybody };
        for meta in folder.ancestors().filter_map(|folder| folder.metadata().ok()) {
            let present = Self::of(meta.mode(), meta.gid());
            if present == Self::Nobody || present == self {
                return Self::Everybody;
            }
        }
        self
    }
}

/// The stored folders above the top of a branch: those in its sources, and those above them.
pub(crate) fn stored_parents(catalogs: Catalogs<'_>, branch: &Branch) -> Result<Vec<ParentFolder>, ZoneError> {
    let top = branch.in_tree(b"");
    let mut all = Vec::new();
    for (held, at) in branch.sources().zip(branch.tops()) {
        if at != top && !is_below(&top, &at) {
            continue;
        }
        all.extend(above_of(catalogs.state, catalogs.opener, &held.layers)?);
        let catalog = catalogs.seek(&held.layers)?;
        for path in ancestors(below(&top, &at)) {
            let Some(folder) = catalog.get(path)? else { continue };
            // With an ACL, the group bits do not tell what the group may do.
            let mode = if has_access_list(&folder) { folder.meta.mode & !GROUP } else { folder.meta.mode };
            all.push(ParentFolder { mode, uid: folder.meta.uid, gid: folder.meta.gid });
        }
    }
    Ok(all)
}

/// Takes permissions from the entries of a branch, which must pass in path order.
pub(crate) struct ClosedParents {
    /// The destination of the branch's top.
    top: PathBuf,
    /// The limit for the top itself.
    outer: Audience,
    /// The folders around the current entry that keep their present modes, each with the limit for its entries.
    kept: Vec<(Vec<u8>, Audience)>,
    /// The number of entries that lost a permission.
    pub restricted: u64,
    /// The top may get the group that its stored parent lets in, so that a program of that group can still use it.
    pub may_regroup: bool,
}

impl ClosedParents {
    pub fn new(top: PathBuf, outer: Audience) -> Self {
        Self { top, outer, kept: Vec::new(), restricted: 0, may_regroup: false }
    }

    pub fn pass(&mut self, wish: &mut WantedEntry) {
        let entry = &mut wish.entry;
        self.kept.retain(|(folder, _)| is_below(&entry.path, folder));
        // Another name of the same file may be directly in a kept folder, so a hard link counts at any depth.
        let has_other_names = entry.meta.kind != EntryKind::Dir && entry.meta.nlink > 1;
        let limit = match self.kept.last() {
            Some((folder, limit)) if has_other_names || split(&entry.path).0 == folder => *limit,
            None if entry.path.is_empty() => self.outer,
            _ => Audience::Everybody,
        };
        if wish.above {
            let folder = self.top.join(OsStr::from_bytes(&entry.path));
            if folder.is_dir() {
                let mode = if has_access_list(entry) { entry.meta.mode & !GROUP } else { entry.meta.mode };
                let limit = limit.and(Audience::of(mode, entry.meta.gid));
                return self.kept.push((entry.path.clone(), limit.unenforced_in(&folder)));
            }
        }
        if let Audience::Group(gid) = limit
            && self.may_regroup
            && gid != entry.meta.gid
            && entry.meta.mode & OTHERS != 0
            && entry.meta.mode & SET_GID == 0
            && !has_access_list(entry)
        {
            // That group's members had the permissions of others.
            entry.meta.mode &= !GROUP | ((entry.meta.mode & OTHERS) << 3);
            entry.meta.gid = gid;
        }
        let denied = match limit {
            Audience::Everybody => 0,
            // The group bits of an ACL limit all its named users and groups.
            Audience::Group(gid) if gid == entry.meta.gid && !has_access_list(entry) => OTHERS,
            Audience::Group(_) | Audience::Nobody => GROUP | OTHERS,
        };
        if entry.meta.mode & denied != 0 && entry.meta.kind != EntryKind::Symlink {
            entry.meta.mode &= !denied;
            self.restricted += 1;
        }
    }
}
