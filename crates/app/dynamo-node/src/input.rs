//! The inputs of the event loop, and the handle that sends them.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamo_membership::{ClockOffset, MemberStatus};
use dynamo_messages::{Reply, Request};
use dynamo_protocol::{FormatWait, HintCount};
use dynamo_types::{Instant, NodeId};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use crate::metrics::RequestMetrics;
use crate::overview::Overview;

/// An input of the event loop.
#[derive(Debug)]
pub enum Input {
    /// A client's request.
    Request {
        /// What the client asks for.
        request: Request,
        /// Receives the reply. The client may have gone by then.
        answer: oneshot::Sender<Reply>,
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
    /// The order to finish the requests in progress and then end.
    Stop {
        /// When to end at the latest, by the process's monotonic clock.
        by: Instant,
    },
}

/// The node's state, for health and metrics.
#[derive(Debug, Clone, Default)]
pub struct NodeStatus {
    /// The state machine's counters and those of the links, by name.
    pub counters: Vec<(&'static str, u64)>,
    /// The counters of anti-entropy, by name.
    pub anti_entropy: Vec<(&'static str, u64)>,
    /// Background work that is allowed now, from 1 to 100 percent of the most there may be.
    pub background_share: u8,
    /// Other members to which this node has no connection.
    pub unreachable: Vec<NodeId>,
    /// The unreachable members that are not judged down. A starting node is not ready until there
    /// are none.
    pub awaited: Vec<NodeId>,
    /// A member with which the handshake was refused, and why. Set only while no member is connected.
    pub shut_out: Option<(NodeId, String)>,
    /// The number of members in each state of liveness, this node included.
    pub members_by_liveness: BTreeMap<&'static str, usize>,
    /// How unreliable this node's judgement of others is: 0 is healthy, 8 is worst.
    pub local_health: u8,
    /// How far this node's wall clock is ahead of the cluster's time. `None` until the node has read
    /// the clocks of a majority.
    pub clock_offset: Option<ClockOffset>,
    /// Requests that wait for an answer.
    pub requests_waiting: usize,
    /// Bytes of the large records that reads in progress hold.
    pub read_memory_bytes: usize,
    /// Links to native clients.
    pub client_links: usize,
    /// Hints that this node keeps, by the member that they are for. Members without hints are
    /// omitted.
    pub hints: Vec<(NodeId, HintCount)>,
    /// Bytes of all hints.
    pub hint_bytes: u64,
    /// Incomplete copies of partitions on this node: they may lack acknowledged writes, or this
    /// node has lost its promises about them.
    pub incomplete_partitions: usize,
    /// Records known to hold nothing but tombstones, which await garbage collection.
    pub deleted_records: usize,
    /// Partitions that are in transfer, or not yet placed as operators want them, as far as this
    /// node knows.
    pub unsettled_partitions: usize,
    /// Partitions that this node does not own but still holds records of (orphaned data).
    pub leftover_partitions: usize,
    /// This node's membership status, as far as this node knows.
    pub own_status: Option<MemberStatus>,
    /// Whether this node has handed over everything. It still serves its clients, but they should
    /// use other nodes.
    pub is_retiring: bool,
    /// The format that this node stores and sends.
    pub format: u16,
    /// What keeps the next format waiting; `None` if this program knows no newer one.
    pub format_wait: Option<FormatWait>,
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
}

/// Sends inputs to the event loop. All clones share its queue.
#[derive(Debug, Clone)]
pub struct NodeHandle {
    inputs: mpsc::Sender<Input>,
    /// Shared by the HTTP server and the event loop, which each count their own clients.
    pub(crate) metrics: RequestMetrics,
}

impl NodeHandle {
    /// A handle and the receiving end of its queue, which holds at most `inputs_max`.
    #[must_use]
    pub fn channel(inputs_max: usize) -> (Self, mpsc::Receiver<Input>) {
        let (inputs, receiver) = mpsc::channel(inputs_max.max(1));
        (Self { inputs, metrics: RequestMetrics::default() }, receiver)
    }

    /// Sends a request and waits for the reply, which the node gives within the request's timeout.
    ///
    /// # Errors
    /// The node did not take the request, or ended before it answered.
    pub async fn ask(&self, request: Request) -> Result<Reply, AskError> {
        let (answer, answered) = oneshot::channel();
        self.submit(Input::Request { request, answer })?;
        answered.await.map_err(|_| AskError::Abandoned)
    }

    /// Asks for the node's state.
    ///
    /// # Errors
    /// The node did not take the question, or ended before it answered.
    pub async fn status(&self) -> Result<NodeStatus, AskError> {
        let (answer, answered) = oneshot::channel();
        self.submit(Input::Status { answer })?;
        answered.await.map_err(|_| AskError::Abandoned)
    }

    /// Asks for the state of the whole cluster.
    pub(crate) async fn overview(&self) -> Result<Arc<Overview>, AskError> {
        let (answer, answered) = oneshot::channel();
        self.submit(Input::Overview { answer })?;
        answered.await.map_err(|_| AskError::Abandoned)?.ok_or(AskError::Overloaded)
    }

    /// Orders the event loop to end by this time. Waits for room in the queue, because this order
    /// must not be lost.
    pub async fn stop(&self, by: Instant) {
        if self.inputs.send(Input::Stop { by }).await.is_err() {
            tracing::debug!("the event loop has ended already");
        }
    }

    fn submit(&self, input: Input) -> Result<(), AskError> {
        self.inputs.try_send(input).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => AskError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => AskError::Stopping,
        })
    }
}
