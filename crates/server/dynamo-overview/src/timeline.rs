//! The cluster's throughput, failures and latency during the last hour, for the page's charts.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_types::Instant;

use crate::facts::Facts;
use crate::figures::UNBOUNDED;
use crate::summary;

/// With a point every ten seconds, this bounds the timeline to 361 points.
const KEPT_FOR: Duration = Duration::from_hours(1);

/// One point for each periodic health check of the answering node.
#[derive(Debug, Clone, Default)]
pub struct Timeline(VecDeque<Point>);

/// The requests of the ten seconds before a health check, at the members that answered it.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Point {
    pub at: Instant,
    pub requests_per_second: f64,
    pub failed_per_second: f64,
    /// An upper bound, which is infinite beyond the histograms' last bucket. `None` without requests.
    pub p99_ms: Option<f64>,
    pub p999_ms: Option<f64>,
}

impl Timeline {
    /// Adds the point of a health check, and drops the points that are older than an hour.
    pub fn add(&mut self, facts: &Facts) {
        let (at, totals, traffic) = (facts.asked_at, summary::totals(facts), facts.traffic());
        let milliseconds =
            |bound: u64| if bound == UNBOUNDED { f64::INFINITY } else { bound as f64 / 1e3 };
        self.0.retain(|point| at <= point.at + KEPT_FOR);
        self.0.push_back(Point {
            at,
            requests_per_second: totals.requests_per_second,
            failed_per_second: totals.failed_per_second,
            p99_ms: traffic.bound_exceeded_by_one_in(100).map(milliseconds),
            p999_ms: traffic.bound_exceeded_by_one_in(1_000).map(milliseconds),
        });
    }

    /// The oldest first.
    pub fn points(&self) -> impl DoubleEndedIterator<Item = &Point> {
        self.0.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster;

    #[test]
    fn points_cover_all_members_and_stay_for_an_hour() {
        let (mut facts, mut timeline) = (cluster(3, 8), Timeline::default());
        for (member, latency) in
            facts.members.iter_mut().zip([(500, 985), (5_000, 10), (UNBOUNDED, 5)])
        {
            let figures = member.figures.as_mut().unwrap();
            (figures.traffic.latencies, figures.traffic_seconds) = ([latency].into(), 10.0);
        }
        for check in 0..500 {
            facts.asked_at = Instant::ZERO + Duration::from_secs(10 * check);
            timeline.add(&facts);
        }
        let Point { requests_per_second, p99_ms, p999_ms, .. } = timeline.0[0];
        assert_eq!((requests_per_second, p99_ms, p999_ms), (100.0, Some(5.0), Some(f64::INFINITY)));
        assert_eq!(timeline.points().count(), 361);
    }
}
