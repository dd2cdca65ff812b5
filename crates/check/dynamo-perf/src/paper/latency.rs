//! Latency over a day: of gets and puts (Figure 4), and of buffered and synced puts (Figure 5).

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use dynamo_experiments::chart::{Chart, Line};
use dynamo_experiments::table::Table;
use dynamo_types::{Durability, Profile};

use super::day::{self, PERIODS, Window};
use super::load::{Latencies, Requests, Sample};
use super::testbed::Testbed;
use super::{Results, latency_axis};

/// Figure 4.
pub(super) async fn over_a_day(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let days = measure(testbed, time, [Durability::Synced]).await?;
    let [day] = &days;
    let lines = [day.lines("puts", |all| &all.puts), day.lines("gets", |all| &all.gets)].concat();
    let summary = vec![
        day.row("get, mean", |all| all.gets.mean_ms(), "11 to 18"),
        day.row("put, mean", |all| all.puts.mean_ms(), "22 to 32"),
        day.row("get, p99.9", |all| all.gets.percentile_ms(99.9), "100 to 220"),
        day.row("put, p99.9", |all| all.puts.percentile_ms(99.9), "230 to 300"),
    ];
    Ok(results("Latency over a compressed day", &days, lines, summary))
}

/// Figure 5.
pub(super) async fn with_buffering(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let days = measure(testbed, time, [Durability::Synced, Durability::Buffered]).await?;
    let [synced, buffered] = &days;
    let lines = [
        synced.lines("synced puts", |all| &all.puts),
        buffered.lines("buffered puts", |all| &all.puts),
    ];
    let summary = vec![
        synced.row("synced put, mean", |all| all.puts.mean_ms(), ""),
        buffered.row("buffered put, mean", |all| all.puts.mean_ms(), ""),
        synced.row("synced put, p99.9", |all| all.puts.percentile_ms(99.9), "35 to 190"),
        buffered.row("buffered put, p99.9", |all| all.puts.percentile_ms(99.9), "35 to 88"),
    ];
    Ok(results("Buffered against synced puts", &days, lines.concat(), summary))
}

/// The latencies of one bucket.
struct Day {
    durability: Durability,
    windows: Vec<(Window, Latencies)>,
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
            let workload = testbed.workload(testbed.options.keys);
            let latencies =
                Requests::new(bucket, workload).measure(testbed, window.arrivals).await?;
            day.windows.push((window, latencies));
        }
    }
    Ok(days)
}

impl Day {
    /// The latencies of all requests in these hours.
    fn during(&self, hours: &Range<u32>) -> Latencies {
        let mut sum = Latencies::default();
        let within = self.windows.iter().filter(|(window, _)| hours.contains(&window.hour));
        within.for_each(|(_, latencies)| sum.add(latencies));
        sum
    }

    /// The lines of one operation's 99.9th percentile and mean.
    fn lines(&self, name: &str, of: fn(&Latencies) -> &Sample) -> [Line; 2] {
        let line = |figure: &str, ms: fn(&Sample) -> f64| {
            let windows = self.windows.iter();
            let points = windows.map(|(window, all)| (window.hour.into(), ms(of(all)))).collect();
            Line { name: format!("{name}, {figure}"), points }
        };
        [line("p99.9", |sample| sample.percentile_ms(99.9)), line("mean", Sample::mean_ms)]
    }

    /// A row of the summary: a figure for each period, and the range in the paper's figure.
    fn row(&self, name: &str, ms: fn(&Latencies) -> f64, paper: &str) -> String {
        let figures = PERIODS.map(|(_, hours)| format!("{:.2}", ms(&self.during(&hours))));
        format!("{name}|{}|{paper}", figures.join("|"))
    }
}

fn results(title: &str, days: &[Day], lines: Vec<Line>, summary: Vec<String>) -> Results {
    let mut data =
        Table::new(&[&["durability", "hour", "operation"][..], &Sample::COLUMNS].concat());
    for day in days {
        let windows =
            day.windows.iter().map(|(window, all)| (window.hour.to_string(), all.clone()));
        let periods = PERIODS.map(|(name, hours)| (name.to_owned(), day.during(&hours)));
        for (when, latencies) in windows.chain(periods) {
            for (operation, sample) in latencies.named() {
                let labels = [day.durability.name(), &when, operation].map(str::to_owned);
                data.push(&[labels.to_vec(), sample.cells()].concat());
            }
        }
    }
    let chart = Chart { title: title.to_owned(), x: day::axis(), y: latency_axis(&lines), lines };
    Results { data, chart, heading: "milliseconds|night|peak|whole day|the paper", summary }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_weighs_its_windows_by_their_requests() {
        // Hour h has h puts of h tenths of a millisecond.
        let window = |window: Window| {
            let mut latencies = Latencies::default();
            let latency = Duration::from_micros(100) * window.hour;
            (0..window.hour).for_each(|_| latencies.puts.record(latency));
            (window, latencies)
        };
        let windows = day::windows(1, Duration::ZERO).map(window).collect();
        let day = Day { durability: Durability::Synced, windows };
        assert_eq!(day.row("put", |all| all.puts.mean_ms(), "9"), "put|0.39|1.52|1.60|9");
    }
}
