//! Events and partial surveys, as the follower of a continuous folder uses them.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::kinds::folder::located;
use crate::kinds::folder::tree::FolderTree;
use crate::kinds::folder::watch::partial::StoredCatalog;
use crate::kinds::folder::watch::{EventReader, FolderWatch};
use crate::ready::{ReadySource, SourceShape};
use crate::survey::Survey;
use crate::{Pass, PassPurpose, ReadingDevice, admit, check_scan, source_path};
pub use zoneward_sectors::scan::walk::ScanScope;

/// Scanning threads besides the follower's own.
const THREADS: usize = 1;

/// The paths of a folder that have raised events.
pub struct EventHints {
    watch: Arc<FolderWatch>,
    stop: Arc<AtomicBool>,
}

impl EventHints {
    /// Starts watching. A subsequent scan leaves no gap.
    pub fn of(zone: &Zone, source: &Source, stop: &Arc<AtomicBool>) -> Result<Self, ZoneError> {
        admit_folder(zone, source)?;
        let mut hints = Self { watch: FolderWatch::shared(zone.node(), source.id), stop: stop.clone() };
        hints.watch.aim(zone, source)?;
        hints.take();
        Ok(hints)
    }

    /// All that may have changed since the last call.
    pub fn take(&mut self) -> ScanScope {
        self.watch.take(EventReader::Follower, &self.stop)
    }

    /// Why events cannot be relied on, as of the last [`Self::take`].
    pub fn blind(&self) -> Option<Text> {
        self.watch.blind()
    }
}

fn admit_folder(zone: &Zone, source: &Source) -> Result<(), ZoneError> {
    if !zone.state().is_folder(source) {
        let why = std::io::Error::other(t!("it is a bucket, and buckets do not report changes"));
        return Err(ZoneError::Source { path: source_path(source), source: why });
    }
    admit(ReadingDevice::of(zone), source).map(drop)
}

/// Compares a scope of the live folder with the catalog `layers`, overlaid by the sorted lines `changed`. The counts
/// are those of the scope.
pub fn look(
    zone: &Zone,
    source: &Source,
    layers: &[LayerId],
    changed: &Arc<Vec<CatalogLine>>,
    scope: &ScanScope,
    stop: &Arc<AtomicBool>,
) -> Result<(ReadySource, Survey), ZoneError> {
    admit_folder(zone, source)?;
    let watch = FolderWatch::shared(zone.node(), source.id);
    watch.aim(zone, source)?;
    let pass = Pass { zone, purpose: PassPurpose::Backlog, allow_empty: false, stop, followed: &Default::default() };
    let mut tree = FolderTree::open(pass, source, located(zone.state(), zone.node(), source)?)?;
    let stored = StoredCatalog { chain: watch.outlines.of(zone, layers, stop)?, changed: changed.clone() };
    let mut survey = match stored.survey(&tree, scope.clone(), THREADS, stop)? {
        Some(partial) => partial.survey,
        None => {
            let survey = tree.survey(stored.whole()?, THREADS, stop)?;
            check_scan(pass, source, &survey)?;
            watch.report_backups(&survey);
            survey
        }
    };
    // Recording a recovery point changes the state directory's timestamp. That must not trigger another one.
    let counts = &mut survey.scanned.counts;
    let is_home = |change: &mut EntryChange| {
        matches!(change, EntryChange::Put(seen) if seen.had_base && seen.meta.kind == EntryKind::Dir)
            && counts.own_paths.iter().any(|own| own == change.path())
    };
    let homes = survey.changes.as_mut().map_or(0, |changes| changes.extract_if(.., is_home).count());
    if homes > 0 && counts.again == 0 {
        counts.changed -= homes as u64;
    }
    Ok((Box::new(tree), survey))
}
