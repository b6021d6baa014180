//! Finds what an erasure would remove from the catalogs, and where the same content would stay.

use std::collections::{BTreeSet, HashSet};

use zoneward_model::retention::erasure::ErasedPath;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::{SectorId, SourceId};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::repack::erased_paths::{ErasedPaths, path_in_source, removed_lines, totals};
use crate::repack::runs::{LayerRun, LayerRuns};
use crate::repack::{RepackView, examine, staying};

#[derive(Debug, Default)]
pub struct ErasurePreview {
    /// The erased paths that are no folders, their different versions, and the bytes of those.
    pub files: u64,
    pub versions: u64,
    pub bytes: u64,
    /// The checkpoints that have any of the paths.
    pub checkpoints: u64,
    /// The sectors to repack or delete, and their bytes.
    pub sectors: u64,
    pub sector_bytes: u64,
    /// Other paths with all or a part of the same content.
    pub duplicates: BTreeSet<ErasedPath>,
    /// Further names of erased files. They have no content of their own, so they cannot stay.
    pub hard_links: BTreeSet<ErasedPath>,
    /// The sources whose catalogs only the owner can read.
    pub closed: BTreeSet<SourceId>,
}

/// Reads all catalogs, and examines the sectors that may hold the paths.
pub fn preview(zone: &Zone, paths: &BTreeSet<ErasedPath>) -> Result<ErasurePreview, ZoneError> {
    let view = RepackView::of(zone);
    let erased = ErasedPaths(paths.clone());
    let sources = erased.sources();
    let runs = LayerRuns::of(staying(&view.state));
    let mut out = ErasurePreview { closed: view.closed(&runs), ..ErasurePreview::default() };
    let closed = out.closed.clone();
    let open_runs = || runs.runs.iter().enumerate().filter(|(_, run)| !closed.contains(&run.source));
    let named = |run: &LayerRun, path: &[u8]| ErasedPath { source: run.source, path: path_in_source(path).to_vec() };

    let mut content = HashSet::new();
    let mut files = BTreeSet::new();
    let mut versions = BTreeSet::new();
    let mut removed = std::collections::BTreeMap::new();
    for (at, run) in open_runs().filter(|(_, run)| sources.contains(&run.source)) {
        removed.insert(at, removed_lines(view.catalogs(), &erased, run)?);
        let erased = erased.of(run.source);
        for_each_entry(&view, run, |entry| {
            if !erased.covers(&entry.path) {
                if erased.is_link_to_erased(entry) {
                    out.hard_links.insert(named(run, &entry.path));
                }
                return Ok(());
            }
            if entry.meta.kind == EntryKind::HardLink && !erased.covers(&entry.link) {
                out.duplicates.insert(named(run, &entry.link));
            }
            if entry.meta.kind != EntryKind::Dir {
                files.insert(named(run, &entry.path));
                if versions.insert((named(run, &entry.path), entry.extents.mark())) {
                    out.bytes += entry.extents.sums().data_len;
                }
            }
            for extent in &entry.extents {
                content.extend(fingerprint(extent?));
            }
            Ok(())
        })?;
    }
    out.files = files.len() as u64;
    out.versions = versions.len() as u64;

    for (_, run) in open_runs().take(if content.is_empty() { 0 } else { usize::MAX }) {
        let erased = erased.of(run.source);
        for_each_entry(&view, run, |entry| {
            if erased.covers(&entry.path) {
                return Ok(());
            }
            for extent in &entry.extents {
                if fingerprint(extent?).is_some_and(|fingerprint| content.contains(&fingerprint)) {
                    out.duplicates.insert(named(run, &entry.path));
                    break;
                }
            }
            Ok(())
        })?;
    }

    let totals = totals(&runs, &removed);
    let losing = runs.chains.iter().filter(|(_, _, path)| path.last().is_some_and(|last| totals.contains_key(last)));
    let losing = BTreeSet::from_iter(losing.map(|(_, chain, _)| chain));
    out.checkpoints =
        staying(&view.state).filter(|c| c.chains().any(|(_, chain)| losing.contains(chain))).count() as u64;
    let holding: BTreeSet<SectorId> = examine::for_erasure(&view, &erased)?.holding;
    out.sectors = holding.len() as u64;
    out.sector_bytes = holding.iter().filter_map(|id| view.state.sectors.get(id)).map(|sector| sector.raw_len).sum();
    Ok(out)
}

fn fingerprint(extent: Extent) -> Option<[u8; 32]> {
    if let Extent::Data { fingerprint, .. } = extent { Some(fingerprint) } else { None }
}

fn for_each_entry(
    view: &RepackView,
    run: &LayerRun,
    mut visit: impl FnMut(&Entry) -> std::io::Result<()>,
) -> Result<(), ZoneError> {
    for line in view.lines(run)? {
        if let CatalogLine::Entry(entry) = line? {
            visit(&entry).map_err(CatalogError::Io)?;
        }
    }
    Ok(())
}
