//! How many versions the gets of shopping carts return, and why (Paper §6.3).
//!
//! A visit gets a cart, and puts it with the context of that get. Shoppers never visit a cart at the
//! same time. Robots all visit one cart, and do not wait for each other.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use dynamo_bench::workload::key_of;
use dynamo_client::{Client, GetError};
use dynamo_types::{Bucket, Durability, Profile};
use futures_util::future::BoxFuture;
use rand::Rng as _;
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::time::sleep;

use super::testbed::{READY_WITHIN, Testbed};
use super::{Results, percent, random};
use crate::callers::{Arrivals, Callers, Extent, Traffic};
use crate::chart::{self, Axis};
use crate::store::{Driver, Outcome, Request, lock};

/// Gets with more versions count as having this many.
const VERSIONS_MAX: usize = 6;
/// The percentage of the paper's gets with one to four versions.
const PAPER: [f64; 4] = [99.94, 0.00057, 0.00047, 0.00009];
/// The record of the robots' cart. Those of the shoppers count up from one.
const ROBOTS_CART: u64 = 0;

/// A possible cause of divergent versions.
struct Case {
    name: &'static str,
    /// How many of a thousand visits are those of robots.
    robots: usize,
    /// How many nodes are down for two fifths of the time.
    killed: usize,
}

/// Failures come last, so that their repair disturbs no other case.
const CASES: [Case; 4] = [
    Case { name: "shoppers alone", robots: 0, killed: 0 },
    Case { name: "1 % robots", robots: 10, killed: 0 },
    Case { name: "10 % robots", robots: 100, killed: 0 },
    Case { name: "two nodes fail", robots: 0, killed: 2 },
];

#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    /// How many gets returned each number of versions, from zero.
    gets: [u64; VERSIONS_MAX + 1],
    /// Gets that too few replicas answered.
    without_quorum: u64,
    /// Other gets that failed, and puts that failed.
    failed: u64,
}

impl Tally {
    fn count(&mut self, versions: usize) {
        self.gets[versions.min(VERSIONS_MAX)] += 1;
    }

    fn total(&self) -> u64 {
        self.gets.iter().sum()
    }

    /// The percentage of gets with each number of versions, from one.
    fn percentages(&self) -> Vec<f64> {
        self.gets[1..].iter().map(|gets| percent(*gets as f64, self.total() as f64)).collect()
    }
}

/// The shoppers' carts that no visit is using, the longest idle first.
struct Carts {
    idle: VecDeque<u64>,
    count: u64,
}

impl Carts {
    fn new(count: u64) -> Self {
        Self { idle: (1..count).collect(), count }
    }

    /// Opens a new cart if all are in use, so the visits under way bound the number of new carts.
    fn take(&mut self) -> u64 {
        self.idle.pop_front().unwrap_or_else(|| {
            self.count += 1;
            self.count - 1
        })
    }
}

/// Each operation is one visit.
struct Visitors {
    client: Client,
    bucket: Bucket,
    robots: usize,
    rng: Mutex<Xoshiro256PlusPlus>,
    carts: Mutex<Carts>,
    tally: Mutex<Tally>,
}

impl Driver for Visitors {
    fn perform(&self, request: Request) -> BoxFuture<'_, Outcome> {
        let is_robot = random::below(&mut *lock(&self.rng), 1000) < self.robots;
        let cart = if is_robot { ROBOTS_CART } else { lock(&self.carts).take() };
        Box::pin(async move {
            let (Self { client, bucket, .. }, key) = (self, key_of(cart));
            match client.get(bucket, &key).await {
                Ok(object) => {
                    lock(&self.tally).count(object.siblings.len());
                    let put = client.put(bucket, &key, request.value).context(object.context).await;
                    lock(&self.tally).failed += u64::from(put.is_err());
                }
                Err(GetError::NotEnoughReplicas { .. }) => lock(&self.tally).without_quorum += 1,
                Err(_) => lock(&self.tally).failed += 1,
            }
            lock(&self.carts).idle.extend((!is_robot).then_some(cart));
            Ok(())
        })
    }
}

pub(super) async fn run(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let bucket = testbed.filled_bucket(Profile::BusinessLogic, Durability::Synced).await?;
    // A visit is two requests.
    let per_second = f64::from(testbed.options.peak) / 2.0;
    let arrivals = Arrivals { per_second, time: time / u32::try_from(CASES.len())? };
    let mut tallies = Vec::new();
    for Case { robots, killed, .. } in CASES {
        let (traffic, seed) = (testbed.traffic(), testbed.rng.next_u64());
        let (client, bucket, tally) = (testbed.client.clone(), bucket.clone(), Mutex::default());
        let (rng, carts) =
            (random::stream(seed, "robots").into(), Carts::new(traffic.records).into());
        let visitors = Arc::new(Visitors { client, bucket, robots, rng, carts, tally });
        let extent = Extent::Poisson(arrivals, seed);
        let mut callers = Callers::start(visitors.clone(), Traffic { extent, ..traffic });
        if killed > 0 {
            sleep(arrivals.time / 5).await;
            testbed.nodes.kill(..killed)?;
            sleep(arrivals.time * 2 / 5).await;
            testbed.nodes.start(READY_WITHIN).await?;
        }
        // The loop itself counts only visits that time out.
        let timed_out = callers.finish().await?.failures.count();
        let tally = *lock(&visitors.tally);
        tallies.push(Tally { failed: tally.failed + timed_out, ..tally });
    }
    Ok(results(&tallies))
}

fn results(tallies: &[Tally]) -> Results {
    let mut data = vec!["case,without_quorum,other_failures,0,1,2,3,4,5,6_or_more".to_owned()];
    let heading = "|gets|no quorum|other failures|% with 1 version|2|3|4|5|6 or more";
    let (mut lines, mut summary) = (Vec::new(), vec![heading.to_owned()]);
    let mut show = |name: &str, counts: &str, percentages: &[f64]| {
        // A logarithmic axis has no place for zero.
        let points = (1..).map(f64::from).zip(percentages.iter().copied());
        lines.push((name.to_owned(), points.filter(|(_, share)| *share > 0.0).collect()));
        let cells: Vec<String> = percentages.iter().map(|share| format!("{share:.5}")).collect();
        summary.push(format!("{name}|{counts}|{}", cells.join("|")));
    };
    for (Case { name, .. }, tally @ Tally { gets, without_quorum, failed }) in
        CASES.iter().zip(tallies)
    {
        let gets = gets.map(|count| count.to_string()).join(",");
        data.push(format!("{name},{without_quorum},{failed},{gets}"));
        show(name, &format!("{}|{without_quorum}|{failed}", tally.total()), &tally.percentages());
    }
    show("the paper", "||", &PAPER);
    let x = Axis::Linear("versions; 6 stands for 6 or more", 1.0, VERSIONS_MAX as f64);
    let y = Axis::Logarithmic("percent of the gets", 0.00005, 100.0);
    Results { data, chart: chart::lines("Versions that gets return", x, y, &lines), summary }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_get_counts_and_many_versions_share_the_last_class() {
        let mut tally = Tally::default();
        assert_eq!(tally.percentages(), [0.0; 6]);
        [0, 1, 1, 1, 1, 2, 6, 40].into_iter().for_each(|versions| tally.count(versions));
        assert_eq!(tally.percentages(), [50.0, 12.5, 0.0, 0.0, 0.0, 25.0]);
    }

    #[test]
    fn no_two_shoppers_get_the_same_cart() {
        let mut carts = Carts::new(3);
        assert_eq!([(); 3].map(|()| carts.take()), [1, 2, 3]);
        carts.idle.push_back(1);
        assert_eq!([(); 2].map(|()| carts.take()), [1, 4]);
    }
}
