//! How many versions the gets of shopping carts return, and why (Paper §6.3).
//!
//! A visit gets a cart, and puts it with the context of that get. Shoppers never visit a cart at the
//! same time. Robots all visit one cart, and do not wait for each other.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use anyhow::Result;
use dynamo_bench::workload::key_of;
use dynamo_chaos::clock;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_client::GetError;
use dynamo_experiments::chart::{Axis, Chart, Line, Scale};
use dynamo_experiments::table::Table;
use dynamo_types::{Bucket, Durability, Profile};

use super::load::Arrivals;
use super::testbed::Testbed;
use super::{Results, percent};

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
    robots: u32,
    /// The nodes that are down for two fifths of the time.
    killed: &'static [HostIndex],
}

/// Failures come last, so that their repair disturbs no other case.
const CASES: [Case; 4] = [
    Case { name: "shoppers alone", robots: 0, killed: &[] },
    Case { name: "1 % robots", robots: 10, killed: &[] },
    Case { name: "10 % robots", robots: 100, killed: &[] },
    Case { name: "two nodes fail", robots: 0, killed: &[HostIndex(0), HostIndex(1)] },
];

#[derive(Debug, Default)]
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

pub(super) async fn run(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let bucket = testbed.filled_bucket(Profile::BusinessLogic, Durability::Synced).await?;
    // A visit is two requests.
    let per_second = f64::from(testbed.options.peak) / 2.0;
    let arrivals = Arrivals { per_second, time: time / u32::try_from(CASES.len())? };
    let mut tallies = Vec::new();
    for case in &CASES {
        tallies.push(play(testbed, &bucket, case, arrivals).await?);
    }
    Ok(results(&tallies))
}

async fn play(
    testbed: &mut Testbed<'_>,
    bucket: &Bucket,
    case: &Case,
    arrivals: Arrivals,
) -> Result<Tally> {
    let value = testbed.workload(1).value();
    let Testbed { options, cluster, client, random, .. } = testbed;
    let seed = random.bits();
    let random = RefCell::new(Stream::new(seed, "robots"));
    let (carts, tally) = (RefCell::new(Carts::new(options.keys)), RefCell::new(Tally::default()));
    let change = async |cart| {
        let object = client.get(bucket, &key_of(cart)).await?;
        tally.borrow_mut().count(object.siblings.len());
        client.put(bucket, &key_of(cart), value.clone()).context(object.context).await?;
        anyhow::Ok(())
    };
    let visit = async |_| {
        let is_robot = random.borrow_mut().chance(case.robots);
        let cart = if is_robot { ROBOTS_CART } else { carts.borrow_mut().take() };
        if let Err(error) = change(cart).await {
            match error.downcast_ref() {
                Some(GetError::NotEnoughReplicas { .. }) => tally.borrow_mut().without_quorum += 1,
                _ => tally.borrow_mut().failed += 1,
            }
        }
        carts.borrow_mut().idle.extend((!is_robot).then_some(cart));
        Ok(())
    };
    let failures = async {
        clock::pass(arrivals.time / 5).await;
        cluster.kill(case.killed)?;
        clock::pass(arrivals.time * 2 / 5).await;
        cluster.start(case.killed).await
    };
    tokio::try_join!(arrivals.play(seed, visit), failures)?;
    Ok(tally.into_inner())
}

fn results(tallies: &[Tally]) -> Results {
    let versions = ["0", "1", "2", "3", "4", "5", "6_or_more"];
    let mut data =
        Table::new(&[&["case", "without_quorum", "other_failures"][..], &versions].concat());
    let (mut lines, mut summary) = (Vec::new(), Vec::new());
    let mut show = |name: &str, counts: String, percentages: &[f64]| {
        // A logarithmic axis has no place for zero.
        let points = (1..).map(f64::from).zip(percentages.iter().copied());
        let points = points.filter(|(_, share)| *share > 0.0).collect();
        lines.push(Line { name: name.to_owned(), points });
        let cells: Vec<String> = percentages.iter().map(|share| format!("{share:.5}")).collect();
        summary.push(format!("{name}|{counts}|{}", cells.join("|")));
    };
    for (case, tally) in CASES.iter().zip(tallies) {
        let Tally { gets, without_quorum, failed } = *tally;
        let counts =
            [without_quorum, failed].into_iter().chain(gets).map(|count| count.to_string());
        data.push(&[case.name.to_owned()].into_iter().chain(counts).collect::<Vec<_>>());
        show(
            case.name,
            format!("{}|{without_quorum}|{failed}", tally.total()),
            &tally.percentages(),
        );
    }
    show("the paper", "||".to_owned(), &PAPER);
    let chart = Chart {
        title: "Versions that gets return".to_owned(),
        x: Axis::new("versions; 6 stands for 6 or more", Scale::Linear(1.0, VERSIONS_MAX as f64)),
        y: Axis::new("percent of the gets", Scale::Logarithmic(0.00005, 100.0)),
        lines,
    };
    let heading = "|gets|no quorum|other failures|% with 1 version|2|3|4|5|6 or more";
    Results { data, chart, heading, summary }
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
