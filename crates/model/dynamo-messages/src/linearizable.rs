//! What linearizable buckets add to the messages: the conditions of clients, and the votes of replicas.

use bytes::Bytes;
use dynamo_types::{Format, ObjectName, RegisterTag};
use dynamo_versioning::{Dot, Record};

use crate::peer::{OperationId, WriteOutcome};

/// The format that introduced linearizable buckets.
pub const LINEARIZABLE_FROM: Format = Format(4);

/// The format that introduced the [lifetimes](Record::lifetime_of) of linearizable values.
pub const LIFETIMES_FROM: Format = Format(5);

/// What a key of a linearizable bucket must hold for a write to take effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Precondition {
    /// No value: the key was never written, is deleted, or has expired.
    Absent,
    /// Any value.
    Present,
    /// Exactly this version.
    Version(Dot),
}

impl Precondition {
    /// Whether the condition holds for a key whose value has the version `current`.
    #[must_use]
    pub fn holds(self, current: Option<Dot>) -> bool {
        match self {
            Self::Absent => current.is_none(),
            Self::Present => current.is_some(),
            Self::Version(version) => current == Some(version),
        }
    }
}

/// Asks a replica to merge a version into a partition's ledger, and to answer with the result.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Vote {
    /// The home's name for the round.
    pub operation: OperationId,
    /// The ledger's name, which determines the partition.
    pub name: ObjectName,
    /// The home's partition configuration. A replica with another one does not vote.
    pub register: RegisterTag,
    /// The version to merge and sync. An empty record only asks what the ledger holds.
    pub ledger: Record,
}

impl Vote {
    /// The same question goes to every replica of a round.
    #[must_use]
    pub fn new(
        operation: OperationId,
        name: ObjectName,
        register: RegisterTag,
        ledger: Record,
    ) -> Self {
        Self { operation, name, register, ledger }
    }
}

/// A replica's answer to a [`Vote`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Voted {
    /// The home's name for the round.
    pub operation: OperationId,
    /// Whether the replica has stored the version. If not, the other fields say nothing.
    pub outcome: WriteOutcome,
    /// Whether the replica's copy is complete, so that its ledger shows all its earlier votes.
    pub is_complete: bool,
    /// What the ledger holds after the merge. `dynamo-ledger` defines the bytes.
    pub report: Bytes,
}

impl Voted {
    /// An answer without a report, as a refusal is.
    #[must_use]
    pub fn new(operation: OperationId, outcome: WriteOutcome) -> Self {
        Self { operation, outcome, is_complete: false, report: Bytes::new() }
    }
}
