//! The load of the drill `sites`: shoppers in every site add items to the same carts.
//!
//! A shopper reads a cart, merges its siblings, adds an item and puts it back. It then reads the cart
//! at the other node of its site.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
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

use super::Layout;
use crate::drill::numbers::rate_or;
use crate::drill::timings::{REQUESTS, Request, Timings};
use crate::drill::{Drill, object};

/// The carts, and the items whose puts were acknowledged. A cart's value is its items' numbers.
pub(super) struct Carts {
    per_bucket: usize,
    acknowledged: RefCell<BTreeMap<ObjectName, BTreeSet<u64>>>,
    last_item: Cell<u64>,
}

/// What the shoppers of one trial have seen in one bucket.
pub(super) struct Tally {
    pub(super) timings: Timings,
    /// When each put was due that a node of another site coordinated.
    pub(super) sent_far: RefCell<BTreeSet<Instant>>,
}

impl Carts {
    /// Half of the keys are in each of the two buckets of a cut.
    pub(super) fn new(keys: usize) -> Self {
        let (acknowledged, last_item) = Default::default();
        Self { per_bucket: keys.div_ceil(2), acknowledged, last_item }
    }

    pub(super) fn names(&self, buckets: &[&str]) -> Vec<ObjectName> {
        let carts =
            buckets.iter().flat_map(|bucket| (0..self.per_bucket).map(|it| object(bucket, it)));
        carts.collect()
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

impl Layout<'_> {
    /// Lets the shoppers of all sites change carts in these buckets. Each site gets its rate of requests,
    /// however slow the answers are. Nodes are dealt out to the sites in turn.
    pub(super) async fn shop<const N: usize>(
        &self,
        buckets: [&str; N],
        time: Duration,
    ) -> Result<[Tally; N]> {
        let rate = rate_or(self.options.load.rate, self.drill.options.sized(100.0, 30.0));
        let tallies =
            buckets.map(|_| Tally { timings: Timings::start(), sent_far: RefCell::default() });
        let mut random = Stream::new(self.drill.options.seed, &buckets.concat());
        let sites = u64::from(self.sites);
        let visit = |turn: Turn| {
            let site = (turn.number % sites) as u8;
            let mut nodes = [site, site + self.sites].map(HostIndex);
            if random.chance(500) {
                nodes.reverse();
            }
            let bucket = (turn.number / sites) as usize % N;
            let cart = object(buckets[bucket], random.below(self.carts.per_bucket as u64));
            self.visit(&tallies[bucket], cart, nodes, turn.due.into())
        };
        let load = Load::even(rate * sites as f64 / REQUESTS.len() as f64, self.drill.visits_max());
        load.play(|turn| turn.offset < time, visit).await?;
        Ok(tallies)
    }

    /// Changes a cart at the first node, and checks it at the second. A failed request is no error.
    async fn visit(
        &self,
        tally: &Tally,
        cart: ObjectName,
        nodes: [HostIndex; 2],
        due: Instant,
    ) -> Result<()> {
        let (Tally { timings, sent_far }, Drill { http, cluster, .. }) = (tally, &self.drill);
        let (first, second) = (cluster.address(nodes[0])?, cluster.address(nodes[1])?);
        let get = |request, node, due| {
            timings.time(request, due, http.must_get(node, &cart, Query::default()))
        };
        let Some((values, context)) = get(Request::FirstGet, first, due).await else {
            return Ok(());
        };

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
        let Some(context) = timings.time(Request::Put, due, put).await else { return Ok(()) };
        self.carts.acknowledged.borrow_mut().entry(cart.clone()).or_default().insert(item);
        if self.coordinator(&cart, &context)?.is_some_and(|node| !nodes.contains(&node)) {
            sent_far.borrow_mut().insert(due);
        }

        let checked = get(Request::SecondGet, second, clock::now()).await;
        if checked.is_some_and(|(values, _)| !items_of(&values).contains(&item)) {
            timings.stale.update(|count| count + 1);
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
