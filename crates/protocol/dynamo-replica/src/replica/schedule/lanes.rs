//! A queue of the schedule, in which requests that make index rows do not block the others.

use alloc::collections::VecDeque;

use dynamo_messages::OperationId;

use super::Waiter;

/// Two FIFO queues that take turns. `takes_rows` tells the methods whether the disk has room for more index rows.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    with_rows: VecDeque<Waiter>,
    others: VecDeque<Waiter>,
    last_made_rows: bool,
}

impl Lanes {
    pub(super) fn push(&mut self, waiter: Waiter, makes_rows: bool) {
        if makes_rows { &mut self.with_rows } else { &mut self.others }.push_back(waiter);
    }

    #[inline]
    pub(super) fn has_ready(&self, takes_rows: bool) -> bool {
        !self.others.is_empty() || takes_rows && !self.with_rows.is_empty()
    }

    /// Whether a request that makes rows waits, and the other lane has had its turn.
    #[inline]
    pub(super) fn are_rows_due(&self) -> bool {
        !self.with_rows.is_empty() && !self.last_made_rows
    }

    /// The next request, and whether it makes rows.
    pub(super) fn pop(&mut self, takes_rows: bool) -> Option<(Waiter, bool)> {
        let is_due = !self.last_made_rows || self.others.is_empty();
        let makes_rows = takes_rows && is_due && !self.with_rows.is_empty();
        let waiter = if makes_rows { &mut self.with_rows } else { &mut self.others }.pop_front()?;
        self.last_made_rows = makes_rows;
        Some((waiter, makes_rows))
    }

    /// The other lane needs no such removal, because it moves whatever the disk does.
    pub(super) fn cancel(&mut self, id: OperationId) {
        if let Some(at) = self.with_rows.iter().position(|it| *it == Waiter::Operation(id)) {
            self.with_rows.remove(at);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Waiter> {
        self.with_rows.iter().chain(&self.others)
    }
}
