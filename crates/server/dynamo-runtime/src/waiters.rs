//! The clients that wait for replies of the state machine.

use std::collections::BTreeMap;

use dynamo_messages::Reply;
use dynamo_protocol::ClientId;
use tokio::sync::oneshot;

use crate::large_gets::Get;
use crate::native::Call;
use crate::read_memory::Refusals;

/// A client that waits for a reply.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A task of this process, which serves an HTTP request.
    Task(oneshot::Sender<Reply>),
    /// A native client.
    Native(Call),
}

/// What the node keeps of a get, in case the get finds no memory.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) get: Get,
    /// The refusals before the get arrived.
    pub(crate) refusals: Refusals,
}

/// All waiting clients. The state machine bounds their number: it refuses requests beyond a
/// maximum, and answers each within its timeout. Large puts that have not started are bounded by
/// their memory.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next: u64,
    waiting: BTreeMap<ClientId, (Waiter, Option<Reading>)>,
}

impl Waiters {
    /// Adds a client, and returns a new id for its request.
    pub(crate) fn add(&mut self, waiter: Waiter, reading: Option<Reading>) -> ClientId {
        let client = ClientId(self.next);
        self.next += 1;
        self.waiting.insert(client, (waiter, reading));
        client
    }

    /// Removes the client that waits under this id.
    pub(crate) fn take(&mut self, client: ClientId) -> Option<(Waiter, Option<Reading>)> {
        self.waiting.remove(&client)
    }

    /// The get that this client waits for, if it waits for one.
    pub(crate) fn reading(&mut self, client: ClientId) -> Option<&mut Reading> {
        self.waiting.get_mut(&client)?.1.as_mut()
    }

    pub(crate) fn contains(&self, client: ClientId) -> bool {
        self.waiting.contains_key(&client)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}
