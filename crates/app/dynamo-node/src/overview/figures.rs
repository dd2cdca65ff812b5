//! What one member reports about itself.
//!
//! The fields travel as JSON between releases: add new ones, and never change the meaning of one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::metrics::{Outcome, RequestMetrics};

/// The latency bound of requests that are slower than the histograms' last bucket.
const UNBOUNDED: u64 = u64::MAX;

/// The figures of one member. Maps are keyed by the ids of other members. Times are ages in
/// seconds, so that they do not depend on the members' clocks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    pub(crate) version: String,
    /// Since the start of the process.
    pub(crate) puts_stored: u64,
    /// The reads and writes of the last `traffic_seconds`.
    pub(crate) traffic: Traffic,
    pub(crate) traffic_seconds: f64,
    /// For how long requests have kept failing.
    pub(crate) failing_seconds: u64,
    /// Members without a link, and for how long they were unlinked without being judged down.
    pub(crate) unlinked: BTreeMap<u64, u64>,
    pub(crate) hints: BTreeMap<u64, Backlog>,
    pub(crate) hint_bytes: u64,
    pub(crate) hint_bytes_max: u64,
    pub(crate) incomplete_partitions: Backlog,
    pub(crate) unsettled_partitions: Backlog,
    pub(crate) free_bytes: Option<u64>,
    pub(crate) free_bytes_min: u64,
    pub(crate) storage_stopped: bool,
    pub(crate) disk_full: bool,
    /// Whether the member's disk has lately been too slow for a put with the default timeout.
    pub(crate) disk_behind: bool,
    /// Whether the member has lately refused a put because disks were too slow, its own or others.
    pub(crate) refuses_puts: bool,
}

impl Figures {
    /// Turns a count of `traffic` into a rate.
    pub(super) fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.traffic_seconds.max(1.0)
    }
}

/// Work that a node has yet to do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Backlog {
    pub(crate) count: u64,
    /// For how long the work has made no progress.
    pub(crate) stalled_seconds: u64,
}

/// Counts of answered requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Traffic {
    /// All requests, by an upper bound of their latency in microseconds.
    pub(crate) latencies: BTreeMap<u64, u64>,
    /// The failed requests, by problem.
    pub(crate) problems: BTreeMap<String, u64>,
}

impl Traffic {
    /// All requests since the start. A client's own mistake does not count as a failure.
    pub(super) fn of(metrics: &RequestMetrics) -> Self {
        let mut all = Self::default();
        for (series, histogram) in metrics.each() {
            let buckets = histogram.buckets().map(|(bound, n)| (bound.as_micros() as u64, n));
            let mut faster = 0;
            for (bound, within) in buckets.chain([(UNBOUNDED, histogram.count())]) {
                *all.latencies.entry(bound).or_default() += within - faster;
                faster = within;
            }
            if let Some(problem) = series.problem.filter(|_| series.outcome != Outcome::Invalid) {
                *all.problems.entry(problem.slug().to_owned()).or_default() += histogram.count();
            }
        }
        all
    }

    pub(super) fn requests(&self) -> u64 {
        self.latencies.values().sum()
    }

    pub(super) fn failed(&self) -> u64 {
        self.problems.values().sum()
    }

    /// The bound within which 99 % of the requests were answered. `None` without requests, and
    /// beyond the last bound.
    pub(super) fn p99_microseconds(&self) -> Option<u64> {
        let (allowed, mut slower) = (self.requests() / 100, 0);
        let bound = self.latencies.iter().rev().find_map(|(bound, count)| {
            slower += count;
            (slower > allowed).then_some(*bound)
        });
        bound.filter(|bound| *bound != UNBOUNDED)
    }

    pub(super) fn plus(self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    pub(super) fn minus(self, other: &Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(mut self, other: &Self, operation: fn(u64, u64) -> u64) -> Self {
        for (bound, count) in &other.latencies {
            let own = self.latencies.entry(*bound).or_default();
            *own = operation(*own, *count);
        }
        for (problem, count) in &other.problems {
            let own = self.problems.entry(problem.clone()).or_default();
            *own = operation(*own, *count);
        }
        self
    }
}
