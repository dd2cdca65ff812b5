//! What passes between a get and its owner.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::ReadOutcome;
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::{Dot, Record};

/// Which nodes a get asks, and when.
#[derive(Debug, Clone)]
pub struct GetPlan {
    /// The reachable replicas, best first.
    pub replicas: Vec<NodeId>,
    /// Asked in this order when too few replicas answer.
    pub fallbacks: Vec<NodeId>,
    /// Answers needed (r).
    pub needed: u8,
    /// Replicas asked at the start. At least `needed` are asked.
    pub at_once: u8,
    /// How long after its start the get asks for a hedge, which is one more replica.
    pub hedge_delay: Duration,
    /// When the get asks further nodes, fallbacks last, in place of silent ones.
    pub stand_in_at: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// How long repair waits for late answers after the client has its answer.
    pub repair_wait: Duration,
    /// Whether the get needs long values. Otherwise they stay at the nodes, and the answer may lack
    /// them.
    pub values: bool,
}

/// When a get is content with fewer than r answers (protocol rule 9). It needs at least one.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DegradedGet {
    /// When the get stops waiting for silent nodes; `None` once that has passed.
    pub(super) waits_until: Option<Instant>,
    pub(super) needs_replica: bool,
    pub(super) ignores_overload: bool,
}

impl DegradedGet {
    /// The get degrades at this moment, or as soon as no node is left to answer. With
    /// `needs_replica`, hints alone are not enough.
    #[must_use]
    pub fn new(at: Instant, needs_replica: bool) -> Self {
        Self { waits_until: Some(at), needs_replica, ignores_overload: false }
    }

    /// The get also degrades beside overloaded replicas. That suits an owner that would go on without any answer.
    #[must_use]
    pub fn ignoring_overload(self) -> Self {
        Self { ignores_overload: true, ..self }
    }
}

/// What the owner reports to [`Get`](super::Get).
#[derive(Debug, Clone)]
pub enum GetEvent {
    /// Answers [`GetEffect::Ask`].
    Answered {
        /// The replica or fallback that was asked.
        from: NodeId,
        /// What it holds of the key, or one piece of that.
        outcome: ReadOutcome,
    },
    /// The connection to a node broke, so it will not answer.
    Lost {
        /// The disconnected node. The get ignores it unless it still owes an answer.
        node: NodeId,
    },
    /// Answers [`GetEffect::Vet`].
    Vetted {
        /// The replica that was asked.
        from: NodeId,
        /// The versions that it has garbage-collected.
        collected: Vec<Dot>,
    },
    /// The budget grants the hedge that the get asked for.
    HedgeGranted,
    /// The bucket has newer settings, which ask for this many answers.
    Needed(u8),
}

/// What the owner must do for [`Get`](super::Get).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GetEffect {
    /// Read the key at a node.
    Ask {
        /// A replica or a fallback of the plan.
        node: NodeId,
        /// The node may leave out values longer than this.
        value_bytes_max: u32,
    },
    /// Ask a replica which of these versions it has garbage-collected. The owner reports the reply
    /// as [`GetEvent::Vetted`].
    Vet {
        /// A replica that has answered the read. Fallbacks get no collection checks.
        node: NodeId,
        /// Versions that other nodes have and this replica lacks.
        dots: Vec<Dot>,
    },
    /// The answer takes longer than usual, and one more replica may help. The owner grants this
    /// with [`GetEvent::HedgeGranted`], or ignores it.
    WantHedge,
    /// Answer the client: r nodes have answered. Emitted once.
    Answer {
        /// The merged records of these nodes.
        record: Record,
        /// The node that answered first: it is the best coordinator for this client's next put.
        fastest: NodeId,
    },
    /// Tell the client that r answers are impossible, or did not come in time. Emitted at most
    /// once, instead of an answer.
    Failed {
        /// Nodes whose answers count.
        reached: u8,
        /// How many answers were needed.
        needed: u8,
    },
    /// The replicas that answered hold different versions. Emitted at most once, after the answer
    /// or the failure.
    Differed {
        /// The merged records of all nodes that answered.
        merged: Record,
        /// What each replica holds.
        answers: Vec<(NodeId, Record)>,
        /// Versions whose value no answer carried, so that repair cannot send them.
        without_value: Vec<Dot>,
    },
}
