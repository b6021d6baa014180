//! The identity and the rough size of a source, as its kind tells them. The guards in [`crate::sanity`] compare them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::sha256;

/// The largest groups that are remembered, and the largest parts of each.
const GROUPS_MAX: usize = 32;
const PARTS_MAX: usize = 12;
/// Below this size, only the step to zero means something.
const SIZE_MIN: u64 = 20;

/// How the backups of a source can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nature {
    /// Entries that a scan compares one by one.
    Files,
    /// Disks, whose blocks keep their place.
    Images,
    /// The same data gives nearly the same bytes.
    Dump,
    /// The same data gives other bytes after a restart.
    UnorderedDump,
    /// A base and the changes since. Its bytes say nothing about the data.
    Log,
}

/// Names are kept as digests, because the zone's state is open also where a source is write-only.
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
    /// Changes when the part is made anew.
    birth: Option<u32>,
}

impl Part {
    fn weight(&self) -> u64 {
        self.size.unwrap_or(1)
    }
}

type Group = BTreeMap<u32, Part>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Changes when another thing may have taken the source's place. Then its content decides.
    identity: Option<u32>,
    /// The parts that come back together, such as the tables of one database.
    groups: BTreeMap<u32, Group>,
    /// Its server may drop any of its data at any time.
    is_cache: bool,
}

/// The size that a part had, and the size that it has.
type Sizes = (u64, u64);

fn total(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}

/// Whether the parts that fit are more than half in number, and how many tenths of the former size they had.
fn share(parts: &[Sizes], fits: impl Fn(u64, u64) -> bool) -> (bool, u64) {
    let fitting = Vec::from_iter(parts.iter().filter(|(was, is)| fits(*was, *is)).map(|(was, _)| *was));
    let whole = total(parts.iter().map(|(was, _)| *was)).max(1);
    (fitting.len() * 2 > parts.len(), total(fitting.into_iter()).saturating_mul(10) / whole)
}

impl Facts {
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
        let largest = |(name, group): (&u32, &Group)| {
            let mut parts = Vec::from_iter(group.iter().map(|(name, part)| (*name, *part)));
            parts.sort_by_key(|(_, part)| Reverse(part.weight()));
            (*name, Group::from_iter(parts.into_iter().take(PARTS_MAX).filter(|(_, part)| part.weight() > 0)))
        };
        let mut groups = Vec::from_iter(self.groups.iter().map(largest).filter(|(_, group)| !group.is_empty()));
        groups.sort_by_key(|(_, group)| Reverse(total(group.values().map(Part::weight))));
        Self { groups: groups.into_iter().take(GROUPS_MAX).collect(), ..*self }
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.groups.values().flat_map(Group::values)
    }

    pub(crate) fn is_blank(&self) -> bool {
        !self.is_cache && self.parts().all(|part| part.weight() == 0)
    }

    /// Whether it has parts, and the size of none is known.
    pub(crate) fn lacks_sizes(&self) -> bool {
        self.parts().next().is_some() && self.parts().all(|part| part.size.is_none())
    }

    pub(crate) fn has_other_identity(&self, now: &Self) -> bool {
        self.identity.zip(now.identity).is_some_and(|(was, is)| was != is)
    }

    /// A part as it is now. One that was renamed has kept its birth.
    fn successor<'a>(&self, group: u32, name: u32, was: &Part, now: &'a Self) -> Option<&'a Part> {
        let renamed = || {
            let all = now.groups.iter().flat_map(|(group, parts)| parts.iter().map(move |part| (group, part)));
            let new =
                all.filter(|(group, (name, _))| !self.groups.get(group).is_some_and(|old| old.contains_key(name)));
            new.map(|(_, (_, is))| is)
                .filter(|is| was.birth.is_some() && is.birth == was.birth)
                .max_by_key(|is| is.size)
        };
        now.groups.get(&group).and_then(|parts| parts.get(&name)).or_else(renamed)
    }

    /// The parts of a group that held something. One whose size was or is unknown counts as unchanged while it exists.
    fn sizes(&self, group: u32, now: &Self) -> Vec<Sizes> {
        let sizes = |(name, was): (&u32, &Part)| {
            let is = self.successor(group, *name, was, now);
            (was.weight(), is.map_or(0, |is| was.size.and(is.size).unwrap_or(was.weight())))
        };
        let parts = self.groups.get(&group).into_iter().flatten().filter(|_| !now.is_cache);
        parts.map(sizes).filter(|(was, _)| *was > 0).collect()
    }

    fn all_sizes(&self, now: &Self) -> Vec<Sizes> {
        self.groups.keys().flat_map(|group| self.sizes(*group, now)).collect()
    }

    /// Whether most parts, with nine tenths of the data, are empty or gone. One emptied queue among others is not that.
    pub(crate) fn is_emptied(&self, now: &Self) -> bool {
        let (is_most, tenths) = share(&self.all_sizes(now), |_, is| is == 0);
        is_most && tenths >= 9
    }

    /// Whether a group lacks most of its parts or half of its data. Sizes are estimates, so a part counts below a third.
    fn is_lacking(&self, group: u32, now: &Self) -> bool {
        let sizes = self.sizes(group, now);
        let held = total(sizes.iter().map(|(was, _)| *was));
        let is_trifle = held < SIZE_MIN && held * 10 < total(self.parts().map(Part::weight));
        let (is_most, tenths) = share(&sizes, |was, is| is == 0 || (was >= SIZE_MIN && is < was / 3));
        !is_trifle && (is_most || tenths > 5)
    }

    /// Whether any group lacks its data.
    pub(crate) fn is_missing(&self, now: &Self) -> bool {
        (!self.is_cache && !self.is_blank() && now.is_blank()) || self.groups.keys().any(|g| self.is_lacking(*g, now))
    }

    /// Whether none of a group's parts is the one that it was.
    fn is_reborn(&self, group: u32, now: &Self) -> bool {
        let is_other = |(name, was): (&u32, &Part)| {
            let is = self.successor(group, *name, was, now);
            was.birth.is_some() && is.is_none_or(|is| is.birth.is_some() && is.birth != was.birth)
        };
        self.groups.get(&group).into_iter().flatten().filter(|(_, was)| was.weight() > 0).all(is_other)
    }

    /// Whether the source or a group of it was made anew, and lacks its data. A group that was only dropped is neither.
    pub(crate) fn is_exchanged(&self, now: &Self) -> bool {
        let is_all_new = self.has_other_identity(now) || self.groups.keys().all(|group| self.is_reborn(*group, now));
        let is_new = |group: &u32| is_all_new || (now.groups.contains_key(group) && self.is_reborn(*group, now));
        self.groups.keys().any(|group| is_new(group) && self.is_lacking(*group, now))
    }

    /// The size of all before, and now. `None` if it was too small to tell anything.
    pub(crate) fn totals(&self, now: &Self) -> Option<Sizes> {
        let sizes = self.all_sizes(now);
        let was = total(sizes.iter().map(|(was, _)| *was));
        // Data may have moved to new parts.
        let is = total(sizes.iter().map(|(_, is)| *is)).max(total(now.parts().filter_map(|part| part.size)));
        (was >= SIZE_MIN).then_some((was, is))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Words such as `shop.orders=1000`. A `'` marks a table that was made anew, and `?` an unknown size.
    fn facts(tables: &str) -> Facts {
        let mut facts = Facts::default();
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
        for (was, is) in [(&full, &Facts::of_cache()), (&Facts::of_cache(), &facts(""))] {
            assert!(!was.is_emptied(is) && !was.is_exchanged(is) && !was.is_missing(is) && was.totals(is).is_none());
        }
    }

    #[test]
    fn the_record_of_many_tables_is_short_and_fits_them() {
        let all = facts(&String::from_iter((0..10_000).map(|n| format!("{}.{n}={n} ", n % 100))));
        let text = serde_json::to_string(&all.largest()).unwrap();
        let kept: Facts = serde_json::from_str(&text).unwrap();
        assert!(text.len() < 20_000 && kept.parts().count() == GROUPS_MAX * PARTS_MAX);
        assert!(!kept.is_missing(&all) && kept.is_emptied(&facts("")));
    }
}
