//! A large file that changes in place is stored as a patch on its former content. A scan offers the last recovery
//! point's content for that. But the state directory has block hashes only for the base's, and a recovery point must
//! not refer to another journal. So this module remembers the base's content of such files, and each point patches
//! that.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::scan::walk::PreviousContent;
use zoneward_sectors::tree::extents::Extents;
use zoneward_zone::Zone;

use super::line_of;

/// A file with more extents is rechunked. With those of its changes, its line might not fit in a record.
const EXTENTS_MAX: usize = 64 << 10;

/// The base's content of the large files that have changed in this run.
#[derive(Default)]
pub(super) struct PatchedFiles(HashMap<Vec<u8>, Extents>);

impl PatchedFiles {
    /// Sets each file's former content to the base's. The scan set that of the last recovery point, which differs from
    /// the base by `changed`.
    pub fn set_formers(&mut self, zone: &Zone, base: &[LayerId], changed: &[CatalogLine], changes: &mut [EntryChange]) {
        let mut gone: Option<Arc<BTreeSet<u32>>> = None;
        for change in changes {
            let EntryChange::Put(seen) = change else { continue };
            if let Some(former) = seen.former.take()
                && line_of(changed, &seen.path).is_none()
                && former.extents.len() <= EXTENTS_MAX
            {
                self.0.insert(seen.path.clone(), former.extents);
            }
            if let Some(extents) = self.0.get(&seen.path) {
                let numbers = || zone.state().gone_under(base).into_iter().map(|sector| zone.table().number(sector));
                let gone = gone.get_or_insert_with(|| Arc::new(numbers().collect()));
                seen.former = Some(Box::new(PreviousContent { extents: extents.clone(), gone: Arc::clone(gone) }));
            }
        }
    }
}
