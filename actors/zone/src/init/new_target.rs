//! Undoes a target folder that was created for a zone which then did not take it.
//!
//! The folder may hold other files, or have become somebody else's target meanwhile. So it is undone only if its marker
//! has the id that was chosen here, and beyond that only empty folders are removed.

use std::path::PathBuf;

use zoneward_sectors::ids::{TargetId, ZoneAlias};
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_targets::{DirectoryTarget, Url};

use crate::home::failed_init::{missing, remove_empty};

/// A drop guard for a target that is being created. Unless it is [kept](Self::keep), its folder is put back as it was.
/// On a server the marker stays, and the next attempt reuses it.
pub(super) struct NewTargetGuard {
    id: TargetId,
    /// The alias of the zone whose key files are written there.
    alias: ZoneAlias,
    /// `None` if there is nothing to undo.
    folder: Option<PathBuf>,
    /// The folders that did not exist before, the innermost first.
    folders: Vec<PathBuf>,
}

impl NewTargetGuard {
    /// Call this before anything is created at the URL.
    pub fn begin(url: &Url) -> Self {
        let folder = match url {
            Url::File(folder) => Some(folder.clone()),
            _ => None,
        };
        let folders = folder.as_deref().map(missing).unwrap_or_default();
        Self { id: TargetId::random(), alias: ZoneAlias::random(), folder, folders }
    }

    /// The id that the target is to have. A target with another id is somebody else's.
    pub fn id(&self) -> TargetId {
        self.id
    }

    pub fn used_by(&mut self, keys: &ZoneKeys) {
        self.alias = keys.alias(self.id);
    }

    pub fn keep(mut self) {
        self.folder = None;
    }
}

impl Drop for NewTargetGuard {
    fn drop(&mut self) {
        let Some(folder) = self.folder.take() else { return };
        if let Ok(target) = DirectoryTarget::open(&folder, Some(self.id)) {
            // A test of the target leaves empty folders for the sectors that it began.
            for shards in ["sectors", "parity"].map(|name| folder.join(format!("zones/{}/{name}", self.alias))) {
                for inner in std::fs::read_dir(&shards).into_iter().flatten().flatten() {
                    remove_empty(&[inner.path()]);
                }
                remove_empty(&[shards]);
            }
            crate::util::log::dropped("undo the setup of an unused target", target.unmake(self.alias));
        }
        remove_empty(&self.folders);
    }
}
