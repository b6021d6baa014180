//! The content of a disk that keeps only what POSIX promises: bytes once their file is synced, and names once their
//! folder is. A real file system forgives more, and so hides missing syncs.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, SystemTime};

use fuser::FileType;

use zoneward_support::dice::Dice;

pub const ROOT: u64 = 1;
/// A write tears at these borders.
const PAGE: usize = 4096;

/// The days by which the times of new files are ahead. In a house they follow its clocks, or each would look years old.
pub static DAYS_AHEAD: AtomicU64 = AtomicU64::new(0);

pub fn now() -> SystemTime {
    SystemTime::now() + Duration::from_secs(DAYS_AHEAD.load(SeqCst) * 86_400)
}

/// Copies share their pages. A missing page reads as zeros.
#[derive(Clone, Default, PartialEq)]
pub struct Content {
    pub len: usize,
    pages: BTreeMap<usize, Arc<[u8; PAGE]>>,
}

impl Content {
    /// The bytes that it takes on the disk, as `du` counts them.
    pub fn used(&self) -> usize {
        self.pages.len() * PAGE
    }

    pub fn read(&self, mut at: usize, len: usize) -> Vec<u8> {
        let (end, mut bytes) = (self.len.min(at + len), Vec::new());
        while at < end {
            let page = self.pages.get(&(at / PAGE)).map_or(&[0; PAGE], |page| page);
            let n = (PAGE - at % PAGE).min(end - at);
            bytes.extend_from_slice(&page[at % PAGE..][..n]);
            at += n;
        }
        bytes
    }

    pub fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let n = (PAGE - at % PAGE).min(bytes.len());
            let page = self.pages.entry(at / PAGE).or_insert_with(|| Arc::new([0; PAGE]));
            Arc::make_mut(page)[at % PAGE..][..n].copy_from_slice(&bytes[..n]);
            (at, bytes) = (at + n, &bytes[n..]);
        }
        self.len = self.len.max(at);
    }

    pub fn resize(&mut self, len: usize) {
        self.pages.split_off(&len.div_ceil(PAGE));
        if let Some(last) = self.pages.get_mut(&(len / PAGE)) {
            Arc::make_mut(last)[len % PAGE..].fill(0);
        }
        self.len = len;
    }
}

#[derive(Clone)]
pub struct Inode {
    pub kind: FileType,
    pub mode: u16,
    pub modified: SystemTime,
    pub content: Content,
    pub names: BTreeMap<OsString, u64>,
    synced: Content,
    synced_names: BTreeMap<OsString, u64>,
}

/// A folder, a name in it, and the inode that it stands for from now on.
pub type Naming = (u64, OsString, Option<u64>);

#[derive(Clone)]
pub struct Image {
    pub inodes: BTreeMap<u64, Inode>,
    /// Changes of names that are not synced, the oldest first. Each lasts as a whole or not at all.
    pending: Vec<Vec<Naming>>,
    has_journal: bool,
}

impl Default for Image {
    fn default() -> Self {
        let mut image = Self { inodes: BTreeMap::new(), pending: Vec::new(), has_journal: false };
        image.add(FileType::Directory, 0o755);
        image
    }
}

fn set(names: &mut BTreeMap<OsString, u64>, name: OsString, to: Option<u64>) {
    match to {
        Some(inode) => names.insert(name, inode),
        None => names.remove(&name),
    };
}

impl Image {
    /// A folder's sync also keeps that folder's own name, as on ext4, XFS and btrfs. Garage counts on that for its blocks.
    pub fn with_journal() -> Self {
        Self { has_journal: true, ..Self::default() }
    }

    /// Makes an inode that has no name yet.
    pub fn add(&mut self, kind: FileType, mode: u16) -> u64 {
        let number = self.inodes.last_key_value().map_or(ROOT, |(last, _)| last + 1);
        let (content, names, synced, synced_names) = Default::default();
        self.inodes.insert(number, Inode { kind, mode, modified: now(), content, names, synced, synced_names });
        number
    }

    pub fn name(&mut self, change: Vec<Naming>) {
        for (folder, name, to) in change.clone() {
            if let Some(folder) = self.inodes.get_mut(&folder) {
                set(&mut folder.names, name, to);
                folder.modified = now();
            }
        }
        self.pending.push(change);
    }

    fn keep(&mut self, changes: impl Iterator<Item = Vec<Naming>>) {
        for (folder, name, to) in changes.flatten() {
            self.inodes.entry(folder).and_modify(|folder| set(&mut folder.synced_names, name, to));
        }
    }

    pub fn sync(&mut self, number: u64) {
        let Some(inode) = self.inodes.get_mut(&number) else { return };
        inode.synced = inode.content.clone();
        if inode.kind != FileType::Directory {
            return;
        }
        // A rename into this folder takes the earlier changes of its old name along.
        let (mut touched, mut kept) = (BTreeSet::new(), Vec::new());
        for i in (0..self.pending.len()).rev() {
            let names: Vec<_> = self.pending[i].iter().map(|(folder, name, _)| (*folder, name.clone())).collect();
            if names.iter().any(|name| name.0 == number || touched.contains(name)) {
                touched.extend(names);
                kept.push(self.pending.remove(i));
            }
        }
        self.keep(kept.into_iter().rev());
        if self.has_journal
            && let Some(&(parent, ..)) = self.pending.iter().flatten().rfind(|naming| naming.2 == Some(number))
        {
            self.sync(parent);
        }
    }

    pub fn sync_all(&mut self) {
        self.pending.clear();
        for inode in self.inodes.values_mut() {
            (inode.synced, inode.synced_names) = (inode.content.clone(), inode.names.clone());
        }
    }

    /// Loses what is not synced. With dice, some pages and the older names survive. Returns how many files lost bytes,
    /// and how many changes of names were lost.
    pub fn cut(&mut self, mut dice: Option<&mut Dice>) -> (usize, usize) {
        let mut pending = std::mem::take(&mut self.pending);
        let names = pending.split_off(dice.as_mut().map_or(0, |dice| dice.below(pending.len()))).len();
        let named: BTreeSet<u64> = self.walk().into_iter().map(|entry| entry.inode).collect();
        self.keep(pending.into_iter());
        let mut files = 0;
        for (number, inode) in &mut self.inodes {
            if let Some(dice) = dice.as_mut() {
                let len = if dice.one_in(2) { inode.content.len } else { inode.synced.len };
                inode.synced.pages.extend(inode.content.pages.clone().into_iter().filter(|_| dice.one_in(2)));
                inode.synced.resize(len);
            }
            files += usize::from(named.contains(number) && inode.content != inode.synced);
            (inode.content, inode.names) = (inode.synced.clone(), inode.synced_names.clone());
        }
        let named: BTreeSet<u64> = self.walk().into_iter().map(|entry| entry.inode).collect();
        self.inodes.retain(|number, _| *number == ROOT || named.contains(number));
        (files, names)
    }

    /// All that has a name.
    pub fn walk(&self) -> Vec<Entry> {
        let (mut all, mut open) = (Vec::new(), vec![(PathBuf::new(), ROOT)]);
        while let Some((path, folder)) = open.pop() {
            for (name, &inode) in self.inodes.get(&folder).into_iter().flat_map(|folder| &folder.names) {
                all.push(Entry { path: path.join(name), name: name.clone(), folder, inode });
                open.push((path.join(name), inode));
            }
        }
        all
    }
}

#[derive(Clone)]
pub struct Entry {
    pub path: PathBuf,
    pub name: OsString,
    pub folder: u64,
    pub inode: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make(image: &mut Image, name: &str, kind: FileType, bytes: &[u8]) -> u64 {
        let inode = image.add(kind, 0o700);
        image.name(vec![(ROOT, name.into(), Some(inode))]);
        image.inodes.get_mut(&inode).unwrap().content.write(0, bytes);
        inode
    }

    fn after_cut(image: &Image, synced: &[u64]) -> Vec<String> {
        let mut image = image.clone();
        synced.iter().for_each(|inode| image.sync(*inode));
        image.cut(None);
        image.walk().iter().map(|e| format!("{} {}", e.path.display(), image.inodes[&e.inode].content.len)).collect()
    }

    #[test]
    fn bytes_and_names_each_need_their_own_sync() {
        let mut image = Image::default();
        let file = make(&mut image, "a", FileType::RegularFile, b"abc");
        assert!(after_cut(&image, &[file]).is_empty());
        assert_eq!(after_cut(&image, &[ROOT]), ["a 0"]);
        assert_eq!(after_cut(&image, &[file, ROOT]), ["a 3"]);
    }

    #[test]
    fn a_rename_lasts_as_a_whole_and_its_old_name_never_returns() {
        let mut image = Image::default();
        let folder = make(&mut image, "d", FileType::Directory, b"");
        image.sync_all();
        let file = make(&mut image, "a", FileType::RegularFile, b"");
        image.name(vec![(ROOT, "a".into(), None), (folder, "b".into(), Some(file))]);
        assert_eq!(after_cut(&image, &[file]), ["d 0"]);
        assert_eq!(after_cut(&image, &[folder, ROOT]), ["d 0", "d/b 0"]);
    }

    #[test]
    fn only_a_journal_keeps_the_name_of_a_synced_folder() {
        for (mut image, kept) in [(Image::default(), 0), (Image::with_journal(), 1)] {
            let folder = make(&mut image, "d", FileType::Directory, b"");
            assert_eq!(after_cut(&image, &[folder]).len(), kept);
        }
    }

    #[test]
    fn a_torn_write_mixes_old_and_new_pages_and_spares_all_others() {
        let mut image = Image::default();
        let file = make(&mut image, "a", FileType::RegularFile, &[1; 40 * PAGE]);
        image.sync_all();
        image.inodes.get_mut(&file).unwrap().content.write(100, &[2; 40 * PAGE - 100]);
        assert_eq!(image.cut(Some(&mut Dice(1))), (1, 0));
        let bytes = image.inodes[&file].content.read(0, 50 * PAGE);
        assert_eq!((bytes.len(), &bytes[..100]), (40 * PAGE, &[1; 100][..]));
        assert_eq!(bytes[100..].iter().copied().collect::<BTreeSet<_>>(), [1, 2].into());
    }
}
