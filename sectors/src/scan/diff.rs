//! An incremental backup must find the changes of a source without reading the unchanged files.
//!
//! The [`Differ`] joins the scan with the *base*, which is the catalog of the last backup. Both are in path order, so
//! one pass is enough. An entry whose metadata are unchanged is not read, unless there is a reason to doubt them.
//!
//! Two mistakes would lose data. A changed file must never pass as unchanged, so each doubt leads to reading it again.
//! And a path that the scan could not examine must never count as deleted: it keeps its entry of the base.

mod change;
mod counts;
mod deleted_files;
mod difference;
mod disk;
mod related;

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::iter::Peekable;
use std::sync::Arc;

use zoneward_base::message::Text;

pub use self::change::{ChangedDuringRead, EntryChange, FetchedBody, FetchedEntry, GeneratedEntry};
pub use self::counts::{DiffCounts, DropReason, DroppedFiles, UnreadablePath, UnseenPath};
pub use self::deleted_files::GoneFiles;
pub use self::difference::CatalogDifference;
pub use self::disk::{DiskAsFile, DiskBlocks, DiskTally};
pub use self::related::RelatedFiles;
use crate::beneath::split;
use crate::catalog::CatalogError;
use crate::dedup::blocks::may_be_patched;
use crate::limits::EXTENTS_LEN_MAX;
use crate::scan::walk::{LOOK_AT, PreviousContent, ScannedEntry, SkipReason, SqliteRole, WalkItem};
use crate::tree::entry::{Entry, EntryKind, Meta, is_at_or_below, path_cmp};

/// Returns why a stored entry that the scan did not list may still be there. `None`: it is deleted.
pub type WhyUnlisted = Box<dyn FnMut(&Entry) -> Option<std::io::Error> + Send + Sync>;

/// Compares a scan with a base; both in path order.
pub struct Differ<W: Iterator<Item = WalkItem>, B: Iterator<Item = Result<Entry, CatalogError>>> {
    walk: Peekable<W>,
    base: Peekable<B>,
    /// First name of each file that has several: (device, inode) to path.
    holders: HashMap<(u64, u64), Vec<u8>>,
    /// The last path that could not be examined. Nothing at or below it counts as deleted.
    unseen: Option<Vec<u8>>,
    /// The most recently skipped path.
    skipped: Option<(Vec<u8>, SkipReason)>,
    /// Folders that became mount points since the base was made.
    covered: Vec<Vec<u8>>,
    /// The last folder of the base that is a link now.
    linked: Option<Vec<u8>>,
    /// Everything counts as changed.
    all: bool,
    /// Unchanged entries are listed too, so that the catalog needs no base.
    whole: bool,
    /// The numbers of lost sectors. Files with content there are read again.
    gone: Arc<BTreeSet<u32>>,
    pub counts: DiffCounts,
    pub troubles: Vec<UnreadablePath>,
    /// All paths that could not be examined.
    pub unseen_paths: Vec<UnseenPath>,
    /// Paths that keep their last version, whatever the scan finds.
    kept: Vec<Vec<u8>>,
    why_unlisted: Option<WhyUnlisted>,
    /// See [`Self::doubting_sizes`].
    doubts_sizes: bool,
    /// See [`Self::completing_forms`].
    completes_forms: bool,
    /// Devices whose file systems make up inode numbers with each mount.
    renumbering: BTreeSet<u64>,
    /// The outermost folder above the scan's position that has another inode than in the base.
    exchanged: Option<Vec<u8>>,
    /// The first excluded path that the base still holds.
    pub newly_out: Option<Vec<u8>>,
    /// The first file that only the folder of a database server has.
    pub server: Option<Vec<u8>>,
    /// The marks of the large files that stay as the base has them. Their block hashes are still needed.
    pub large_kept: Vec<u64>,
    pub gone_files: GoneFiles,
}

impl<W: Iterator<Item = WalkItem>, B: Iterator<Item = Result<Entry, CatalogError>>> std::fmt::Debug for Differ<W, B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Differ({:?})", self.counts)
    }
}

/// Files in the data directory of PostgreSQL, and of MariaDB or MySQL.
const SERVERS: [&[u8]; 2] = [b"PG_VERSION", b"ibdata1"];
/// Problems kept for the report; all are counted.
const ISSUES_MAX: usize = 1000;
/// Maximum paths listed for each reason why stored files are now skipped.
const DROPPED_NAMED_MAX: usize = 5;

/// Whether an entry's metadata show no change: same kind, times, mode and owner, and for all but directories the same
/// size and link count. No program can set the ctime back. But another file that was written in the same tick of the
/// clock can look the same: only its inode tells it apart.
pub(crate) fn unchanged(now: &Meta, then: &Meta, kind: EntryKind) -> bool {
    let has_same_times = now.ctime == then.ctime && now.mtime == then.mtime;
    let has_same_rights = now.mode == then.mode && now.uid == then.uid && now.gid == then.gid;
    if kind != then.kind || !has_same_times || !has_same_rights {
        return false;
    }
    kind == EntryKind::Dir || (now.size == then.size && now.nlink == then.nlink)
}

/// Whether the state directory may keep hashes of an entry's blocks or subchunks.
pub fn may_have_hashes(entry: &Entry) -> bool {
    entry.meta.kind == EntryKind::File && may_be_patched(&entry.path, entry.meta.size)
}

/// The side of a comparison that has the next path.
enum NextSide {
    Scan,
    Base,
    Both,
}

/// Compares a file's time with the stored one. They are equal if a copy may have rounded one to the other.
fn compare_times(now: &Meta, then: &Meta) -> Ordering {
    let ms = |meta: &Meta| i128::from(meta.mtime.secs) * 1000 + i128::from(meta.mtime.nanos / 1_000_000);
    // FAT keeps only even seconds, and exFAT hundredths.
    let rounding_ms = if now.mtime.nanos == 0 { 2000 } else { 10 };
    if ms(now).abs_diff(ms(then)) <= rounding_ms { Ordering::Equal } else { ms(now).cmp(&ms(then)) }
}

impl<W: Iterator<Item = WalkItem>, B: Iterator<Item = Result<Entry, CatalogError>>> Differ<W, B> {
    /// With `all`, every entry is read again, as for a full backup. With `whole`, unchanged entries are listed too.
    pub fn new(walk: W, base: B, all: bool, whole: bool) -> Self {
        Self {
            walk: walk.peekable(),
            base: base.peekable(),
            holders: HashMap::new(),
            unseen: None,
            skipped: None,
            covered: Vec::new(),
            all,
            whole,
            gone: Arc::default(),
            counts: DiffCounts::default(),
            troubles: Vec::new(),
            unseen_paths: Vec::new(),
            kept: Vec::new(),
            why_unlisted: None,
            doubts_sizes: false,
            completes_forms: false,
            renumbering: BTreeSet::new(),
            linked: None,
            exchanged: None,
            newly_out: None,
            server: None,
            large_kept: Vec::new(),
            gone_files: GoneFiles::default(),
        }
    }

    /// Sets the devices whose inode numbers mean nothing from one scan to the next.
    pub fn with_renumbering(self, renumbering: BTreeSet<u64>) -> Self {
        Self { renumbering, ..self }
    }

    pub fn with_covered(self, covered: Vec<Vec<u8>>) -> Self {
        Self { covered, ..self }
    }

    /// For a scan whose listings may lack entries. An entry for which `why_unlisted` has a reason counts as unread, and
    /// not as deleted.
    pub fn with_why_unlisted(self, why_unlisted: Option<WhyUnlisted>) -> Self {
        Self { why_unlisted, ..self }
    }

    /// For a scan that may list other sizes than its files have. Its inode numbers above 1 stand for the listed sizes.
    /// So a file that is listed as before counts as unchanged, whatever length was stored.
    pub fn doubting_sizes(self) -> Self {
        Self { doubts_sizes: true, ..self }
    }

    /// If set, an unchanged file that [lacks its form](Entry::lacks_form) becomes a change that only records the form.
    pub fn completing_forms(self, completes_forms: bool) -> Self {
        Self { completes_forms, ..self }
    }

    fn needs_form(&self, stored: &Entry) -> bool {
        self.completes_forms && stored.lacks_form()
    }

    /// Whether another file is at this path now, though its times may be the same. Renaming a file changes its ctime.
    /// Renaming a folder above it does not, and neither does pointing the source's link elsewhere.
    ///
    /// It must be called for each folder, in path order, because it notes the exchanged ones.
    fn is_exchanged(&mut self, seen: &ScannedEntry, then: &Meta) -> bool {
        let (device, inode) = seen.file_key();
        if inode == then.ino || self.renumbering.contains(&device) {
            return false;
        }
        if let Some(folder) = &self.exchanged
            && is_at_or_below(&seen.path, folder)
        {
            return true;
        }
        if seen.meta.kind == EntryKind::Dir {
            self.exchanged = Some(seen.path.clone());
            return true;
        }
        // A source that is one file has the empty path.
        seen.path.is_empty()
    }

    /// Keeps the base's entries at and below a path, and the folders above it. The scan must list nothing there.
    pub fn keep(&mut self, path: &[u8], what: &'static str, why: &Text) {
        self.trouble(UnreadablePath {
            path: path.to_vec(),
            what,
            error: std::io::Error::other(why.clone()),
            vanished: false,
        });
        if let Some(unseen) = self.unseen_paths.last_mut() {
            unseen.only_below = false;
        }
        self.unseen = None;
        self.kept.push(path.to_vec());
    }

    /// Whether a base entry is kept though the scan did not list it.
    fn is_kept(&self, stored: &Entry) -> bool {
        if let Some(unseen) = &self.unseen
            && is_at_or_below(&stored.path, unseen)
        {
            return true;
        }
        let is_folder_above = |kept: &[u8]| stored.meta.kind == EntryKind::Dir && is_at_or_below(kept, &stored.path);
        self.kept.iter().any(|kept| is_at_or_below(&stored.path, kept) || is_folder_above(kept))
    }

    /// Sets the numbers of lost sectors. Files of the base with content there are read again.
    pub fn without(mut self, gone: Arc<BTreeSet<u32>>) -> Self {
        self.gone = gone;
        self
    }

    fn is_in_lost_sector(&self, stored: &Entry) -> bool {
        !self.gone.is_empty() && stored.extents.sectors().any(|sector| self.gone.contains(&sector))
    }

    /// Whether a path is at or below the last skipped one.
    fn is_in_skipped(&self, path: &[u8]) -> bool {
        match &self.skipped {
            Some((top, _)) => is_at_or_below(path, top),
            None => false,
        }
    }

    fn trouble(&mut self, trouble: UnreadablePath) {
        if trouble.vanished {
            self.counts.vanished += 1;
        } else {
            self.counts.unread += 1;
            self.unseen = Some(trouble.path.clone());
            self.unseen_paths.push(UnseenPath { path: trouble.path.clone(), only_below: trouble.what != LOOK_AT });
        }
        if self.troubles.len() < ISSUES_MAX {
            self.troubles.push(trouble);
        }
    }

    fn count(&mut self, meta: &Meta, is_hard_link: bool) {
        match meta.kind {
            EntryKind::Dir => self.counts.dirs += 1,
            EntryKind::File | EntryKind::HardLink => {
                self.counts.files += 1;
                if !is_hard_link {
                    self.counts.bytes += meta.size;
                }
            }
            _ => self.counts.others += 1,
        }
    }

    /// The first name of the same inode, if the entry is a hard link to one that came earlier.
    fn holder_of(&mut self, seen: &ScannedEntry) -> Option<Vec<u8>> {
        if seen.meta.kind == EntryKind::Dir || seen.meta.nlink <= 1 {
            return None;
        }
        if let Some(holder) = self.holders.get(&seen.file_key()) {
            return Some(holder.clone());
        }
        self.holders.insert(seen.file_key(), seen.path.clone());
        None
    }

    /// Whether the metadata match those of the stored entry. In a full backup nothing matches.
    fn looks_unchanged(&self, seen: &ScannedEntry, stored: &Entry, holder: Option<&[u8]>) -> bool {
        if self.all {
            return false;
        }
        let mut now = seen.meta;
        let is_listed_alike = self.doubts_sizes && now.ino > 1 && now.ino == stored.meta.ino;
        if is_listed_alike {
            now.size = stored.meta.size;
        }
        match holder {
            Some(holder) => holder == stored.link && unchanged(&now, &stored.meta, EntryKind::HardLink),
            None => unchanged(&now, &stored.meta, now.kind),
        }
    }

    /// Whether an entry must be read although it looks unchanged.
    fn must_read_again(&self, seen: &ScannedEntry, stored: &Entry) -> bool {
        // The packer stores the inode 0 if a later change might not show in the times.
        let is_marked = stored.meta.ino == 0;
        if is_marked || seen.in_use.is_some() || self.is_in_lost_sector(stored) {
            return true;
        }
        // An earlier release may have cut it into more extents than a part of the new layer may hold.
        let is_repeated = self.whole || self.needs_form(stored);
        is_repeated && !stored.extents.is_split && stored.extents.sums().catalog_len > EXTENTS_LEN_MAX
    }

    /// The stored entry that a full layer repeats if the new version cannot be read.
    fn fallback_line(&self, stored: Entry) -> Option<Arc<Entry>> {
        if self.whole { Some(Arc::new(stored)) } else { None }
    }

    /// Counts a file whose mtime went back, or which has a later mtime and another inode.
    fn count_times(&mut self, now: &Meta, then: &Meta) {
        match compare_times(now, then) {
            Ordering::Less => self.counts.older += 1,
            Ordering::Greater if now.ino != then.ino && !self.doubts_sizes => self.counts.remade += 1,
            _ => {}
        }
    }

    /// Compares a scanned entry with the base's entry of the same path. `None` if the new layer needs no line for it.
    fn judge(&mut self, mut seen: ScannedEntry, base: Option<Entry>) -> Option<EntryChange> {
        seen.had_base = base.is_some();
        if seen.in_use == Some(SqliteRole::Log) {
            // The copy of its database usually covers a log. Then the checkpoint neither holds nor counts it.
            seen.line = base.and_then(|stored| self.fallback_line(stored));
            return Some(EntryChange::Put(seen));
        }
        if self.server.is_none() && SERVERS.contains(&split(&seen.path).1) {
            self.server = Some(seen.path.clone());
        }
        let holder = self.holder_of(&seen);
        self.count(&seen.meta, holder.is_some());
        let Some(stored) = base else {
            self.counts.new += 1;
            return Some(self.put(seen, holder));
        };
        if stored.meta.kind == EntryKind::Dir && seen.meta.kind == EntryKind::Symlink {
            self.linked = Some(seen.path.clone());
        }
        let looks_unchanged = self.looks_unchanged(&seen, &stored, holder.as_deref());
        let is_exchanged = self.is_exchanged(&seen, &stored.meta);
        if looks_unchanged && !is_exchanged && !self.must_read_again(&seen, &stored) {
            if self.needs_form(&stored) {
                return Some(self.put_form(seen, stored));
            }
            return self.stays(stored);
        }
        if looks_unchanged {
            self.counts.again += 1;
        } else {
            self.counts.changed += 1;
        }
        let is_and_was_file =
            holder.is_none() && seen.meta.kind == EntryKind::File && stored.meta.kind == EntryKind::File;
        if is_and_was_file {
            self.count_times(&seen.meta, &stored.meta);
            if !self.all && may_have_hashes(&stored) && may_be_patched(&seen.path, seen.meta.size) {
                seen.former =
                    Some(Box::new(PreviousContent { extents: stored.extents.clone(), gone: self.gone.clone() }));
            }
        }
        seen.line = self.fallback_line(stored);
        Some(self.put(seen, holder))
    }

    /// The change that stores an entry again. Counts the bytes to be read.
    fn put(&mut self, seen: ScannedEntry, holder: Option<Vec<u8>>) -> EntryChange {
        if let Some(holder) = holder {
            return EntryChange::Link { seen, holder };
        }
        if seen.meta.kind == EntryKind::File {
            self.counts.changed_bytes += seen.meta.size;
            self.counts.changed_data += seen.data;
        }
        EntryChange::Put(seen)
    }

    /// The change that repeats an unchanged file's entry with its form.
    fn put_form(&mut self, mut seen: ScannedEntry, stored: Entry) -> EntryChange {
        self.counts.again += 1;
        if may_have_hashes(&stored) {
            self.large_kept.push(stored.extents.mark());
        }
        let stored = Arc::new(stored);
        if self.whole {
            seen.line = Some(stored.clone());
        }
        seen.formless = Some(stored);
        seen.data = seen.data.min(seen.len_to_read());
        EntryChange::Put(seen)
    }

    /// Keeps an entry of the base. Only a full layer needs a line for that.
    fn stays(&mut self, stored: Entry) -> Option<EntryChange> {
        if may_have_hashes(&stored) {
            self.large_kept.push(stored.extents.mark());
        }
        if self.whole { Some(EntryChange::Keep(stored)) } else { None }
    }

    /// Decides whether an entry of the base that the scan did not list is deleted.
    fn base_only(&mut self, stored: Entry) -> Option<EntryChange> {
        if self.is_kept(&stored) {
            return self.stays(stored);
        }
        if !self.is_in_skipped(&stored.path)
            && let Some(why_unlisted) = &mut self.why_unlisted
            && let Some(error) = why_unlisted(&stored)
        {
            let what = if stored.meta.kind == EntryKind::Dir { "list" } else { LOOK_AT };
            self.trouble(UnreadablePath { path: stored.path.clone(), what, error, vanished: false });
            return self.stays(stored);
        }
        self.counts.gone += 1;
        self.gone_files.note(&stored);
        self.note_dropped(&stored);
        // A full layer deletes a path by leaving it out.
        if self.whole { None } else { Some(EntryChange::Gone(stored.path)) }
    }

    /// Counts a missing file that may still exist: it is below the last skipped path, below a new mount point, or in a
    /// folder that a link has replaced.
    fn note_dropped(&mut self, stored: &Entry) {
        if !matches!(stored.meta.kind, EntryKind::File | EntryKind::HardLink) {
            return;
        }
        let skipped = self.skipped.iter().map(|(top, why)| (top, DropReason::Skipped(*why)));
        let covered = self.covered.iter().map(|top| (top, DropReason::Mount));
        let linked = self.linked.iter().map(|top| (top, DropReason::Link));
        let mut hidden = skipped.chain(covered).chain(linked);
        let Some((top, why)) = hidden.find(|(top, _)| is_at_or_below(&stored.path, top)) else { return };
        let Some(known) = self.counts.dropped.iter_mut().find(|dropped| dropped.why == why) else {
            self.counts.dropped.push(DroppedFiles { why, files: 1, paths: vec![top.clone()], more: false });
            return;
        };
        known.files += 1;
        if known.paths.last() != Some(top) {
            known.more = known.paths.len() == DROPPED_NAMED_MAX;
            if !known.more {
                known.paths.push(top.clone());
            }
        }
    }

    fn skip(&mut self, path: Vec<u8>, why: SkipReason) {
        // Neither hides a stored file: a socket has replaced it, and a database holds the content of its log.
        let may_hide_files = !matches!(why, SkipReason::Socket | SkipReason::Database);
        if may_hide_files && !self.is_in_skipped(&path) {
            self.skipped = Some((path.clone(), why));
        }
        self.counts.skip(&path, why);
        if why == SkipReason::Excluded
            && let Some(Ok(stored)) = self.base.peek()
            && stored.path == path
            && self.newly_out.is_none()
        {
            self.newly_out = Some(path);
        }
    }

    /// `None` when both sides have ended.
    fn turn(&mut self) -> Option<NextSide> {
        let turn = match (self.walk.peek(), self.base.peek()) {
            (None, None) => return None,
            (None, Some(_)) | (Some(WalkItem::Entry(_)), Some(Err(_))) => NextSide::Base,
            (Some(WalkItem::Entry(seen)), Some(Ok(stored))) => match path_cmp(&stored.path, &seen.path) {
                Ordering::Less => NextSide::Base,
                Ordering::Equal => NextSide::Both,
                Ordering::Greater => NextSide::Scan,
            },
            // Base entries before this path are judged first: the problem must not shield them.
            (Some(WalkItem::Problem { path, .. } | WalkItem::Skipped { path, .. }), Some(Ok(stored)))
                if path_cmp(&stored.path, path).is_lt() =>
            {
                NextSide::Base
            }
            (Some(_), _) => NextSide::Scan,
        };
        Some(turn)
    }

    /// Consumes the next path. `None` if it causes no change.
    fn step(&mut self, turn: NextSide) -> Result<Option<EntryChange>, CatalogError> {
        match turn {
            NextSide::Scan => Ok(self.take_from_scan(None)),
            NextSide::Both => {
                let stored = self.base.next().transpose()?;
                Ok(self.take_from_scan(stored))
            }
            NextSide::Base => match self.base.next().transpose()? {
                Some(stored) => Ok(self.base_only(stored)),
                None => Ok(None),
            },
        }
    }

    /// `stored` is the base's entry of the same path.
    fn take_from_scan(&mut self, stored: Option<Entry>) -> Option<EntryChange> {
        match self.walk.next()? {
            WalkItem::Entry(seen) => self.judge(seen, stored),
            WalkItem::Problem { path, what, error, vanished } => {
                self.trouble(UnreadablePath { path, what, error, vanished });
                None
            }
            WalkItem::Skipped { path, why } => {
                self.skip(path, why);
                None
            }
        }
    }
}

impl<W: Iterator<Item = WalkItem>, B: Iterator<Item = Result<Entry, CatalogError>>> Iterator for Differ<W, B> {
    type Item = Result<EntryChange, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let turn = self.turn()?;
            match self.step(turn) {
                Ok(Some(change)) => return Some(Ok(change)),
                Ok(None) => {}
                Err(e) => return Some(Err(e)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
