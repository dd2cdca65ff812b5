//! The clients that wait for replies of the state machine.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_activity::TrackedRequest;
use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_service::input::ReplyTo;
use dynamo_types::Instant;
use dynamo_types::id_map::IdMap;

use crate::links::Links;
use crate::native::Call;

/// How often the event loop looks for long polls whose clients have disconnected.
const LONG_POLL_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A client that waits for a reply.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A task of this process, which serves HTTP or Redis clients.
    Task(ReplyTo),
    /// A native client.
    Native(Call),
}

/// All waiting clients. The state machine bounds their number: it refuses requests beyond a
/// maximum, and answers each within its timeout. Admission bounds the requests that have not
/// started, except for puts and bulk work, which the listeners bound.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next: u64,
    waiting: IdMap<ClientId, (Waiter, Option<TrackedRequest>)>,
    /// The waiting clients whose requests are long polls.
    long_polls: BTreeSet<ClientId>,
    next_check: Option<Instant>,
}

impl Waiters {
    /// Adds a client, and returns a new id for its request.
    pub(crate) fn add(&mut self, waiter: Waiter, tracked: Option<TrackedRequest>) -> ClientId {
        let tenant = match &waiter {
            Waiter::Task(answer) => answer.tenant(),
            Waiter::Native(call) => call.tenant(),
        };
        let client = tenant.request_id(self.next);
        self.next += 1;
        self.waiting.insert(client, (waiter, tracked));
        client
    }

    /// Removes the client that waits under this id.
    pub(crate) fn take(&mut self, client: ClientId) -> Option<(Waiter, Option<TrackedRequest>)> {
        self.long_polls.remove(&client);
        self.waiting.remove(&client)
    }

    /// Marks a request as a long poll. It may need the slot of an abandoned one, so a check is now due.
    pub(crate) fn note_long_poll(&mut self, client: ClientId) {
        self.long_polls.insert(client);
        self.next_check = None;
    }

    /// The long polls whose clients have disconnected, if a check is due.
    pub(crate) fn abandoned_long_polls(&mut self, links: &Links, now: Instant) -> Vec<ClientId> {
        if self.long_polls.is_empty() || self.next_check.is_some_and(|at| now < at) {
            return Vec::new();
        }
        self.next_check = Some(now + LONG_POLL_CHECK_INTERVAL);
        let is_gone = |client: &ClientId| match self.waiting.get(client) {
            Some((Waiter::Task(answer), _)) => answer.is_closed(),
            Some((Waiter::Native(call), _)) => call.is_disconnected(links),
            None => false,
        };
        self.long_polls.iter().copied().filter(is_gone).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

/// Whether the request waits for a change in a change feed. The state machine bounds such requests.
pub(crate) fn is_long_poll(request: &Request) -> bool {
    matches!(request.plain(), Request::Changes(feed) if feed.wait_ms > 0)
}
