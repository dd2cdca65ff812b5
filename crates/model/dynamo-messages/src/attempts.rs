//! What nodes and native clients say about the attempts that they make on their own (protocol rule 15).

use dynamo_types::{Format, NodeId, ObjectName, RegisterTag, RequestId};
use dynamo_versioning::Hlc;

use crate::peer::OperationId;

/// The format that introduced [`Attempt`], the twins of records, and the outcomes in an update's digest.
pub const ATTEMPTS_FROM: Format = Format(5);

/// The format that introduced [`Attempt::Resent`].
pub const RESENDING_FROM: Format = Format(6);

/// The format that introduced [`PeerMessage::ReplacedRequests`](crate::PeerMessage::ReplacedRequests).
pub const REPLACED_REQUESTS_FROM: Format = Format(6);

/// The most versions in one such message. They take 24 KiB, so the message is never a large one.
pub const REPLACED_REQUESTS_MAX: usize = 512;

/// How an attempt relates to the other attempts at a write that its application has sent once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attempt {
    /// The first attempt at an update. It may run only after another replica has answered its get under
    /// this partition configuration, so those replicas can cancel it. Only nodes send this.
    Cancellable(RegisterTag),
    /// An earlier attempt may have taken effect, or may yet take effect. Its timestamp is unknown.
    InDoubt {
        /// Milliseconds since the first attempt.
        age_ms: u32,
    },
    /// Like `InDoubt`, from the node that has forwarded the earlier attempt too. Only nodes send this.
    TakesOver {
        /// Milliseconds since the first attempt.
        age_ms: u32,
        /// The clock in the envelope of the attempt in doubt.
        sent: Hlc,
        /// The coordinator and the configuration of that attempt, if it was `Cancellable`.
        cancellable: Option<(NodeId, RegisterTag)>,
    },
    /// A put or delete in a last-write-wins bucket that its application may have sent before. Unless a
    /// replica recognises it, it is a new write. Only nodes send this.
    Resent {
        /// The low 32 bits of the entry node's time in milliseconds. They become part of the body digest.
        salt: u32,
        /// If the entry node has an attempt in doubt: the clock in the envelope of that attempt.
        takes_over: Option<Hlc>,
    },
}

/// Asks a replica to answer no get of an update's silent coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cancellation {
    /// The asking node's name for the question.
    pub operation: OperationId,
    /// The update's key.
    pub name: ObjectName,
    /// The update's id.
    pub request: RequestId,
    /// The silent coordinator.
    pub coordinator: NodeId,
    /// Milliseconds since the update was sent to it.
    pub age_ms: u32,
}

impl Cancellation {
    /// The same question goes to every replica but the coordinator.
    #[must_use]
    pub fn new(
        operation: OperationId,
        name: ObjectName,
        request: RequestId,
        coordinator: NodeId,
        age_ms: u32,
    ) -> Self {
        Self { operation, name, request, coordinator, age_ms }
    }
}
