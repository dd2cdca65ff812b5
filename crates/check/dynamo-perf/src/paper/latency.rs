//! Latency over a day: of gets and puts (Figure 4), and of buffered and synced puts (Figure 5).

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use dynamo_types::{Durability, Profile};

use super::day::{self, PERIODS};
use super::testbed::Testbed;
use super::{Results, latency_axis};
use crate::chart::{self, Line};
use crate::tally::{Latencies, Tally};

/// Selects the gets or the puts.
type Operation = fn(&Tally) -> &Latencies;
const GETS: Operation = |tally| &tally.gets;
const PUTS: Operation = |tally| &tally.puts;
/// A figure of latencies, in milliseconds.
type Figure = fn(&Latencies) -> f64;
const MEAN: Figure = Latencies::mean_ms;
const P999: Figure = |latencies| latencies.quantile_ms(0.999);

/// Figure 4.
pub(super) async fn over_a_day(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let days = measure(testbed, time, [Durability::Synced]).await?;
    let [day] = &days;
    let lines = [day.lines("puts", PUTS), day.lines("gets", GETS)].concat();
    let summary = [
        day.row("get, mean", GETS, MEAN, "11 to 18"),
        day.row("put, mean", PUTS, MEAN, "22 to 32"),
        day.row("get, p99.9", GETS, P999, "100 to 220"),
        day.row("put, p99.9", PUTS, P999, "230 to 300"),
    ];
    Ok(results("Latency over a compressed day", &days, &lines, &summary))
}

/// Figure 5.
pub(super) async fn with_buffering(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let days = measure(testbed, time, [Durability::Synced, Durability::Buffered]).await?;
    let [synced, buffered] = &days;
    let lines = [synced.lines("synced puts", PUTS), buffered.lines("buffered puts", PUTS)].concat();
    let summary = [
        synced.row("synced put, mean", PUTS, MEAN, ""),
        buffered.row("buffered put, mean", PUTS, MEAN, ""),
        synced.row("synced put, p99.9", PUTS, P999, "35 to 190"),
        buffered.row("buffered put, p99.9", PUTS, P999, "35 to 88"),
    ];
    Ok(results("Buffered against synced puts", &days, &lines, &summary))
}

/// The latencies of one bucket.
struct Day {
    durability: Durability,
    /// Each window with its hour.
    windows: Vec<(u32, Tally)>,
}

/// Plays a day for each durability. They take turns in each window, so that whatever else the
/// machine does disturbs all of them alike.
async fn measure<const N: usize>(
    testbed: &mut Testbed<'_>,
    time: Duration,
    durabilities: [Durability; N],
) -> Result<[Day; N]> {
    let mut buckets = Vec::new();
    for durability in durabilities {
        buckets.push(testbed.filled_bucket(Profile::Timestamp, durability).await?);
    }
    let mut days = durabilities.map(|durability| Day { durability, windows: Vec::new() });
    for window in day::windows(testbed.options.peak, time / u32::try_from(N)?) {
        for (day, bucket) in days.iter_mut().zip(&buckets) {
            let tally = testbed.measure(bucket, window.arrivals, &[], None).await?;
            day.windows.push((window.hour, tally));
        }
    }
    Ok(days)
}

impl Day {
    /// The latencies of all requests in these hours.
    fn during(&self, hours: &Range<u32>, of: Operation) -> Latencies {
        let within = self.windows.iter().filter(|(hour, _)| hours.contains(hour));
        Latencies::sum(within.map(|(_, tally)| of(tally)))
    }

    /// The lines of one operation's 99.9th percentile and mean.
    fn lines(&self, name: &str, of: Operation) -> [Line; 2] {
        [("p99.9", P999), ("mean", MEAN)].map(|(figure, ms)| {
            let points = self.windows.iter().map(|(hour, tally)| (f64::from(*hour), ms(of(tally))));
            (format!("{name}, {figure}"), points.collect())
        })
    }

    /// A row of the summary: a figure for each period, and the range in the paper's figure.
    fn row(&self, name: &str, of: Operation, ms: Figure, paper: &str) -> String {
        let figures = PERIODS.map(|(_, hours)| format!("{:.2}", ms(&self.during(&hours, of))));
        format!("{name}|{}|{paper}", figures.join("|"))
    }
}

fn results(title: &str, days: &[Day], lines: &[Line], rows: &[String]) -> Results {
    let mut data = vec![format!("durability,hour,operation,{}", Latencies::COLUMNS)];
    for day in days {
        let windows = day.windows.iter().map(|(hour, _)| (hour.to_string(), *hour..hour + 1));
        for (when, hours) in windows.chain(PERIODS.map(|(name, hours)| (name.to_owned(), hours))) {
            for (operation, of) in [("get", GETS), ("put", PUTS)] {
                let (durability, cells) = (day.durability.name(), day.during(&hours, of).cells());
                data.push(format!("{durability},{when},{operation},{cells}"));
            }
        }
    }
    let summary = [&["milliseconds|night|peak|whole day|the paper".to_owned()], rows].concat();
    Results { data, chart: chart::lines(title, day::AXIS, latency_axis(lines), lines), summary }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_weighs_its_windows_by_their_requests() {
        // Hour h has h puts of h tenths of a millisecond.
        let window = |day::Window { hour, .. }| {
            let mut tally = Tally::default();
            (0..hour).for_each(|_| tally.puts.record(Duration::from_micros(100) * hour));
            (hour, tally)
        };
        let windows = day::windows(1, Duration::ZERO).map(window).collect();
        let day = Day { durability: Durability::Synced, windows };
        assert_eq!(day.row("put", PUTS, MEAN, "9"), "put|0.39|1.52|1.60|9");
    }
}
