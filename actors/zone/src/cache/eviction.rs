//! Deletes cached catalogs: those of deleted backups, and old ones beyond the budget.
//!
//! A cached part may be the only one that this node can read, as for a write-only source. So a part is evicted only if
//! this node can fetch it again now, and if no next backup builds on it. Listing the folder gets slower as the zone
//! ages, so the ledger decides when that is worth it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zoneward_model::records::{CheckpointKind, Layer, LayerPart, State};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{LayerId, NodeId, SourceId, TargetId};

use super::{CacheLedger, CacheUsage, FEW_FILES, INDEX_EXTENSION, bytes_on_disk, is_write_only, may_keep_index};
use crate::Zone;
use crate::home::StateDir;
use crate::state::offline_state;
use crate::util::clock::now_ms;
use crate::util::log::dropped;

/// The longest time between two listings, ms. They also find the leftovers of killed processes.
const LIST_EVERY_MS: u64 = 7 * 24 * 3_600_000;
/// Shorter files are evicted last: each costs a request to a target, and frees little.
const SHORT_LEN: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimEffort {
    /// Does nothing unless enough has changed since the last listing.
    IfDue,
    Now,
    /// Evicts all that can be fetched or made again, except the parts that backups build on.
    All,
}

/// Brings the cache within its budget, as far as it can. Returns whether it listed the folder.
pub fn trim(zone: &Zone, how: TrimEffort) -> bool {
    let home = &*zone.home;
    super::sweep_stats(home, &zone.authority.view());
    let targets: BTreeSet<TargetId> = zone.targets().keys().copied().collect();
    if how == TrimEffort::IfDue {
        let ledger = CacheLedger::load(home);
        let usage = CacheUsage::with_catalogs(home, ledger.bytes);
        if !ledger.may_hold_garbage(zone.state(), now_ms()) && !ledger.may_evict(usage, &targets) {
            return false;
        }
    }
    drop_erased_downloads(home, zone.state());
    // In this order, no listed file is newer than the state that judges it.
    let names = list(home);
    let knows_all = !offline_state::has_kept(home);
    let state = &*zone.authority.view();
    let me = zone.node();
    let judge = Judge { home, state, me, targets: &targets, bases: bases(state, me), knows_all, how };

    let mut ledger = CacheLedger::listed(state, now_ms());
    let mut evictable = Vec::new();
    for name in names {
        let path = home.catalogs().join(name);
        let verdict = judge.verdict(&path);
        if verdict == Verdict::Garbage && remove(&path) {
            continue;
        }
        let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
        let len = bytes_on_disk(&metadata);
        ledger.bytes += len;
        ledger.files += 1;
        if verdict == Verdict::Evictable {
            evictable.push(Evictable { path, len, written: (metadata.mtime(), metadata.mtime_nsec()) });
        }
    }

    let mut excess = CacheUsage::with_catalogs(home, ledger.bytes).excess();
    evictable.sort_by_key(|file| (file.len < SHORT_LEN, file.written));
    for file in evictable {
        if excess == 0 && how != TrimEffort::All {
            break;
        }
        if remove(&file.path) {
            excess = excess.saturating_sub(file.len);
            ledger.bytes -= file.len;
            ledger.files -= 1;
        }
    }
    CacheLedger::update(home, |old| *old = CacheLedger { stuck_bytes: excess, targets, ..ledger });
    true
}

/// Deletes the interrupted downloads of each source whose erasure was verified since the last listing.
fn drop_erased_downloads(home: &StateDir, state: &State) {
    let listed_ms = CacheLedger::load(home).erased_ms;
    for erasure in state.erasures().iter().filter(|erasure| erasure.verified_ms > listed_ms) {
        for source in erasure.order.sources() {
            match fs::remove_dir_all(crate::home::files::FETCHING.path(home.dir()).join(source.to_string())) {
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                done => dropped("delete interrupted downloads", done),
            }
        }
    }
}

fn erased_ms(state: &State) -> Option<u64> {
    state.erasures().iter().filter_map(|erasure| erasure.verified_ms).max()
}

/// Deletes the indexes of layers that have left the zone, and the names of sources that have become write-only. Unlike
/// [`trim`], this is safe with an outdated state.
pub fn sweep_indexes(home: &StateDir, state: &State, me: NodeId) {
    super::sweep_stats(home, state);
    let ledger = CacheLedger::load(home);
    if ledger.files > FEW_FILES && !ledger.may_hold_garbage(state, now_ms()) {
        return;
    }
    for name in list(home) {
        let path = home.catalogs().join(name);
        if is_stale_index(home, state, &path) || is_closed_to(me, state, &path) {
            remove(&path);
        }
    }
}

impl CacheLedger {
    fn listed(state: &State, listed_ms: u64) -> Self {
        Self {
            listed_ms,
            revision: state.revision,
            newest_seq: newest_seq(state),
            deleted_backups: deleted_backups(state),
            write_only: write_only(state),
            erased_ms: erased_ms(state),
            ..Self::default()
        }
    }

    /// Whether enough may have become garbage since the last listing. A long folder is worth listing after a prune, or
    /// after one deleted backup for each [`FEW_FILES`] files.
    fn may_hold_garbage(&self, state: &State, now_ms: u64) -> bool {
        let is_listing_old = self.listed_ms.abs_diff(now_ms) > LIST_EVERY_MS;
        if is_listing_old || self.write_only != write_only(state) || self.erased_ms != erased_ms(state) {
            return true;
        }
        if self.files <= FEW_FILES {
            return self.revision != state.revision;
        }
        let was_pruned = state.history().rev().take_while(|c| c.seq > self.newest_seq).any(|c| c.rewrite.is_some());
        let deleted_since = deleted_backups(state).abs_diff(self.deleted_backups);
        was_pruned || deleted_since >= self.files / FEW_FILES
    }

    /// True if the excess has grown by an eighth of the cache, or if a target is back that may have the stuck parts.
    fn may_evict(&self, usage: CacheUsage, targets: &BTreeSet<TargetId>) -> bool {
        let has_grown = usage.excess().saturating_sub(self.stuck_bytes) > usage.used_bytes / 8;
        let target_is_back = !targets.is_subset(&self.targets);
        has_grown || (self.stuck_bytes > 0 && target_is_back)
    }
}

fn newest_seq(state: &State) -> u64 {
    state.newest().map_or(0, |checkpoint| checkpoint.seq)
}

fn deleted_backups(state: &State) -> u64 {
    newest_seq(state).saturating_sub(state.history().len() as u64)
}

fn write_only(state: &State) -> BTreeSet<SourceId> {
    state.sources.values().filter(|source| source.write_only).map(|source| source.id).collect()
}

/// The layers that this node's next backups and its mirrors build on.
fn bases(state: &State, me: NodeId) -> BTreeSet<LayerId> {
    let running = state.running_all();
    let mut layers = BTreeSet::new();
    for source in state.sources.values() {
        if state.can_read(me, source) || source.mirror_on(me).is_some() {
            let tasks = running.iter().filter_map(|c| c.task(source.id)).chain(state.newest_task(source.id));
            layers.extend(tasks.flat_map(|task| &task.layers));
            layers.extend(state.base_chain(source.id, CheckpointKind::Incremental));
        }
    }
    layers
}

struct Evictable {
    path: PathBuf,
    len: u64,
    written: (i64, i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Deleted in any case.
    Garbage,
    /// Deleted if the cache is over its budget.
    Evictable,
    /// Kept in any case.
    Pinned,
}

struct Judge<'a> {
    home: &'a StateDir,
    state: &'a State,
    me: NodeId,
    /// The targets that this node can read now.
    targets: &'a BTreeSet<TargetId>,
    bases: BTreeSet<LayerId>,
    /// False while the state directory has offline backups, whose layers the state may lack.
    knows_all: bool,
    how: TrimEffort,
}

impl Judge<'_> {
    fn verdict(&self, path: &Path) -> Verdict {
        if is_stale_index(self.home, self.state, path) || is_closed_to(self.me, self.state, path) {
            return Verdict::Garbage;
        }
        let Some((layer, part)) = record_of(self.state, path) else {
            return if self.is_orphan(path) { Verdict::Garbage } else { Verdict::Pinned };
        };
        // An index can be rebuilt from its cached part.
        if is_index(path) && self.how == TrimEffort::All && super::is_local(self.home, layer, part) {
            return Verdict::Evictable;
        }
        if self.bases.contains(&layer.id) || !self.can_fetch(layer, part) {
            return Verdict::Pinned;
        }
        Verdict::Evictable
    }

    /// Whether a part that the state lacks will never be recorded. A running backup records its parts only when it
    /// seals their sector.
    fn is_orphan(&self, path: &Path) -> bool {
        let Some((layer, _)) = parse(path) else { return false };
        if !self.knows_all {
            return false;
        }
        let may_be_unsealed = self.state.layers.contains_key(&layer) && self.state.running().is_some();
        !may_be_unsealed
    }

    /// Whether this node can download and decrypt a part now.
    fn can_fetch(&self, layer: &Layer, part: &LayerPart) -> bool {
        if is_write_only(self.state, layer, part) {
            return false;
        }
        let mut copies = self.state.copies.of(part.sector);
        copies.any(|copy| copy.is_stored() && !copy.is_keyless() && self.targets.contains(&copy.target))
    }
}

/// A folder that cannot be listed has nothing to delete.
fn list(home: &StateDir) -> Vec<OsString> {
    fs::read_dir(home.catalogs()).into_iter().flatten().flatten().map(|entry| entry.file_name()).collect()
}

fn remove(path: &Path) -> bool {
    let removed = fsx::remove_file(path);
    let is_gone = removed.is_ok();
    dropped("remove a cached catalog", removed);
    is_gone
}

/// The layer and the number of the part that a file is named after.
fn parse(path: &Path) -> Option<(LayerId, u32)> {
    let (layer, number) = path.file_stem()?.to_str()?.split_once('-')?;
    Some((layer.parse().ok()?, number.parse().ok()?))
}

fn record_of<'a>(state: &'a State, path: &Path) -> Option<(&'a Layer, &'a LayerPart)> {
    let (layer, number) = parse(path)?;
    let layer = state.layers.get(&layer)?;
    Some((layer, layer.parts.iter().find(|part| part.part == number)?))
}

fn is_index(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == INDEX_EXTENSION)
}

/// True for an index whose part has left the zone, or whose names this state directory may no longer keep.
fn is_stale_index(home: &StateDir, state: &State, path: &Path) -> bool {
    if !is_index(path) {
        return false;
    }
    match record_of(state, path) {
        Some((layer, part)) => !may_keep_index(home, state, layer, part),
        None => true,
    }
}

/// True for the names of another node's write-only source. A restore or a mount fetched them while it was readable.
fn is_closed_to(me: NodeId, state: &State, path: &Path) -> bool {
    let Some((layer, _)) = record_of(state, path) else { return false };
    let Some(source) = state.sources.get(&layer.source) else { return false };
    source.write_only && !source.is_on(me)
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::Source;
    use zoneward_sectors::ids::{CheckpointId, SectorId};

    use super::*;

    #[test]
    fn only_its_own_device_keeps_the_names_of_a_write_only_source() {
        let dir = tempfile::tempdir().unwrap();
        let home = StateDir::create(dir.path()).unwrap();
        let reader = NodeId::random();
        let other = NodeId::random();
        let source = SourceId::random();
        let id = LayerId::random();
        let parts = vec![LayerPart { sector: SectorId::random(), part: 0, offset: 0, length: 1, entries: 1 }];
        let mut state = State::default();
        state.sources.insert(source, Source::new(source, b"/letters".to_vec(), vec![reader]));
        state
            .layers
            .insert(id, Layer { id, source, checkpoint: CheckpointId::random(), full: true, parts, refs: None });
        let part = home.catalog_part(id, 0);
        let index = part.with_extension(INDEX_EXTENSION);
        fs::create_dir_all(home.catalogs()).unwrap();
        fs::write(&part, "names").unwrap();
        fs::write(&index, "names").unwrap();

        sweep_indexes(&home, &state, other);
        assert!(part.exists() && index.exists());
        state.sources.get_mut(&source).unwrap().write_only = true;
        sweep_indexes(&home, &state, reader);
        assert!(part.exists() && index.exists());
        sweep_indexes(&home, &state, other);
        assert!(!part.exists() && !index.exists());
    }

    #[test]
    fn a_long_folder_is_listed_after_many_deletions_or_a_week() {
        let mut state = State::default();
        let ledger = CacheLedger { files: 36_000, ..CacheLedger::listed(&state, 1) };
        state.revision += 100;
        assert!(!ledger.may_hold_garbage(&state, LIST_EVERY_MS));
        assert!(ledger.may_hold_garbage(&state, 2 * LIST_EVERY_MS));
        assert!(!CacheLedger { deleted_backups: 35, ..ledger.clone() }.may_hold_garbage(&state, 1));
        assert!(CacheLedger { deleted_backups: 36, ..ledger.clone() }.may_hold_garbage(&state, 1));
        assert!(CacheLedger { files: 10, ..ledger }.may_hold_garbage(&state, 1));
    }

    #[test]
    fn an_excess_that_cannot_be_evicted_is_not_tried_again_and_again() {
        let using = |used_bytes| CacheUsage { used_bytes, budget_bytes: 1000, reserve_bytes: 0 };
        let none = BTreeSet::new();
        assert!(!CacheLedger::default().may_evict(using(800), &none));
        assert!(CacheLedger::default().may_evict(using(900), &none));
        let stuck = CacheLedger { stuck_bytes: using(2000).excess(), ..CacheLedger::default() };
        assert!(!stuck.may_evict(using(2100), &none));
        assert!(stuck.may_evict(using(2400), &none));
        assert!(stuck.may_evict(using(2000), &[TargetId::random()].into()));
    }

    #[test]
    fn a_part_stays_if_it_cannot_be_fetched_or_a_offline_backup_may_own_it() {
        let dir = tempfile::tempdir().unwrap();
        let home = StateDir::create(dir.path()).unwrap();
        let id = LayerId::random();
        let source = SourceId::random();
        let parts = vec![LayerPart { sector: SectorId::random(), part: 0, offset: 0, length: 1, entries: 1 }];
        let mut state = State::default();
        state
            .layers
            .insert(id, Layer { id, source, checkpoint: CheckpointId::random(), full: true, parts, refs: None });
        let unknown = home.catalog_part(LayerId::random(), 0);
        let targets = BTreeSet::new();
        for (path, knows_all, expected) in [
            // Its sector has no copy.
            (home.catalog_part(id, 0), true, Verdict::Pinned),
            (home.catalog_part(id, 1), true, Verdict::Garbage),
            (home.catalog_part(id, 1), false, Verdict::Pinned),
            (unknown.clone(), true, Verdict::Garbage),
            (unknown.clone(), false, Verdict::Pinned),
            (unknown.with_extension(INDEX_EXTENSION), false, Verdict::Garbage),
            (home.catalogs().join("other"), true, Verdict::Pinned),
        ] {
            let me = NodeId::random();
            let bases = BTreeSet::new();
            let judge =
                Judge { home: &home, state: &state, me, targets: &targets, bases, knows_all, how: TrimEffort::All };
            assert_eq!(judge.verdict(&path), expected, "{path:?} {knows_all}");
        }
    }
}
