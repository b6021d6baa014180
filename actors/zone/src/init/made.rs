//! Folders that became targets of a new zone. If creating the zone fails, they are put back as they were.

use std::path::PathBuf;

use zoneward_sectors::ids::{TargetId, ZoneAlias};
use zoneward_sectors::zonekeys::ZoneKeys;
use zoneward_targets::{DirectoryTarget, Url};

use crate::home::fresh::{missing, remove_empty};

/// A target that is being made. Dropped before it is [kept](Self::keep), its folder is what it was. Over the network the mark
/// stays, and the next try takes it.
pub(super) struct Made {
    id: TargetId,
    /// The zone whose keys lie there.
    alias: ZoneAlias,
    folder: Option<PathBuf>,
    /// Those that were made for it, the inner ones first.
    folders: Vec<PathBuf>,
}

impl Made {
    /// Looks at the place before anything is made there.
    pub fn begin(url: &Url) -> Self {
        let folder = match url {
            Url::File(folder) => Some(folder.clone()),
            _ => None,
        };
        let folders = folder.as_deref().map(missing).unwrap_or_default();
        Self { id: TargetId::random(), alias: ZoneAlias::random(), folder, folders }
    }

    /// The id that the target is to have. It is this one's alone: what has another is somebody else's.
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

impl Drop for Made {
    fn drop(&mut self) {
        let Some(folder) = self.folder.take() else { return };
        if let Ok(target) = DirectoryTarget::open(&folder, Some(self.id)) {
            // A test leaves empty folders for the sectors that it began.
            for shards in ["sectors", "parity"].map(|name| folder.join(format!("zones/{}/{name}", self.alias))) {
                for inner in std::fs::read_dir(&shards).into_iter().flatten().flatten() {
                    remove_empty(&[inner.path()]);
                }
                remove_empty(&[shards]);
            }
            crate::log::dropped("take back a target that no zone uses", target.unmake(self.alias));
        }
        remove_empty(&self.folders);
    }
}
