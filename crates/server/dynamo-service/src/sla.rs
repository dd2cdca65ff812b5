//! Counts the gets and writes of the buckets that have an SLA, at the doors of all listeners.
//!
//! A request increments one counter of its bucket's [`Meter`], on whichever thread it ends. The
//! counters only grow, and [`SlidingWindows`] turns them into those of the last minute and hour.

mod meter;
mod windows;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use dynamo_types::{Bucket, Sla};

use crate::metrics::TextFormat;
pub use meter::Meter;
pub use windows::SlidingWindows;

/// The meters of all buckets with an SLA. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Meters(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The [`bit_of`] each measured bucket. Requests of most other buckets need not take the lock.
    filter: AtomicU64,
    by_name: RwLock<BTreeMap<Box<[u8]>, Measured>>,
}

#[derive(Debug, Clone)]
struct Measured {
    bucket: Bucket,
    sla: Sla,
    meter: Arc<Meter>,
}

impl Meters {
    /// From now on, the doors count the requests of exactly these buckets.
    pub fn replace(&self, all: impl IntoIterator<Item = (Bucket, Sla, Arc<Meter>)>) {
        let by_name: BTreeMap<Box<[u8]>, _> = all
            .into_iter()
            .map(|(bucket, sla, meter)| {
                (bucket.as_bytes()[..].into(), Measured { bucket, sla, meter })
            })
            .collect();
        let filter = by_name.keys().fold(0, |filter, name| filter | bit_of(name));
        *self.0.by_name.write().unwrap_or_else(PoisonError::into_inner) = by_name;
        self.0.filter.store(filter, Ordering::Relaxed);
    }

    /// The meter of a bucket. `name` is called only if some bucket has an SLA.
    #[inline]
    pub(crate) fn find<N: AsRef<[u8]>>(&self, name: impl FnOnce() -> N) -> Option<Arc<Meter>> {
        let filter = self.0.filter.load(Ordering::Relaxed);
        let name = (filter != 0).then(name).filter(|name| filter & bit_of(name.as_ref()) != 0)?;
        let by_name = self.0.by_name.read().unwrap_or_else(PoisonError::into_inner);
        by_name.get(name.as_ref()).map(|measured| Arc::clone(&measured.meter))
    }

    /// Writes the metrics of the buckets that the reader may know.
    pub fn render(&self, page: &mut TextFormat, is_known: impl Fn(&str) -> bool) {
        let mut by_name = self.0.by_name.read().unwrap_or_else(PoisonError::into_inner).clone();
        by_name.retain(|_, measured| is_known(measured.bucket.as_str()));
        let each = |value: fn(Sla) -> u32| {
            by_name.values().map(move |m| (m.bucket.as_str(), f64::from(value(m.sla)) / 1e6))
        };
        let help = "The share of a bucket's gets and writes that must succeed in time.";
        page.family("dynamo_sla_target_ratio", "gauge", help, "bucket", each(Sla::millionths));
        let help = "The time that a bucket's SLA allows a get or a write.";
        page.family("dynamo_sla_within_seconds", "gauge", help, "bucket", each(Sla::microseconds));
        let name = "dynamo_sla_requests_total";
        page.head(name, "counter", "Gets and writes of a bucket with an SLA, by how they ended.");
        for Measured { bucket, meter, .. } in by_name.values() {
            let all = meter.since_start();
            for (operation, tally) in [("get", all.gets), ("write", all.writes)] {
                let in_time = tally.requests - tally.misses();
                for (outcome, count) in
                    [("in_time", in_time), ("slow", tally.slow), ("failed", tally.failed)]
                {
                    let labels = [
                        ("bucket", bucket.as_str()),
                        ("operation", operation),
                        ("outcome", outcome),
                    ];
                    page.sample(name, &labels, count);
                }
            }
        }
    }
}

/// One of 64 bits, by a hash of the name.
#[inline]
fn bit_of(name: &[u8]) -> u64 {
    let hash =
        name.iter().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add((*byte).into()));
    1 << (hash % 64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dynamo_types::Instant;

    use super::*;
    use crate::clock::Clock;
    use crate::input::NodeHandle;
    use crate::metrics::{Protocol, Route};
    use crate::problem::ProblemKind;
    use crate::{Door, Ticket};

    #[test]
    fn a_door_counts_failures_as_misses_and_leaves_out_mistakes_listings_and_other_buckets() {
        let door = Door::new(&NodeHandle::channel(1).0, Protocol::Http, Clock::start(), 100);
        let (meters, sla) = (door.metrics().slas(), Sla::new(99.9, 3_600_000.0).unwrap());
        assert!(meters.find(|| -> &str { panic!("no bucket has an SLA") }).is_none());
        meters.replace([(Bucket::new("b").unwrap(), sla, Arc::new(Meter::new(sla.within())))]);
        for (bucket, route, problem) in [
            ("b", Route::Get, None),
            ("b", Route::Get, Some(ProblemKind::NoSuchObject)),
            ("b", Route::Get, Some(ProblemKind::Overloaded)),
            ("b", Route::Put, Some(ProblemKind::OutcomeUnknown)),
            ("b", Route::Delete, Some(ProblemKind::NotEnoughReplicas)),
            ("b", Route::Put, Some(ProblemKind::InvalidContext)),
            ("b", Route::Get, Some(ProblemKind::Unauthorized)),
            ("b", Route::List, None),
            ("c", Route::Get, None),
        ] {
            let mut ticket = Ticket::new(route, Instant::ZERO);
            door.measure(&mut ticket, || bucket);
            door.finish(ticket, problem);
        }
        meters.find(|| "b").unwrap().count(true, Some(Duration::MAX));
        let mut page = TextFormat::default();
        meters.render(&mut page, |_| true);
        let page = page.into_text();
        let samples = page.lines().filter(|line| !line.starts_with('#') && !line.ends_with(" 0"));
        assert_eq!(
            samples.collect::<Vec<_>>(),
            [
                r#"dynamo_sla_target_ratio{bucket="b"} 0.999"#,
                r#"dynamo_sla_within_seconds{bucket="b"} 3600"#,
                r#"dynamo_sla_requests_total{bucket="b",operation="get",outcome="in_time"} 2"#,
                r#"dynamo_sla_requests_total{bucket="b",operation="get",outcome="failed"} 1"#,
                r#"dynamo_sla_requests_total{bucket="b",operation="write",outcome="slow"} 1"#,
                r#"dynamo_sla_requests_total{bucket="b",operation="write",outcome="failed"} 2"#,
            ]
        );
        meters.replace([]);
        assert!(meters.find(|| "b").is_none());
    }
}
