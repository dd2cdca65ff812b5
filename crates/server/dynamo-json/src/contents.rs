//! What a bucket holds, and what its deletion has done.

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
    /// Whether the keys were counted, and not estimated.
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
}

impl<'a> DeletionBody<'a> {
    /// `next` is the `after` parameter of the next call, if keys may remain.
    pub fn new(bucket: &'a Bucket, deleted: u64, next: Option<String>) -> Self {
        Self { bucket: bucket.as_str(), deleted, more: next.is_some(), next, cursor: None }
    }

    /// Adds the `cursor` parameter of the next call.
    #[must_use]
    pub fn with_cursor(self, cursor: String) -> Self {
        Self { cursor: Some(cursor), ..self }
    }
}
