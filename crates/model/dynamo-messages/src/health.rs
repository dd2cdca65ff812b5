//! What a node reports about its own health and its links (protocol rule 19).

use alloc::vec::Vec;

use dynamo_types::{Format, NodeId};

/// The format that introduced [`HealthReport`]. Only the two ends of a link must know it.
pub const HEALTH_FROM: Format = Format(6);

/// The most suspects in one report. More indicate an outage that no choice of primary can hide.
pub const SUSPECTS_MAX: usize = 64;

/// A report replaces the sender's previous report, and is valid until the link breaks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct HealthReport {
    /// Whether the sender is shutting down, or its disk is much slower than the other disks.
    pub is_impaired: bool,
    /// The members that have no link to the sender, or do not answer its probes in time.
    pub suspects: Vec<NodeId>,
}

impl HealthReport {
    /// Keeps the first [`SUSPECTS_MAX`] suspects.
    #[must_use]
    pub fn new(is_impaired: bool, suspects: impl IntoIterator<Item = NodeId>) -> Self {
        Self { is_impaired, suspects: suspects.into_iter().take(SUSPECTS_MAX).collect() }
    }
}
