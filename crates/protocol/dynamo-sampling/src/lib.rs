//! Samples the requests of buckets with an SLA: what they trade for speed, and the times from which
//! `dynamo-advice` predicts other settings.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead. It re-exports
//! [`TradeOffs`], which is therefore released API.
//!
//! | module | samples |
//! |---|---|
//! | `gets` | how long each replica takes to answer, and whether the get's answer was stale |
//! | `puts` | how long each replica takes to confirm a copy, with and without its disk |
//! | `stores` | how long this node's disk takes |
//!
//! `series` chooses the events to sample. The owner of a [`Sampler`] reports the steps of its requests,
//! and sends the messages that a sample needs.
#![no_std]

extern crate alloc;

mod gets;
mod puts;
mod series;
mod stores;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::OperationId;
use dynamo_messages::samples::{GetSample, Micros, PutSample, RecentPut, Samples};
use dynamo_types::{Bucket, Instant, NodeId, WallTime};

use gets::WatchedGet;
use puts::{CoordinatedPut, WatchedPut};
use series::Series;
use stores::Stores;

pub use gets::{GetStart, Questions};
pub use puts::PutStart;

/// Counts and samples are kept for the current period and the one before it.
const PERIOD: Duration = Duration::from_secs(300);
/// How long a coordinator remembers a put. An older version counts as acknowledged.
const RECENT: Duration = Duration::from_secs(1);
/// The gets, and the puts, that are watched at once. Every answer of a replica is compared with
/// each, and more pile up only while a replica is silent.
const WATCHED_MAX: usize = 256;
/// The span of the listeners' figures that samples are compared with.
const MINUTE: Duration = Duration::from_secs(60);
/// Fewer samples have no quartiles to speak of.
const ANSWERED_MIN: usize = 20;

/// What a bucket with an SLA has traded for speed, in the requests that one node has coordinated in
/// the last five to ten minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TradeOffs {
    /// The gets of clients.
    pub gets: u64,
    /// Those that returned several values.
    pub gets_with_siblings: u64,
    /// The gets for which the samples stand that were compared with all replicas.
    pub gets_compared: u64,
    /// Those whose answer lacked a write that had been acknowledged before the get began.
    pub gets_stale: u64,
    /// For each of the latest sampled puts, the time until all replicas had confirmed it.
    pub spread: Vec<Duration>,
    /// The latest sampled puts that some replica has not confirmed.
    pub puts_incomplete: u64,
}

/// The counts and samples of one node, and the requests that it is still watching.
#[derive(Debug, Default)]
pub struct Sampler {
    /// At most the buckets with an SLA, which the table of buckets bounds.
    buckets: BTreeMap<Bucket, Measured>,
    /// When the current period began; `None` while no bucket is measured.
    period: Option<Instant>,
    gets: Vec<WatchedGet>,
    puts: Vec<WatchedPut>,
    /// The puts of the last second, oldest first.
    coordinated: VecDeque<CoordinatedPut>,
    stores: Stores,
}

#[derive(Debug, Default)]
struct Measured {
    gets: Series<GetSample>,
    puts: Series<PutSample>,
    /// The time and the weight of each sampled get of a client, as it really went.
    answered: Series<(Micros, u32)>,
    current: Counts,
    previous: Counts,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    gets: u64,
    gets_for_writes: u64,
    gets_with_siblings: u64,
    gets_compared: u64,
    gets_stale: u64,
    puts: u64,
}

impl Measured {
    fn total(&self, count: impl Fn(&Counts) -> u64) -> u64 {
        count(&self.current) + count(&self.previous)
    }
}

impl Sampler {
    /// All figures are zero unless the bucket is measured.
    pub fn trade_offs(&self, bucket: &Bucket) -> TradeOffs {
        let Some(measured) = self.buckets.get(bucket) else { return TradeOffs::default() };
        let spread_of = |put: &PutSample| {
            let mut replicas = put.copies.iter().filter(|copy| copy.is_replica);
            let slowest = replicas.try_fold(0, |slowest, copy| Some(copy.took?.max(slowest)))?;
            Some(Duration::from_micros(slowest.into()))
        };
        let spread: Vec<Duration> = measured.puts.iter().filter_map(spread_of).collect();
        TradeOffs {
            gets: measured.total(|counts| counts.gets),
            gets_with_siblings: measured.total(|counts| counts.gets_with_siblings),
            gets_compared: measured.total(|counts| counts.gets_compared),
            gets_stale: measured.total(|counts| counts.gets_stale),
            puts_incomplete: (measured.puts.len() - spread.len()) as u64,
            spread,
        }
    }

    /// How much longer a get takes at the listeners than in the samples of the last minute. See
    /// `Node::time_at_listeners`.
    pub fn time_at_listeners(
        &self,
        now: Instant,
        bucket: &Bucket,
        quartiles: [Duration; 3],
    ) -> Duration {
        let recent = self.buckets.get(bucket).map(|measured| measured.answered.within(now, MINUTE));
        let mut gets: Vec<(Micros, u32)> = recent.into_iter().flatten().copied().collect();
        if gets.len() < ANSWERED_MIN {
            return Duration::ZERO;
        }
        gets.sort_unstable();
        let all: u64 = gets.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let added = |(quarters, at_listeners): (u64, Duration)| {
            let mut passed = 0;
            let (took, _) = gets.iter().find(|(_, weight)| {
                passed += u64::from(*weight);
                4 * passed >= quarters * all
            })?;
            Some(at_listeners.saturating_sub(Duration::from_micros((*took).into())))
        };
        // Where gets are either local or far, one quartile may fall on either side of the gap.
        (1..).zip(quartiles).filter_map(added).min().unwrap_or_default()
    }

    /// A bucket's samples, at most `most` of each kind.
    pub fn samples(&self, bucket: &Bucket, most: usize) -> Samples {
        let (synced_stores, buffered_stores) = self.stores.samples(most);
        let mut samples = Samples { synced_stores, buffered_stores, ..Samples::default() };
        if let Some(measured) = self.buckets.get(bucket) {
            let gets = measured.total(|counts| counts.gets + counts.gets_for_writes);
            let puts = measured.total(|counts| counts.puts);
            samples.gets = measured.gets.standing_for(gets, most, |get| &mut get.weight);
            samples.puts = measured.puts.standing_for(puts, most, |put| &mut put.weight);
        }
        samples
    }

    /// Ends the samples whose answers are overdue, and forgets what is old or has lost its SLA.
    pub fn tick(&mut self, now: Instant, patience: Duration, has_sla: impl Fn(&Bucket) -> bool) {
        let Some(began) = self.period else { return };
        self.end_gets(now, |get| now.saturating_since(get.began()) >= patience);
        self.end_puts(now, |put| now.saturating_since(put.began()) >= patience);
        self.buckets.retain(|bucket, _| has_sla(bucket));
        if self.buckets.is_empty() {
            *self = Self::default();
        } else if now.saturating_since(began) >= PERIOD {
            self.period = Some(now);
            self.stores.forget_before(began);
            for measured in self.buckets.values_mut() {
                measured.previous = core::mem::take(&mut measured.current);
                measured.gets.forget_before(began);
                measured.puts.forget_before(began);
                measured.answered.forget_before(began);
            }
        }
    }

    /// A node has answered `AskRecentPuts`.
    pub fn recent_puts_received(
        &mut self,
        now: Instant,
        from: NodeId,
        operation: OperationId,
        wall: WallTime,
        puts: Vec<RecentPut>,
    ) {
        self.round_trip_ended(now, operation, from);
        self.puts_of_key_received(now, operation, from, wall, puts);
    }

    /// Whether requests of this bucket have been counted since it got its SLA.
    #[inline]
    pub fn is_measured(&self, bucket: &Bucket) -> bool {
        self.buckets.contains_key(bucket)
    }

    /// What was measured of a bucket, which must have an SLA.
    fn measured(&mut self, now: Instant, bucket: &Bucket) -> Option<&mut Measured> {
        if !self.buckets.contains_key(bucket) {
            self.buckets.insert(bucket.clone(), Measured::default());
            self.period.get_or_insert(now);
        }
        self.buckets.get_mut(bucket)
    }
}

fn micros(duration: Duration) -> Micros {
    Micros::try_from(duration.as_micros()).unwrap_or(Micros::MAX)
}
