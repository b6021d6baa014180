//! What the owner has ordered to be erased.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use zoneward_sectors::ids::{ErasureId, SourceId};

use super::reading::{Reading, path_of};
use super::tree::moved;
use super::{Change, Oracle, Version};
use crate::world::{MINUTE_MS, World};

/// Whether a restore must give a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    Required,
    Optional,
    Forbidden,
}

#[derive(Default)]
pub struct Erasures {
    all: BTreeMap<ErasureId, Erasure>,
    minute: u64,
}

struct Erasure {
    path: PathBuf,
    /// The path of each source when it was ordered.
    roots: BTreeMap<SourceId, PathBuf>,
    ordered: u64,
    /// The minute in which its grace period ends.
    due: u64,
    /// The minute in which the program has reported it complete.
    done: Option<u64>,
}

impl Erasures {
    /// What the erasures mean for a path of a reading.
    pub fn need(&self, (source, minute): Version, reading: &Reading, path: &Path) -> Need {
        let of_erasure = |erasure: &Erasure| {
            let then = moved(path, &reading.root, erasure.roots.get(&source).unwrap_or(&reading.root));
            let is_named = then.starts_with(&erasure.path);
            let is_in_time = erasure.done.is_none_or(|done| minute <= done);
            // The date of an import says nothing about its order.
            let is_before = minute <= erasure.ordered && erasure.roots.contains_key(&source);
            if is_named && is_before && erasure.done.is_some() {
                Need::Forbidden
            } else if (is_named || path.starts_with(&erasure.path)) && is_in_time && self.minute >= erasure.due {
                Need::Optional
            } else {
                Need::Required
            }
        };
        self.all.values().map(of_erasure).max().unwrap_or(Need::Required)
    }

    /// Whether all of a source is to be erased, and if so, whether that is due.
    pub fn takes_whole(&self, source: SourceId) -> Option<bool> {
        let takes = |erasure: &&Erasure| erasure.roots.get(&source).is_some_and(|root| root.starts_with(&erasure.path));
        self.all.values().filter(takes).map(|erasure| self.minute >= erasure.due).max()
    }

    pub fn is_any_open(&self) -> bool {
        self.all.values().any(|erasure| erasure.done.is_none())
    }

    pub fn is_any_done(&self) -> bool {
        self.all.values().any(|erasure| erasure.done.is_some())
    }
}

impl Oracle {
    pub(super) fn note_erasures(&mut self, world: &World, change: &Change<'_>) {
        let Erasures { all, minute } = &mut self.erasures;
        *minute = world.minute;
        if change.did_any(&["erase --undo", "recover"]) {
            all.retain(|id, erasure| erasure.done.is_some() || change.state.erasure(*id).is_some());
        }
        let Some(typed) = change.typed("erase") else { return };
        let ordered = change
            .state
            .erasures()
            .iter()
            .map(|erasure| erasure.order.id)
            .find(|id| change.state_before.erasure(*id).is_none());
        if let Some(id) = ordered
            && let Some(path) = typed.args.get(1)
        {
            let grace = if typed.has("--now") { 0 } else { u64::from(change.state.policy.grace_s) * 1000 / MINUTE_MS };
            let roots =
                change.state_before.sources_ever().map(|source| (source.id, path_of(source).to_owned())).collect();
            let done = (typed.has("--now") && typed.code == 0).then_some(world.minute);
            all.insert(
                id,
                Erasure { path: path.into(), roots, ordered: world.minute, due: world.minute + grace, done },
            );
        }
        if typed.has("--status") && typed.code == 0 {
            for erasure in all.values_mut() {
                erasure.done.get_or_insert(world.minute);
            }
        }
    }
}
