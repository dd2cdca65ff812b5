//! What a bucket holds, and what its deletion has done.

use dynamo_messages::ClusterView;
use dynamo_types::Bucket;
use serde::Serialize;
use utoipa::ToSchema;

/// The size of a bucket.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BucketSize)]
pub struct SizeBody {
    /// Keys that have a value.
    pub keys: u64,
    /// Bytes of these keys and their values.
    pub bytes: u64,
    /// Whether all keys were counted. Otherwise the figures are estimates, or lower bounds in a grouped bucket.
    pub exact: bool,
}

impl SizeBody {
    /// The size of a bucket that has only settings.
    pub const EMPTY: Self = Self { keys: 0, bytes: 0, exact: true };
}

/// The result of deleting a bucket, or a page of it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BucketDeletion)]
pub struct DeletionBody<'a> {
    bucket: &'a str,
    deleted: u64,
    more: bool,
    /// The `after` parameter of the next call, percent-encoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The `cursor` parameter of the next call, at any node. It needs no percent-encoding.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// The members that could not be reached, if any. Keys that only they hold are not deleted, so
    /// repeat the deletion once they are back.
    #[serde(skip_serializing_if = "Option::is_none")]
    unavailable: Option<Vec<String>>,
}

impl<'a> DeletionBody<'a> {
    /// `next` is the `after` parameter of the next call, if keys may remain.
    pub fn new(bucket: &'a Bucket, deleted: u64, next: Option<String>) -> Self {
        let (bucket, more) = (bucket.as_str(), next.is_some());
        Self { bucket, deleted, more, next, cursor: None, unavailable: None }
    }

    /// Adds the `cursor` parameter of the next call.
    #[must_use]
    pub fn with_cursor(self, cursor: String) -> Self {
        Self { cursor: Some(cursor), ..self }
    }

    /// Adds the names of the members that could not be reached.
    #[must_use]
    pub fn with_unavailable(self, names: Vec<String>) -> Self {
        Self { unavailable: (!names.is_empty()).then_some(names), ..self }
    }
}

/// The sorted names of the members that the answering node cannot reach. Members without partitions
/// count too, because they may hold hints.
#[must_use]
pub fn unavailable_members(cluster: &ClusterView) -> Vec<String> {
    let unavailable = cluster.members.iter().filter(|it| !it.reachable && it.state != "removed");
    let mut names: Vec<String> = unavailable.map(|member| member.name.clone()).collect();
    names.sort();
    names
}
