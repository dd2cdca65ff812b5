//! The open slots, found by their position. No method shows the order of the hashes.

use alloc::vec::Vec;

use dynamo_types::Position;
use hashbrown::HashTable;

use super::{Slot, SlotKey};
use crate::replica::keyed_queue::HashKey;

#[derive(Debug)]
pub(super) struct SlotTable {
    slots: HashTable<(u64, Slot)>,
    hash_key: HashKey,
}

impl SlotTable {
    pub(super) fn new(hash_key: HashKey) -> Self {
        Self { slots: HashTable::new(), hash_key }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn get(&self, key: &SlotKey) -> Option<&Slot> {
        self.slots.find(self.hash(key.position), |(_, it)| *it.key == *key).map(|(_, slot)| slot)
    }

    pub(super) fn get_mut(&mut self, key: &SlotKey) -> Option<&mut Slot> {
        self.slots
            .find_mut(self.hash(key.position), |(_, it)| *it.key == *key)
            .map(|(_, slot)| slot)
    }

    pub(super) fn has_position(&self, position: Position) -> bool {
        self.slots.find(self.hash(position), |(_, slot)| slot.key.position == position).is_some()
    }

    /// Adds a slot that is not in the table.
    pub(super) fn insert(&mut self, slot: Slot) {
        let hash = self.hash(slot.key.position);
        self.slots.insert_unique(hash, (hash, slot), |(hash, _)| *hash);
    }

    pub(super) fn remove(&mut self, key: &SlotKey) -> Option<Slot> {
        let entry =
            self.slots.find_entry(self.hash(key.position), |(_, it)| *it.key == *key).ok()?;
        let ((_, slot), _) = entry.remove();
        Some(slot)
    }

    /// The slots at a position, ordered by their keys.
    pub(super) fn at_mut(&mut self, position: Position) -> Vec<&mut Slot> {
        let found = self.slots.iter_hash_mut(self.hash(position)).map(|(_, slot)| slot);
        let mut slots: Vec<_> = found.filter(|slot| slot.key.position == position).collect();
        slots.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        slots
    }

    /// The slots that match, ordered by their keys.
    pub(super) fn filter(&self, matches: impl Fn(&Slot) -> bool) -> Vec<&Slot> {
        let mut slots: Vec<_> =
            self.slots.iter().map(|(_, slot)| slot).filter(|it| matches(it)).collect();
        slots.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        slots
    }

    /// Changes every slot. `change` has no state of its own, so the order cannot matter.
    pub(super) fn change_all(&mut self, change: impl Fn(&mut Slot)) {
        self.slots.iter_mut().for_each(|(_, slot)| change(slot));
    }

    fn hash(&self, position: Position) -> u64 {
        self.hash_key.hash(&position)
    }
}
