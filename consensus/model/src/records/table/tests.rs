use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

impl TableRecord for u8 {
    type Group = u8;

    fn group(&self) -> Option<u8> {
        (*self >= 16).then_some(self % 16)
    }

    fn is_unsettled(&self) -> bool {
        *self > 200
    }
}

/// A table, and a plain map with the same records.
#[derive(Clone)]
struct Pair {
    table: RecordTable<u16, u8>,
    map: BTreeMap<u16, u8>,
}

impl Pair {
    fn check_indexes(&self, group: u8, id: u16) {
        assert!(self.table.iter().eq(&self.map));
        assert!(self.table.unsettled().eq(self.map.values().filter(|n| n.is_unsettled())));
        assert!(self.table.of(group).eq(self.map.values().filter(|n| n.group() == Some(group))));
        let grouped = BTreeMap::from_iter(self.map.iter().filter_map(|(id, n)| Some(((n.group()?, *id), *n))));
        assert!(self.table.grouped().rev().eq(grouped.values().rev()));
        assert!(self.table.before(group, id).eq(grouped.range(..(group, id)).rev().map(|(_, n)| n)));
        assert!(self.table.after(group, id).eq(grouped.range((group, id + 1)..).map(|(_, n)| n)));
    }

    fn check_changes(&self, old: &Self) {
        let ids = BTreeSet::from_iter(self.map.keys().chain(old.map.keys()));
        let all = ids.into_iter().map(|id| (*id, old.map.get(id), self.map.get(id)));
        assert!(self.table.changes_since(&old.table).eq(all.filter(|(_, before, after)| before != after)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn each_version_of_a_table_has_the_indexes_and_changes_of_a_plain_map(
        map in prop::collection::btree_map(0..2000u16, any::<u8>(), 0..900),
        steps in prop::collection::vec((0..12u8, 0..2000u16, any::<u8>()), 0..120),
    ) {
        let mut now = Pair { table: RecordTable::from_iter(map.clone()), map };
        let mut versions = Vec::new();
        for (kind, id, n) in steps {
            match kind {
                0 => versions.push(now.clone()),
                1 => now.check_indexes(n % 17, id),
                2 => {
                    let gone = id..id + u16::from(n);
                    now.table.retain(|id, _| !gone.contains(id));
                    now.map.retain(|id, _| !gone.contains(id));
                }
                3 => {
                    now.table.select_mut(|old| *old == n).for_each(|old| *old = !n);
                    now.map.values_mut().filter(|old| **old == n).for_each(|old| *old = !n);
                }
                4 | 5 => now.table.get_mut(&id).into_iter().chain(now.map.get_mut(&id)).for_each(|old| *old = n),
                6 => assert_eq!(now.table.remove(&id).map(|old| *old), now.map.remove(&id)),
                _ => {
                    let run = (id..id + u16::from(n % 20)).map(|id| (id, n));
                    now.table.extend(run.clone());
                    now.map.extend(run);
                }
            }
        }
        for old in &versions {
            old.check_indexes(0, 0);
            now.check_changes(old);
        }
    }
}

#[test]
fn a_change_copies_only_its_record() {
    let old: RecordTable<u16, u8> = (0..200).map(|n| (u16::from(n), n)).collect();
    let mut new = old.clone();
    assert_eq!(new.select_mut(|n| *n == 255).count(), 0);
    assert!(new.is_same(&old));
    new.select_mut(|n| *n == 7).for_each(|n| *n = 8);
    assert_eq!(old.values().zip(new.values()).filter(|(a, b)| !std::ptr::eq(*a, *b)).count(), 1);
}
