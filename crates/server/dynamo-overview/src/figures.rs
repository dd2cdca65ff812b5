//! What one member reports about itself.
//!
//! The fields travel as JSON between releases: add new ones, and never change the meaning of one.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_json::latencies::Latencies;
use dynamo_json::measurements::Windows;
use dynamo_types::PartitionId;
use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::fills::{CopySizes, Gain, Size};
use crate::index_builds::IndexBuild;
use crate::partition_sizes::LargeCopy;

/// The latency bound of requests that are slower than the histograms' last bucket.
pub const UNBOUNDED: u64 = u64::MAX;

/// The most divergent keys that a member names. Escaped, each may take 7 KiB of its figures.
pub const DIVERGENT_KEYS_MAX: usize = 10;

/// The figures of one member. Maps are keyed by the ids of other members. Times are ages in
/// seconds, so that they do not depend on the members' clocks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    pub version: String,
    /// Since the start of the process.
    pub puts_stored: u64,
    /// Requests for keys of linearizable buckets, since the start of the process.
    pub linearizable_requests: u64,
    /// The reads and writes of the last `traffic_seconds`.
    pub traffic: Traffic,
    pub traffic_seconds: f64,
    /// For how long requests have kept failing.
    pub failing_seconds: u64,
    /// The requests per second of the member's busiest clients. Empty unless requests fail there.
    pub busiest_clients: BTreeMap<String, f64>,
    /// Release 0.1.5 and earlier ones do not report this.
    pub process: Option<ProcessFigures>,
    /// Members without a link, and for how long they were unlinked without being judged down.
    pub unlinked: BTreeMap<u64, u64>,
    /// Members whose last requests from this member have all timed out. A link that carries data in only one
    /// direction can stay open for seconds.
    pub unanswering: BTreeSet<u64>,
    pub hints: BTreeMap<u64, Backlog>,
    pub hint_bytes: u64,
    pub hint_bytes_max: u64,
    pub incomplete_partitions: Backlog,
    /// Which copies are incomplete. Releases before 0.1.2 report only `incomplete_partitions`.
    pub incomplete_copies: Option<PartitionSet>,
    /// Releases before 0.1.5 do not report the sizes.
    pub sizes: Option<CopySizes>,
    /// The member's complete copies of the partitions that each other member holds too, or will hold after
    /// all transfers. Empty up to release 0.1.5, and if there are too many such members to report.
    pub shared_sizes: BTreeMap<u64, Size>,
    /// The first few copies above the supported size. Empty up to release 0.1.5.
    pub large_copies: Vec<LargeCopy>,
    /// The secondary indexes that the node is still building.
    pub index_builds: Vec<IndexBuild>,
    /// The recent progress of repairs, refills and transfers to the member. `None` if there was none.
    pub gain: Option<Gain>,
    /// The partitions for which the member has forgotten its promises.
    pub forgotten_promises: PartitionSet,
    /// Partitions that the member has not compared with another replica since their link came up.
    pub uncompared_partitions: u64,
    /// Whether cursors of change feeds may still count a lost log. Release 0.1.5 and earlier ones do not report this.
    pub has_unverified_feeds: bool,
    pub unsettled_partitions: Backlog,
    /// Partitions whose transfer the member keeps starting again.
    pub restarting_transfers: u64,
    /// By how much the member's oldest settled point is older than its settling period.
    pub settling_overdue_seconds: u64,
    /// The first keys of which another replica holds another value under the same dot, as `bucket/key`.
    pub divergent_keys: Vec<String>,
    /// What the member sees of each zone, by the zone's name.
    pub zones: BTreeMap<String, ZoneView>,
    pub free_bytes: Option<u64>,
    pub free_bytes_min: u64,
    pub storage_stopped: bool,
    pub disk_full: bool,
    /// Whether the disk is so full that deletes are refused too.
    pub refuses_deletes: bool,
    /// Whether the member has found a corrupt database file. Release 0.1.5 and earlier ones do not report this.
    pub has_damaged_files: bool,
    /// Second processes of other nodes, which this member has lately refused.
    pub copies: Vec<RefusedCopy>,
    /// Set if this process is itself a second one. No member hears from it then.
    pub copy_refusal: Option<CopyRefusal>,
    /// Whether the member's disk has lately been persistently slow, or too slow for a put with the
    /// default timeout.
    pub disk_behind: bool,
    /// Whether the member has lately refused a put because disks were too slow, its own or others.
    pub refuses_puts: bool,
    /// Whether the member has lately rejected a put because its key has too many siblings.
    pub hits_sibling_limit: bool,
    /// The seconds left to each certificate near its end: `node`, `https` or `authority`.
    pub expiring_certificates: BTreeMap<String, u64>,
    /// `None` up to release 0.1.5, and if `http.compare_access` is off.
    pub access: Option<Access>,
    /// The time since a client of release 0.1.2 got the sizes of only some buckets, as its backups do.
    pub hid_buckets_seconds: Option<u64>,
    /// The buckets with an SLA, by name.
    pub buckets: BTreeMap<String, BucketFigures>,
}

impl Figures {
    /// Turns a count of `traffic` into a rate.
    pub fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.traffic_seconds.max(1.0)
    }
}

/// The resources that a member's process uses. A figure is `None` if the system does not tell it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessFigures {
    /// The average of the last ten seconds, where 100 is one core.
    pub cpu_percent: Option<f64>,
    pub resident_bytes: Option<u64>,
    pub uptime_seconds: u64,
}

/// What one member has measured of a bucket with an SLA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketFigures {
    pub requests: Windows,
    /// The gets that the member has coordinated lately. The fields below cover the same time.
    pub gets: u64,
    pub gets_with_siblings: u64,
    pub gets_compared: u64,
    pub gets_stale: u64,
    /// How long sampled writes took to reach all replicas.
    pub spread: Latencies,
    pub writes_incomplete: u64,
}

impl BucketFigures {
    /// Makes the latencies so coarse that they have at most this many bounds together.
    pub fn coarsen(&mut self, bounds_max: usize) {
        let Windows { minute, hour, .. } = &mut self.requests;
        let all = [
            &mut minute.gets.latencies,
            &mut minute.writes.latencies,
            &mut hour.gets.latencies,
            &mut hour.writes.latencies,
            &mut self.spread,
        ];
        let share = bounds_max / all.len();
        all.into_iter().for_each(|latencies| latencies.coarsen(share));
    }
}

/// Partitions, as one bit each in words of 32: at most 22 KiB of JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSet(Vec<u32>);

impl PartitionSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    pub(crate) fn contains(&self, partition: usize) -> bool {
        self.0.get(partition / 32).is_some_and(|word| word >> (partition % 32) & 1 == 1)
    }
}

impl FromIterator<PartitionId> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = PartitionId>>(partitions: I) -> Self {
        let mut words = Vec::new();
        for partition in partitions.into_iter().map(|id| usize::from(id.0)) {
            words.resize(words.len().max(partition / 32 + 1), 0);
            words[partition / 32] |= 1 << (partition % 32);
        }
        Self(words)
    }
}

/// A second process with the identity of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RefusedCopy {
    pub node: u64,
    pub address: String,
}

/// The member that refused a copy, and the address at which it knows the original.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRefusal {
    pub by: u64,
    pub original: Option<String>,
}

/// What one member sees of the members of a zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ZoneView {
    pub members: u64,
    /// The members with a link. The reporting member counts in its own zone.
    pub reachable: u64,
    /// The shortest round trip among the links.
    pub round_trip_us: Option<u64>,
    /// The age of the oldest comparison of a partition with any of the members.
    pub lag_seconds: Option<u64>,
}

/// Work that a node has yet to do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backlog {
    pub count: u64,
    /// For how long the work has made no progress.
    pub stalled_seconds: u64,
}

/// Counts of answered requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// All reads and writes, by an upper bound of their latency in microseconds.
    pub latencies: BTreeMap<u64, u64>,
    /// The failed requests of all kinds, by problem.
    pub problems: BTreeMap<String, u64>,
    /// The requests that are neither reads nor writes, such as those for settings.
    pub others: u64,
}

impl Traffic {
    /// All reads and writes, failed or not.
    pub fn requests(&self) -> u64 {
        self.latencies.values().sum()
    }

    /// The requests that failed.
    pub fn failed(&self) -> u64 {
        self.problems.values().sum()
    }

    /// The bound within which 99 % of the requests were answered. `None` without requests, and
    /// beyond the last bound.
    pub(crate) fn p99_microseconds(&self) -> Option<u64> {
        self.bound_exceeded_by_one_in(100).filter(|bound| *bound != UNBOUNDED)
    }

    /// The lowest latency bound that at most one in so many requests exceeded. It may be [`UNBOUNDED`].
    pub fn bound_exceeded_by_one_in(&self, requests: u64) -> Option<u64> {
        let (allowed, mut slower) = (self.requests() / requests, 0);
        self.latencies.iter().rev().find_map(|(bound, count)| {
            slower += count;
            (slower > allowed).then_some(*bound)
        })
    }

    pub(crate) fn plus(self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// The requests since an earlier count.
    pub fn minus(self, other: &Self) -> Self {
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
        self.others = operation(self.others, other.others);
        self
    }
}
