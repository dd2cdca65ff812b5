//! A sorted map for the usual case of one or two entries.

use alloc::collections::BTreeMap;
use core::{fmt, mem};

use arrayvec::ArrayVec;

/// A string has one run and one deadline, and a request waits for two other replicas.
const INLINE: usize = 2;

/// Like a `BTreeMap`, but the first two entries need no allocation.
#[derive(Clone, PartialEq, Eq)]
pub struct SmallMap<K, V> {
    /// The entries with the least keys, in their order. Full unless `rest` is empty.
    first: ArrayVec<(K, V), INLINE>,
    rest: BTreeMap<K, V>,
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self { first: ArrayVec::new(), rest: BTreeMap::new() }
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.first.len() + self.rest.len()
    }

    /// Whether there is no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    /// All entries, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.first.iter().map(|(key, value)| (key, value)).chain(&self.rest)
    }

    /// All keys, ascending.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// All values, in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Finds a value in logarithmic time.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.inline_place(key).map(|place| &self.first[place].1).or_else(|| self.rest.get(key))
    }

    /// Whether [`get`](Self::get) finds a value.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Adds or replaces an entry, and returns the old value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if let Some(place) = self.inline_place(&key) {
            return Some(mem::replace(&mut self.first[place].1, value));
        }
        let place = self.first.iter().take_while(|(other, _)| *other < key).count();
        if place == INLINE {
            return self.rest.insert(key, value);
        }
        if self.first.is_full() {
            self.rest.extend(self.first.pop());
        }
        self.first.insert(place, (key, value));
        None
    }

    /// Removes an entry, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let Some(place) = self.inline_place(key) else { return self.rest.remove(key) };
        let (_, value) = self.first.remove(place);
        self.refill();
        Some(value)
    }

    /// Visits all entries in their order, and keeps those that `keeps` accepts.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.first.retain(|(key, value)| keeps(key, value));
        self.rest.retain(keeps);
        self.refill();
    }

    fn inline_place(&self, key: &K) -> Option<usize> {
        self.first.iter().position(|(other, _)| other == key)
    }

    fn refill(&mut self) {
        while !self.first.is_full()
            && let Some(entry) = self.rest.pop_first()
        {
            self.first.push(entry);
        }
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_b_tree(steps in prop::collection::vec((0..5u8, 0..6u8, any::<u8>()), 0..40)) {
            let (mut map, mut model) = (SmallMap::default(), BTreeMap::new());
            for (step, key, value) in steps {
                let keeps = |key: &u8, _: &mut u8| value >> key & 1 == 1;
                match step {
                    0 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    1 => _ = (map.retain(keeps), model.retain(keeps)),
                    _ => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                }
                prop_assert!(map.iter().eq(&model));
                prop_assert!((0..6).all(|key| map.get(&key) == model.get(&key)));
                prop_assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
                let mut rebuilt = SmallMap::default();
                model.iter().for_each(|(key, value)| _ = rebuilt.insert(*key, *value));
                prop_assert_eq!(&map, &rebuilt, "equal entries make equal maps");
            }
        }
    }
}
