//! Which sectors this process is writing: a dumb store cannot keep a second writer out.
//!
//! Writers in other processes are not seen here. They do no harm: the bytes of a copy are decided before its first byte
//! leaves, so that two writers of one copy write the same, and the zone lets one node work on a copy at a time.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::ids::{CopyId, ZoneAlias};

type Key = (String, ZoneAlias, CopyId);

static HELD: Mutex<BTreeSet<Key>> = Mutex::new(BTreeSet::new());

fn all() -> MutexGuard<'static, BTreeSet<Key>> {
    HELD.lock()
}

/// One writer's hold on a sector, until it is dropped.
#[derive(Debug)]
pub(crate) struct SectorHold(Key);

impl SectorHold {
    /// Takes a sector of the store at `url`; `None` if somebody has it.
    pub fn take(url: &str, alias: ZoneAlias, copy: CopyId) -> Option<Self> {
        let key = (url.to_owned(), alias, copy);
        let new = all().insert(key.clone());
        // Only what was taken may be released.
        new.then(|| Self(key))
    }
}

impl Drop for SectorHold {
    fn drop(&mut self) {
        all().remove(&self.0);
    }
}
