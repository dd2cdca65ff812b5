//! The operations under way, and when each wants to be woken.

use alloc::collections::{BTreeMap, BTreeSet};

use dynamo_messages::OperationId;
use dynamo_types::Instant;

use super::operations::Operation;

/// Operations by their ids, each with one timer.
///
/// An operation is taken out for each of its events. Its entry stays meanwhile, so that an event
/// changes no tree unless it moves the timer.
#[derive(Debug, Default)]
pub(super) struct OperationTable {
    entries: BTreeMap<OperationId, Entry>,
    timers: BTreeSet<(Instant, OperationId)>,
    /// The number of entries whose operation is not taken out.
    len: usize,
}

#[derive(Debug)]
struct Entry {
    wakes_at: Instant,
    operation: Option<Operation>,
}

impl OperationTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, id: OperationId) -> Option<&Operation> {
        self.entries.get(&id)?.operation.as_ref()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (OperationId, &Operation)> {
        self.entries.iter().filter_map(|(id, entry)| Some((*id, entry.operation.as_ref()?)))
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = OperationId> {
        self.iter().map(|(id, _)| id)
    }

    /// Adds an operation, or returns one that was taken out.
    pub(super) fn insert(&mut self, id: OperationId, operation: Operation, wakes_at: Instant) {
        let entry = self.entries.entry(id).or_insert_with(|| {
            self.timers.insert((wakes_at, id));
            Entry { wakes_at, operation: None }
        });
        if entry.wakes_at != wakes_at {
            self.timers.remove(&(entry.wakes_at, id));
            self.timers.insert((wakes_at, id));
            entry.wakes_at = wakes_at;
        }
        self.len += usize::from(entry.operation.replace(operation).is_none());
    }

    /// Takes an operation out, and leaves its timer.
    pub(super) fn take(&mut self, id: OperationId) -> Option<Operation> {
        let operation = self.entries.get_mut(&id)?.operation.take()?;
        self.len -= 1;
        Some(operation)
    }

    /// Clears a timer. Returns its operation, unless that was taken out.
    pub(super) fn remove(&mut self, id: OperationId) -> Option<Operation> {
        let Entry { wakes_at, operation } = self.entries.remove(&id)?;
        self.timers.remove(&(wakes_at, id));
        self.len -= usize::from(operation.is_some());
        operation
    }

    /// The earliest timer.
    pub(super) fn next_timer(&self) -> Option<(Instant, OperationId)> {
        self.timers.first().copied()
    }

    pub(super) fn check_invariants(&self) {
        assert_eq!(self.len, self.iter().count(), "operations are counted");
        assert_eq!(self.timers.len(), self.entries.len(), "every timer has an entry");
        for (id, entry) in &self.entries {
            assert!(self.timers.contains(&(entry.wakes_at, *id)), "operation {id:?} has no timer");
        }
    }
}
