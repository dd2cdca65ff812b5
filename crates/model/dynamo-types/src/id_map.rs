//! A table of the things that a node has numbered: operations, loads and clients.

use core::hash::Hash;

use hashbrown::HashMap;
use rustc_hash::FxBuildHasher;

/// A hash table whose keys its owner chooses. The hash has no secret, so a client must never choose
/// a key.
///
/// No method shows the order of the hashes, so they cannot influence what the node does.
#[derive(Debug)]
pub struct IdMap<K, V>(HashMap<K, V, FxBuildHasher>);

impl<K, V> Default for IdMap<K, V> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<K: Hash + Eq, V> IdMap<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of values that match. This visits all of them.
    pub fn count(&self, matches: fn(&V) -> bool) -> usize {
        self.0.values().filter(|value| matches(value)).count()
    }

    /// Finds a value in constant time.
    pub fn get(&self, id: &K) -> Option<&V> {
        self.0.get(id)
    }

    /// Like [`get`](Self::get), for a change of the value.
    pub fn get_mut(&mut self, id: &K) -> Option<&mut V> {
        self.0.get_mut(id)
    }

    /// Adds an entry, or replaces the one with this id.
    pub fn insert(&mut self, id: K, value: V) {
        self.0.insert(id, value);
    }

    /// Takes an entry out. The table keeps its memory for later ones.
    pub fn remove(&mut self, id: &K) -> Option<V> {
        self.0.remove(id)
    }
}
