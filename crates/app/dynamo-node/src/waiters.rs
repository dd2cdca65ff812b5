//! The clients that wait for replies of the state machine.

use std::collections::BTreeMap;

use dynamo_messages::Reply;
use dynamo_protocol::ClientId;
use tokio::sync::oneshot;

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

/// All waiting clients. The state machine bounds their number: it refuses requests beyond a
/// maximum, and answers each within its timeout. Large puts that have not started are bounded by
/// their memory.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next: u64,
    waiting: BTreeMap<ClientId, (Waiter, Option<Refusals>)>,
}

impl Waiters {
    /// Adds a client, and returns a new id for its request. A get brings the refusals before it.
    pub(crate) fn add(&mut self, waiter: Waiter, before: Option<Refusals>) -> ClientId {
        let client = ClientId(self.next);
        self.next += 1;
        self.waiting.insert(client, (waiter, before));
        client
    }

    /// Removes the client that waits under this id.
    pub(crate) fn take(&mut self, client: ClientId) -> Option<(Waiter, Option<Refusals>)> {
        self.waiting.remove(&client)
    }

    pub(crate) fn contains(&self, client: ClientId) -> bool {
        self.waiting.contains_key(&client)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}
