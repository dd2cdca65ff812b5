//! The operations under way, and when each wants to be woken.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_messages::OperationId;
use dynamo_types::Instant;
use dynamo_types::id_map::IdMap;

use super::operations::Operation;

/// Operations by their ids, each with one timer.
///
/// An operation is taken out for each of its events. Its entry stays meanwhile, so that an event
/// changes no tree unless it moves the timer.
#[derive(Debug, Default)]
pub(super) struct OperationTable {
    entries: IdMap<OperationId, Entry>,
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

    /// The ids of the operations that match, ascending.
    pub(super) fn ids(&self, matches: impl Fn(&Operation) -> bool) -> Vec<OperationId> {
        let all = self.timers.iter().map(|(_, id)| *id);
        let mut ids: Vec<_> = all.filter(|id| self.get(*id).is_some_and(&matches)).collect();
        ids.sort_unstable();
        ids
    }

    /// Adds an operation, or returns one that was taken out.
    pub(super) fn insert(&mut self, id: OperationId, operation: Operation, wakes_at: Instant) {
        let Some(entry) = self.entries.get_mut(&id) else {
            self.timers.insert((wakes_at, id));
            self.len += 1;
            return self.entries.insert(id, Entry { wakes_at, operation: Some(operation) });
        };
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
        assert_eq!(
            self.len,
            self.entries.count(|it| it.operation.is_some()),
            "operations are counted"
        );
        assert_eq!(self.timers.len(), self.entries.len(), "every entry has a timer");
        for (at, id) in &self.timers {
            let wakes_at = self.entries.get(id).map(|entry| entry.wakes_at);
            assert_eq!(wakes_at, Some(*at), "the timer of operation {id:?}");
        }
    }
}
