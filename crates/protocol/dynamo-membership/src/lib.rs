//! The cluster's members, genesis, bucket settings and the health of peers.
//!
#![doc = include_str!("../README.md")]
//!
//! # A sloppy quorum with `dynamo-ring`
//! ```
#![doc = include_str!("../examples/sloppy_quorum.rs")]
//! ```
//!
//! # The rest of the crate
//! Five kinds of facts stay apart:
//!
//! - *Placement* is what operators decide about members: the [`Genesis`] that a cluster begins
//!   with, and its [`Members`] since then.
//! - *Settings* are what operators decide about buckets: the [`BucketTable`].
//! - *Liveness* is the shared opinion of the nodes about each other ([`Swim`]).
//! - *Time* is the median of the members' wall clocks, by which versions expire ([`ClusterClock`]).
//! - *Health* is what one node has lately seen of its peers ([`PeerHealth`], [`LatencyTracker`],
//!   [`Probes`]). Nodes exchange only their suspects, from which each computes the same [`Ranking`].
//!
//! Placement and settings are values that merge to the same result in any order, so any node can
//! pass them on. Liveness and health are opinions: they influence which nodes are asked and which
//! keep hints, never who owns what (Paper §4.8.1, §4.8.3).
//!
//! Members travel by [`Gossip`], settings by comparing the digests of their [`BucketTable`]s.
//!
//! Reading order: [`genesis`], [`members`], [`gossip`], [`bucket_entry`], [`bucket_row`],
//! [`bucket_table`], [`wanted_layout`], [`cluster_change`], [`peer_health`], [`latency_tracker`],
//! [`probes`], [`ranking`], [`swim`], [`cluster_clock`], [`format_upgrade`], [`revocations`].
//!
//! **Not here:** sending any of this (the protocol crate), the text of a genesis file (the node),
//! and the partition configurations by which a partition is transferred (`dynamo-register`).
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod bucket_digests;
pub mod bucket_entry;
pub mod bucket_row;
pub mod bucket_table;
pub mod cluster_change;
pub mod cluster_clock;
pub mod disk_delays;
pub mod format_upgrade;
pub mod genesis;
pub mod gossip;
pub mod latency_tracker;
pub mod members;
pub mod peer_health;
pub mod probes;
pub mod ranking;
pub mod revocations;
pub mod swim;
pub mod wanted_layout;

pub use bucket_digests::BUCKET_GROUPS;
pub use bucket_entry::{BucketEntry, DecodeBucketEntryError};
pub use bucket_row::{BucketRow, Feed};
pub use bucket_table::{BucketTable, BucketTableError, TooManyFeeds, TooManyRemovals, TooManySlas};
pub use cluster_change::{
    ChangeError, ClusterState, PlannedChange, counted_on, find_member, plan_change, plan_resize,
};
pub use cluster_clock::{ClockOffset, ClusterClock, ClusterTime};
pub use format_upgrade::{FormatUpgrade, Formats};
pub use genesis::{Genesis, GenesisError, GenesisMember};
pub use gossip::{DecodeGossipError, Gossip, GossipConfig, GossipEffect, GossipEvent};
pub use latency_tracker::LatencyTracker;
pub use members::{Member, MemberDetails, MemberStatus, Members, Stamp};
pub use peer_health::PeerHealth;
pub use probes::Probes;
pub use ranking::{Rank, Ranking};
pub use revocations::RevocationList;
pub use swim::{
    DecodeSwimError, Liveness, Swim, SwimConfig, SwimEffect, SwimEvent, SwimIdentity, SwimRefusal,
};
pub use wanted_layout::{DecodeWantedError, WantedLayout};

pub use dynamo_messages::{ClusterChange, HealthReport};
pub use dynamo_ring::{
    Layout, LayoutError, Plan, RebalanceError, ReplicaSet, ReplicaSetError, RingMember, Zone,
};
pub use dynamo_types::{
    Bucket, BucketError, BucketPolicy, BucketSettings, Bytes, ClusterId, Degraded, Durability,
    Format, Instant, Key, KeyError, NodeId, Now, ObjectName, ParseIdError, PartitionCount,
    PartitionCountError, PartitionId, Position, Profile, Quorum, QuorumError, QuorumScope,
    Reconciliation, Replication, ReplicationError, Sla, WallTime,
};
