//! A database server or a volume may be emptied or replaced, and still be read without an error. Its backups would then
//! push the good ones out of retention. To notice that, each kind describes its source as [`SourceFacts`]: an identity,
//! and groups of parts with a rough size, such as databases with their tables.
//!
//! This module compares the facts of the last backup (`self`) with those of `now`, and [`crate::sanity`] refuses by the
//! result. Sizes are estimates, so only a large loss counts. Facts are stored in the zone's state, so they must stay
//! small and hold no names.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::sha256;

/// The largest groups that are remembered, and the largest parts of each.
const GROUPS_MAX: usize = 32;
const PARTS_MAX: usize = 12;
/// Below this size, only a drop to zero is significant.
const SIZE_MIN: u64 = 20;

/// How the backups of a source can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ComparisonKind {
    /// Entries that a scan compares one by one.
    Files,
    /// Disks, whose blocks keep their offsets.
    Images,
    /// The same data gives nearly the same bytes.
    Dump,
    /// The same data gives other bytes after a restart.
    UnorderedDump,
    /// A base and the changes since. Its bytes say nothing about the data.
    Log,
}

/// Names are kept as digests, because the zone's state is readable even if a source is write-only.
pub(crate) fn digest(name: impl AsRef<[u8]>) -> u32 {
    u32::from_le_bytes(sha256(&[name.as_ref()]).0.first_chunk().copied().unwrap_or_default())
}

/// A text that changes when another file or folder takes this path.
pub(crate) fn birth_of(path: &Path) -> Option<String> {
    let status = path.metadata().ok()?;
    Some(format!("{}/{}/{:?}", status.ino(), status.rdev(), status.created().ok()))
}

/// A table, a volume or a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Part {
    /// Rows, keys or bytes. `None` if that is not known.
    size: Option<u64>,
    /// The digest of an id that changes when the part is recreated, such as its creation time.
    birth: Option<u32>,
}

impl Part {
    /// An unknown size counts as 1: the part may hold something.
    fn weight(&self) -> u64 {
        self.size.unwrap_or(1)
    }
}

type Group = BTreeMap<u32, Part>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceFacts {
    /// Changes when the source may have been replaced. Then its content decides.
    identity: Option<u32>,
    /// The parts that are restored together, such as the tables of one database.
    groups: BTreeMap<u32, Group>,
    /// The source's server may drop any of its data at any time.
    is_cache: bool,
}

/// The size that a part had, and the size that it has.
type Sizes = (u64, u64);

fn total(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}

struct Share {
    /// They are more than half in number.
    is_majority: bool,
    /// Their former size, in tenths of that of all parts.
    tenths: u64,
}

/// The share of the parts that `is_lost` picks by their former and present size.
fn share(parts: &[Sizes], is_lost: impl Fn(u64, u64) -> bool) -> Share {
    let lost = Vec::from_iter(parts.iter().filter(|(was, is)| is_lost(*was, *is)).map(|(was, _)| *was));
    let whole = total(parts.iter().map(|(was, _)| *was)).max(1);
    Share { is_majority: lost.len() * 2 > parts.len(), tenths: total(lost.into_iter()).saturating_mul(10) / whole }
}

impl SourceFacts {
    pub(crate) fn of_identity(identity: impl AsRef<[u8]>) -> Self {
        Self { identity: Some(digest(identity)), ..Self::default() }
    }

    pub(crate) fn of_cache() -> Self {
        Self { is_cache: true, ..Self::default() }
    }

    /// Notes a group that may have no parts.
    pub(crate) fn add_group(&mut self, group: &str) {
        self.groups.entry(digest(group)).or_default();
    }

    pub(crate) fn add(&mut self, group: &str, name: &str, size: Option<u64>, birth: Option<&str>) {
        self.groups.entry(digest(group)).or_default().insert(digest(name), Part { size, birth: birth.map(digest) });
    }

    /// The largest parts that hold something. Only those are remembered.
    pub(crate) fn largest(&self) -> Self {
        let mut groups = Vec::new();
        for group in self.groups.keys() {
            let mut parts = Vec::from_iter(self.filled_parts(*group).map(|(name, part)| (*name, *part)));
            parts.sort_by_key(|(_, part)| Reverse(part.weight()));
            parts.truncate(PARTS_MAX);
            if !parts.is_empty() {
                groups.push((*group, Group::from_iter(parts)));
            }
        }
        groups.sort_by_key(|(_, group)| Reverse(total(group.values().map(Part::weight))));
        Self { groups: groups.into_iter().take(GROUPS_MAX).collect(), ..*self }
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.groups.values().flat_map(Group::values)
    }

    fn part(&self, group: u32, name: u32) -> Option<&Part> {
        self.groups.get(&group)?.get(&name)
    }

    /// The parts of a group that hold something, with their names.
    fn filled_parts(&self, group: u32) -> impl Iterator<Item = (&u32, &Part)> {
        self.groups.get(&group).into_iter().flatten().filter(|(_, part)| part.weight() > 0)
    }

    /// Whether the source holds nothing. A cache is never blank, because it may be empty at any time.
    pub(crate) fn is_blank(&self) -> bool {
        !self.is_cache && self.parts().all(|part| part.weight() == 0)
    }

    /// Whether the source has parts, and the size of none is known.
    pub(crate) fn lacks_sizes(&self) -> bool {
        self.parts().next().is_some() && self.parts().all(|part| part.size.is_none())
    }

    pub(crate) fn has_other_identity(&self, now: &Self) -> bool {
        match (self.identity, now.identity) {
            (Some(was), Some(is)) => was != is,
            _ => false,
        }
    }

    /// A part as it is now. A renamed part has a new name and the old creation id. Of several such, the largest counts.
    fn successor<'a>(&self, group: u32, name: u32, was: &Part, now: &'a Self) -> Option<&'a Part> {
        if let Some(of_same_name) = now.part(group, name) {
            return Some(of_same_name);
        }
        let birth = was.birth?;
        let mut renamed = Vec::new();
        for (new_group, parts) in &now.groups {
            for (new_name, part) in parts {
                if part.birth == Some(birth) && self.part(*new_group, *new_name).is_none() {
                    renamed.push(part);
                }
            }
        }
        renamed.into_iter().max_by_key(|part| part.size)
    }

    /// The former and the present size of each part of a group that held something. A part whose size was or is unknown
    /// counts as unchanged while it exists. A cache loses nothing, so it has no sizes.
    fn sizes(&self, group: u32, now: &Self) -> Vec<Sizes> {
        let mut sizes = Vec::new();
        if now.is_cache {
            return sizes;
        }
        for (name, was) in self.filled_parts(group) {
            let size_now = match self.successor(group, *name, was, now) {
                None => 0,
                Some(Part { size: Some(size), .. }) if was.size.is_some() => *size,
                Some(_) => was.weight(),
            };
            sizes.push((was.weight(), size_now));
        }
        sizes
    }

    fn all_sizes(&self, now: &Self) -> Vec<Sizes> {
        self.groups.keys().flat_map(|group| self.sizes(*group, now)).collect()
    }

    /// Whether most parts, with nine tenths of the data, are empty or gone. One emptied queue among others is not that.
    pub(crate) fn is_emptied(&self, now: &Self) -> bool {
        let emptied = share(&self.all_sizes(now), |_, is| is == 0);
        emptied.is_majority && emptied.tenths >= 9
    }

    /// Whether a group has lost most of its parts, or parts with six tenths of its data. Sizes are estimates, so a part
    /// counts as lost only below a third of its size.
    fn is_lacking(&self, group: u32, now: &Self) -> bool {
        let sizes = self.sizes(group, now);
        let held = total(sizes.iter().map(|(was, _)| *was));
        let is_negligible = held < SIZE_MIN && held * 10 < total(self.parts().map(Part::weight));
        if is_negligible {
            return false;
        }
        let lost = share(&sizes, |was, is| is == 0 || (was >= SIZE_MIN && is < was / 3));
        lost.is_majority || lost.tenths > 5
    }

    /// Whether the source has become blank, or any group lacks its data.
    pub(crate) fn is_missing(&self, now: &Self) -> bool {
        let held_data = !self.is_cache && !self.is_blank();
        if held_data && now.is_blank() {
            return true;
        }
        self.groups.keys().any(|group| self.is_lacking(*group, now))
    }

    /// Whether each part of a group is known to be gone or recreated. A part without a known creation id may be the old
    /// one.
    fn is_reborn(&self, group: u32, now: &Self) -> bool {
        for (name, was) in self.filled_parts(group) {
            if was.birth.is_none() {
                return false;
            }
            let Some(is) = self.successor(group, *name, was, now) else { continue };
            if is.birth.is_none() || is.birth == was.birth {
                return false;
            }
        }
        true
    }

    /// Whether the source or a group of it was recreated, and lacks its data. A group that was only dropped is neither.
    pub(crate) fn is_exchanged(&self, now: &Self) -> bool {
        let is_all_new = self.has_other_identity(now) || self.groups.keys().all(|group| self.is_reborn(*group, now));
        for group in self.groups.keys() {
            let is_new = is_all_new || (now.groups.contains_key(group) && self.is_reborn(*group, now));
            if is_new && self.is_lacking(*group, now) {
                return true;
            }
        }
        false
    }

    /// The size of the whole source before, and now. `None` if it was too small to be meaningful.
    pub(crate) fn totals(&self, now: &Self) -> Option<Sizes> {
        let sizes = self.all_sizes(now);
        let was = total(sizes.iter().map(|(was, _)| *was));
        if was < SIZE_MIN {
            return None;
        }
        let in_old_parts = total(sizes.iter().map(|(_, is)| *is));
        // Data may have moved to new parts.
        let in_all_parts = total(now.parts().filter_map(|part| part.size));
        Some((was, in_old_parts.max(in_all_parts)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Words such as `shop.orders=1000`. A `'` marks a table that was made anew, and `?` an unknown size.
    fn facts(tables: &str) -> SourceFacts {
        let mut facts = SourceFacts::default();
        for table in tables.split_whitespace() {
            let (name, size) = table.split_once('=').unwrap();
            let (group, name) = name.split_once('.').unwrap();
            facts.add(group, name.trim_end_matches('\''), size.parse().ok(), Some(name));
        }
        facts
    }

    #[test]
    fn only_a_server_that_lacks_its_data_is_emptied_exchanged_or_missing() {
        for (before, now, wanted) in [
            ("a.t=1000", "a.t=0", [true, false, true]),
            ("a.t=3", "", [true, true, true]),
            ("a.t=1000 a.versions=9", "a.t'=0 a.versions'=9", [false, true, true]),
            ("a.seed=9000 a.t=50 a.u=40", "a.seed'=9000 a.t'=1 a.u'=0", [false, true, true]),
            ("a.t=9000 b.t=100", "a.t=9000 b.t'=0", [false, true, true]),
            ("a.t=9000 b.u=100", "a.t'=9000", [false, true, true]),
            // A queue, a dropped database, a load into a new server, and a table under a lock.
            ("a.queue=9000 a.t=5", "a.queue=0 a.t=5", [false, false, true]),
            ("a.queue=9000 a.t=5", "a.queue'=0 a.t=5", [false, false, true]),
            ("a.t=100 b.t=9000", "a.t=100", [false, false, true]),
            ("a.t=1000 a.queue=30 b.lock=1", "a.t'=600 a.queue'=0", [false; 3]),
            ("a.t=1000", "a.t=?", [false; 3]),
            // A renamed database, and another one in its place.
            ("a.t=1000 a.u=50", "b.t=1000 b.u=50", [false; 3]),
            ("a.t=1000 a.u=50", "b.t'=1000 b.u'=50", [true; 3]),
            ("a.t=0", "", [false; 3]),
            // An older backup has only names.
            ("a.t=? a.u=? a.v=?", "a.t=5 a.u=0 a.v=0", [false; 3]),
            ("a.t=?", "a.t=0", [false, false, true]),
        ] {
            let was = facts(before).largest();
            let is = facts(now);
            assert_eq!([was.is_emptied(&is), was.is_exchanged(&is), was.is_missing(&is)], wanted, "{before} → {now}");
        }
    }

    #[test]
    fn a_cache_loses_nothing() {
        let full = facts("0.keys=1000");
        for (was, is) in [(&full, &SourceFacts::of_cache()), (&SourceFacts::of_cache(), &facts(""))] {
            assert!(!was.is_emptied(is) && !was.is_exchanged(is) && !was.is_missing(is) && was.totals(is).is_none());
        }
    }

    #[test]
    fn the_record_of_many_tables_is_short_and_fits_them() {
        let all = facts(&String::from_iter((0..10_000).map(|n| format!("{}.{n}={n} ", n % 100))));
        let text = serde_json::to_string(&all.largest()).unwrap();
        let kept: SourceFacts = serde_json::from_str(&text).unwrap();
        assert!(text.len() < 20_000 && kept.parts().count() == GROUPS_MAX * PARTS_MAX);
        assert!(!kept.is_missing(&all) && kept.is_emptied(&facts("")));
    }
}
