//! Builds the index of a tree in one pass, in path order. Only the open parent directories are in memory.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::entry::{Entry, Kind, Meta, Stamp, is_below};
use zoneward_sectors::fsx;
use zoneward_sectors::limits::PATH_LEN_MAX;
use zoneward_zone::home::Home;

use super::table::{ROOT, Table, extent_record, patch, record};

/// Bytes that are written at once.
const BUFFER: usize = 1 << 20;

/// Why there is no index.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error("the index of the backup cannot be written in the home's folder catalogs")]
    Io(#[from] io::Error),
}

/// A file without a name: it is gone with this process, however that ends.
fn nameless(home: &Home) -> io::Result<File> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let name = format!(".index-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let path = home.catalogs().join(name);
    fsx::create_dir_all(&home.catalogs(), 0o700)?;
    // Of a process that had the same number and was killed in between.
    fsx::remove_file(&path)?;
    let file = fsx::create_new(&path, 0o600)?;
    fsx::remove_file(&path)?;
    Ok(file)
}

/// A directory that is not complete yet.
struct Open {
    at: u64,
    path: Vec<u8>,
    children: Vec<u64>,
    subdirs: u32,
    /// The path that was added last.
    last: Vec<u8>,
}

struct Builder {
    file: File,
    /// Where the buffer begins.
    written: u64,
    buffer: Vec<u8>,
    open: Vec<Open>,
    /// The owner of directories that are in no catalog.
    owner: (u32, u32),
    skipped: u64,
}

impl Builder {
    fn end(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        fsx::write_all_at(&self.file, &self.buffer, self.written)?;
        self.written = self.end();
        self.buffer.clear();
        Ok(())
    }

    /// Writes over what was appended. A record is never cut by the buffer's beginning.
    fn patch(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let inside = at.checked_sub(self.written).and_then(|from| usize::try_from(from).ok());
        match inside.and_then(|from| self.buffer.get_mut(from..from + bytes.len())) {
            Some(place) => {
                place.copy_from_slice(bytes);
                Ok(())
            }
            None => fsx::write_all_at(&self.file, bytes, at),
        }
    }

    fn close(&mut self) -> io::Result<()> {
        let Some(dir) = self.open.pop() else { return Ok(()) };
        let at = self.end();
        let places: Vec<u8> = dir.children.iter().flat_map(|c| c.to_le_bytes()).collect();
        self.append(&places)?;
        self.patch(dir.at, &patch(at, dir.children.len() as u64, dir.subdirs.saturating_add(2)))
    }

    /// Appends an entry to the directory that is open.
    fn append_entry(&mut self, name: &[u8], path: &[u8], e: &Entry) -> io::Result<()> {
        let at = self.end();
        let parent = self.open.last().map_or(at, |d| d.at);
        self.append(&record(at, parent, name, e))?;
        let mut start = 0;
        for extent in &e.extents {
            let extent = extent?;
            self.append(&extent_record(start, extent))?;
            start += extent.len();
        }
        let is_dir = e.meta.kind == Kind::Dir;
        if let Some(dir) = self.open.last_mut() {
            dir.children.push(at);
            dir.subdirs += u32::from(is_dir);
            dir.last = name.to_vec();
        }
        if is_dir {
            let path = path.to_vec();
            self.open.push(Open { at, path, children: Vec::new(), subdirs: 0, last: Vec::new() });
        }
        Ok(())
    }

    /// A directory that no catalog tells of.
    fn plain_dir(&self) -> Entry {
        let meta = Meta {
            kind: Kind::Dir,
            mode: 0o755,
            uid: self.owner.0,
            gid: self.owner.1,
            mtime: Stamp::default(),
            ctime: Stamp::default(),
            ino: 0,
            nlink: 2,
            size: 0,
            rdev: (0, 0),
        };
        let (path, xattrs, link, extents) = Default::default();
        Entry { path, meta, xattrs, link, extents, unsteady: false, form: Default::default() }
    }

    /// Adds the next entry in path order.
    fn add(&mut self, e: &Entry) -> Result<(), BuildError> {
        let path = &e.path[..];
        if path.len() > PATH_LEN_MAX || e.link.len() > PATH_LEN_MAX {
            return Err(CatalogError::Damaged { line: 0, what: "a path is too long" }.into());
        }
        while self.open.last().is_some_and(|d| !is_below(path, &d.path)) {
            self.close()?;
        }
        if self.end() == ROOT {
            if path.is_empty() {
                return Ok(self.append_entry(b"", b"", e)?);
            }
            self.append_entry(b"", b"", &self.plain_dir())?;
        }
        let mut upper = self.open.last().map_or(0, |d| d.path.len());
        let rest = path.get(upper..).unwrap_or_default();
        let mut names = rest.split(|b| *b == b'/').filter(|n| !n.is_empty()).peekable();
        while let Some(name) = names.next() {
            // Below what is no directory there is no place: where one source lies in another, one of them may say so.
            if self.open.last().is_none_or(|d| d.last == name) {
                self.skipped += 1;
                return Ok(());
            }
            upper += name.len() + usize::from(upper > 0);
            let here = path.get(..upper).unwrap_or_default();
            if names.peek().is_some() {
                self.append_entry(name, here, &self.plain_dir())?;
            } else {
                self.append_entry(name, here, e)?;
            }
        }
        Ok(())
    }
}

/// Makes the index of a tree from its entries. Answers how many of them have no place in it, too.
pub(super) fn build(
    home: &Home,
    entries: impl Iterator<Item = Result<Entry, CatalogError>>,
    owner: (u32, u32),
) -> Result<(Table, u64), BuildError> {
    let (file, buffer) = (nameless(home)?, Vec::with_capacity(BUFFER * 2));
    let mut b = Builder { file, written: 0, buffer, open: Vec::new(), owner, skipped: 0 };
    b.append(&[0; ROOT as usize])?;
    let mut entries = entries.peekable();
    while let Some(entry) = entries.next() {
        let entry = entry?;
        // The way to an inner source may lead through a link: its files are worth more.
        let leads =
            |next: &Result<Entry, CatalogError>| next.as_ref().is_ok_and(|next| is_below(&next.path, &entry.path));
        if entry.meta.kind == Kind::Symlink && !entry.path.is_empty() && entries.peek().is_some_and(leads) {
            b.skipped += 1;
            continue;
        }
        b.add(&entry)?;
    }
    while !b.open.is_empty() {
        b.close()?;
    }
    b.flush()?;
    let len = b.end();
    Ok((Table::new(b.file, len), b.skipped))
}
