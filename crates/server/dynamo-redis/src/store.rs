//! The listener's way to the node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dynamo_messages::{Failure, Reply, Request};
use dynamo_service::clock::Clock;
use dynamo_service::input::{AskError, NodeHandle};
use dynamo_service::problem::{ProblemKind, describe_linearizable};
use dynamo_types::RequestId;

use crate::error::Error;
use crate::seeds::Seeds;

/// The shortest pause before a request that found the node overloaded is sent again.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(10);

/// Asks the node, and names updates.
#[derive(Debug)]
pub(crate) struct Store {
    node: NodeHandle,
    pub(crate) clock: Clock,
    /// How long a command may wait for a node that cannot serve it.
    pub(crate) patience: Duration,
    /// Random, so that no other process makes the same request ids.
    first_id: u128,
    ids_made: AtomicU64,
}

impl Store {
    pub(crate) fn new(node: NodeHandle, clock: Clock, patience: Duration, first_id: u128) -> Self {
        Self { node, clock, patience, first_id, ids_made: AtomicU64::new(0) }
    }

    /// An id that no other update has.
    pub(crate) fn request_id(&self) -> RequestId {
        let count = self.ids_made.fetch_add(1, Ordering::Relaxed);
        RequestId(self.first_id.wrapping_add(count.into()))
    }

    /// Seeds that no other connection has.
    pub(crate) fn seeds(&self) -> Seeds {
        Seeds::new(self.request_id().0 as u64)
    }

    /// Like [`ask_with_extras`](Self::ask_with_extras), for the plain reply.
    pub(crate) async fn ask(
        &self,
        writes: bool,
        request: impl Fn() -> Request,
    ) -> Result<Reply, Error> {
        self.ask_with_extras(writes, request).await.map(|reply| reply.into_parts().0)
    }

    /// Asks the node. While it is overloaded, the request waits here and is made again, because
    /// most Redis clients would hand the refusal to their application. A write whose outcome is
    /// unknown is never made again.
    pub(crate) async fn ask_with_extras(
        &self,
        writes: bool,
        request: impl Fn() -> Request,
    ) -> Result<Reply, Error> {
        let mut first_refusal = None;
        loop {
            let request = request();
            let needs_majority = request.object().is_some_and(|name| name.bucket.is_linearizable());
            let (pause, error) = match self.node.ask(request).await {
                Ok(Reply::Failed(failure @ Failure::Overloaded { retry_after_ms })) => {
                    (Duration::from_millis(retry_after_ms.into()).max(PAUSE_MIN), failure.into())
                }
                Ok(Reply::Failed(failure)) if needs_majority => {
                    let kind = ProblemKind::of_failure(&failure);
                    return Err(Error::problem(kind, describe_linearizable(&failure)));
                }
                Ok(Reply::Failed(failure)) => return Err(failure.into()),
                Ok(reply) => return Ok(reply),
                Err(error @ AskError::Overloaded) => (PAUSE_MIN, Error::of_ask(error, writes)),
                Err(error) => return Err(Error::of_ask(error, writes)),
            };
            let now = self.clock.monotonic();
            if now.saturating_since(*first_refusal.get_or_insert(now)) + pause > self.patience {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
        }
    }
}
