//! The load of the drill `sites`: shoppers in every site add items to the same carts.
//!
//! A shopper reads a cart, merges its siblings, adds an item and puts it back. It then reads the cart
//! at the other node of its site. No request is retried, so every failure shows.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use dynamo_bench::{Load, Turn};
use dynamo_chaos::clock;
use dynamo_chaos::http::{Change, Query};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::ObjectName;
use dynamo_versioning::ClientContext;
use tokio::time::Instant;

use crate::drill::machine::{Span, milliseconds};
use crate::drill::{Drill, object, percentile};

const REQUESTS_PER_VISIT: f64 = 3.0;

/// The shoppers of all sites. Nodes are dealt out to the sites in turn.
pub(super) struct Shoppers<'a> {
    pub(super) drill: &'a Drill<'a>,
    pub(super) carts: &'a Carts,
    pub(super) sites: u8,
}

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
    /// When each put was due that a node of another site coordinated.
    sent_far: RefCell<BTreeSet<Instant>>,
    /// The bucket of each get that missed the shopper's own put.
    missed: RefCell<Vec<&'static str>>,
}

struct Sample {
    bucket: &'static str,
    request: Request,
    /// From the moment when the request was due until its answer.
    span: Span,
    has_failed: bool,
}

/// One shopper's change of one cart.
struct Visit {
    bucket: &'static str,
    cart: ObjectName,
    /// The node of the change, and the node of the check.
    nodes: [HostIndex; 2],
    due: Instant,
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
}

impl Shoppers<'_> {
    /// Sends `rate` requests a second to each site, however slow the answers are.
    pub(super) async fn shop(
        &self,
        buckets: &[&'static str],
        rate: f64,
        time: Duration,
    ) -> Result<Tally> {
        let (samples, sent_far, missed) = Default::default();
        let tally = Tally { began: clock::now(), samples, sent_far, missed };
        let mut random = Stream::new(self.drill.options.seed, &buckets.concat());
        let sites = u64::from(self.sites);
        let visit = |turn: Turn| {
            let site = (turn.number % sites) as u8;
            let mut nodes = [site, site + self.sites].map(HostIndex);
            if random.chance(500) {
                nodes.reverse();
            }
            let bucket = buckets[(turn.number / sites) as usize % buckets.len()];
            let cart = object(bucket, random.below(self.carts.per_bucket as u64));
            self.visit(&tally, Visit { bucket, cart, nodes, due: turn.due.into() })
        };
        let load = Load::even(rate * sites as f64 / REQUESTS_PER_VISIT, self.drill.visits_max());
        load.play(|turn| turn.offset < time, visit).await?;
        Ok(tally)
    }

    /// A failed request ends the visit. It goes into the tally, and is no error.
    async fn visit(&self, tally: &Tally, visit: Visit) -> Result<()> {
        let (Visit { bucket, cart, nodes, due }, Drill { http, cluster, .. }) = (visit, self.drill);
        let (first, second) = (cluster.address(nodes[0])?, cluster.address(nodes[1])?);
        let get = |node, due| {
            tally.time(bucket, Request::Get, due, http.must_get(node, &cart, Query::default()))
        };
        let Some((values, context)) = get(first, due).await else { return Ok(()) };

        let item = self.carts.last_item.get() + 1;
        self.carts.last_item.set(item);
        let items: Vec<String> =
            items_of(&values).iter().chain([&item]).map(u64::to_string).collect();
        let change = Change {
            contexts: &[context],
            idempotency_key: Some(&format!("item-{item}")),
            attempt: Some(1),
            ..Change::new(&cart, Some(items.join(" ").into()))
        };
        let (due, put) = (clock::now(), http.must_store(first, &change));
        let Some(context) = tally.time(bucket, Request::Put, due, put).await else { return Ok(()) };
        self.carts.acknowledged.borrow_mut().entry(cart.clone()).or_default().insert(item);
        if self.coordinator(&cart, &context)?.is_some_and(|node| !nodes.contains(&node)) {
            tally.sent_far.borrow_mut().insert(due);
        }

        let checked = get(second, clock::now()).await;
        if checked.is_some_and(|(values, _)| !items_of(&values).contains(&item)) {
            tally.missed.borrow_mut().push(bucket);
        }
        Ok(())
    }

    /// The node that coordinated a put. The put's context names it as the fastest.
    fn coordinator(&self, cart: &ObjectName, context: &str) -> Result<Option<HostIndex>> {
        let (cluster, secrets) = (&self.drill.cluster, self.drill.cluster.secrets());
        let opened = ClientContext::open(context, &secrets.context_key, secrets.cluster, cart);
        let opened = opened.with_context(|| format!("cannot open a context of {cart}"))?;
        opened.fastest.map(|id| cluster.node_of_id(&id.to_string())).transpose()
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
        due: Instant,
        answer: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        let answer = answer.await;
        let (span, has_failed) = (due..clock::now(), answer.is_err());
        let mut samples = self.samples.borrow_mut();
        if let Err(error) = &answer
            && !samples.iter().any(|sample| sample.has_failed && sample.bucket == bucket)
        {
            crate::drill::say!("the first failure, due after {:.1?}: {error:#}", due - self.began);
        }
        samples.push(Sample { bucket, request, span, has_failed });
        answer.ok()
    }

    /// The latency within which this share of the requests ended.
    pub(super) fn milliseconds(&self, request: Request, share: f64) -> f64 {
        let spans = self.spans(request);
        percentile(spans.iter().map(milliseconds), share)
    }

    pub(super) fn spans(&self, request: Request) -> Vec<Span> {
        let samples = self.samples.borrow();
        let of_kind = samples.iter().filter(|sample| sample.request == request);
        of_kind.map(|sample| sample.span.clone()).collect()
    }

    /// Whether a node of another site coordinated the request.
    pub(super) fn was_sent_far(&self, request: &Span) -> bool {
        self.sent_far.borrow().contains(&request.start)
    }

    pub(super) fn requests(&self, bucket: &str) -> usize {
        self.samples.borrow().iter().filter(|sample| sample.bucket == bucket).count()
    }

    /// The failed requests that were due at this time of the trial or later.
    pub(super) fn failed(&self, bucket: &str, from: Duration) -> usize {
        let counts =
            |s: &&Sample| s.bucket == bucket && s.has_failed && s.span.start >= self.began + from;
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
