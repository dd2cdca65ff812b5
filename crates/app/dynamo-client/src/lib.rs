//! An asynchronous client of a Dynamo cluster.
//!
#![doc = include_str!("../README.md")]
//!
//! # Routing
//! A [`Client`] keeps one QUIC connection to each node, knows the partition table, and sends each
//! request to a replica of its key, which then coordinates it. This saves the extra hop that a
//! client without the table pays for (Paper §6.4). The client fetches the members and the table
//! when it connects, every ten seconds, and whenever a connection breaks. Any node can serve any
//! request, so a stale table costs time, but never an answer.
//!
//! # Unresponsive nodes
//! The client probes a node whose reply is overdue, and suspects it after about 200 ms of silence.
//! Pending reads then move to another node. Writes that are safe to retry follow 500 ms after they
//! were sent. Other writes are sent only to a node that has just replied, which costs one extra
//! round trip on an idle connection. A suspected node is avoided until it has answered probes in
//! time for three seconds.
//!
//! # What is retried, and what an error means
//! Within its timeout, a request is tried at several coordinators. All attempts of a put carry one
//! request id, so the cluster makes one version of them. Retries draw on a budget of a tenth of the
//! requests, so they add little load to a cluster in trouble. Requests that find no quorum have a
//! second such budget. A request whose node has died or fallen silent needs none.
//!
//! An error of a put or delete says either that it was **not applied**, which the client claims
//! only if every attempt certainly failed, or that its **outcome is unknown**
//! ([`PutError::OutcomeUnknown`]).
//!
//! A change of the members carries no request id. The client therefore never repeats it after an
//! attempt whose outcome is unknown ([`ChangeError::OutcomeUnknown`]).
//!
//! # Linearizable buckets
//! In a bucket whose name begins with `:` or `@:` ([`Bucket::parse`]), a majority of the key's
//! replicas decides on each request. A write there can carry a [`Condition`], and each
//! [`Answer`] names the value's [`Version`]. [`Client::modify`] is a compare-and-set loop.
//!
//! These requests go to the key's home, the first replica that answers. The client never repeats
//! such a write after an attempt whose outcome is unknown, because it could take effect twice.
//!
//! # Transactions
//! In a bucket whose name begins with `:+`, keys that are equal up to their first `/` form a group.
//! [`Client::snapshot`] reads several keys of a group at one instant, [`Client::commit`] writes them
//! atomically, and [`Client::transact`] combines both. Unlike a single write, a commit is resent after
//! an unknown outcome if its conditions rule out that it takes effect twice.
//!
//! # Changed keys
//! [`Client::changes`] follows the keys that change in a bucket, and can wait for the next one. A
//! wait adds to the timeouts. If its node stops or dies, another node waits for the rest of the time.
//!
//! # Map, in reading order
//! - [`client`]: connections and all operations; [`operation`]: gets, puts, deletes, listings,
//!   changed keys, and commands for typed values; `version`: versions and conditions.
//! - [`error`]: one enumeration of errors for each operation; `outcome`: what is known after
//!   several attempts.
//! - `routing`: the choice of the node to ask; `retry`: the retry budget and the pauses; `health`: the
//!   failure detector. None of them does I/O.
//! - `connections`: links to nodes and the replies on them; `upkeep`: members, partition table and
//!   reconnects.
//!
//! # What it does not do
//! The client merges siblings only with a function that you pass to [`Client::edit`]; the values of a
//! [`TypedKey`] merge in the cluster. The client caches no values,
//! leaves the reconciliation of reads to the replicas, and does not speak HTTP.

pub mod client;
#[cfg(feature = "config-file")]
mod client_file;
mod clock;
pub mod config;
mod connections;
pub mod error;
mod health;
pub mod operation;
mod outcome;
mod retry;
mod routing;
mod upkeep;
mod version;

pub use client::{Client, Revocable, Revoked};
#[cfg(feature = "config-file")]
pub use client_file::{ClientFile, ClientFileError};
pub use config::ClientConfig;
pub use error::{
    ChangeError, ChangesError, CommitError, ConnectError, DeleteBucketError, DeleteError,
    DescribeError, FindError, GetError, IndexError, ListError, ModifyError, PutError, RenewError,
    RepeatedKey, SeedError, SettingsError, TransactError, UnknownZone, UpdateError,
};
pub use operation::{
    AllBuckets, Answer, BucketDetails, BucketInfo, BucketUsage, Changes, Commit, CommitEntry,
    Committed, Context, Delete, DeleteBucket, DeleteEntry, DeleteMany, Edit, Find, Found, Get,
    GetMany, GetSnapshot, List, Modified, Modify, Object, PlannedChange, Put, PutEntry, PutMany,
    Renew, Renewed, Stored, Transact, Transacted, TypedKey, Update,
};
pub use version::{Condition, ParseVersionError, Version};

pub use dynamo_datatypes::{
    self as datatypes, Command, CommandError, Contents, Kind, Outcome, Score, Snapshot,
};
pub use dynamo_messages::feed::{FeedPage, FeedSetting};
pub use dynamo_messages::index::Index;
pub use dynamo_messages::listing::{ListedObject, ListedValue};
pub use dynamo_messages::range::Order;
pub use dynamo_messages::{
    CHANGES_MAX, ClusterChange, ClusterView, Explanation, HintView, Invalid, LeftOverView,
    LinkView, MemberView, PlanView, PlannedNodeView, Receipt, ReplicaState, ReplicaView,
    Revocation, RingView, SiblingReply, SiblingView, TransferView, TransfersView, TypedVersion,
    Updated,
};
pub use dynamo_terms::{Number, Scalar};
pub use dynamo_transport::identity::CertificateError;
pub use dynamo_transport::{
    BindError, CloseCode, DialError, DisconnectReason, Identity, PeerIdentity, PeerName,
    PeerNameError, Role, Trust, causes,
};
pub use dynamo_types::{
    ActorId, Bucket, BucketError, BucketPolicy, BucketSettings, Bytes, ClusterId, Degraded,
    Durability, Expiry, Key, KeyError, NodeId, ParseIdError, PartitionId, Profile, Quorum,
    QuorumError, QuorumMet, QuorumScope, Reconciliation, Replication, ReplicationError, RequestId,
    Retention, RetentionError, Sla, SlaError, WallTime,
};
pub use dynamo_versioning::{Dot, VersionsDigest};

#[cfg(test)]
mod tests {
    /// A doc test has no cluster, so `cargo xtask examples` runs a copy of the README's program.
    #[test]
    fn the_readme_shows_the_example_that_is_run() {
        let (_, rest) = include_str!("../README.md").split_once("no_run\n").unwrap();
        let (program, _) = rest.split_once("```").unwrap();
        assert!(include_str!("../examples/first_steps.rs").ends_with(program));
    }
}
