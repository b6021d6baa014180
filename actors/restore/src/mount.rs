//! Presents checkpoints as the read-only file system of a mount. The kernel asks by inode number, and a
//! table of all inodes would grow with the number of files.
//!
//! So an inode number encodes its entry: the high bits name a tree, and the low bits a row of its catalogs. Each source
//! is a tree, and nested sources are one ([`crate::tree`]). The directories above the sources are made up, and need no
//! catalog. Any call into a tree seeks in the catalogs, and may wait for a target. A number must mean the same entry
//! for as long as the mount lasts.

mod inode;
pub(crate) mod numbered;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use inode::Inode;
use numbered::{NumberedBranch, ROOT};
use zoneward_base::message::{Text, messages};
use zoneward_sectors::beneath::split;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, Stamp, Xattrs};
use zoneward_zone::catalogs::seek::Seeker;
use zoneward_zone::content::{ContentReader, IndexedFile};
use zoneward_zone::state::frozen_zone::FrozenZone;
use zoneward_zone::util::log::chain;
use zoneward_zone::util::lru::Lru;

use crate::tree::{Branch, join, tree_of};

/// Bytes of open catalog parts: about 35, so two backups that share no layer have one for each of theirs.
const PARTS_LEN: usize = 96 << 20;
/// Bytes of parsed entries. Each read of a file needs its list of extents.
const INODES_LEN: usize = 32 << 20;
/// The low bits of an inode number, which have the entry's number in its tree.
const TREE_BITS: u32 = 40;
/// The inode number of the mount's root.
pub const ROOT_INO: u64 = 1;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum MountFault {
    #[error("no such file or directory")]
    Missing,
    #[error("it is not a directory")]
    NotDir,
    /// Stored bytes are damaged or unreachable. The text names the path.
    #[error("{0}")]
    Unreadable(Text),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MountAttributes {
    pub ino: u64,
    pub kind: EntryKind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub nlink: u32,
    pub size: u64,
    /// Bytes of content without holes.
    pub stored: u64,
    pub mtime: Stamp,
    pub ctime: Stamp,
    pub rdev: (u32, u32),
}

/// One name in a directory.
#[derive(Debug)]
pub struct MountEntry {
    pub name: Vec<u8>,
    pub node: MountAttributes,
    /// `false` if `node` is a guess, or could not be read. A lookup of the name then gives the truth or the error.
    pub sure: bool,
}

/// A checkpoint, and the name of its folder.
#[derive(Clone, Debug)]
pub struct MountedCheckpoint {
    pub checkpoint: CheckpointId,
    pub name: Vec<u8>,
    pub made: Stamp,
}

/// An entry of a synthetic directory, by its position in `MountView::made` or `MountView::trees`.
#[derive(Clone, Copy, Debug)]
enum Child {
    Made(usize),
    Tree(usize),
}

#[derive(Debug)]
enum MadeContent {
    Dir(BTreeMap<Vec<u8>, Child>),
    Link(Vec<u8>),
}

/// A directory or a link that no catalog holds.
#[derive(Debug)]
struct SyntheticEntry {
    content: MadeContent,
    when: Stamp,
}

/// Nested sources of one checkpoint. Their catalogs are opened at the first use.
struct Tree {
    /// The name of the checkpoint's folder.
    checkpoint: Vec<u8>,
    branch: Branch,
    numbered: OnceLock<Box<NumberedBranch>>,
}

/// Gets warnings for the person who runs the mount. Programs that use it see only error numbers.
pub type WarningSink = Box<dyn Fn(&Text) + Send + Sync>;

/// Checkpoints as a tree.
pub struct MountView {
    still: Arc<FrozenZone>,
    made: Vec<SyntheticEntry>,
    root: Child,
    trees: Vec<Tree>,
    seeker: Seeker,
    inodes: Lru<u64, Inode>,
    tell: Arc<WarningSink>,
    content: ContentReader,
    owner: (u32, u32),
}

impl std::fmt::Debug for MountView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MountView({} trees)", self.trees.len())
    }
}

impl MountView {
    /// Shows these checkpoints, oldest first, each in its folder. With `alone`, the only one is the mount's root.
    /// Synthetic directories belong to `owner`.
    pub fn new(
        still: FrozenZone,
        shown: &[MountedCheckpoint],
        alone: bool,
        owner: (u32, u32),
        tell: WarningSink,
    ) -> Self {
        let still = Arc::new(still);
        let content = ContentReader::new(still.clone());
        let mut view = Self {
            seeker: still.seeker(PARTS_LEN),
            still,
            made: Vec::new(),
            root: Child::Made(0),
            trees: Vec::new(),
            inodes: Lru::new(INODES_LEN),
            tell: Arc::new(tell),
            content,
            owner,
        };
        let when = shown.last().map(|s| s.made).unwrap_or_default();
        view.made.push(SyntheticEntry { content: MadeContent::Dir(BTreeMap::new()), when });
        if alone {
            for checkpoint in shown {
                view.root = view.add_checkpoint(checkpoint, Some(0));
            }
            return view;
        }
        let mut folders = BTreeMap::new();
        for checkpoint in shown {
            folders.insert(checkpoint.name.clone(), view.add_checkpoint(checkpoint, None));
        }
        if let Some(newest) = shown.last() {
            let latest = view.make(MadeContent::Link(newest.name.clone()), newest.made);
            folders.insert(b"latest".to_vec(), Child::Made(latest));
        }
        if let Some(SyntheticEntry { content: MadeContent::Dir(all), .. }) = view.made.first_mut() {
            *all = folders;
        }
        view
    }

    fn make(&mut self, content: MadeContent, when: Stamp) -> usize {
        self.made.push(SyntheticEntry { content, when });
        self.made.len() - 1
    }

    /// Adds a checkpoint's trees, and the directories above them.
    fn add_checkpoint(&mut self, shown: &MountedCheckpoint, folder: Option<usize>) -> Child {
        let branches = tree_of(self.still.state(), self.still.node, shown.checkpoint);
        let folder = match folder {
            Some(folder) => folder,
            None if branches.iter().any(|b| b.top.is_empty()) => 0,
            None => self.make(MadeContent::Dir(BTreeMap::new()), shown.made),
        };
        for branch in branches {
            let top = branch.top.clone();
            let tree = self.trees.len();
            self.trees.push(Tree { checkpoint: shown.name.clone(), branch, numbered: OnceLock::new() });
            // A source that is the whole file system is the folder itself, and there is no other beside it.
            let Some(last) = top.rsplit(|b| *b == b'/').next().filter(|n| !n.is_empty()) else {
                return Child::Tree(tree);
            };
            let above = top.get(..top.len() - last.len()).unwrap_or_default();
            let mut here = folder;
            for name in above.split(|b| *b == b'/').filter(|n| !n.is_empty()) {
                here = self.dir_in(here, name, shown.made);
            }
            if let Some(SyntheticEntry { content: MadeContent::Dir(all), .. }) = self.made.get_mut(here) {
                all.insert(last.to_vec(), Child::Tree(tree));
            }
        }
        Child::Made(folder)
    }

    /// The directory of this name in a directory, made if it is not there.
    fn dir_in(&mut self, parent: usize, name: &[u8], when: Stamp) -> usize {
        if let Some(SyntheticEntry { content: MadeContent::Dir(all), .. }) = self.made.get(parent)
            && let Some(Child::Made(known)) = all.get(name)
        {
            return *known;
        }
        let new = self.make(MadeContent::Dir(BTreeMap::new()), when);
        if let Some(SyntheticEntry { content: MadeContent::Dir(all), .. }) = self.made.get_mut(parent) {
            all.insert(name.to_vec(), Child::Made(new));
        }
        new
    }

    /// The tree of an inode number, and the number of the entry in it.
    fn split(&self, ino: u64) -> InodeLocation {
        match ((ino >> TREE_BITS).checked_sub(1), self.root) {
            (None, Child::Tree(root)) if ino == ROOT_INO => InodeLocation::In(root, ROOT),
            (None, _) => InodeLocation::Made(ino.saturating_sub(1) as usize),
            (Some(tree), _) => InodeLocation::In(tree as usize, ino & ((1 << TREE_BITS) - 1)),
        }
    }

    fn ino(&self, tree: usize, at: u64) -> u64 {
        match self.root {
            Child::Tree(root) if root == tree && at == ROOT => ROOT_INO,
            _ => ((tree as u64 + 1) << TREE_BITS) | at,
        }
    }

    fn tree(&self, number: usize) -> Result<&NumberedBranch, MountFault> {
        let tree = self.trees.get(number).ok_or(MountFault::Missing)?;
        if let Some(numbered) = tree.numbered.get() {
            return Ok(numbered);
        }
        let top = &tree.branch.top;
        let open = tree.branch.open(&self.seeker, self.still.state()).map_err(|e| self.unreadable(number, top, &e))?;
        let name = self.path(number, top);
        let tell = self.tell.clone();
        let skipped = move |skipped| {
            tell(&t!("{name}: {skipped} entries are not shown, because their parent is not a directory"))
        };
        Ok(tree
            .numbered
            .get_or_init(|| Box::new(NumberedBranch::new(open, top.clone(), self.owner, Box::new(skipped)))))
    }

    fn inode(&self, tree: usize, number: u64) -> Result<Arc<Inode>, MountFault> {
        let ino = self.ino(tree, number);
        if let Some(inode) = self.inodes.get(ino) {
            return Ok(inode);
        }
        let inode = self.tree(tree)?.entry(number).and_then(|entry| Ok(Inode::new(entry)?));
        let inode = inode.map_err(|e| self.unreadable(tree, &self.trees[tree].branch.top, &e))?;
        self.require_holder(tree, &inode.entry.path, &inode.entry)?;
        let weight = inode.weight();
        Ok(self.inodes.insert(ino, inode, weight))
    }

    fn dir(&self, tree: usize, number: u64) -> Result<Arc<Inode>, MountFault> {
        let inode = self.inode(tree, number)?;
        if inode.entry.meta.kind == EntryKind::Dir { Ok(inode) } else { Err(MountFault::NotDir) }
    }

    /// Fails for a hard link whose file the catalog lacks. Any other link has been replaced by its file already.
    fn require_holder(&self, tree: usize, place: &[u8], entry: &Entry) -> Result<(), MountFault> {
        if entry.meta.kind != EntryKind::HardLink {
            return Ok(());
        }
        Err(self.unreadable(
            tree,
            place,
            &std::io::Error::other(t!("the file that this hard link refers to is not in the catalog")),
        ))
    }

    pub fn home(&self) -> &std::path::Path {
        self.still.home().dir()
    }

    /// Whether looking up `name` in this inode, or listing it, needs no catalog and so never waits.
    pub fn is_quick(&self, ino: u64, name: Option<&[u8]>) -> bool {
        let InodeLocation::Made(i) = self.split(ino) else { return false };
        let Ok(children) = self.made_dir(i) else { return true };
        match name {
            Some(name) => !matches!(children.get(name), Some(Child::Tree(_))),
            None => children.values().all(|child| matches!(child, Child::Made(_))),
        }
    }

    /// A path as the user types it below the mount's root.
    fn path(&self, tree: usize, place: &[u8]) -> String {
        show_path(&join(&self.trees[tree].checkpoint, place))
    }

    fn unreadable(&self, tree: usize, place: &[u8], e: &dyn std::error::Error) -> MountFault {
        MountFault::Unreadable(t!("{}: {}", self.path(tree, place), chain(e)))
    }

    fn made_node(&self, i: usize) -> Result<MountAttributes, MountFault> {
        let made = self.made.get(i).ok_or(MountFault::Missing)?;
        let (kind, mode, nlink, size) = match &made.content {
            MadeContent::Dir(all) => (EntryKind::Dir, 0o555, all.len() as u32 + 2, 0),
            MadeContent::Link(to) => (EntryKind::Symlink, 0o777, 1, to.len() as u64),
        };
        Ok(MountAttributes {
            ino: i as u64 + 1,
            kind,
            mode,
            uid: self.owner.0,
            gid: self.owner.1,
            nlink,
            size,
            stored: 0,
            mtime: made.when,
            ctime: made.when,
            rdev: (0, 0),
        })
    }

    fn node_of(&self, tree: usize, at: u64, entry: &Entry) -> MountAttributes {
        let m = &entry.meta;
        MountAttributes {
            ino: self.ino(tree, at),
            kind: m.kind,
            mode: m.mode,
            uid: m.uid,
            gid: m.gid,
            // A directory has 1, which tells `find` that its subdirectories are not counted.
            nlink: m.nlink,
            size: if m.kind == EntryKind::Symlink { entry.link.len() as u64 } else { m.size },
            stored: entry.extents.sums().data_len,
            mtime: m.mtime,
            ctime: m.ctime,
            rdev: m.rdev,
        }
    }

    pub fn node(&self, ino: u64) -> Result<MountAttributes, MountFault> {
        match self.split(ino) {
            InodeLocation::Made(i) => self.made_node(i),
            InodeLocation::In(tree, at) => Ok(self.node_of(tree, at, &self.inode(tree, at)?.entry)),
        }
    }

    fn of_ref(&self, r: Child) -> Result<MountAttributes, MountFault> {
        match r {
            Child::Made(i) => self.made_node(i),
            Child::Tree(tree) => self.node(self.ino(tree, ROOT)),
        }
    }

    fn made_dir(&self, i: usize) -> Result<&BTreeMap<Vec<u8>, Child>, MountFault> {
        match self.made.get(i).map(|m| &m.content) {
            Some(MadeContent::Dir(all)) => Ok(all),
            _ => Err(MountFault::NotDir),
        }
    }

    pub fn lookup(&self, parent: u64, name: &[u8]) -> Result<MountAttributes, MountFault> {
        match self.split(parent) {
            InodeLocation::Made(i) => self.of_ref(*self.made_dir(i)?.get(name).ok_or(MountFault::Missing)?),
            InodeLocation::In(tree, at) => {
                let place = join(&self.dir(tree, at)?.entry.path, name);
                let found = self.tree(tree)?.find(place.clone()).map_err(|e| self.unreadable(tree, &place, &e))?;
                let named = found.ok_or(MountFault::Missing)?;
                self.require_holder(tree, &place, &named.entry)?;
                Ok(self.node_of(tree, named.number, &named.entry))
            }
        }
    }

    /// Lists a directory until `take` returns false. That gets a position with each name, and positions have no order.
    /// `from` is 0, or one more than the position of the last name that was taken.
    pub fn list(&self, ino: u64, from: u64, take: &mut dyn FnMut(u64, &MountEntry) -> bool) -> Result<(), MountFault> {
        match self.split(ino) {
            InodeLocation::Made(i) => {
                for (n, (name, r)) in self.made_dir(i)?.iter().enumerate().skip(from as usize) {
                    if !take(n as u64, &self.made_name(name, *r)?) {
                        break;
                    }
                }
            }
            InodeLocation::In(tree, at) => {
                let dir = &self.dir(tree, at)?.entry.path;
                let numbered = self.tree(tree)?;
                let failed = |e| self.unreadable(tree, dir, &e);
                let mut after = from.checked_sub(1).map(|last| numbered.place(last)).transpose().map_err(failed)?;
                // A program may seek to a position that it was never given.
                if let Some(place) = &after
                    && split(place).0 != &dir[..]
                {
                    return Ok(());
                }
                while let Some(named) = numbered.next_in(dir, after).map_err(failed)? {
                    let node = self.node_of(tree, named.number, &named.entry);
                    let name = MountEntry {
                        name: split(&named.place).1.to_vec(),
                        node,
                        sure: node.kind != EntryKind::HardLink,
                    };
                    if !take(named.position, &name) {
                        break;
                    }
                    after = Some(named.place);
                }
            }
        }
        Ok(())
    }

    fn made_name(&self, name: &[u8], r: Child) -> Result<MountEntry, MountFault> {
        let name = name.to_vec();
        let Child::Tree(tree) = r else { return Ok(MountEntry { name, node: self.of_ref(r)?, sure: true }) };
        // The source `/` is surely a directory, so listing the checkpoints reads no catalog.
        if !self.trees[tree].branch.top.is_empty()
            && let Ok(node) = self.of_ref(r)
        {
            return Ok(MountEntry { name, node, sure: true });
        }
        // An unreadable source is most likely a directory too. Entering it gives the error.
        Ok(MountEntry { name, node: MountAttributes { ino: self.ino(tree, ROOT), ..self.made_node(0)? }, sure: false })
    }

    pub fn link(&self, ino: u64) -> Result<Vec<u8>, MountFault> {
        match self.split(ino) {
            InodeLocation::Made(i) => match self.made.get(i).map(|m| &m.content) {
                Some(MadeContent::Link(to)) => Ok(to.clone()),
                _ => Err(MountFault::Missing),
            },
            InodeLocation::In(tree, at) => Ok(self.inode(tree, at)?.entry.link.clone()),
        }
    }

    pub fn xattrs(&self, ino: u64) -> Result<Xattrs, MountFault> {
        match self.split(ino) {
            InodeLocation::Made(_) => Ok(Xattrs::new()),
            InodeLocation::In(tree, at) => Ok(self.inode(tree, at)?.entry.xattrs.clone()),
        }
    }

    /// Bytes of a file, checked: fewer than asked for only at its end.
    pub fn read(&self, ino: u64, offset: u64, len: u64) -> Result<Bytes, MountFault> {
        let InodeLocation::In(tree, at) = self.split(ino) else { return Err(MountFault::Missing) };
        let file = self.inode(tree, at)?;
        self.content.read(ino, &*file, offset, len).map_err(|e| self.unreadable(tree, &file.entry.path, &e))
    }

    /// Where the next data or the next hole begins, from `offset` on; `None` behind the end.
    pub fn seek(&self, ino: u64, offset: u64, data: bool) -> Result<Option<u64>, MountFault> {
        let InodeLocation::In(tree, at) = self.split(ino) else { return Err(MountFault::Missing) };
        let file = self.inode(tree, at)?;
        let failed = |e| self.unreadable(tree, &file.entry.path, &e);
        if offset >= file.size() {
            return Ok(None);
        }
        for stretch in file.stretches(offset).map_err(failed)? {
            let stretch = stretch.map_err(failed)?;
            if matches!(stretch.extent, Extent::Data { .. }) == data {
                return Ok(Some(offset.max(stretch.start)));
            }
        }
        // The end of a file counts as a hole.
        if data { Ok(None) } else { Ok(Some(file.size())) }
    }
}

/// Where an inode number leads.
enum InodeLocation {
    Made(usize),
    In(usize, u64),
}
