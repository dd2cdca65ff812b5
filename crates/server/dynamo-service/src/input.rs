//! The inputs of the event loop, and the handle that sends them.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use dynamo_membership::ClockOffset;
use dynamo_messages::{Failure, Reply, Request};
use dynamo_protocol::RepairRates;
use dynamo_types::{Instant, Replication, WallTime};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use crate::audit::Audit;
use crate::deadline::cluster_time;
use crate::mailbox::Mailbox;
use crate::memory::Memory;
use crate::metrics::RequestMetrics;
pub use crate::metrics::status::NodeStatus;
use crate::tenants::{self, Tenant, Tenants};
use dynamo_overview::Overview;

/// An input of the event loop.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all inputs are requests, and a box would allocate"
)]
pub enum Input {
    /// A client's request.
    Request {
        /// What the client asks for.
        request: Request,
        /// Receives the reply. The client may have gone by then.
        answer: ReplyTo,
    },
    /// A query of the node's state.
    Status {
        /// Receives the state.
        answer: oneshot::Sender<NodeStatus>,
    },
    /// A query of the whole cluster's state.
    Overview {
        /// Receives the overview, or `None` if too many clients wait for one.
        answer: oneshot::Sender<Option<Arc<Overview>>>,
    },
    /// New limits on the rate of repair.
    RepairRates(RepairRates),
    /// The order to finish the requests in progress and then end.
    Stop {
        /// When to end at the latest, by the process's monotonic clock.
        by: Instant,
    },
}

/// The results of one task's requests, each with the number that the task has given it.
pub type Replies = Mailbox<(usize, Result<Reply, AskError>)>;

/// Where the reply to one request goes. If this is dropped unused, the request counts as
/// [abandoned](AskError::Abandoned).
#[derive(Debug)]
pub struct ReplyTo {
    receiver: Option<Receiver>,
    deadline: Option<WallTime>,
    tenant: Tenant,
}

#[derive(Debug)]
enum Receiver {
    Task(oneshot::Sender<Result<Reply, AskError>>),
    Mailbox(Replies, usize),
}

/// Nobody waits for a reply any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientGone;

impl ReplyTo {
    fn new(receiver: Receiver, deadline: Option<WallTime>) -> Self {
        Self { receiver: Some(receiver), deadline, tenant: tenants::current() }
    }

    /// The tenant that has asked.
    #[must_use]
    pub fn tenant(&self) -> Tenant {
        self.tenant
    }

    /// Answers the request.
    pub fn send(mut self, reply: Reply) -> Result<(), ClientGone> {
        self.end(Ok(reply))
    }

    /// The cluster time from which the request must not start, if its client has set one.
    #[must_use]
    pub fn deadline(&self) -> Option<WallTime> {
        self.deadline
    }

    /// Whether the task that asked has stopped waiting for the reply.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(&self.receiver, Some(Receiver::Task(task)) if task.is_closed())
    }

    fn end(&mut self, result: Result<Reply, AskError>) -> Result<(), ClientGone> {
        match self.receiver.take().ok_or(ClientGone)? {
            Receiver::Task(task) => task.send(result).map_err(|_| ClientGone),
            Receiver::Mailbox(replies, number) => {
                replies.push((number, result));
                Ok(())
            }
        }
    }
}

impl Drop for ReplyTo {
    fn drop(&mut self) {
        let _sent = self.end(Err(AskError::Abandoned));
    }
}

/// Why the node did not answer a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum AskError {
    /// The queue is full; nothing was done.
    #[error("the node's queue is full")]
    Overloaded,
    /// The node is stopping; nothing was done.
    #[error("the node is stopping")]
    Stopping,
    /// The node stopped before it answered: nothing is known of the outcome.
    #[error("the node stopped before it answered")]
    Abandoned,
    /// The members refuse this process; nothing was done.
    #[error(
        "this process serves nothing, because another process already runs as this node; ask \
         another node, and stop this process"
    )]
    Copy,
    /// The node has yet to try its peers, and the request could not wait; nothing was done.
    #[error(
        "this node has just started or resumed, and still waits for the other members; try again"
    )]
    Starting,
    /// The node is no member any more; nothing was done.
    #[error("this node was removed from the cluster; ask another node")]
    Removed,
}

/// The reasons for which the node refuses requests without being busy. The handles report them as
/// [`AskError::Starting`] and [`AskError::Removed`]. Only the event loop changes them.
#[derive(Debug, Clone, Default)]
pub struct Standing {
    is_starting: Arc<AtomicBool>,
    lists_indexes: Arc<AtomicBool>,
    is_removed: Arc<AtomicBool>,
    awaits_any_member: Arc<AtomicBool>,
    /// The shown N, or 0 until the event loop has told it.
    replication: Arc<AtomicU8>,
    /// The [`ClockOffset`] of this node, or 0 while it is unknown.
    clock_offset: Arc<AtomicI64>,
}

impl Standing {
    /// Whether the node has yet to try its peers.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::Relaxed)
    }

    /// A node starts again after it has stood still.
    pub fn set_starting(&self, is_starting: bool) {
        self.is_starting.store(is_starting, Ordering::Relaxed);
    }

    /// Whether listeners may add [`Request::ListIndexes`] to the requests of older routes. A program that puts its
    /// own state machine behind them may not know it.
    #[must_use]
    pub fn lists_indexes(&self) -> bool {
        self.lists_indexes.load(Ordering::Relaxed)
    }

    /// See [`lists_indexes`](Self::lists_indexes).
    pub fn offer_indexes(&self) {
        self.lists_indexes.store(true, Ordering::Relaxed);
    }

    /// Tells the listeners the N to which requests refer.
    pub fn set_replication(&self, n: Replication) {
        self.replication.store(n.get(), Ordering::Relaxed);
    }

    /// Tells the listeners how far this node's wall clock is ahead of the cluster time.
    pub fn set_clock_offset(&self, offset: Option<ClockOffset>) {
        self.clock_offset.store(offset.map_or(0, |offset| offset.0), Ordering::Relaxed);
    }

    /// Tells the listeners whether the node has lost its disk, and has yet to learn N from a member.
    pub fn set_awaits_any_member(&self, awaits: bool) {
        self.awaits_any_member.store(awaits, Ordering::Relaxed);
    }

    /// A removal is final.
    pub fn note_removal(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    fn refusal(&self) -> Option<AskError> {
        let removed = self.is_removed.load(Ordering::Relaxed).then_some(AskError::Removed);
        removed.or_else(|| self.is_starting().then_some(AskError::Starting))
    }
}

/// Sends inputs to the event loop. All clones share its queue.
#[derive(Debug, Clone)]
pub struct NodeHandle {
    inputs: mpsc::Sender<Input>,
    is_copy: Arc<AtomicBool>,
    standing: Standing,
    /// Shared by all listeners, which each count their own clients.
    pub(crate) metrics: RequestMetrics,
    audit: Audit,
    memory: Arc<OnceLock<Memory>>,
    tenants: Tenants,
}

impl NodeHandle {
    /// A handle and the receiving end of its queue, which holds at most `inputs_max`.
    #[must_use]
    pub fn channel(inputs_max: usize) -> (Self, mpsc::Receiver<Input>) {
        let (inputs, receiver) = mpsc::channel(inputs_max.max(1));
        let (is_copy, standing, metrics, audit, memory, tenants) = Default::default();
        (Self { inputs, is_copy, standing, metrics, audit, memory, tenants }, receiver)
    }

    /// The node's memory. The first call makes it, for this `limits.bytes_in_flight_max`.
    pub fn memory(&self, bytes_max: usize) -> &Memory {
        self.memory.get_or_init(|| Memory::new(bytes_max))
    }

    /// The tenants of all listeners.
    #[must_use]
    pub fn tenants(&self) -> &Tenants {
        &self.tenants
    }

    /// The audit log that the doors of all listeners write to.
    #[must_use]
    pub fn audit(&self) -> Audit {
        self.audit.clone()
    }

    /// Sends a request and waits for the reply, which the node gives within the request's timeout.
    ///
    /// # Errors
    /// The node did not take the request, or ended before it answered.
    pub async fn ask(&self, request: Request) -> Result<Reply, AskError> {
        self.ask_until(request, None).await
    }

    /// Like [`ask`](Self::ask), with a [deadline](crate::deadline) that also ends the timeout. If the
    /// deadline has passed, the node refuses the request as if it were overloaded.
    pub async fn ask_until(
        &self,
        request: Request,
        deadline: Option<WallTime>,
    ) -> Result<Reply, AskError> {
        let (task, answered) = oneshot::channel();
        self.send_request(request, ReplyTo::new(Receiver::Task(task), deadline));
        self.explain(answered.await.map_err(|_| AskError::Abandoned)?)
    }

    /// Like [`ask`](Self::ask), for a task with many requests. Exactly one result arrives under this number. Pass
    /// it to [`explain`](Self::explain).
    pub fn ask_for(&self, request: Request, replies: &Replies, number: usize) {
        self.ask_for_until(request, None, replies, number);
    }

    /// Like [`ask_for`](Self::ask_for), with the deadline of [`ask_until`](Self::ask_until).
    pub fn ask_for_until(
        &self,
        request: Request,
        deadline: Option<WallTime>,
        replies: &Replies,
        number: usize,
    ) {
        let receiver = Receiver::Mailbox(replies.clone(), number);
        self.send_request(request, ReplyTo::new(receiver, deadline));
    }

    fn send_request(&self, request: Request, mut answer: ReplyTo) {
        match self.check_original().and_then(|()| self.place()) {
            Ok(place) => place.send(Input::Request { request, answer }),
            Err(error) => answer.end(Err(error)).expect("the task has only just asked"),
        }
    }

    /// Replaces the refusal of a node that is not busy by its real reason.
    pub fn explain(&self, result: Result<Reply, AskError>) -> Result<Reply, AskError> {
        match result? {
            Reply::Failed(Failure::Overloaded { .. })
                if let Some(reason) = self.standing.refusal() =>
            {
                Err(reason)
            }
            reply => Ok(reply),
        }
    }

    /// Whether the node was removed from the cluster. Listeners then close their connections, so
    /// that a load balancer can move the client to a member.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.standing.is_removed.load(Ordering::Relaxed)
    }

    /// The N to which requests refer now. `None` if no event loop has told it.
    #[must_use]
    pub fn replication(&self) -> Option<Replication> {
        Replication::new(self.standing.replication.load(Ordering::Relaxed)).ok()
    }

    /// Converts a reading of this node's wall clock to the cluster time.
    #[must_use]
    pub fn cluster_time(&self, wall: WallTime) -> WallTime {
        cluster_time(wall, Some(ClockOffset(self.standing.clock_offset.load(Ordering::Relaxed))))
    }

    /// Checks that requests can be validated against [`replication`](Self::replication).
    ///
    /// # Errors
    /// [`AskError::Starting`], if the node has lost its disk and has yet to learn N from a member.
    pub fn check_knows_replication(&self) -> Result<(), AskError> {
        let is_unknown = self.standing.awaits_any_member.load(Ordering::Relaxed);
        if is_unknown { Err(AskError::Starting) } else { Ok(()) }
    }

    /// The flags that all clones of this handle share.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing.clone()
    }

    /// Makes all later requests fail with [`AskError::Copy`]. State and overview stay available.
    pub fn refuse_as_copy(&self) {
        self.is_copy.store(true, Ordering::Relaxed);
    }

    /// Checks that this process is not a refused copy of its node.
    ///
    /// # Errors
    /// [`AskError::Copy`].
    pub fn check_original(&self) -> Result<(), AskError> {
        if self.is_copy.load(Ordering::Relaxed) { Err(AskError::Copy) } else { Ok(()) }
    }

    /// Asks for the node's state.
    ///
    /// # Errors
    /// The node did not take the question, or ended before it answered.
    pub async fn status(&self) -> Result<NodeStatus, AskError> {
        let (answer, answered) = oneshot::channel();
        self.place()?.send(Input::Status { answer });
        answered.await.map_err(|_| AskError::Abandoned)
    }

    /// Asks for the state of the whole cluster.
    pub async fn overview(&self) -> Result<Arc<Overview>, AskError> {
        let (answer, answered) = oneshot::channel();
        self.place()?.send(Input::Overview { answer });
        answered.await.map_err(|_| AskError::Abandoned)?.ok_or(AskError::Overloaded)
    }

    /// Orders the event loop to end by this time. Waits for room in the queue, because this order
    /// must not be lost.
    pub async fn stop(&self, by: Instant) {
        if self.inputs.send(Input::Stop { by }).await.is_err() {
            tracing::debug!("the event loop has ended already");
        }
    }

    /// Replaces the limits on the rate of repair. Blocks the thread until the queue has room, so it must
    /// not be called from an async task.
    pub fn set_repair_rates(&self, rates: RepairRates) {
        if self.inputs.blocking_send(Input::RepairRates(rates)).is_err() {
            tracing::debug!("the event loop has ended already");
        }
    }

    fn place(&self) -> Result<mpsc::Permit<'_, Input>, AskError> {
        self.inputs.try_reserve().map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(()) => AskError::Overloaded,
            mpsc::error::TrySendError::Closed(()) => AskError::Stopping,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_corrects_the_wall_clock_while_its_offset_is_known() {
        let (handle, _inputs) = NodeHandle::channel(1);
        handle.standing().set_clock_offset(Some(ClockOffset(3_000)));
        assert_eq!(handle.cluster_time(WallTime(5_000)), WallTime(2_000));
        handle.standing().set_clock_offset(None);
        assert_eq!(handle.cluster_time(WallTime(5_000)), WallTime(5_000));
    }

    #[tokio::test]
    async fn a_busy_node_is_not_ready_only_while_it_starts() {
        let (handle, mut inputs) = NodeHandle::channel(1);
        let busy = Reply::Failed(Failure::Overloaded { retry_after_ms: 1 });
        let reply = busy.clone();
        tokio::spawn(async move {
            while let Some(Input::Request { answer, .. }) = inputs.recv().await {
                answer.send(reply.clone()).unwrap();
            }
        });
        handle.standing().set_starting(true);
        assert_eq!(handle.ask(Request::ListBuckets).await, Err(AskError::Starting));
        handle.standing().set_starting(false);
        assert_eq!(handle.ask(Request::ListBuckets).await, Ok(busy));
    }
}
