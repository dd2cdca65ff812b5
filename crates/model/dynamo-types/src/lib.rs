//! Checked values that every layer shares: identities, names, positions on the ring, time, quorums
//! and bucket settings.
//!
//! **Internal.** The other crates re-export what their users need of this one.
//!
//! Constructors check their input, so no other code needs to. There is no protocol and no clock
//! here. [`cursor`], [`varint`], [`checksummed`] and [`hashing`] are the parts that the encodings of
//! other crates share. [`small_map`] and `id_map` are maps that seldom allocate.
//!
//! Reading order: [`identity`], [`checkpoint_name`], [`register_tag`], [`name`], [`position`],
//! [`time`], [`quorum`], [`settings`], [`policy`], [`sla`], [`expiry`], [`limits`],
//! [`format`](mod@format), [`group_digests`].
#![no_std]

extern crate alloc;
#[cfg(feature = "testing")]
extern crate std;

pub mod checkpoint_name;
pub mod checksummed;
mod counters;
pub mod cursor;
pub mod expiry;
pub mod format;
#[cfg(feature = "testing")]
pub mod golden;
pub mod group_digests;
pub mod hashing;
#[cfg(feature = "id-map")]
pub mod id_map;
pub mod identity;
pub mod limits;
pub mod name;
pub mod planted;
pub mod policy;
pub mod position;
pub mod quorum;
pub mod register_tag;
pub mod retention;
pub mod settings;
pub mod sla;
pub mod small_map;
pub mod time;
pub mod varint;

pub use bytes::Bytes;
pub use checkpoint_name::CheckpointName;
pub use expiry::Expiry;
pub use format::Format;
pub use identity::{ActorId, ClusterId, NodeId, ParseIdError, RequestId};
pub use limits::Limits;
pub use name::{Bucket, BucketError, BucketKind, Key, KeyError, ObjectName};
pub use policy::{BucketPolicy, Degraded, QuorumMet, QuorumScope};
pub use position::{PartitionCount, PartitionCountError, PartitionId, Position};
pub use quorum::{Quorum, QuorumError, Replication, ReplicationError};
pub use register_tag::RegisterTag;
pub use retention::{Retention, RetentionError};
pub use settings::{BucketSettings, Durability, Profile, Reconciliation};
pub use sla::{Sla, SlaError};
pub use time::{Instant, Now, WallTime};
