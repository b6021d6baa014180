//! Counts the entries by which two stored catalogs differ, in one pass over both and without a scan.

use std::collections::HashMap;

use super::unchanged;
use crate::catalog::CatalogError;
use crate::tree::entry::{Entry, EntryKind, path_cmp};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CatalogDifference {
    pub new: u64,
    pub changed: u64,
    pub gone: u64,
}

impl CatalogDifference {
    /// Counts as a scan that found `now` would. Both are in path order.
    pub fn between(
        then: impl Iterator<Item = Result<Entry, CatalogError>>,
        now: impl Iterator<Item = Result<Entry, CatalogError>>,
    ) -> Result<Self, CatalogError> {
        Self::by(then, now, |old, new| old.link == new.link && unchanged(&new.meta, &old.meta, new.meta.kind))
    }

    /// Like [`Self::between`], with another test. `is_same` gets the old and the new entry of a path.
    pub fn by(
        then: impl Iterator<Item = Result<Entry, CatalogError>>,
        now: impl Iterator<Item = Result<Entry, CatalogError>>,
        is_same: impl Fn(&Entry, &Entry) -> bool,
    ) -> Result<Self, CatalogError> {
        Self::count(then, now, is_same, |_, _| {})
    }

    /// Like [`Self::by`], but content that has only moved to another path counts as neither gone nor new.
    pub fn without_moves(
        then: impl Iterator<Item = Result<Entry, CatalogError>>,
        now: impl Iterator<Item = Result<Entry, CatalogError>>,
        is_same: impl Fn(&Entry, &Entry) -> bool,
    ) -> Result<Self, CatalogError> {
        let mut surplus: HashMap<(EntryKind, u64), i64> = HashMap::new();
        let found = Self::count(then, now, is_same, |entry, step| {
            *surplus.entry((entry.meta.kind, entry.extents.mark())).or_default() += step;
        })?;
        let sum = |sign| surplus.values().filter(|n| n.signum() == sign).map(|n| n.unsigned_abs()).sum();
        Ok(Self { new: sum(1), gone: sum(-1), ..found })
    }

    /// `note` gets each new entry with 1, and each that is gone with -1.
    fn count(
        mut then: impl Iterator<Item = Result<Entry, CatalogError>>,
        now: impl Iterator<Item = Result<Entry, CatalogError>>,
        is_same: impl Fn(&Entry, &Entry) -> bool,
        mut note: impl FnMut(&Entry, i64),
    ) -> Result<Self, CatalogError> {
        let mut found = Self::default();
        let mut next = then.next().transpose()?;
        for entry in now {
            let entry = entry?;
            while let Some(old) = &next
                && path_cmp(&old.path, &entry.path).is_lt()
            {
                found.gone += 1;
                note(old, -1);
                next = then.next().transpose()?;
            }
            let Some(old) = next.take_if(|old| old.path == entry.path) else {
                found.new += 1;
                note(&entry, 1);
                continue;
            };
            if !is_same(&old, &entry) {
                found.changed += 1;
            }
            next = then.next().transpose()?;
        }
        for old in next.map(Ok).into_iter().chain(then) {
            note(&old?, -1);
            found.gone += 1;
        }
        Ok(found)
    }
}
