//! Digests of a table of bucket settings.
//!
//! Two nodes compare one fingerprint each second. Only if it differs do they compare the digests of
//! the groups, and they send only the entries of groups that differ.

use dynamo_types::Bucket;
use dynamo_types::group_digests::{GROUPS, GroupDigests};

use crate::bucket_row::BucketRow;

/// The number of groups into which buckets fall, by a hash of their name. In a full table, a group
/// has some 160 entries.
pub const BUCKET_GROUPS: usize = GROUPS;

pub(crate) fn fingerprint_of(GroupDigests(groups): &GroupDigests) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"dynamo buckets 1");
    for group in groups {
        hasher.update(&group.to_be_bytes());
    }
    first_128_bits(&hasher)
}

/// The number that decides a bucket's group.
pub(crate) fn number_of(bucket: &Bucket) -> usize {
    blake3::hash(bucket.as_bytes()).as_bytes()[0].into()
}

pub(crate) fn digest(bucket: &Bucket, row: &BucketRow) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"dynamo bucket 1");
    // A row's first byte fixes its length, so the name's start is unambiguous.
    hasher.update(&row.encode());
    hasher.update(bucket.as_bytes());
    first_128_bits(&hasher)
}

pub(crate) fn index_digest(bucket: &Bucket, indexes: &[u8]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    // No name contains a zero.
    hasher.update(b"dynamo indexes 1").update(bucket.as_bytes()).update(&[0]).update(indexes);
    first_128_bits(&hasher)
}

fn first_128_bits(hasher: &blake3::Hasher) -> u128 {
    let hash = hasher.finalize();
    u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
