//! The partitioned ring: placement of replicas on weighted nodes in zones, and fallback order.
//!
#![doc = include_str!("../README.md")]
//!
//! # How it works
//! [`Ring`] works with names and keys. The modules beneath it work with ids and positions.
//!
//! The ring is cut into Q equal partitions, and each partition has an explicit set of exactly N
//! replicas (Paper §6.2, strategy 3; deviation from §4.3: no walk to the successors). So the unit
//! that moves is one copy of one partition, zones are kept apart by construction, and a partition
//! has one hash tree instead of N. A [`Layout`] is the table of those sets.
//!
//! Reading order: [`member`] (nodes that can hold replicas), [`replica_set`], [`layout`],
//! [`mod@rebalance`] (the solver that turns one layout into the next), [`preview`] (what that means
//! for an operator), [`fallback`] (the nodes that stand in for replicas).
//!
//! **Not here:** the members and their state (`dynamo-membership`), the change from one replica set
//! to the next (`dynamo-register`), and liveness. Everything here is a pure function on integers,
//! so each node computes the same bytes from the same members.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod fallback;
pub mod layout;
pub mod member;
mod mixed_layout;
pub mod preview;
pub mod rebalance;
pub mod replica_set;
mod ring;
mod scatter;

pub use fallback::{fallbacks, preference_list};
pub use layout::{Layout, LayoutError};
pub use member::{RingMember, Zone};
pub use mixed_layout::MixedLayout;
pub use preview::{NodeChange, Preview, Transfer};
pub use rebalance::{Plan, RebalanceError, first_layout, rebalance};
pub use replica_set::{ReplicaSet, ReplicaSetError};
pub use ring::{DecodeRingError, Handover, Ring, RingError, RingNode};

pub use dynamo_types::{
    Bucket, BucketError, Bytes, Key, KeyError, NodeId, ObjectName, ParseIdError, PartitionCount,
    PartitionCountError, PartitionId, Position, Replication, ReplicationError,
};
