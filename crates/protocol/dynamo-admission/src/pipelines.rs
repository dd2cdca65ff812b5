//! The connections whose pipelined gets wait, with the estimated sizes of their replies.
//!
//! The size of an object is unknown until it is read, so a pipelined get weighs as much as the recent
//! replies on its connection. The runtime supplies that estimate.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::queue::Ticket;

/// Describes a get that follows other unanswered requests on its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pipelined {
    /// Any number that identifies the connection.
    pub connection: u64,
    /// The estimated size of the next reply on that connection.
    pub reply_bytes: usize,
    /// The size of the encoded request.
    pub frame_bytes: usize,
}

impl Pipelined {
    /// The arguments are the fields, in their order.
    #[must_use]
    pub fn new(connection: u64, reply_bytes: usize, frame_bytes: usize) -> Self {
        Self { connection, reply_bytes, frame_bytes }
    }
}

/// Has an entry for a connection only while one of its gets waits, so the queue bounds it.
#[derive(Debug, Default)]
pub(crate) struct Pipelines {
    connections: BTreeMap<u64, Connection>,
    /// The connections whose replies have turned out to be small.
    small: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Connection {
    reply_bytes: usize,
    waiting: BTreeSet<Ticket>,
}

impl Pipelines {
    /// Records a waiting get, whose connection has large replies.
    pub(crate) fn add(&mut self, get: Pipelined, ticket: Ticket) {
        self.connections.entry(get.connection).or_default().waiting.insert(ticket);
        self.note_reply_size(get.connection, get.reply_bytes, false);
    }

    pub(crate) fn remove(&mut self, connection: u64, ticket: Ticket) {
        let Some(Connection { waiting, .. }) = self.connections.get_mut(&connection) else {
            return;
        };
        waiting.remove(&ticket);
        if waiting.is_empty() {
            self.connections.remove(&connection);
            self.small.remove(&connection);
        }
    }

    pub(crate) fn note_reply_size(&mut self, connection: u64, bytes: usize, is_small: bool) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        known.reply_bytes = bytes;
        if is_small {
            self.small.insert(connection);
        } else {
            self.small.remove(&connection);
        }
    }

    pub(crate) fn reply_bytes(&self, connection: u64) -> usize {
        self.connections.get(&connection).map_or(0, |known| known.reply_bytes)
    }

    /// A get that need not wait any longer, because the replies on its connection are small.
    pub(crate) fn next_small(&self) -> Option<Ticket> {
        self.connections.get(self.small.first()?)?.waiting.first().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }
}
