//! Requests under construction: [`Get`], [`Put`], [`Renew`], [`Delete`], [`Modify`], [`List`],
//! [`Changes`], [`GetSnapshot`], [`Commit`], [`Transact`], and the [`Update`] of a [`TypedKey`]. Awaiting
//! a request sends it, but listings and changes are read page by page.

mod batch;
mod changes;
mod commit;
mod contents;
mod edit;
mod find;
mod get;
mod get_many;
mod list;
mod modify;
mod options;
mod put;
mod renew;
mod snapshot;
mod transact;
mod typed;
mod update;
mod write_many;

use dynamo_messages::{ClusterChange, PlanView, Receipt, ReplyExtras, SiblingReply};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, NodeId, QuorumMet, Retention};
use std::fmt;

use crate::version::Version;

pub use changes::Changes;
pub use commit::{Commit, CommitEntry, Committed};
pub use contents::{AllBuckets, BucketUsage, DeleteBucket};
pub(crate) use edit::Codec;
pub use edit::Edit;
pub use find::{Find, Found};
pub use get::Get;
pub use get_many::GetMany;
pub use list::List;
pub use modify::{Modified, Modify};
pub use put::{Delete, Put};
pub use renew::{Renew, Renewed};
pub use snapshot::GetSnapshot;
pub use transact::{Transact, Transacted};
pub use typed::TypedKey;
pub use update::Update;
pub use write_many::{DeleteEntry, DeleteMany, PutEntry, PutMany};

/// What a client has seen of an object. Pass it to the next put. It is opaque, and valid for one
/// key of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Context {
    text: String,
    /// The node that answered the read. The put goes there first if it is still a replica
    /// (Paper §5).
    pub(crate) answered_by: Option<NodeId>,
}

impl Context {
    /// The context as text, to store or to show. [`Context::from`] reads it back.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl From<String> for Context {
    fn from(text: String) -> Self {
        Self { text, answered_by: None }
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// An object as a read found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The object's versions: none if it is absent or deleted, several if there are concurrent
    /// ones. The application should reconcile these with its next put.
    pub siblings: Vec<SiblingReply>,
    /// Covers everything that was read. Pass it to the next put.
    pub context: Context,
}

/// The result of a put or delete that reached its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Covers the new version and what the contexts of the put covered, nothing else. This is
    /// enough to replace the new version with another put.
    pub context: Context,
    /// What the put had reached when the node answered.
    pub receipt: Receipt,
}

/// The result of a get, put or delete, with what else the node has said about it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer<T> {
    /// What awaiting the request returns.
    pub result: T,
    /// The quorum with which the request has completed.
    pub quorum: QuorumMet,
    /// In a linearizable bucket: the version of the key's value after the request. `None` if the key
    /// has no value, and in all other buckets.
    pub version: Option<Version>,
}

impl<T> Answer<T> {
    fn new(result: T, extras: &ReplyExtras) -> Self {
        Self { result, quorum: extras.quorum, version: extras.version.map(Version::from) }
    }
}

/// A bucket and its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketInfo {
    /// The bucket's name.
    pub bucket: Bucket,
    /// The settings in force.
    pub settings: BucketSettings,
    /// Counts the changes of the settings; 0 if there was none.
    pub version: u64,
}

/// A bucket with its settings and its policy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketDetails {
    /// The bucket's name.
    pub bucket: Bucket,
    /// The settings in force.
    pub settings: BucketSettings,
    /// The policy in force.
    pub policy: BucketPolicy,
    /// How long the feed of changed keys keeps its entries; `None` if the bucket has no feed.
    pub retention: Option<Retention>,
    /// Rises with each change of the settings or the policy; 0 if the bucket has the defaults.
    pub version: u64,
}

impl From<BucketDetails> for BucketInfo {
    fn from(BucketDetails { bucket, settings, version, .. }: BucketDetails) -> Self {
        Self { bucket, settings, version }
    }
}

/// A plan for a change of the members, to pass to
/// [`Client::commit_change`](crate::Client::commit_change).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedChange {
    /// The changes that were planned.
    pub changes: Vec<ClusterChange>,
    /// What the changes would do.
    pub view: PlanView,
    /// The node that made the plan.
    pub planned_by: NodeId,
}
