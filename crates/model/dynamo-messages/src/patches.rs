//! Versions of large collections, which travel as the bytes that they add to an earlier version.

use bytes::Bytes;
use dynamo_datatypes::State;
use dynamo_types::{Bucket, BucketKind, Format};
use dynamo_versioning::{Content, Dot, Hlc, Record, Sibling};

/// The format that introduced [patchable](State::is_patchable) values, and their messages.
pub const PATCHES_FROM: Format = Format(4);

/// Names the bytes of one version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionName {
    /// The version's dot.
    pub dot: Dot,
    /// Its timestamp. A machine that was reverted to a snapshot may mint a dot twice.
    pub hlc: Hlc,
}

impl VersionName {
    /// The name of this version.
    #[must_use]
    pub fn of(sibling: &Sibling) -> Self {
        Self { dot: sibling.dot, hlc: sibling.hlc }
    }
}

/// Whether a bucket's values may be patchable. The first byte of any other value means nothing.
#[must_use]
pub fn takes_patches(bucket: &Bucket) -> bool {
    match bucket.kind() {
        BucketKind::Typed => true,
        BucketKind::Plain
        | BucketKind::Linearizable
        | BucketKind::LinearizableTyped
        | BucketKind::Ledgers => false,
    }
}

/// Whether any version of a record is patchable.
#[must_use]
pub fn has_patchable(bucket: &Bucket, record: &Record) -> bool {
    let is_patchable = |sibling: &Sibling| match &sibling.content {
        Content::Value { bytes, .. } => State::is_patchable(bytes),
        Content::Tombstone => false,
    };
    takes_patches(bucket) && record.siblings().iter().any(is_patchable)
}

/// A record's only version, if that is patchable.
#[must_use]
pub fn lone_patchable<'a>(bucket: &Bucket, record: &'a Record) -> Option<(VersionName, &'a Bytes)> {
    lone_value(record).filter(|(_, bytes)| State::is_patchable(bytes) && takes_patches(bucket))
}

/// A record's only version, if that is a value.
#[must_use]
pub fn lone_value(record: &Record) -> Option<(VersionName, &Bytes)> {
    match record.siblings() {
        [sibling @ Sibling { content: Content::Value { bytes, .. }, .. }] => {
            Some((VersionName::of(sibling), bytes))
        }
        _ => None,
    }
}
