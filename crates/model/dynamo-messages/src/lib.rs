//! All messages between clients and nodes, and their bytes on the wire.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! [`client`] holds the requests of clients and their replies; HTTP and the native protocol carry
//! the same values. [`peer`] holds the messages between nodes, and [`repair`] those of them by
//! which replicas find and exchange the records that differ. [`needs`] names the format that
//! introduced each message, and [`samples`] has what nodes measure of requests.
//! Only [`encoding`] knows bytes on the wire: flat rkyv archives, validated
//! before use, inside the frames of `dynamo-transport`. The canonical bytes of a record belong to
//! `dynamo-versioning` and travel unchanged.
//!
//! `dynamo-protocol` decides who sends which message when, and `dynamo-transport` delivers the
//! bytes.
#![no_std]

extern crate alloc;

pub mod attempts;
pub mod batch;
pub mod client;
pub mod comparison;
pub mod encoding;
pub mod feed;
mod forwarded;
pub mod health;
pub mod index;
pub mod linearizable;
pub mod listing;
pub mod needs;
pub mod patches;
pub mod peer;
pub mod range;
pub mod repair;
pub mod revocation;
pub mod samples;
pub mod time_limit;
pub mod transaction;

pub use attempts::{
    ATTEMPTS_FROM, Attempt, Cancellation, REPLACED_REQUESTS_FROM, REPLACED_REQUESTS_MAX,
    RESENDING_FROM,
};
pub use batch::{BATCHES_FROM, Batch, CachedReply, EntryAnswer};
pub use client::{ACTIVITY_FROM, RENEWALS_FROM, RESIZING_FROM};
pub use client::{
    CHANGES_MAX, ClusterChange, ClusterView, Explanation, Failure, HintView, Invalid, LeftOverView,
    LinkView, ListPage, MemberView, Mutation, ObjectReply, Options, PlanView, PlannedNodeView,
    Receipt, ReplicaState, ReplicaView, Reply, Request, RingView, SiblingReply, SiblingView,
    TRANSFERS_MAX, TransferView, TransfersView, WAITING_PER_TRANSFER,
};
pub use client::{
    COMMANDS_MAX, ListedKey, SCRIPTS_FROM, TYPES_FROM, TypedVersion, Update, Updated,
};
pub use client::{EXTRAS_FROM, ReplyExtras, RequestExtras};
#[expect(deprecated, reason = "programs written against 0.1.0 import it from here")]
pub use encoding::PROTOCOL_VERSION;
pub use encoding::{
    BULK_ID_BIT, ClientFrame, DecodeError, FieldError, decode_client, decode_peer, encode_client,
    encode_peer,
};
pub use forwarded::Forwarded;
pub use health::{HEALTH_FROM, HealthReport};
pub use linearizable::{LIFETIMES_FROM, LINEARIZABLE_FROM, Precondition, Vote, Voted};
pub use listing::{BucketScan, BucketScanReply, BucketSize, CensusReply};
pub use needs::Needs;
pub use patches::{PATCHES_FROM, VersionName};
pub use peer::{
    AskCollected, BACKLOGS_FROM, ClockReport, Envelope, HintFor, KnownBy, KnownRequest,
    OperationId, PeerMessage, PiecePlace, REGISTERS_PER_MESSAGE, REPAIR_PAUSES_FROM, ReadOutcome,
    ReplicaRead, ReplicaReadReply, ReplicaScan, ReplicaScanReply, ReplicaWrite, ReplicaWriteReply,
    ScannedKey, WriteOutcome,
};
pub use repair::RepairMessage;
pub use revocation::{REVOCATIONS_FROM, Revocation};

pub use dynamo_datatypes as datatypes;
pub use time_limit::{ClockReading, TIME_LIMITS_FROM, TimeLimit};
pub use transaction::{Commit, CommitOperation, Committed, GROUPS_FROM, Snapshot};
