//! Some folders have no modification time: the top of another computer's share, those of a cloud drive or a bucket, and
//! those that only lead to a source. Catalogs hold 1970 for them, or lack them. Readers show the time of the backup
//! instead.
//!
//! The time of a local folder is never changed, because its 1970 is real and must be restored.

use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, Stamp};

use super::BranchSource;

/// SMB gives 1601 for a time that it does not know.
pub(crate) fn is_undated(meta: &Meta) -> bool {
    meta.kind == EntryKind::Dir && meta.mtime.secs <= 0
}

pub(crate) fn stamp(ms: u64) -> Stamp {
    Stamp { secs: (ms / 1000) as i64, nanos: 0 }
}

/// A folder that no catalog holds.
pub(crate) fn made_up_folder(path: Vec<u8>, (uid, gid): (u32, u32), time: Stamp) -> Entry {
    let meta = Meta {
        kind: EntryKind::Dir,
        mode: 0o755,
        uid,
        gid,
        mtime: time,
        ctime: time,
        ino: 0,
        nlink: 1,
        size: 0,
        rdev: (0, 0),
    };
    Entry {
        path,
        meta,
        xattrs: Vec::new(),
        link: Vec::new(),
        extents: Default::default(),
        unsteady: false,
        form: Default::default(),
    }
}

impl BranchSource {
    /// The time of its backup.
    pub(super) fn read_at(&self) -> Stamp {
        stamp(self.looked.last().0)
    }

    /// Gives one of its folders a time, if that has none.
    pub(super) fn date(&self, meta: &mut Meta) {
        if self.has_undated_folders && is_undated(meta) {
            meta.mtime = self.read_at();
        }
    }
}
