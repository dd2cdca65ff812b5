//! Predicts what each choice of r, w, quorum and durability would do to a bucket, and which is the
//! safest that meets its SLA.
//!
//! **Internal.** `dynamo bucket advise` prints the results.
//!
//! The model is that of Bailis et al., "Probabilistically Bounded Staleness for Practical Partial
//! Quorums" (2012). A put is acknowledged with its w-th copy, and a get with its r-th answer. The get
//! is stale if it reaches each of those r replicas before the put does. The paper draws every delay
//! independently. This model replays whole [sampled](dynamo_messages::samples) requests instead, so a
//! stall that delayed several replicas still does. The time from a put to a get of its key comes from
//! the samples too.
//!
//! `choices` says what a choice promises, and `guarantees` what a bucket would lose by it. `puts` and
//! `gets` replay requests, and [`advise`] sums up.
#![no_std]

extern crate alloc;

mod choices;
mod cluster;
mod gets;
mod guarantees;
mod puts;

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use dynamo_messages::samples::Micros;
use dynamo_types::Sla;
use thiserror::Error;

pub use choices::{Choice, Promises};
pub use cluster::{Bucket, Member};
pub use guarantees::Guarantee;

use cluster::Cluster;
use gets::Gets;
use puts::Puts;

const MILLION: u32 = 1_000_000;
/// The samples that advice needs: so many that one lies beyond the percentile, within these bounds.
/// A single node can report the greater one of gets alone, even with seven replicas.
const SAMPLES_MIN: usize = 200;
const SAMPLES_NEEDED_MAX: usize = 400;

/// The predictions for a bucket.
#[derive(Debug, Clone, PartialEq)]
pub struct Advice {
    /// One for each sensible choice and for the current one, the safest first.
    pub predictions: Vec<Prediction>,
    /// What the bucket's current settings guarantee.
    pub current: Promises,
    /// The sampled requests of clients.
    pub samples: usize,
    /// Whether some of them lie beyond the SLA's percentile. If not, a latency is that of the
    /// slowest sample, and may be too low.
    pub resolves_percentile: bool,
}

impl Advice {
    /// The safest choice that meets the SLA and keeps the bucket's guarantees. If the SLA rules that
    /// out, the choice gives up the least important guarantees.
    #[must_use]
    pub fn recommended(&self) -> Option<&Prediction> {
        let losses = |prediction: &&Prediction| {
            Guarantee::ALL.map(|guarantee| guarantee.is_lost(self.current, prediction.promises))
        };
        // Of equal choices this takes the first, which is the safest.
        self.predictions.iter().filter(|prediction| prediction.meets_sla).min_by_key(losses)
    }

    /// The guarantees that the bucket has and would lose by a choice, the most important first.
    #[must_use]
    pub fn given_up(&self, prediction: &Prediction) -> Vec<Guarantee> {
        let is_lost = |guarantee: &Guarantee| guarantee.is_lost(self.current, prediction.promises);
        Guarantee::ALL.into_iter().filter(is_lost).collect()
    }
}

/// What the sampled requests would have met with under one choice.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Prediction {
    /// The settings.
    pub choice: Choice,
    /// What they guarantee.
    pub promises: Promises,
    /// The latency of gets and writes together, at the SLA's percentile. `None` if more of them fail
    /// than the SLA allows.
    pub latency: Option<Duration>,
    /// Whether that is within the SLA.
    pub meets_sla: bool,
    /// The share of gets that lack a write acknowledged before they began; `None` without gets.
    pub stale: Option<f64>,
    /// The same for a get that begins the moment that a put of its key is acknowledged; `None`
    /// without gets or without puts.
    pub stale_after_put: Option<f64>,
}

/// Why there is no advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the nodes have sampled {samples} requests, and the SLA's percentile needs {needed}")]
pub struct TooFewSamples {
    /// The sampled requests of clients.
    pub samples: usize,
    /// How many are enough.
    pub needed: usize,
}

/// Predicts every sensible choice for a bucket.
///
/// # Errors
/// If the samples are too few for the SLA's percentile.
pub fn advise(bucket: &Bucket, sla: Sla) -> Result<Advice, TooFewSamples> {
    let of_member = |Member { samples, .. }: &Member| {
        samples.puts.len() + samples.gets.iter().filter(|get| !get.is_for_write).count()
    };
    let samples = bucket.members.iter().map(of_member).sum();
    let resolving = MILLION.div_ceil(MILLION - sla.millionths()) as usize;
    let needed = resolving.clamp(SAMPLES_MIN, SAMPLES_NEEDED_MAX);
    if samples < needed {
        return Err(TooFewSamples { samples, needed });
    }
    let cluster = Cluster::new(bucket);
    let predict = |choice| {
        let (latencies, gets) = replay(&cluster, choice);
        let latency = latencies.at(sla.millionths());
        Prediction {
            choice,
            promises: Promises::of(choice, &cluster),
            latency,
            meets_sla: latency.is_some_and(|latency| latency <= sla.within()),
            stale: gets.stale.value(),
            stale_after_put: gets.stale_after_put.value(),
        }
    };
    let mut predictions: Vec<Prediction> = Choice::sensible(&cluster).map(predict).collect();
    predictions.sort_by_key(|prediction| Reverse(safety(prediction)));
    let current = Promises::of(bucket.current, &cluster);
    Ok(Advice { predictions, current, samples, resolves_percentile: samples >= resolving })
}

fn replay(cluster: &Cluster<'_>, choice: Choice) -> (Latencies, Gets) {
    let mut latencies = Latencies::default();
    let puts = Puts::replay(cluster, choice);
    let gets = Gets::replay(cluster, choice, &puts, &mut latencies);
    puts.add_latencies(cluster, &gets, &mut latencies);
    latencies.0.sort_unstable_by_key(|(took, _)| (took.is_none(), *took));
    (latencies, gets)
}

/// Orders choices by their safety. A lost write is worse than a stale read, which is worse than a
/// refusal while a node is down. Only then do further copies count.
fn safety(
    Prediction { choice, promises, stale, stale_after_put, .. }: &Prediction,
) -> impl Ord + use<> {
    let freshness = |stale: Option<f64>| Reverse((stale.unwrap_or(0.0) * 1000.0) as u32);
    (
        (promises.nodes_lost > 0, promises.survives_power_failure),
        (promises.reads_own_writes, promises.quorums_overlap, promises.site_reads_own_writes),
        (promises.serves_without_a_node, promises.has_spare_node),
        (promises.survives_zone_loss, promises.nodes_lost),
        promises.syncs_all_copies,
        (freshness(*stale), freshness(*stale_after_put)),
        choice.r,
    )
}

/// The times of replayed requests with their weights. A request without a time has failed.
#[derive(Debug, Default)]
struct Latencies(Vec<(Option<Micros>, f64)>);

impl Latencies {
    /// The time within which this many millionths of the requests end. The list must be sorted.
    fn at(&self, millionths: u32) -> Option<Duration> {
        let all: f64 = self.0.iter().map(|(_, weight)| weight).sum();
        let mut left = all * f64::from(millionths) / f64::from(MILLION);
        let reached = self.0.iter().find(|(_, weight)| {
            left -= weight;
            left <= 0.0
        });
        let (took, _) = reached.or(self.0.last())?;
        took.map(|took| Duration::from_micros(took.into()))
    }
}
