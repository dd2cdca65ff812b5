//! Measures the delay and the costs of a bucket's feed, and compares a full backup with an increment.
//!
//! The p99 until a consumer learns of a put must be at most 100 ms, and a put may take at most 1.1
//! times the CPU that it takes without a feed. A page must cost the same in a small and a large bucket,
//! and an expired log's space must return. After 1 % of the keys have changed, the increment must take
//! under 5 % of the full backup's bytes and 10 % of its time.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_chaos::clock::{self, seconds_since};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_testbed::usage::sum_over_files;
use dynamo_types::ObjectName;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::command::BULK_WITHIN;
use super::{Drill, FIRST, blind, each, object, percentile, say};

pub(super) const NODES: (u8, u8) = (3, 3);
const HOUR: Option<Duration> = Some(Duration::from_secs(3600));
/// The buckets with a thousand keys, and with all keys of the drill.
const SMALL: &str = "small";
const LARGE: &str = "large";
const VALUE_BYTES: usize = 256;
/// A waiting node looks at the logs this often. Puts come at random moments of that period.
const TICK: Duration = Duration::from_millis(50);
const DELAY_MS_MAX: f64 = 100.0;
const PUT_RATIO_MAX: f64 = 1.1;
/// Both pages should cost the same. The margin is for the noise of a shared machine.
const PAGE_RATIO_MAX: f64 = 1.25;
const BACKUP_BYTES_SHARE_MAX: f64 = 0.05;
const BACKUP_TIME_SHARE_MAX: f64 = 0.1;

#[derive(Deserialize)]
struct Page {
    keys: BTreeSet<String>,
    cursor: String,
}

pub(super) async fn run(drill: &mut Drill<'_>) -> Result<()> {
    let mut random = Stream::new(drill.options.seed, "feed");
    delay(drill, &mut random).await?;
    space(drill, &mut random).await?;
    put_cost(drill).await?;
    for (bucket, keys) in [(SMALL, drill.options.sized(1_000, 20)), (LARGE, drill.options.keys())] {
        keep_changes(drill, bucket, HOUR).await?;
        let began = clock::now();
        drill
            .bench(&format!("{} --operations 1", puts_on(drill, bucket, keys, VALUE_BYTES)))
            .await?;
        say!("{bucket} has got {keys} keys in {:.1} s", seconds_since(began));
    }
    page_cost(drill).await?;
    backups(drill).await
}

/// The time from the beginning of a put until a waiting follower has its key, for all pairs of nodes.
async fn delay(drill: &mut Drill<'_>, random: &mut Stream) -> Result<()> {
    let (bucket, nodes) = ("watched", drill.cluster.running());
    let (mut delays, mut puts) = (Vec::new(), Vec::new());
    keep_changes(drill, bucket, HOUR).await?;
    // A new cluster is not idle before it has compared its copies.
    drill.dynamo(&["cluster", "wait"], BULK_WITHIN).await?;
    let mut cursor = page(drill, FIRST, bucket, "").await?.cursor;
    for number in 0..drill.options.sized(1_000, 9) {
        let (writer, follower) = (nodes[number % 3], nodes[number / 3 % 3]);
        let follow = async {
            loop {
                let query = format!("cursor={cursor}&wait_ms=15000");
                let next = page(drill, follower, bucket, &query).await?;
                ensure!(!next.keys.is_empty(), "the feed does not name key {number}");
                cursor = next.cursor;
                if next.keys.contains(&number.to_string()) {
                    return Ok(clock::now());
                }
            }
        };
        let put = async {
            clock::pass(random.duration(Duration::ZERO, TICK)).await;
            let began = clock::now();
            drill.write(writer, blind(&object(bucket, number), Some("v".into()))).await?;
            puts.push(seconds_since(began) * 1e3);
            Ok(began)
        };
        let (heard, began) = tokio::try_join!(follow, put)?;
        delays.push((heard - began).as_secs_f64() * 1e3);
    }
    let [median, p99] = [0.5, 0.99].map(|share| percentile(delays.iter().copied(), share));
    say!("a follower hears of a put after {median:.0} ms; the p99 is {p99:.0} ms");
    say!("the p99 of the puts themselves is {:.0} ms", percentile(puts.into_iter(), 0.99));
    drill.demand_speed(p99 <= DELAY_MS_MAX, &format!("that is more than {DELAY_MS_MAX} ms"));
    Ok(())
}

/// Fills a log with long keys, and then lets them expire.
async fn space(drill: &mut Drill<'_>, random: &mut Stream) -> Result<()> {
    let bucket = "trimmed";
    keep_changes(drill, bucket, HOUR).await?;
    let first = page(drill, FIRST, bucket, "").await?.cursor;
    // Random keys, so that compression gains little.
    let mut key = || String::from_iter((0..60).map(|_| format!("{:016x}", random.bits())));
    let objects = Vec::from_iter((0..100).map(|_| object(bucket, key())));
    for _ in 0..drill.options.sized(800, 1) {
        put_all(drill, &objects).await?;
    }
    let full = log_mebibytes(drill).await?;
    keep_changes(drill, bucket, Some(Duration::from_secs(1))).await?;
    let (address, path) =
        (drill.cluster.address(FIRST)?, format!("/v1/changes/{bucket}?cursor={first}"));
    let is_trimmed = async || {
        let status = drill.http.get_path(address, &path).await.map(|answer| answer.status());
        ensure!(matches!(status, Ok(StatusCode::GONE)), "the first cursor gets {status:?}");
        // A small log stays in the write buffer.
        let left = log_mebibytes(drill).await?;
        ensure!(drill.options.small || left < full / 4.0, "the log still takes {left:.1} MiB");
        Ok(())
    };
    let took = drill.wait(90, is_trimmed).await?;
    let left = log_mebibytes(drill).await?;
    say!("a log of {full:.1} MiB expires; {took:.0} s later it takes {left:.1} MiB");
    Ok(())
}

/// The nodes' CPU for a put, in a bucket with a feed and in one without, by turns.
async fn put_cost(drill: &mut Drill<'_>) -> Result<()> {
    let (keys, rounds, time) = drill.options.sized((10_000, 9, "2s"), (20, 1, "100ms"));
    let buckets = ["plain", "followed"];
    for (bucket, retention) in buckets.into_iter().zip([None, HOUR]) {
        keep_changes(drill, bucket, retention).await?;
    }
    let mut ratios = Vec::new();
    for round in 0..rounds {
        let mut cpu = [0.0; 2];
        for side in [round % 2, 1 - round % 2] {
            let load = if round == 0 { "" } else { " --no-load" };
            let options =
                format!("{} --duration {time}{load}", puts_on(drill, buckets[side], keys, 1024));
            let report = drill.bench(&options).await?;
            drill.demand(report.errors.is_empty(), &format!("puts failed: {:?}", report.errors));
            cpu[side] = report.node_cpu_us_per_operation.unwrap_or(f64::NAN);
        }
        ratios.push(cpu[1] / cpu[0]);
    }
    let [least, median, most] = [0.0, 0.5, 1.0].map(|it| percentile(ratios.iter().copied(), it));
    say!("with a feed, a put takes {median:.2} times the CPU ({least:.2} to {most:.2})");
    drill.demand_speed(median <= PUT_RATIO_MAX, &format!("that is more than {PUT_RATIO_MAX}"));
    Ok(())
}

/// Reads the same page of a hundred keys again and again, in both buckets by turns.
async fn page_cost(drill: &mut Drill<'_>) -> Result<()> {
    let mut sides = Vec::new();
    for bucket in [SMALL, LARGE] {
        let objects = Vec::from_iter((0..100).map(|number| object(bucket, number)));
        // Afterwards no late copy of an earlier put enters a log.
        drill.dynamo(&["cluster", "wait"], BULK_WITHIN).await?;
        let query = format!("cursor={}", page(drill, FIRST, bucket, "").await?.cursor);
        put_all(drill, &objects).await?;
        sides.push((bucket, query, Vec::new()));
    }
    let changed = BTreeSet::from_iter((0..100).map(|number| number.to_string()));
    for _ in 0..drill.options.sized(1_000, 3) {
        for (bucket, query, times) in &mut sides {
            let began = clock::now();
            let keys = page(drill, FIRST, bucket, query).await?.keys;
            times.push(seconds_since(began) * 1e3);
            ensure!(keys.is_superset(&changed), "a page of {bucket} lacks keys: {keys:?}");
        }
    }
    let [small, large] = [0, 1].map(|side| percentile(sides[side].2.iter().copied(), 0.5));
    say!("a page of 100 keys takes {small:.2} ms in {SMALL}, and {large:.2} ms in {LARGE}");
    let otherwise = format!("that is more than {PAGE_RATIO_MAX} times as long");
    drill.demand_speed(large / small <= PAGE_RATIO_MAX, &otherwise);
    Ok(())
}

/// A full backup, and an increment after as many puts as a hundredth of the keys.
async fn backups(drill: &mut Drill<'_>) -> Result<()> {
    let (keys, root) = (drill.options.keys(), drill.directory.join("backups"));
    let place = root.to_str().context("the directory's name is not UTF-8")?;
    let back_up = async |folder: &str| {
        let began = clock::now();
        drill.dynamo(&["backup", place, "--incremental", "--bucket", LARGE], BULK_WITHIN).await?;
        let seconds = seconds_since(began);
        anyhow::Ok((sum_over_files(&root.join(folder), Metadata::len)? as f64, seconds))
    };
    let (full_bytes, full_seconds) = back_up("000001").await?;
    let puts = keys.div_ceil(100);
    let options = puts_on(drill, LARGE, keys, VALUE_BYTES);
    let options = format!("{options} --no-load --duration 10min --operations {puts}");
    let errors = drill.bench(&options).await?.errors;
    ensure!(errors.is_empty(), "puts before the increment failed: {errors:?}");
    let (bytes, seconds) = back_up("000002").await?;
    say!("the full backup takes {full_bytes} bytes and {full_seconds:.2} s");
    say!("after {puts} puts, the increment takes {bytes} bytes and {seconds:.2} s");
    // Values do not compress, and few puts choose the same key.
    drill.demand(bytes > (puts * VALUE_BYTES / 2) as f64, "the increment lacks values");
    for (share, most, unit) in [
        (bytes / full_bytes, BACKUP_BYTES_SHARE_MAX, "bytes"),
        (seconds / full_seconds, BACKUP_TIME_SHARE_MAX, "time"),
    ] {
        drill.demand_speed(share < most, &format!("that is {most} or more of the {unit}"));
    }
    Ok(())
}

/// Gives a bucket the profile `timestamp` and this retention, and waits until all nodes know that.
async fn keep_changes(drill: &Drill<'_>, bucket: &str, retention: Option<Duration>) -> Result<()> {
    let changes_ms = retention.map(|retention| retention.as_millis());
    let settings = json!({ "profile": "timestamp", "changes_ms": changes_ms });
    drill
        .cluster
        .configure(bucket, settings, Duration::from_secs(drill.options.sized(10, 120)))
        .await
}

async fn page(drill: &Drill<'_>, node: HostIndex, bucket: &str, query: &str) -> Result<Page> {
    let path = format!("/v1/changes/{bucket}?{query}");
    drill.http.get_json(drill.cluster.address(node)?, &path).await
}

async fn put_all(drill: &Drill<'_>, objects: &[ObjectName]) -> Result<()> {
    let put = async |_, name: &ObjectName| drill.write(FIRST, blind(name, Some("v".into()))).await;
    each(objects, put).await.map(drop)
}

/// The options of `dynamo bench` for puts at full speed.
fn puts_on(drill: &Drill<'_>, bucket: &str, keys: usize, value_bytes: usize) -> String {
    let mix = drill.mix("put");
    format!("{mix} --warm-up 0s --bucket {bucket} --records {keys} --value-bytes {value_bytes}")
}

/// What the first node's logs take in its tables and its write buffer.
async fn log_mebibytes(drill: &Drill<'_>) -> Result<f64> {
    let metrics = drill.http.metrics(drill.cluster.address(FIRST)?).await?;
    Ok(metrics.sample(r#"dynamo_storage_bytes{column="changes"}"#)? / f64::from(1 << 20))
}
