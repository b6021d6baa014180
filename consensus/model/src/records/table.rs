//! Every command makes a new state while readers still hold the old one. Copying all checkpoints, layers, sectors and
//! copies each time would cost more with each year of the zone's age.
//!
//! So a [`RecordTable`] is a persistent map: a clone shares everything, and a change copies one record and its path in
//! the tree. Two versions are compared without visiting their shared parts. The two secondary indexes are updated
//! lazily, from that difference. Every change of the rows must go through `rows_mut`, which invalidates them.

use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The id of a record. The default is the lowest one.
pub trait TableKey: Ord + Copy + Default {}

impl<K: Ord + Copy + Default> TableKey for K {}

/// How the indexes of a table find a record.
pub trait TableRecord: Clone + PartialEq {
    type Group: TableKey;

    /// The key for [`RecordTable::of`].
    fn group(&self) -> Option<Self::Group>;

    /// True for the few records that [`RecordTable::unsettled`] lists.
    fn is_unsettled(&self) -> bool;
}

/// A record that several versions of a table may hold. It equals only itself, so a difference reads no records.
#[derive(Clone)]
struct Shared<V>(Arc<V>);

impl<V> PartialEq for Shared<V> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

type Rows<K, V> = OrdMap<K, Shared<V>>;

/// An id, with its record before and after.
type RecordDifference<'a, K, V> = (K, Option<&'a V>, Option<&'a V>);

fn steps<'a, K: TableKey, V>(
    old: &'a Rows<K, V>,
    new: &'a Rows<K, V>,
) -> impl Iterator<Item = RecordDifference<'a, K, Shared<V>>> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(id, after) => (*id, None, Some(after)),
        DiffItem::Update { old, new } => (*new.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(id, before) => (*id, Some(before), None),
    })
}

/// A secondary index: some of the rows under another key, `I`.
#[derive(Clone)]
struct Index<K, I, V> {
    /// Shared by all clones that have the same rows, so only one of them computes it.
    current: Arc<OnceLock<Rows<I, V>>>,
    /// The last index that was computed, and the rows at that time.
    last: Rows<I, V>,
    last_rows: Rows<K, V>,
}

impl<K: TableKey, I: TableKey, V: Clone> Index<K, I, V> {
    fn new() -> Self {
        Self { current: Arc::default(), last: Rows::new(), last_rows: Rows::new() }
    }

    /// Must be called before `rows` change.
    fn outdate(&mut self, rows: &Rows<K, V>) {
        // No clone shares the index, and it was not computed: there is nothing to invalidate.
        if let Some(current) = Arc::get_mut(&mut self.current)
            && current.get().is_none()
        {
            return;
        }
        if let Some(current) = std::mem::take(&mut self.current).get() {
            self.last = current.clone();
            self.last_rows = rows.clone();
        }
    }

    fn get(&self, rows: &Rows<K, V>, key_of: fn(K, &V) -> Option<I>) -> &Rows<I, V> {
        self.current.get_or_init(|| {
            let mut index = self.last.clone();
            for (id, before, after) in steps(&self.last_rows, rows) {
                if let Some(key) = before.and_then(|record| key_of(id, &record.0)) {
                    index.remove(&key);
                }
                if let Some(record) = after
                    && let Some(key) = key_of(id, &record.0)
                {
                    index.insert(key, record.clone());
                }
            }
            index
        })
    }
}

/// Records in the order of their ids. The methods are named as those of a `BTreeMap`.
#[derive(Clone)]
pub struct RecordTable<K, V: TableRecord> {
    rows: Rows<K, V>,
    groups: Index<K, (V::Group, K), V>,
    unsettled: Index<K, K, V>,
}

impl<K: TableKey, V: TableRecord> RecordTable<K, V> {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn contains_key(&self, id: &K) -> bool {
        self.rows.contains_key(id)
    }

    pub fn get(&self, id: &K) -> Option<&V> {
        Some(&self.rows.get(id)?.0)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + ExactSizeIterator + Clone {
        self.rows.iter().map(|(id, record)| (id, &*record.0))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator + Clone {
        self.rows.iter().map(|(id, _)| id)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.rows.iter().map(|(_, record)| &*record.0)
    }

    pub fn range(&self, ids: impl RangeBounds<K>) -> impl Iterator<Item = (&K, &V)> {
        self.rows.range(ids).map(|(id, record)| (id, &*record.0))
    }

    fn groups(&self) -> &Rows<(V::Group, K), V> {
        self.groups.get(&self.rows, |id, record| Some((record.group()?, id)))
    }

    /// The records of one [group](TableRecord::group), such as the copies of a sector.
    pub fn of(&self, group: V::Group) -> impl Iterator<Item = &V> + Clone {
        let from_group = self.groups().range((group, K::default())..);
        from_group.take_while(move |(key, _)| key.0 == group).map(|(_, record)| &*record.0)
    }

    /// The records that have a group, in the order of groups and ids.
    pub fn grouped(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.groups().iter().map(|(_, record)| &*record.0)
    }

    /// The records before a position in that order, the nearest first.
    pub fn before(&self, group: V::Group, id: K) -> impl Iterator<Item = &V> + Clone {
        self.groups().range(..(group, id)).rev().map(|(_, record)| &*record.0)
    }

    /// The records after a position in that order.
    pub fn after(&self, group: V::Group, id: K) -> impl Iterator<Item = &V> + Clone {
        let later = self.groups().range::<_, (V::Group, K)>((Bound::Excluded((group, id)), Bound::Unbounded));
        later.map(|(_, record)| &*record.0)
    }

    fn unsettled_rows(&self) -> &Rows<K, V> {
        self.unsettled.get(&self.rows, |id, record| if record.is_unsettled() { Some(id) } else { None })
    }

    /// The few records that may still need work, found without a scan.
    pub fn unsettled(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.unsettled_rows().iter().map(|(_, record)| &*record.0)
    }

    /// True if one is an unchanged clone of the other.
    pub fn is_same(&self, other: &Self) -> bool {
        self.rows.ptr_eq(&other.rows)
    }

    /// Each id whose record differs, with the old record and the present one.
    pub fn changes_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = RecordDifference<'a, K, V>> {
        let touched = steps(&old.rows, &self.rows);
        let touched = touched.map(|(id, before, after)| (id, before.map(|it| &*it.0), after.map(|it| &*it.0)));
        touched.filter(|(_, before, after)| before != after)
    }

    fn rows_mut(&mut self) -> &mut Rows<K, V> {
        self.groups.outdate(&self.rows);
        self.unsettled.outdate(&self.rows);
        &mut self.rows
    }

    pub fn get_mut(&mut self, id: &K) -> Option<&mut V> {
        Some(Arc::make_mut(&mut self.rows_mut().get_mut(id)?.0))
    }

    /// Copies every record that another version holds. Prefer [`select_mut`](Self::select_mut).
    pub fn values_mut(&mut self) -> std::vec::IntoIter<&mut V> {
        self.select_mut(|_| true)
    }

    /// Visits all records, but copies only the wanted ones.
    pub fn select_mut(&mut self, is_wanted: impl Fn(&V) -> bool) -> std::vec::IntoIter<&mut V> {
        let mut selected = Vec::new();
        if self.values().any(&is_wanted) {
            for (_, record) in self.rows_mut().iter_mut() {
                if is_wanted(&record.0) {
                    selected.push(Arc::make_mut(&mut record.0));
                }
            }
        }
        selected.into_iter()
    }

    /// Edits the wanted ones of the [unsettled](Self::unsettled) records.
    pub(crate) fn edit_unsettled(&mut self, is_wanted: impl Fn(&V) -> bool, mut edit: impl FnMut(&mut V)) {
        for (id, record) in &self.unsettled_rows().clone() {
            if is_wanted(&record.0)
                && let Some(record) = self.get_mut(id)
            {
                edit(record);
            }
        }
    }

    pub fn insert(&mut self, id: K, record: V) {
        self.rows_mut().insert(id, Shared(Arc::new(record)));
    }

    /// Inserts a record unless its id is taken.
    pub fn insert_new(&mut self, id: K, record: V) {
        if !self.contains_key(&id) {
            self.insert(id, record);
        }
    }

    /// Inserts a record, and shares the memory of an equal one in `known`.
    pub fn insert_sharing(&mut self, id: K, record: V, known: &Self) {
        let shared = match known.rows.get(&id) {
            Some(old) if *old.0 == record => old.clone(),
            _ => Shared(Arc::new(record)),
        };
        self.rows_mut().insert(id, shared);
    }

    pub fn remove(&mut self, id: &K) -> Option<Arc<V>> {
        Some(self.rows_mut().remove(id)?.0)
    }

    pub fn retain(&mut self, mut stays: impl FnMut(&K, &V) -> bool) {
        let gone: Vec<K> = self.iter().filter(|(id, record)| !stays(id, record)).map(|(id, _)| *id).collect();
        for id in &gone {
            self.remove(id);
        }
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<K: TableKey, V: TableRecord> Default for RecordTable<K, V> {
    fn default() -> Self {
        Self { rows: Rows::new(), groups: Index::new(), unsettled: Index::new() }
    }
}

impl<K: TableKey, V: TableRecord> PartialEq for RecordTable<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.changes_since(other).next().is_none()
    }
}

impl<K: TableKey + fmt::Debug, V: TableRecord + fmt::Debug> fmt::Debug for RecordTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: TableKey, V: TableRecord> std::ops::Index<&K> for RecordTable<K, V> {
    type Output = V;

    fn index(&self, id: &K) -> &V {
        &self.rows[id].0
    }
}

impl<K: TableKey, V: TableRecord> Extend<(K, V)> for RecordTable<K, V> {
    fn extend<T: IntoIterator<Item = (K, V)>>(&mut self, records: T) {
        for (id, record) in records {
            self.insert(id, record);
        }
    }
}

impl<K: TableKey, V: TableRecord> FromIterator<(K, V)> for RecordTable<K, V> {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(records: T) -> Self {
        let mut table = Self::default();
        table.extend(records);
        table
    }
}

impl<K: TableKey + Serialize, V: TableRecord + Serialize> Serialize for RecordTable<K, V> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_map(self.iter())
    }
}

impl<'de, K: TableKey + Deserialize<'de>, V: TableRecord + Deserialize<'de>> Deserialize<'de> for RecordTable<K, V> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self::from_iter(std::collections::BTreeMap::<K, V>::deserialize(d)?))
    }
}

#[cfg(test)]
mod tests;
