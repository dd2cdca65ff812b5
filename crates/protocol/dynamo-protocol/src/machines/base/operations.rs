//! The operations under way: which machine owns each one, and when it wants to be woken.
//!
//! [`Operations`] is shared, so that `Node` can route an answer or a timeout by the operation's id. The
//! content of an operation stays with its machine, in a [`Table`].

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_messages::OperationId;
use dynamo_repair::hinted_handoff::DeliveryId;
use dynamo_types::Instant;
use dynamo_types::id_map::IdMap;
use smallvec::SmallVec;

/// The machine that waits for the answers to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The operation is a piece of this delivery of a hint.
    Handoff(DeliveryId),
    SizeChecks,
    Linearizable,
    Requests,
    Listings,
    /// The operation is a piece of orphaned data.
    Transfers,
}

/// Each owner bounds its own operations.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    entries: IdMap<OperationId, (Owner, Option<Instant>)>,
    timers: BTreeMap<Instant, Timer>,
    /// The number of operations in all tables.
    waiting: usize,
}

/// The operations that wake at one moment. Those that begin in one turn mostly do.
#[derive(Debug, Default)]
struct Timer {
    /// Some of them may have ended, or have another timer by now.
    ids: SmallVec<OperationId, 2>,
    /// The ids before this place no longer wait here.
    first: usize,
    /// How many still wait for this moment; never 0.
    waiting: usize,
}

impl Operations {
    pub(crate) fn owner(&self, id: OperationId) -> Option<Owner> {
        self.entries.get(&id).map(|(owner, _)| *owner)
    }

    pub(crate) fn wakes_at(&self, id: OperationId) -> Option<Instant> {
        wakes_at(&self.entries, id)
    }

    /// Records an operation that has no timer, and is in no table.
    pub(crate) fn begin(&mut self, id: OperationId, owner: Owner) {
        self.entries.insert(id, (owner, None));
    }

    /// Forgets an operation and its timer. Later answers to it have no owner.
    pub(crate) fn end(&mut self, id: OperationId) {
        if let Some((_, Some(wakes_at))) = self.entries.remove(&id) {
            self.leave_timer(wakes_at);
        }
    }

    /// How many operations of requests wait for an event.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// The ids of all operations with a timer, ascending.
    pub(crate) fn timed(&self) -> Vec<OperationId> {
        let all = self.timers.iter().flat_map(|(at, timer)| timer.ids.iter().map(|id| (*at, *id)));
        let mut ids: Vec<_> = all
            .filter(|(at, id)| wakes_at(&self.entries, *id) == Some(*at))
            .map(|(_, id)| id)
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|(at, _)| *at)
    }

    /// The next operation whose timer has expired. Its owner must end it, or move the timer.
    pub(crate) fn due(&mut self, now: Instant) -> Option<OperationId> {
        let (at, timer) = self.timers.range_mut(..=now).next()?;
        let waits = |id: &OperationId| wakes_at(&self.entries, *id) == Some(*at);
        timer.first += timer.ids[timer.first..].iter().position(waits)?;
        Some(timer.ids[timer.first])
    }

    fn set_timer(&mut self, id: OperationId, owner: Owner, at: Instant) {
        match self.entries.get_mut(&id) {
            Some((_, Some(wakes_at))) if *wakes_at == at => return,
            Some((_, Some(wakes_at))) => {
                let before = core::mem::replace(wakes_at, at);
                self.leave_timer(before);
            }
            Some((_, None)) | None => self.entries.insert(id, (owner, Some(at))),
        }
        let timer = self.timers.entry(at).or_default();
        timer.ids.push(id);
        timer.waiting += 1;
    }

    fn leave_timer(&mut self, at: Instant) {
        let timer = self.timers.get_mut(&at).expect("an operation waits for it");
        timer.waiting -= 1;
        if timer.waiting == 0 {
            self.timers.remove(&at);
        }
    }

    /// `pieces` is the number of pieces of hints and of orphaned data that wait for their answers.
    pub(crate) fn check_invariants(&self, pieces: usize) {
        assert_eq!(self.entries.len(), self.waiting + pieces, "every operation has ended or waits");
        assert_eq!(self.timed().len(), self.waiting, "every operation in a table has one timer");
        let counted: usize = self.timers.values().map(|timer| timer.waiting).sum();
        assert_eq!(counted, self.waiting, "the timers count their operations");
    }
}

fn wakes_at(
    entries: &IdMap<OperationId, (Owner, Option<Instant>)>,
    id: OperationId,
) -> Option<Instant> {
    entries.get(&id)?.1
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
