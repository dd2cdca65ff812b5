//! What a change of N does to the r and w of buckets.

use std::collections::BTreeMap;

use dynamo_types::{Bucket, BucketSettings, Profile, Replication};
use serde::Serialize;
use utoipa::ToSchema;

/// A change of N.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Resize)]
pub struct ResizeBody {
    /// The copies that every key has now.
    pub from: u8,
    /// The copies that every key will have.
    pub to: u8,
    /// The defaults first, then each bucket that has settings.
    pub buckets: Vec<ResizedBucketBody>,
}

/// A bucket's r and w before and after a change of N.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ResizedBucket)]
pub struct ResizedBucketBody {
    /// Null stands for all buckets without settings.
    pub bucket: Option<String>,
    /// The numbers for `from` copies.
    pub before: QuorumBody,
    /// The numbers for `to` copies.
    pub after: QuorumBody,
}

/// How many replicas a get and a put wait for.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = QuorumSizes)]
pub struct QuorumBody {
    /// The answers of a get.
    pub r: u8,
    /// The copies of a put.
    pub w: u8,
}

/// Compares the settings of all buckets for the present N with those for the next one.
pub fn resize(
    (from, before): (Replication, &[(Bucket, BucketSettings)]),
    (to, after): (Replication, &[(Bucket, BucketSettings)]),
) -> ResizeBody {
    let quorum = |BucketSettings { r, w, .. }| QuorumBody { r, w };
    let row = |bucket: Option<&Bucket>, before, after| ResizedBucketBody {
        bucket: bucket.map(Bucket::to_string),
        before: quorum(before),
        after: quorum(after),
    };
    let [old_default, new_default] =
        [from, to].map(|n| BucketSettings::of_profile(Profile::default(), n));
    let before: BTreeMap<&Bucket, BucketSettings> =
        before.iter().map(|(name, it)| (name, *it)).collect();
    let own = after.iter().map(|(name, after)| {
        row(Some(name), before.get(name).copied().unwrap_or(old_default), *after)
    });
    let buckets = std::iter::once(row(None, old_default, new_default)).chain(own).collect();
    ResizeBody { from: from.get(), to: to.get(), buckets }
}
