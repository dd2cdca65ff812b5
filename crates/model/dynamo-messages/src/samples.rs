//! What a node samples of the requests of a bucket with an SLA.
//!
//! A sample keeps the times of all replicas of one request together, whatever r and w were. So
//! `dynamo-advice` can replay it under other settings, with its slow and far nodes in their places.

use alloc::vec::Vec;

use dynamo_types::{Durability, NodeId, WallTime};
use dynamo_versioning::Dot;

/// The most puts in one [`RecentPuts`](crate::PeerMessage::RecentPuts). Only a key with hundreds of
/// puts a second has more within one round trip.
pub const RECENT_PUTS_MAX: usize = 32;

/// A put that the sender has coordinated lately. The times are those of the sender's own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecentPut {
    /// The version that the put made.
    pub dot: Dot,
    /// When the version left for the other replicas.
    pub sent_at: WallTime,
    /// When the put had its w copies, if it has.
    pub acknowledged_at: Option<WallTime>,
}

/// A duration in microseconds.
pub type Micros = u32;

/// One node's samples of one bucket, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Samples {
    /// Gets that the node has coordinated.
    pub gets: Vec<GetSample>,
    /// Puts that the node has coordinated.
    pub puts: Vec<PutSample>,
    /// How long the node's disk took for synced writes, of any bucket.
    pub synced_stores: Vec<Micros>,
    /// The same for buffered writes. A node with few of those tells how long writes have waited for
    /// earlier ones, which is most of the time of a buffered write.
    pub buffered_stores: Vec<Micros>,
    /// Whether w counts zones instead of nodes.
    pub counts_by_zone: bool,
}

/// A get, as if it had asked all replicas at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetSample {
    /// In proportion to the requests that the sample stands for, among all samples of all nodes.
    pub weight: u32,
    /// Whether the get was the first step of a write.
    pub is_for_write: bool,
    /// Whether the node was so idle that the get asked all replicas, whatever r was.
    pub asks_all: bool,
    /// After this time, the get would have asked one more replica.
    pub hedge_delay: Micros,
    /// The reachable replicas, in the order in which the get would have asked them.
    pub reads: Vec<ReadSample>,
    /// The key's last put that was acknowledged before the get began, and how long before.
    pub acknowledged: Option<NearbyPut>,
    /// The key's first put that was not, and how long before the get it was sent.
    pub under_way: Option<NearbyPut>,
}

/// One replica's part in a get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadSample {
    /// The replica.
    pub node: NodeId,
    /// The time until its answer; `None` if it refused or stayed silent.
    pub took: Option<Micros>,
    /// Whether it lacked a write that was more than a second old.
    pub lags: bool,
}

/// A put of a get's key, at most a second away from the get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NearbyPut {
    /// The node that coordinated the put.
    pub coordinator: NodeId,
    /// Microseconds before the get began; negative if afterwards.
    pub age: i32,
}

/// A put, as if it had waited for all replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutSample {
    /// As in [`GetSample::weight`].
    pub weight: u32,
    /// The node that the client asked.
    pub entry: NodeId,
    /// The round trip between that node and the coordinator.
    pub hop: Micros,
    /// Whether the put began with a get, as updates, renewals and deletes without a context do.
    pub reads_first: bool,
    /// How long the put waited for its key's slot.
    pub queued: Micros,
    /// The bucket's setting at the time.
    pub durability: Durability,
    /// All replicas, and the fallbacks that confirmed a hint.
    pub copies: Vec<CopySample>,
}

/// One holder's part in a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopySample {
    /// The holder.
    pub node: NodeId,
    /// Whether it is a replica, and no fallback.
    pub is_replica: bool,
    /// The round trip to it at that moment, without its disk.
    pub round_trip: Micros,
    /// The time until it confirmed the copy; `None` if it refused or stayed silent.
    pub took: Option<Micros>,
}
