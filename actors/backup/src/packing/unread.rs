//! A file that cannot be read today must not vanish from the backups. So each kind of backup keeps its last stored
//! version.
//!
//! An incremental backup builds on the newest one and has that version already, except for hard links to deleted files.
//! A full backup builds on nothing, and a differential one on the last full one. Missing entries come from the newest
//! checkpoint, in a layer of their own. A full backup stores their content again, so that it needs no older sector.
//!
//! An imported backup does the opposite: a file that it cannot read is left out, and never filled in from another date.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::iter::Peekable;
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::CheckpointKind;
use zoneward_model::sources::names;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::pack::{ContentMove, PackError, PackProgress, PackReport, PackSettings, PackTask, Packer};
use zoneward_sectors::scan::diff::{EntryChange, UnseenPath};
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_sources::ready::SourceChanges;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{CatalogEntries, Catalogs};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::packing::SourceReport;
use crate::packing::sector_provider::{SectorGroup, SectorProvider};

/// The warning for a last version that is not available.
const NO_LIST: &str = "the last version of the unreadable files may be missing: this node cannot read the file list \
     of the previous checkpoint";

#[derive(Debug, Default)]
pub(crate) struct UnreadPaths {
    /// Locations that the scan could not read. All below them is unread. The flag is set if the path itself is too.
    unseen: HashMap<Vec<u8>, bool>,
    /// Files that the scan saw and the packer could not read, with their bytes if the checkpoint lacks them.
    failed: HashMap<Vec<u8>, Option<u64>>,
}

impl UnreadPaths {
    pub fn new(unseen: Vec<UnseenPath>, failed: Vec<(Vec<u8>, Option<u64>)>) -> Self {
        let unseen = unseen.into_iter().map(|u| (u.path, !u.only_below)).collect();
        Self { unseen, failed: failed.into_iter().collect() }
    }

    fn is_empty(&self) -> bool {
        self.unseen.is_empty() && self.failed.is_empty()
    }

    fn holds(&self, path: &[u8]) -> bool {
        if self.failed.contains_key(path) || self.unseen.get(path) == Some(&true) {
            return true;
        }
        if self.unseen.is_empty() || path.is_empty() {
            return false;
        }
        let root: &[u8] = &[];
        if self.unseen.contains_key(root) {
            return true;
        }
        let mut folders_above = (0..path.len()).filter(|at| path[*at] == b'/').map(|at| &path[..at]);
        folders_above.any(|folder| self.unseen.contains_key(folder))
    }
}

/// Removes the stored versions from an import's changes. So each file that fails is reported as missing, also in a full
/// catalog.
pub(super) fn without_fallbacks(changes: SourceChanges) -> SourceChanges {
    Box::new(changes.map(|mut change| {
        if let Ok(EntryChange::Put(seen) | EntryChange::Link { seen, .. }) = &mut change {
            seen.line = None;
        }
        change
    }))
}

pub(crate) struct LackingSource<'a> {
    source: SourceId,
    unread: UnreadPaths,
    packed: &'a mut PackReport,
    notes: &'a mut Vec<Text>,
}

impl<'a> LackingSource<'a> {
    pub fn new(report: &'a mut SourceReport, unread: UnreadPaths) -> Self {
        Self { source: report.source, unread, packed: &mut report.packed, notes: &mut report.notes }
    }
}

struct Chains {
    /// The layers of the newest checkpoint.
    newest: Vec<LayerId>,
    /// The layers that this backup builds on; none if it has a full catalog.
    base: Vec<LayerId>,
    /// The layers that this backup has stored so far.
    own: Vec<LayerId>,
    /// The last version is in the chain already. Only hard links to changed or deleted files may be missing.
    holds_last: bool,
}

impl Chains {
    /// `None` if the source has no earlier backup.
    fn of(zone: &Zone, checkpoint: CheckpointId, source: SourceId) -> Option<Self> {
        let state = zone.state();
        let newest = state.base_chain(source, CheckpointKind::Incremental);
        let task = state.checkpoints.get(&checkpoint)?.tasks.iter().find(|task| task.source == source)?;
        let is_import = state.sources.get(&source)?.taken_ms.is_some();
        if is_import {
            // Against an empty newest backup, each unread path of the chain counts as gone.
            return Some(Self { newest: Vec::new(), base: task.layers.clone(), own: Vec::new(), holds_last: false });
        }
        if newest.is_empty() {
            return None;
        }
        let is_own = |id: &LayerId| state.layers.get(id).is_some_and(|layer| layer.checkpoint == checkpoint);
        let (own, base): (Vec<_>, Vec<_>) = task.layers.iter().copied().partition(is_own);
        let holds_last = base == newest;
        Some(Self { newest, base, own, holds_last })
    }
}

/// The catalog lines that bring the last version of the unread paths back: an entry for each that the newest checkpoint
/// has, and a deletion for each that only the base has.
struct FallbackLines<'a> {
    newest: Peekable<CatalogEntries<'a>>,
    base: Peekable<CatalogEntries<'a>>,
    own: Peekable<CatalogEntries<'a>>,
    /// The chain has the last version already, so only hard links that have lost their file need a line.
    names_only: bool,
    /// The former entries of files that unread hard links point to, and that are gone or changed now.
    holders: &'a HashMap<Vec<u8>, Entry>,
    /// For each such file, the first hard link, which has taken its place.
    first: HashMap<Vec<u8>, Vec<u8>>,
}

impl<'a> FallbackLines<'a> {
    fn new(
        catalogs: Catalogs<'_>,
        chains: &Chains,
        unread: &'a UnreadPaths,
        holders: &'a HashMap<Vec<u8>, Entry>,
    ) -> Result<Self, ZoneError> {
        let of = |layers: &[LayerId]| -> Result<Peekable<CatalogEntries<'a>>, ZoneError> {
            let all = catalogs.entries(layers)?;
            let unread_only = all.filter(move |entry| match entry {
                Ok(entry) => unread.holds(&entry.path),
                Err(_) => true,
            });
            Ok((Box::new(unread_only) as CatalogEntries<'a>).peekable())
        };
        let names_only = chains.holds_last;
        let base = if names_only { &[][..] } else { &chains.base };
        let newest = of(&chains.newest)?;
        let base = of(base)?;
        let own = of(&chains.own)?;
        Ok(Self { newest, base, own, names_only, holders, first: HashMap::new() })
    }

    /// This backup's entry for a path. An earlier run may have read it, and a full catalog repeats the entries of its
    /// base.
    fn stored(&mut self, path: &[u8]) -> Option<&Entry> {
        let is_before = |entry: &Result<Entry, CatalogError>| match entry {
            Ok(entry) => path_cmp(&entry.path, path).is_lt(),
            Err(_) => false,
        };
        while self.own.next_if(is_before).is_some() {}
        match self.own.peek() {
            Some(Ok(entry)) if entry.path == path => Some(entry),
            _ => None,
        }
    }

    /// Whether this is a hard link to a file that is gone or changed.
    fn is_lost_name(&self, entry: &Entry) -> bool {
        entry.meta.kind == EntryKind::HardLink && self.holders.contains_key(&entry.link)
    }

    /// The first hard link to such a file becomes that file, and the later ones point to it.
    fn by_itself(&mut self, entry: Entry) -> Entry {
        if entry.meta.kind != EntryKind::HardLink {
            return entry;
        }
        let Some(holder) = self.holders.get(&entry.link) else { return entry };
        if let Some(first) = self.first.get(&entry.link) {
            return Entry { link: first.clone(), ..entry };
        }
        self.first.insert(entry.link, entry.path.clone());
        Entry { path: entry.path, ..holder.clone() }
    }

    /// Merges the newest catalog with the base, up to the next path that needs a line.
    fn step(&mut self) -> Result<Option<CatalogLine>, CatalogError> {
        loop {
            let order = match (self.newest.peek(), self.base.peek()) {
                (Some(Ok(newest)), Some(Ok(base))) => path_cmp(&newest.path, &base.path),
                (None, Some(_)) | (_, Some(Err(_))) => std::cmp::Ordering::Greater,
                (Some(_), _) => std::cmp::Ordering::Less,
                (None, None) => return Ok(None),
            };
            if order.is_gt() {
                let Some(only_in_base) = self.base.next().transpose()? else { continue };
                if self.stored(&only_in_base.path).is_none() {
                    return Ok(Some(CatalogLine::Gone(only_in_base.path)));
                }
                continue;
            }
            if order.is_eq() {
                self.base.next().transpose()?;
            }
            let Some(last) = self.newest.next().transpose()? else { continue };
            let names_only = self.names_only;
            let is_lost_name = self.is_lost_name(&last);
            let is_wanted = match self.stored(&last.path) {
                None => is_lost_name || !names_only,
                // A full catalog may have repeated the link, which points to nothing or to other content now.
                Some(now) => is_lost_name && now.meta.kind == EntryKind::HardLink && now.link == last.link,
            };
            if is_wanted {
                return Ok(Some(CatalogLine::Entry(self.by_itself(last))));
            }
        }
    }
}

impl Iterator for FallbackLines<'_> {
    type Item = Result<CatalogLine, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}

struct KeptLayer {
    layer: LayerId,
    chains: Chains,
    holders: HashMap<Vec<u8>, Entry>,
    bytes: u64,
    /// The files that the packer could not read, and that this layer has.
    files: Vec<Vec<u8>>,
}

/// Looks for the last versions. If their catalog cannot be read, the source gets a warning, and the backup goes on.
fn look(zone: &Zone, checkpoint: CheckpointId, lacking: &mut LackingSource<'_>) -> Option<KeptLayer> {
    if lacking.unread.is_empty() {
        return None;
    }
    let chains = Chains::of(zone, checkpoint, lacking.source)?;
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    if !catalogs.are_open(&chains.newest) {
        lacking.notes.push(Text::from(NO_LIST));
        return None;
    }
    match look_in(catalogs, chains, &lacking.unread) {
        Ok(found) => found,
        Err(e) => {
            lacking.notes.push(t!("{NO_LIST:t}: {}", chain(&e)));
            None
        }
    }
}

fn look_in(catalogs: Catalogs<'_>, chains: Chains, unread: &UnreadPaths) -> Result<Option<KeptLayer>, ZoneError> {
    let holders = holders(catalogs, &chains, unread)?;
    if chains.holds_last && holders.is_empty() {
        return Ok(None);
    }
    let mut bytes = 0;
    let mut has_lines = false;
    let mut files = Vec::new();
    for line in FallbackLines::new(catalogs, &chains, unread, &holders)? {
        has_lines = true;
        let CatalogLine::Entry(entry) = line? else { continue };
        bytes += 1024 + entry.extents.sums().len;
        if unread.failed.contains_key(&entry.path) && matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink) {
            files.push(entry.path);
        }
    }
    if !has_lines {
        return Ok(None);
    }
    Ok(Some(KeptLayer { layer: LayerId::random(), chains, holders, bytes, files }))
}

/// The files that unread hard links point to, and that this backup found gone or with other content.
fn holders(
    catalogs: Catalogs<'_>,
    chains: &Chains,
    unread: &UnreadPaths,
) -> Result<HashMap<Vec<u8>, Entry>, ZoneError> {
    let mut linked = BTreeSet::new();
    for entry in catalogs.entries(&chains.newest)? {
        let entry = entry?;
        if entry.meta.kind == EntryKind::HardLink && unread.holds(&entry.path) && !unread.holds(&entry.link) {
            linked.insert(entry.link);
        }
    }
    let mut holders = HashMap::new();
    if linked.is_empty() {
        return Ok(holders);
    }
    for entry in catalogs.entries(&chains.newest)? {
        let entry = entry?;
        if linked.contains(&entry.path) {
            holders.insert(entry.path.clone(), entry);
        }
    }
    let now: Vec<LayerId> = chains.base.iter().chain(&chains.own).copied().collect();
    for entry in catalogs.entries(&now)? {
        let entry = entry?;
        if let Some(was) = holders.get(&entry.path)
            && is_same_content(was, &entry)
        {
            holders.remove(&entry.path);
        }
    }
    Ok(holders)
}

fn is_same_content(a: &Entry, b: &Entry) -> bool {
    a.meta.kind == b.meta.kind && a.link == b.link && a.extents.has_content_of(&b.extents)
}

/// A file without an inode is read by the next backup. So that one finishes a full backup interrupted by sleep.
fn to_be_read_again(mut line: CatalogLine) -> CatalogLine {
    if let CatalogLine::Entry(entry) = &mut line
        && entry.meta.kind == EntryKind::File
    {
        entry.meta.ino = 0;
    }
    line
}

/// Stores the last version of all that these sources lack. Returns the number of new sectors, and their bytes.
pub(crate) fn keep(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    group: SectorGroup,
    sources: Vec<LackingSource<'_>>,
    settings: &PackSettings,
    index: &ChunkIndex,
    progress: &Arc<PackProgress>,
) -> Result<(u64, u64), ZoneError> {
    let mut todo = Vec::new();
    for mut lacking in sources {
        if let Some(kept) = look(zone, checkpoint, &mut lacking) {
            zone.propose(Command::OpenLayer { layer: kept.layer, checkpoint, source: lacking.source, full: false })?;
            todo.push((lacking, kept));
        }
    }
    if todo.is_empty() {
        return Ok((0, 0));
    }
    let state = zone.state();
    // A full backup must need no older sector, so the content is moved out of those.
    let is_full = state.checkpoints.get(&checkpoint).is_some_and(|c| c.kind == CheckpointKind::Full);
    let mut leaves = HashSet::new();
    if is_full {
        for older in state.sectors.values().filter(|sector| sector.checkpoint != checkpoint) {
            leaves.insert(zone.table().number(older.id));
        }
    }
    let source = |id: SourceId| state.sources.get(&id);
    let priority = todo.iter().filter_map(|(l, _)| source(l.source)).map(|s| s.priority).min().unwrap_or(0);
    let prefixes: Vec<Vec<u8>> =
        todo.iter().map(|(l, _)| source(l.source).map(|s| names::inside(&s.path)).unwrap_or_default()).collect();
    let opener = zone.opener();
    let mut lines = Vec::new();
    for (lacking, kept) in &todo {
        let is_owed = is_full && source(lacking.source).is_some_and(|source| source.is_remote());
        let own_lines = FallbackLines::new(zone.catalogs(&opener), &kept.chains, &lacking.unread, &kept.holders)?;
        lines.push(own_lines.map(move |line| if is_owed { line.map(to_be_read_again) } else { line }));
    }
    let moving = ContentMove { sectors: &opener, leaves: &leaves, overlaps: None, foreign: None };
    let keys = zone.keys().clone();
    let table = zone.table().clone();
    let mut provider = SectorProvider::new(zone, checkpoint, group, priority)?;
    let mut packer = Packer::new(settings, index, &table, keys.gear(), *keys.fingerprint_key(), &mut provider)?;
    let mut after: u64 = todo.iter().map(|(_, t)| t.bytes).sum();
    let mut reports = Vec::new();
    let run = || -> Result<(), PackError> {
        for (((lacking, kept), lines), prefix) in todo.iter().zip(lines).zip(prefixes) {
            after = after.saturating_sub(kept.bytes);
            let task = PackTask {
                source: lacking.source,
                layer: kept.layer,
                prefix,
                root: std::path::PathBuf::new(),
                above: Vec::new(),
                accounts: zoneward_sectors::tree::accounts::SystemAccounts::to_keep(),
                clones: zoneward_sectors::pack::CloneUse::Never,
                still: true,
                databases: None,
                estimate: kept.bytes,
            };
            reports.push(packer.run_moving(&task, lines, moving, after, progress)?);
        }
        packer.finish()
    };
    if let Err(e) = run() {
        provider.abandon();
        return Err(match e {
            PackError::Interrupted => ZoneError::Interrupted,
            e => e.into(),
        });
    }
    let made = (provider.sectors, provider.stored_bytes);
    for ((lacking, kept), report) in todo.iter_mut().zip(reports) {
        // These files are in the checkpoint after all.
        for bytes in kept.files.iter().filter_map(|path| lacking.unread.failed.get(path).copied().flatten()) {
            lacking.packed.absent = lacking.packed.absent.saturating_sub(1);
            lacking.packed.absent_bytes = lacking.packed.absent_bytes.saturating_sub(bytes);
        }
        lacking.packed.new_bytes += report.new_bytes;
        if let Some(why) = report.unmoved_why {
            lacking.notes.push(t!("the last version of the unreadable files remains in older sectors: {why}"));
        }
    }
    Ok(made)
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::tree::entry::{Extent, Meta, Stamp};

    use super::*;

    fn entry(path: &str, link: &str, content: u8) -> Entry {
        let kind = if link.is_empty() { EntryKind::File } else { EntryKind::HardLink };
        let (mtime, ctime) = (Stamp::default(), Stamp::default());
        let meta = Meta { kind, mode: 0o600, uid: 0, gid: 0, mtime, ctime, ino: 1, nlink: 2, size: 1, rdev: (0, 0) };
        let extent = Extent::Data { sector: 0, offset: 0, len: 1, fingerprint: [content; 32] };
        let extents = link.is_empty().then_some(extent).into_iter().collect();
        let (path, link) = (path.into(), link.into());
        Entry { path, meta, xattrs: Vec::new(), link, extents, unsteady: false, form: Default::default() }
    }

    /// The entries added for `b` and `c`, which cannot be read and were further names of `a`.
    fn added(base: &[Entry], own: &[Entry], names_only: bool, holders: &HashMap<Vec<u8>, Entry>) -> Vec<Entry> {
        let of = |all: Vec<Entry>| (Box::new(all.into_iter().map(Ok)) as CatalogEntries<'_>).peekable();
        let newest = of(vec![entry("b", "a", 0), entry("c", "a", 0)]);
        let lines = FallbackLines {
            newest,
            base: of(base.to_vec()),
            own: of(own.to_vec()),
            names_only,
            holders,
            first: HashMap::new(),
        };
        let entry = |line| match line {
            Ok(CatalogLine::Entry(e)) => e,
            other => panic!("{other:?}"),
        };
        lines.map(entry).collect()
    }

    #[test]
    fn a_path_is_unread_if_it_failed_or_lies_in_a_place_that_was_not_seen() {
        let place = |path: &str, only_below: bool| UnseenPath { path: path.as_bytes().to_vec(), only_below };
        let some = UnreadPaths::new(vec![place("dead", false), place("a/shut", true)], vec![(b"bad".to_vec(), None)]);
        let below_root = UnreadPaths::new(vec![place("", true)], Vec::new());
        for (unread, path, expected) in [
            (&some, "dead", true),
            (&some, "dead/x/y", true),
            (&some, "deadly", false),
            (&some, "a/shut", false),
            (&some, "a/shut/x", true),
            (&some, "bad", true),
            (&some, "bad/x", false),
            (&some, "", false),
            (&below_root, "", false),
            (&below_root, "x", true),
        ] {
            assert_eq!(unread.holds(path.as_bytes()), expected, "{path}");
        }
    }

    #[test]
    fn unread_hard_links_keep_their_stored_version() {
        let (b, c) = (entry("b", "a", 0), entry("c", "a", 0));
        let (same, changed) = (HashMap::new(), HashMap::from([(b"a".to_vec(), entry("a", "", 1))]));
        let by_themselves = [entry("b", "", 1), entry("c", "b", 0)];
        // The base holds them.
        assert_eq!(added(&[], &[], true, &same), []);
        assert_eq!(added(&[], &[], true, &changed), by_themselves);
        // A whole catalog names `c`, which was not seen, but not `b`: another file that took its place could not be
        // read.
        let whole = std::slice::from_ref(&c);
        assert_eq!(added(&[], whole, false, &same), [b]);
        assert_eq!(added(&[], whole, false, &changed), by_themselves);
        // An earlier run could read them.
        let read = [entry("b", "", 2), entry("c", "", 3)];
        assert_eq!(added(&[], &read, false, &changed), []);
    }
}
