//! What the nodes measure of a bucket with an SLA.
//!
//! These types also travel between releases: add fields, and never change the meaning of one.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::SlaBody;
use crate::latencies::Latencies;
use crate::samples::Samples;

/// The reports of all members about one bucket.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Measurements {
    /// The bucket's name.
    pub bucket: String,
    /// Without an SLA, nothing is measured and `nodes` is empty.
    pub sla: Option<SlaBody>,
    /// All members that are not removed, sorted by name.
    pub nodes: Vec<MeasuringNode>,
}

/// A member, with its report.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MeasuringNode {
    /// The member's id.
    pub node: String,
    /// The member's name.
    pub name: String,
    /// The member's zone.
    pub zone: String,
    /// Null if the member did not answer in time, or the document has no room for its report.
    pub report: Option<NodeReport>,
}

/// What one node has measured.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NodeReport {
    /// The requests of the node's own clients, from their arrival to their answer.
    pub requests: Windows,
    /// The steps inside the protocol.
    pub samples: Samples,
}

/// The recent requests of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Windows {
    /// The time in microseconds beyond which requests count as slow.
    pub within_us: u32,
    /// The last 60 to 65 seconds.
    pub minute: Window,
    /// The last 60 to 64 minutes.
    pub hour: Window,
}

/// The requests of a span of time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Window {
    /// Gets, and commands that only read.
    pub gets: Tally,
    /// Puts, deletes, renewals, and commands that write.
    pub writes: Tally,
}

/// Requests by how they ended. Those with a client's mistake are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Tally {
    /// All requests, the slow and the failed ones included.
    pub requests: u64,
    /// The requests that succeeded too late.
    pub slow: u64,
    /// The requests that were refused, failed, or have an unknown outcome.
    pub failed: u64,
    /// The requests that succeeded.
    pub latencies: Latencies,
}

impl Window {
    /// Gets and writes together.
    pub fn total(&self) -> Tally {
        let mut total = self.gets.clone();
        total.add(&self.writes);
        total
    }
}

impl Tally {
    /// The requests that count against the SLA.
    pub fn misses(&self) -> u64 {
        self.slow.saturating_add(self.failed)
    }

    /// Adds the requests of another node or operation.
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.slow = self.slow.saturating_add(other.slow);
        self.failed = self.failed.saturating_add(other.failed);
        self.latencies.add(&other.latencies);
    }
}
