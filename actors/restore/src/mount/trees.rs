//! The trees of a mount, and their indexes.

use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex};
use zoneward_sectors::entry::{Kind, Xattrs};
use zoneward_sectors::shown::show_path;
use zoneward_zone::frozen_zone::Still;
use zoneward_zone::log::chain;

use super::build::build;
use super::table::Table;
use super::{Node, Tell, Trouble};
use crate::tree::Branch;

/// Bytes that indexes may take on the disk of the home, all together. One is always kept.
const INDEXES_MAX: u64 = 1 << 30;
/// Sources of one checkpoint that lie in each other.
pub(super) struct Tree {
    pub checkpoint: Vec<u8>,
    branch: Branch,
    index: Mutex<Index>,
    changed: Condvar,
    /// Its root, from the first line of its catalog, for those who only pass by.
    root: OnceLock<(Node, Xattrs)>,
}

#[derive(Default)]
enum Index {
    #[default]
    None,
    Building,
    Ready(Arc<Table>),
}

impl Tree {
    /// Where the outermost lies.
    pub fn top(&self) -> &[u8] {
        &self.branch.top
    }

    /// True if its root is known without waiting.
    pub fn is_known(&self) -> bool {
        self.is_ready() || self.root.get().is_some()
    }

    pub fn is_ready(&self) -> bool {
        matches!(*self.index.lock(), Index::Ready(_))
    }
}

/// All trees of a mount.
pub(super) struct Trees {
    still: Arc<Still>,
    all: Vec<Tree>,
    /// Indexes that are ready, those used longest ago first, with their sizes.
    ready: Mutex<Vec<(usize, u64)>>,
    /// The owner of directories that are in no catalog.
    owner: (u32, u32),
    tell: Tell,
}

impl Trees {
    pub fn new(still: Arc<Still>, owner: (u32, u32), tell: Tell) -> Self {
        Self { still, all: Vec::new(), ready: Mutex::default(), owner, tell }
    }

    /// Adds a tree; answers its number.
    pub fn add(&mut self, checkpoint: &[u8], branch: Branch) -> usize {
        let checkpoint = checkpoint.to_vec();
        let (index, changed, root) = (Mutex::default(), Condvar::new(), OnceLock::new());
        self.all.push(Tree { checkpoint, branch, index, changed, root });
        self.all.len() - 1
    }

    pub fn get(&self, number: usize) -> Option<&Tree> {
        self.all.get(number)
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// The index of a tree, made if it is not there.
    pub fn table(&self, number: usize) -> Result<Arc<Table>, Trouble> {
        let tree = self.all.get(number).ok_or(Trouble::Missing)?;
        let mut index = tree.index.lock();
        loop {
            match &*index {
                Index::Ready(table) => {
                    let table = table.clone();
                    drop(index);
                    self.touch(number);
                    return Ok(table);
                }
                Index::Building => tree.changed.wait(&mut index),
                Index::None => {
                    *index = Index::Building;
                    drop(index);
                    let built = self.build(tree);
                    let mut index = tree.index.lock();
                    *index = match &built {
                        Ok(table) => Index::Ready(table.clone()),
                        Err(_) => Index::None,
                    };
                    drop(index);
                    tree.changed.notify_all();
                    let table = built?;
                    self.keep(number, table.len());
                    return Ok(table);
                }
            }
        }
    }

    fn build(&self, tree: &Tree) -> Result<Arc<Table>, Trouble> {
        let name = || format!("{}/{}", show_path(&tree.checkpoint), show_path(tree.top()));
        let failed = |e: &dyn std::error::Error| Trouble::Unreadable(format!("{}: {}", name(), chain(e)));
        let entries = tree.branch.entries(tree.top(), |layers| self.still.entries(layers)).map_err(|e| failed(&e))?;
        let entries = entries.map(|told| told.map(|t| t.entry));
        let (table, skipped) = build(self.still.home(), entries, self.owner).map_err(|e| failed(&e))?;
        if skipped > 0 {
            (self.tell)(&format!(
                "{}: {skipped} entries have a parent that is not a directory and are not shown",
                name()
            ));
        }
        Ok(Arc::new(table))
    }

    /// It was used just now.
    fn touch(&self, number: usize) {
        let mut ready = self.ready.lock();
        if ready.last().is_some_and(|(n, _)| *n == number) {
            return;
        }
        if let Some(i) = ready.iter().position(|(n, _)| *n == number) {
            let it = ready.remove(i);
            ready.push(it);
        }
    }

    /// A new index: those that were used longest ago make room. They are made again when somebody comes back.
    fn keep(&self, number: usize, len: u64) {
        let mut gone = Vec::new();
        {
            let mut ready = self.ready.lock();
            ready.push((number, len));
            while ready.len() > 1 && ready.iter().map(|(_, n)| n).sum::<u64>() > INDEXES_MAX {
                gone.push(ready.remove(0).0);
            }
        }
        for tree in gone.into_iter().filter_map(|n| self.all.get(n)) {
            let mut index = tree.index.lock();
            if matches!(*index, Index::Ready(_)) {
                *index = Index::None;
            }
        }
    }

    /// The root of a tree as the first line of its catalog tells it, without how many directories lie in it: for those who
    /// only pass by, so that no index is made.
    pub fn root(&self, number: usize, ino: u64) -> Result<&(Node, Xattrs), Trouble> {
        let tree = self.all.get(number).ok_or(Trouble::Missing)?;
        if let Some(known) = tree.root.get() {
            return Ok(known);
        }
        let failed = |why: String| {
            Trouble::Unreadable(format!("{}/{}: {why}", show_path(&tree.checkpoint), show_path(tree.top())))
        };
        let entries = tree.branch.entries(tree.top(), |layers| self.still.entries(layers));
        let first = entries.map_err(|e| failed(chain(&e)))?.next().transpose().map_err(|e| failed(chain(&e)))?;
        let first = first.map(|told| told.entry);
        let e =
            first.filter(|e| e.path.is_empty()).ok_or_else(|| failed("its catalog does not name its root".into()))?;
        let m = &e.meta;
        let node = Node {
            ino,
            kind: m.kind,
            mode: m.mode,
            uid: m.uid,
            gid: m.gid,
            nlink: m.nlink,
            size: if m.kind == Kind::Symlink { e.link.len() as u64 } else { m.size },
            stored: e.extents.sums().data_len,
            mtime: m.mtime,
            ctime: m.ctime,
            rdev: m.rdev,
        };
        Ok(tree.root.get_or_init(|| (node, e.xattrs)))
    }
}
