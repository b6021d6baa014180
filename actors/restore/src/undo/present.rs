//! The search for corruption compares a source's history with its current state, as a stream of catalog entries. This
//! file supplies that stream: from a scan of the live folder, or else from the newest backup with its newest recovery
//! point.
//!
//! The scan stores nothing. It skips the unfinished files of an interrupted undo, and a path that it cannot read is
//! reported as unchecked.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use zoneward_backup::journal::changes::{TimelineSectors, of_catalog};
use zoneward_backup::ransomware::RansomwareDamage;
use zoneward_model::records::Task;
use zoneward_sectors::catalog::{CatalogError, MergedEntries};
use zoneward_sectors::extract::UNDER_WAY;
use zoneward_sectors::format::leaves::ChunkHash;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::ransomware::content_profile::{ContentKind, ContentProfile, judged_name};
use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, Meta};
use zoneward_sources::ready::{self, ReadySource};
use zoneward_sources::survey::{CompareMode, ScanFindings, SurveyBase};
use zoneward_sources::{Admitted, Pass, PassPurpose, prepare};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

const SCAN_THREADS: usize = 2;

/// The newest backup of a source, with its newest recovery point.
pub(super) fn stored(zone: &Zone, moments: &TimelineSectors, newest: &Task) -> Result<MergedEntries, ZoneError> {
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    let run = newest.base.as_deref().and_then(|base| moments.timeline.newest_run(newest.source, base));
    let Some(run) = run else { return Ok(catalogs.entries(&newest.layers)?) };
    let changes = moments.replay(zone, run, &mut |_| true)?.lines;
    MergedEntries::new(vec![Box::new(catalogs.entries(&run.layers)?.lines()), Box::new(changes.into_iter().map(Ok))])
        .map_err(of_catalog)
}

/// A scan of a folder. Changed files are only described, and not stored, so their extents lead to no content.
pub(super) struct LiveFolder {
    source_path: Vec<u8>,
    fingerprint_key: [u8; 32],
    changes: ready::SourceChanges,
    scanned: Arc<OnceLock<ScanFindings>>,
    unread: Vec<Vec<u8>>,
    stop: Arc<AtomicBool>,
    _folder: ReadySource,
}

impl LiveFolder {
    pub fn scan(zone: &Zone, source: &Admitted, base: &[LayerId], stop: &Arc<AtomicBool>) -> Result<Self, ZoneError> {
        let mut folder = prepare(
            Pass { zone, purpose: PassPurpose::Backlog, allow_empty: false, stop, followed: &Default::default() },
            source,
        )?;
        let entries = zone.catalogs(&zone.opener()).entries(base)?;
        let base = SurveyBase::for_comparison(entries, CompareMode::WholeCatalog);
        let (changes, scanned) = folder.scan_again(base, SCAN_THREADS)?;
        Ok(Self {
            source_path: source.path.clone(),
            fingerprint_key: *zone.keys().fingerprint_key(),
            changes,
            scanned,
            unread: Vec::new(),
            stop: stop.clone(),
            _folder: folder,
        })
    }

    /// Adds the paths that could not be read to the result of the search.
    pub fn finish(self, found: Result<RansomwareDamage, ZoneError>) -> Result<RansomwareDamage, ZoneError> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        let mut found = found?;
        found.unjudged.extend(self.unread);
        if let Some(scanned) = self.scanned.get() {
            for unseen in &scanned.unseen {
                found.unjudged.push(unseen.path.clone());
            }
        }
        Ok(found)
    }

    fn entry(&mut self, seen: ScannedEntry, kind: EntryKind, link: Vec<u8>) -> Entry {
        let meta = Meta { kind, ..seen.meta };
        let (xattrs, extents, form) = Default::default();
        let mut entry = Entry { path: seen.path.clone(), meta, xattrs, link, extents, unsteady: false, form };
        if kind == EntryKind::File && self.describe(&seen, &mut entry).is_err() {
            self.unread.push(seen.path);
        }
        entry
    }

    /// Samples may miss a change, so a file that has its stored size is compared with the stored fingerprints too.
    fn describe(&self, seen: &ScannedEntry, entry: &mut Entry) -> io::Result<()> {
        let file = seen.open()?;
        entry.form = ContentProfile::of_file(judged_name(&self.source_path, &seen.path), &file)?;
        let Some(stored) = seen.line.as_deref().filter(|stored| stored.meta.size == entry.meta.size) else {
            return Ok(());
        };
        if !entry.may_be_damaged() || entry.form.kind == ContentKind::Container {
            return Ok(());
        }
        let mut extents = stored.extents.to_vec()?;
        let mut at = 0;
        for extent in &mut extents {
            if let Extent::Data { len, fingerprint, .. } = extent {
                let mut content = vec![0; *len as usize];
                file.read_exact_at(&mut content, at)?;
                *fingerprint = ChunkHash::of(&self.fingerprint_key, &content).fingerprint;
            }
            at += extent.len();
        }
        entry.extents = extents.into();
        Ok(())
    }
}

fn is_unfinished(meta: &Meta) -> bool {
    meta.kind == EntryKind::File && meta.mode == UNDER_WAY
}

impl Iterator for LiveFolder {
    type Item = Result<Entry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.stop.load(Ordering::Relaxed) {
            match self.changes.next()? {
                // An interrupted undo has left it unfinished.
                Ok(EntryChange::Put(ScannedEntry { meta, .. }) | EntryChange::Keep(Entry { meta, .. }))
                    if is_unfinished(&meta) => {}
                Ok(EntryChange::Keep(entry)) => return Some(Ok(entry)),
                Ok(EntryChange::Link { seen, holder }) => {
                    return Some(Ok(self.entry(seen, EntryKind::HardLink, holder)));
                }
                Ok(EntryChange::Put(seen)) => {
                    let kind = seen.meta.kind;
                    return Some(Ok(self.entry(seen, kind, Vec::new())));
                }
                Ok(_) => {}
                Err(e) => return Some(Err(e)),
            }
        }
        Some(Err(io::Error::from(io::ErrorKind::Interrupted).into()))
    }
}
