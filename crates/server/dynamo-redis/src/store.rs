//! The listener's way to the node.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dynamo_messages::{Failure, Reply, Request};
use dynamo_service::clock::Clock;
use dynamo_service::input::{AskError, NodeHandle, Replies};
use dynamo_service::problem::{ProblemKind, describe_linearizable};
use dynamo_types::{Instant, RequestId};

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

    /// Asks the node, again and again while that is overloaded.
    pub(crate) async fn ask_with_extras(
        &self,
        writes: bool,
        request: impl Fn() -> Request,
    ) -> Result<Reply, Error> {
        let mut attempts = Attempts::new(writes, &request());
        loop {
            match self.judge(&mut attempts, self.node.ask(request()).await) {
                ControlFlow::Break(result) => return result,
                ControlFlow::Continue(at) => {
                    tokio::time::sleep_until(self.clock.sleep_target(at)).await
                }
            }
        }
    }

    /// Makes one attempt. Pass its result to [`judge`](Self::judge).
    pub(crate) fn ask_for(&self, request: Request, replies: &Replies, number: usize) {
        self.node.ask_for(request, replies, number);
    }

    /// Ends a request, or says when to make it again. While the node is overloaded, the request waits here, because
    /// most Redis clients would hand the refusal to their application. A write whose outcome is unknown is never
    /// made again.
    pub(crate) fn judge(
        &self,
        attempts: &mut Attempts,
        result: Result<Reply, AskError>,
    ) -> ControlFlow<Result<Reply, Error>, Instant> {
        let (pause, error) = match self.node.explain(result) {
            Ok(Reply::Failed(failure @ Failure::Overloaded { retry_after_ms })) => {
                (Some(Duration::from_millis(retry_after_ms.into()).max(PAUSE_MIN)), failure.into())
            }
            Ok(Reply::Failed(failure)) if attempts.needs_majority => (
                None,
                Error::problem(ProblemKind::of_failure(&failure), describe_linearizable(&failure)),
            ),
            Ok(Reply::Failed(failure)) => (None, failure.into()),
            Ok(reply) => return ControlFlow::Break(Ok(reply)),
            Err(error) => (
                (error == AskError::Overloaded).then_some(PAUSE_MIN),
                Error::of_ask(error, attempts.writes),
            ),
        };
        let now = self.clock.monotonic();
        let waited = now.saturating_since(*attempts.first_refusal.get_or_insert(now));
        match pause.filter(|pause| waited + *pause <= self.patience) {
            Some(pause) => ControlFlow::Continue(now + pause),
            None => ControlFlow::Break(Err(error)),
        }
    }
}

/// What the attempts at one request share.
#[derive(Debug)]
pub(crate) struct Attempts {
    writes: bool,
    needs_majority: bool,
    first_refusal: Option<Instant>,
}

impl Attempts {
    pub(crate) fn new(writes: bool, request: &Request) -> Self {
        let needs_majority = request.object().is_some_and(|name| name.bucket.is_linearizable());
        Self { writes, needs_majority, first_refusal: None }
    }
}
