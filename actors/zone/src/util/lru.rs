//! A cache in memory that evicts the least recently used values.

use std::hash::Hash;
use std::sync::Arc;

use hashlink::LruCache;
use parking_lot::Mutex;

/// Each value weighs at least the capacity divided by this, which pays for the cache's own memory.
const VALUES_MAX: usize = 1024;

pub struct Lru<K, V> {
    capacity: usize,
    slots: Mutex<Slots<K, V>>,
}

struct Slots<K, V> {
    /// Each value with its weight.
    all: LruCache<K, (Arc<V>, usize)>,
    weight: usize,
}

impl<K: Hash + Eq + Copy, V> Lru<K, V> {
    /// Holds values of `capacity` bytes, or a single larger one.
    pub fn new(capacity: usize) -> Self {
        Self { capacity, slots: Mutex::new(Slots { all: LruCache::new_unbounded(), weight: 0 }) }
    }

    pub fn get(&self, key: K) -> Option<Arc<V>> {
        self.slots.lock().all.get(&key).map(|(value, _)| value.clone())
    }

    pub fn insert(&self, key: K, value: V, weight: usize) -> Arc<V> {
        let weight = weight.max(self.capacity / VALUES_MAX);
        let value = Arc::new(value);
        let slots = &mut *self.slots.lock();
        slots.weight += weight;
        slots.weight -= slots.all.remove(&key).map_or(0, |(_, replaced)| replaced);
        while slots.weight > self.capacity
            && let Some((_, (_, evicted))) = slots.all.remove_lru()
        {
            slots.weight -= evicted;
        }
        slots.all.insert(key, (value.clone(), weight));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_value_makes_space() {
        let cache = Lru::new(10);
        cache.insert('a', (), 5);
        cache.insert('b', (), 5);
        cache.get('a');
        cache.insert('c', (), 5);
        assert_eq!(['a', 'b', 'c'].map(|key| cache.get(key).is_some()), [true, false, true]);
        cache.insert('d', (), 99);
        assert_eq!(['a', 'c', 'd'].map(|key| cache.get(key).is_some()), [false, false, true]);
    }
}
