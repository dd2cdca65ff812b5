//! The clients that wait for replies of the state machine.

use std::time::Duration;

use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_service::input::ReplyTo;
use dynamo_types::id_map::IdMap;

use crate::native::Call;

/// A client that waits for a reply.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A task of this process, which serves HTTP or Redis clients.
    Task(ReplyTo),
    /// A native client.
    Native(Call),
}

/// All waiting clients. The state machine bounds their number: it refuses requests beyond a
/// maximum, and answers each within its timeout. Admission bounds the gets that have not started,
/// and the listeners bound the puts.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next: u64,
    waiting: IdMap<ClientId, Waiter>,
}

impl Waiters {
    /// Adds a client, and returns a new id for its request.
    pub(crate) fn add(&mut self, waiter: Waiter) -> ClientId {
        let client = ClientId(self.next);
        self.next += 1;
        self.waiting.insert(client, waiter);
        client
    }

    /// Removes the client that waits under this id.
    pub(crate) fn take(&mut self, client: ClientId) -> Option<Waiter> {
        self.waiting.remove(&client)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

/// How long a request may wait for its turn. After its own timeout, its client has probably tried again.
pub(crate) fn wait_max(request: &mut Request, default_timeout: Duration) -> Duration {
    // The state machine must see a timeout of 0, to call it invalid.
    let own = request.options_mut().and_then(|options| options.timeout_ms).filter(|ms| *ms > 0);
    own.map_or(default_timeout, |ms| default_timeout.min(Duration::from_millis(ms.into())))
}
