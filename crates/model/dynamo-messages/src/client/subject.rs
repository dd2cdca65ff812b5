//! What a request is about. Checks that apply to many requests ask here, so that none of them can
//! overlook a new request.

use dynamo_types::{Bucket, ObjectName};

use super::{Mutation, Options, Request, Update};
use crate::feed::FeedRequest;
use crate::index::{Index, QueryRequest};
use crate::range::RangeRequest;
use crate::transaction::{Commit, Snapshot};

enum Subject<'a> {
    /// The request reads or writes this object.
    Object(&'a ObjectName),
    /// It looks at the stored keys in another way, in this bucket or from it on.
    Keys(Option<&'a Bucket>),
    Settings(&'a Bucket),
    Cluster,
}

impl Request {
    /// The object or typed value that the request reads or writes. For a commit or a snapshot this is the
    /// first object, which routes the request. Listings and other requests have none.
    #[must_use]
    pub fn object(&self) -> Option<&ObjectName> {
        match self.subject() {
            Subject::Object(name) => Some(name),
            Subject::Keys(_) | Subject::Settings(_) | Subject::Cluster => None,
        }
    }

    /// Whether the request reads or writes stored keys, and not only settings or the cluster's state.
    #[must_use]
    pub fn reaches_data(&self) -> bool {
        match self.subject() {
            Subject::Object(_) | Subject::Keys(_) => true,
            Subject::Settings(_) | Subject::Cluster => false,
        }
    }

    /// The typed bucket that the request names, if any. Such a request needs
    /// [`TYPES_FROM`](super::TYPES_FROM).
    #[must_use]
    pub fn typed_bucket(&self) -> Option<&Bucket> {
        self.bucket().filter(|bucket| bucket.is_typed())
    }

    /// The linearizable bucket that the request names, if any. Such a request needs
    /// [`LINEARIZABLE_FROM`](crate::LINEARIZABLE_FROM).
    #[must_use]
    pub fn linearizable_bucket(&self) -> Option<&Bucket> {
        let bucket = match self.plain() {
            Self::Measurements { bucket } => bucket,
            _ => self.bucket()?,
        };
        bucket.is_linearizable().then_some(bucket)
    }

    /// The bucket whose keys or settings the request uses. For bucket sizes, it is the start of the page.
    #[must_use]
    pub fn bucket(&self) -> Option<&Bucket> {
        match self.subject() {
            Subject::Object(name) => Some(&name.bucket),
            Subject::Keys(bucket) => bucket,
            Subject::Settings(bucket) => Some(bucket),
            Subject::Cluster => None,
        }
    }

    /// The request's quorums and timeout, if it takes them.
    pub fn options_mut(&mut self) -> Option<&mut Options> {
        match self {
            Self::Get { options, .. }
            | Self::Mutate(Mutation { options, .. })
            | Self::Renew { options, .. }
            | Self::Update(Update { options, .. })
            | Self::Commit(Commit { options, .. })
            | Self::Snapshot(Snapshot { options, .. })
            | Self::List { options, .. }
            | Self::ListFrom { options, .. }
            | Self::ListObjects { options, .. }
            | Self::ListRange(RangeRequest { options, .. })
            | Self::Query(QueryRequest { options, .. })
            | Self::BucketSizes { options, .. }
            | Self::Changes(FeedRequest { options, .. })
            | Self::DeleteKeys { options, .. } => Some(options),
            Self::Extended { request, .. } => request.options_mut(),
            Self::Explain { .. }
            | Self::GetBucket { .. }
            | Self::PutBucket { .. }
            | Self::RemoveBucket { .. }
            | Self::PutIndex(_)
            | Self::DropIndex { .. }
            | Self::ListIndexes { .. }
            | Self::ListBuckets
            | Self::Cluster
            | Self::Ring
            | Self::Overview
            | Self::Activity
            | Self::Time
            | Self::Measurements { .. }
            | Self::PlanChange { .. }
            | Self::CommitChange { .. }
            | Self::CancelMoves
            | Self::ForceMoves { .. }
            | Self::Revoke { .. }
            | Self::Revocations
            | Self::Transfers => None,
        }
    }

    fn subject(&self) -> Subject<'_> {
        match self {
            Self::Get { name, .. }
            | Self::Mutate(Mutation { name, .. })
            | Self::Renew { name, .. }
            | Self::Update(Update { name, .. }) => Subject::Object(name),
            Self::Commit(Commit { operations, .. }) => {
                operations.first().map_or(Subject::Keys(None), |it| Subject::Object(&it.name))
            }
            Self::Snapshot(Snapshot { names, .. }) => {
                names.first().map_or(Subject::Keys(None), Subject::Object)
            }
            Self::Explain { name, .. } => Subject::Keys(Some(&name.bucket)),
            Self::List { bucket, .. }
            | Self::ListFrom { bucket, .. }
            | Self::ListObjects { bucket, .. }
            | Self::ListRange(RangeRequest { bucket, .. })
            | Self::Query(QueryRequest { bucket, .. })
            | Self::Changes(FeedRequest { bucket, .. })
            | Self::DeleteKeys { bucket, .. } => Subject::Keys(Some(bucket)),
            Self::BucketSizes { after, .. } => Subject::Keys(after.as_ref()),
            Self::GetBucket { bucket }
            | Self::PutBucket { bucket, .. }
            | Self::PutIndex(Index { bucket, .. })
            | Self::DropIndex { bucket, .. }
            | Self::ListIndexes { bucket: Some(bucket) }
            | Self::RemoveBucket { bucket } => Subject::Settings(bucket),
            Self::ListIndexes { bucket: None } => Subject::Cluster,
            Self::ListBuckets
            | Self::Cluster
            | Self::Ring
            | Self::Overview
            | Self::Activity
            | Self::Time
            | Self::Measurements { .. }
            | Self::PlanChange { .. }
            | Self::CommitChange { .. }
            | Self::CancelMoves
            | Self::ForceMoves { .. }
            | Self::Revoke { .. }
            | Self::Revocations
            | Self::Transfers => Subject::Cluster,
            Self::Extended { request, .. } => request.subject(),
        }
    }
}
