//! The operations under way: which machine owns each one, and when it wants to be woken.
//!
//! [`Operations`] is shared, so that `Node` can route an answer or a timeout by the operation's id. The
//! content of an operation stays with its machine, in a [`Table`].

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_messages::OperationId;
use dynamo_repair::hinted_handoff::DeliveryId;
use dynamo_types::Instant;
use dynamo_types::id_map::IdMap;

/// The machine that waits for the answers to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The operation is a piece of this delivery of a hint.
    Handoff(DeliveryId),
    Homes,
    Requests,
    Listings,
    /// The operation is a piece of orphaned data.
    Transfers,
}

/// Each owner bounds its own operations.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    entries: IdMap<OperationId, (Owner, Option<Instant>)>,
    timers: BTreeSet<(Instant, OperationId)>,
    /// The number of operations in all tables.
    waiting: usize,
}

impl Operations {
    pub(crate) fn owner(&self, id: OperationId) -> Option<Owner> {
        self.entries.get(&id).map(|(owner, _)| *owner)
    }

    /// Records an operation that has no timer, and is in no table.
    pub(crate) fn begin(&mut self, id: OperationId, owner: Owner) {
        self.entries.insert(id, (owner, None));
    }

    /// Forgets an operation and its timer. Later answers to it have no owner.
    pub(crate) fn end(&mut self, id: OperationId) {
        if let Some((_, Some(wakes_at))) = self.entries.remove(&id) {
            self.timers.remove(&(wakes_at, id));
        }
    }

    /// How many operations of requests wait for an event.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// The ids of all operations with a timer, ascending.
    pub(crate) fn timed(&self) -> Vec<OperationId> {
        let mut ids: Vec<_> = self.timers.iter().map(|(_, id)| *id).collect();
        ids.sort_unstable();
        ids
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// The next operation whose timer has expired. Its owner must end it, or move the timer.
    pub(crate) fn due(&self, now: Instant) -> Option<OperationId> {
        self.timers.first().filter(|(at, _)| *at <= now).map(|(_, id)| *id)
    }

    fn set_timer(&mut self, id: OperationId, owner: Owner, at: Instant) {
        match self.entries.get_mut(&id) {
            Some((_, Some(wakes_at))) if *wakes_at == at => return,
            Some((_, Some(wakes_at))) => {
                _ = self.timers.remove(&(core::mem::replace(wakes_at, at), id));
            }
            Some((_, None)) | None => self.entries.insert(id, (owner, Some(at))),
        }
        self.timers.insert((at, id));
    }

    /// `pieces` is the number of pieces of hints and of orphaned data that wait for their answers.
    pub(crate) fn check_invariants(&self, pieces: usize) {
        assert_eq!(self.entries.len(), self.waiting + pieces, "every operation has ended or waits");
        assert_eq!(self.timers.len(), self.waiting, "every operation in a table has one timer");
        for (at, id) in &self.timers {
            let wakes_at = self.entries.get(id).and_then(|(_, wakes_at)| *wakes_at);
            assert_eq!(wakes_at, Some(*at), "the timer of operation {id:?}");
        }
    }
}

/// One machine's operations, between two of their events.
#[derive(Debug)]
pub(crate) struct Table<T> {
    owner: Owner,
    contents: IdMap<OperationId, T>,
}

impl<T> Table<T> {
    pub(crate) fn new(owner: Owner) -> Self {
        Self { owner, contents: IdMap::default() }
    }

    pub(crate) fn get(&self, id: OperationId) -> Option<&T> {
        self.contents.get(&id)
    }

    /// Adds an operation, or returns one that was taken out. Without a time to wake at, it has nothing
    /// left to wait for, and ends.
    pub(crate) fn keep(
        &mut self,
        all: &mut Operations,
        id: OperationId,
        it: T,
        at: Option<Instant>,
    ) {
        let Some(at) = at else { return drop(self.end(all, id)) };
        let before = self.contents.len();
        self.contents.insert(id, it);
        all.waiting += self.contents.len() - before;
        all.set_timer(id, self.owner, at);
    }

    /// Takes an operation out while an event for it is handled. Its timer stays, because most events
    /// do not move it. So [`keep`](Self::keep) or [`end`](Self::end) the operation afterwards.
    pub(crate) fn take(&mut self, all: &mut Operations, id: OperationId) -> Option<T> {
        self.contents.remove(&id).inspect(|_| all.waiting -= 1)
    }

    /// Ends an operation. Returns it, unless it was taken out.
    pub(crate) fn end(&mut self, all: &mut Operations, id: OperationId) -> Option<T> {
        all.end(id);
        self.take(all, id)
    }
}

/// Defines methods like a machine's `take` that leave an operation of any other kind where it is.
macro_rules! take_by_kind {
    ($($visibility:vis $method:ident: $kind:path => $content:ty,)*) => {$(
        $visibility fn $method(&mut self, id: OperationId) -> Option<Box<$content>> {
            match self.take(id)? {
                $kind(content) => return Some(content),
                other => self.keep(id, other),
            }
            None
        }
    )*};
}
pub(crate) use take_by_kind;
