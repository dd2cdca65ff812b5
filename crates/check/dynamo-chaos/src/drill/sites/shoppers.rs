//! The load of the drill `sites`: shoppers in every site add items to the same carts.
//!
//! A shopper reads a cart, merges its siblings, adds an item and puts it back. It then reads the cart
//! at the other node of its site. No request is retried, so every failure shows.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use dynamo_simulator::random::Stream;
use dynamo_types::ObjectName;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};

use crate::clock;
use crate::drill::{Drill, object, percentile};
use crate::http::{Change, HttpClient, Query};

const REQUESTS_PER_VISIT: f64 = 3.0;

/// The carts, and the items whose puts were acknowledged. A cart's value is its items' numbers.
pub(super) struct Carts {
    per_bucket: usize,
    acknowledged: RefCell<BTreeMap<ObjectName, BTreeSet<u64>>>,
    last_item: Cell<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Get,
    Put,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Get => "get",
            Self::Put => "put",
        })
    }
}

/// What the shoppers of one trial have seen.
pub(super) struct Tally {
    began: Instant,
    samples: RefCell<Vec<Sample>>,
    /// The bucket of each get that missed the shopper's own put.
    missed: RefCell<Vec<&'static str>>,
}

struct Sample {
    bucket: &'static str,
    request: Request,
    /// Since the beginning of the trial.
    sent: Duration,
    took: Duration,
    has_failed: bool,
}

/// One shopper's change of one cart.
struct Visit {
    bucket: &'static str,
    cart: ObjectName,
    /// The node of the change, and the node of the check.
    nodes: [SocketAddr; 2],
}

impl Carts {
    /// Half of the keys are in each of the two buckets of a cut.
    pub(super) fn new(keys: usize) -> Self {
        Self {
            per_bucket: keys.div_ceil(2),
            acknowledged: RefCell::default(),
            last_item: Cell::new(0),
        }
    }

    pub(super) fn names(&self, buckets: &[&'static str]) -> Vec<ObjectName> {
        let carts = |bucket: &&'static str| {
            let bucket = *bucket;
            (0..self.per_bucket).map(move |cart| object(bucket, cart))
        };
        buckets.iter().flat_map(carts).collect()
    }

    /// How many items were acknowledged in these carts.
    pub(super) fn items(&self, carts: &[ObjectName]) -> usize {
        carts.iter().map(|cart| self.lost(cart, &[])).sum()
    }

    /// How many acknowledged items of a cart these values lack.
    pub(super) fn lost(&self, cart: &ObjectName, values: &[Bytes]) -> usize {
        let acknowledged = self.acknowledged.borrow();
        acknowledged.get(cart).map_or(0, |items| items.difference(&items_of(values)).count())
    }

    /// Sends shoppers to each site at a fixed rate, however slow the answers are.
    pub(super) async fn shop(
        &self,
        drill: &Drill<'_>,
        sites: &[[SocketAddr; 2]],
        buckets: &[&'static str],
        time: Duration,
    ) -> Tally {
        let tally =
            Tally { began: clock::now(), samples: RefCell::default(), missed: RefCell::default() };
        let per_second = drill.options.rate_in_site() * sites.len() as f64 / REQUESTS_PER_VISIT;
        let mut random = Stream::new(drill.options.seed, &buckets.concat());
        let visits = (0..(time.as_secs_f64() * per_second) as usize).map(|number| {
            let mut nodes = sites[number % sites.len()];
            if random.chance(500) {
                nodes.reverse();
            }
            let bucket = buckets[number / sites.len() % buckets.len()];
            let cart = object(bucket, random.below(self.per_bucket as u64));
            let (tally, due) = (&tally, Duration::from_secs_f64(number as f64 / per_second));
            async move {
                sleep_until(tally.began + due).await;
                Box::pin(self.visit(&drill.http, tally, Visit { bucket, cart, nodes })).await
            }
        });
        join_all(visits).await;
        tally
    }

    /// `None` if a request has failed, which ends the visit.
    async fn visit(&self, http: &HttpClient, tally: &Tally, visit: Visit) -> Option<()> {
        let Visit { bucket, cart, nodes: [first, second] } = visit;
        let get =
            |node| tally.time(bucket, Request::Get, http.must_get(node, &cart, Query::default()));
        let (values, context) = get(first).await?;
        let item = self.last_item.get() + 1;
        self.last_item.set(item);
        let items: Vec<String> =
            items_of(&values).iter().chain([&item]).map(u64::to_string).collect();
        let change = Change {
            contexts: &[context],
            idempotency_key: Some(&format!("item-{item}")),
            attempt: Some(1),
            ..Change::new(&cart, Some(items.join(" ").into()))
        };
        tally.time(bucket, Request::Put, http.must_store(first, &change)).await?;
        self.acknowledged.borrow_mut().entry(cart.clone()).or_default().insert(item);
        if !items_of(&get(second).await?.0).contains(&item) {
            tally.missed.borrow_mut().push(bucket);
        }
        Some(())
    }
}

/// The union of siblings.
fn items_of(values: &[Bytes]) -> BTreeSet<u64> {
    let words = values.iter().flat_map(|value| value.split(|byte| *byte == b' '));
    words.filter_map(|word| str::from_utf8(word).ok()?.parse().ok()).collect()
}

impl Tally {
    /// Runs a request, and notes how it went.
    async fn time<T>(
        &self,
        bucket: &'static str,
        request: Request,
        answer: impl Future<Output = anyhow::Result<T>>,
    ) -> Option<T> {
        let at = clock::now();
        let answer = answer.await;
        let (sent, took, has_failed) = (at - self.began, clock::now() - at, answer.is_err());
        let mut samples = self.samples.borrow_mut();
        if let Err(error) = &answer
            && !samples.iter().any(|sample| sample.has_failed && sample.bucket == bucket)
        {
            crate::drill::say!("the first failure, sent after {sent:.1?}: {error:#}");
        }
        samples.push(Sample { bucket, request, sent, took, has_failed });
        answer.ok()
    }

    /// The latency within which this share of the requests ended.
    pub(super) fn milliseconds(&self, request: Request, share: f64) -> f64 {
        let samples = self.samples.borrow();
        let of_kind = samples.iter().filter(|sample| sample.request == request);
        percentile(of_kind.map(|sample| 1000.0 * sample.took.as_secs_f64()), share)
    }

    pub(super) fn requests(&self, bucket: &str) -> usize {
        self.samples.borrow().iter().filter(|sample| sample.bucket == bucket).count()
    }

    /// The failed requests that were sent at this time of the trial or later.
    pub(super) fn failed(&self, bucket: &str, from: Duration) -> usize {
        let counts = |s: &&Sample| s.bucket == bucket && s.has_failed && s.sent >= from;
        self.samples.borrow().iter().filter(counts).count()
    }

    pub(super) fn missed(&self, bucket: &str) -> usize {
        self.missed.borrow().iter().filter(|of| **of == bucket).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_is_lost_only_if_no_sibling_has_it() {
        let (carts, cart) = (Carts::new(2), object("local", 0));
        carts.acknowledged.borrow_mut().insert(cart.clone(), [1, 2, 12].into());
        assert_eq!(carts.lost(&cart, &["1 2".into(), "".into(), "7 12".into()]), 0);
        assert_eq!(carts.lost(&cart, &["12".into()]), 2);
        assert_eq!(carts.items(&carts.names(&["local"])), 3);
    }
}
