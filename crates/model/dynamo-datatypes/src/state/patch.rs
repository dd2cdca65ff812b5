//! The difference between two states: the entries that an update has written or removed.

use alloc::vec::Vec;

use dynamo_types::small_map::SmallMap;
use dynamo_versioning::{Dot, Hlc};

use super::{Deadline, Part, PartId, Run, State, Tag};

/// Distinct keys, each with its new value, or with `None` if it is removed.
pub(crate) type Changes<K, V> = Vec<(K, Option<V>)>;

#[derive(Debug, Clone)]
pub(crate) struct Patch {
    pub(crate) cleared: Hlc,
    pub(crate) runs: Changes<Dot, Run>,
    pub(crate) deadlines: Changes<Tag, Deadline>,
    pub(crate) parts: Changes<PartId, Part>,
}

impl Patch {
    pub(crate) fn entries(&self) -> usize {
        self.runs.len() + self.deadlines.len() + self.parts.len()
    }

    /// Applies the patch, and turns it into the patch that undoes this.
    pub(crate) fn swap_with(&mut self, state: &mut State) {
        core::mem::swap(&mut self.cleared, &mut state.cleared);
        swap(&mut self.runs, &mut state.runs);
        swap(&mut self.deadlines, &mut state.deadlines);
        for (id, part) in &mut self.parts {
            *part = state.parts.set(id, part.take());
        }
    }
}

fn swap<K: Ord + Copy, V>(changes: &mut Changes<K, V>, map: &mut SmallMap<K, V>) {
    for (key, change) in changes {
        *change = match change.take() {
            Some(value) => map.insert(*key, value),
            None => map.remove(key),
        };
    }
}

/// The changes that turn one map into another.
pub(crate) fn changes<K: Ord + Copy, V: PartialEq + Copy>(
    old: &SmallMap<K, V>,
    new: &SmallMap<K, V>,
) -> Changes<K, V> {
    let removed = old.keys().filter(|key| !new.contains_key(key)).map(|key| (*key, None));
    let written = new.iter().filter(|(key, value)| old.get(key) != Some(value));
    removed.chain(written.map(|(key, value)| (*key, Some(*value)))).collect()
}
