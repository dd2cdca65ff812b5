//! What replicas exchange to find different values under one dot.

use dynamo_types::Format;

/// The format that introduced the comparison of values.
pub const COMPARISONS_FROM: Format = Format(5);

/// The most fingerprints in one message: 16 versions for each row of a page, and 256 KiB.
pub const FINGERPRINTS_MAX: usize = 1 << 14;

/// Stands for one stored version. Both hashes are keyed by the cluster's secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fingerprint {
    /// A hash of the object's name and the version's dot.
    pub name: u64,
    /// A hash of the same, and of what the version holds.
    pub content: u64,
}

impl Fingerprint {
    /// The fingerprint with these two hashes.
    #[must_use]
    pub fn new(name: u64, content: u64) -> Self {
        Self { name, content }
    }
}
