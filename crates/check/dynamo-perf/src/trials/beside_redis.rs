//! Measures Dynamo's listener and Redis by turns, with `redis-benchmark`.
//!
//! `redis-benchmark` sends a fixed number of commands, so a short run first estimates how many fit
//! into a turn.

use std::fs::File;
use std::io::BufWriter;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::contender::Contender;
use super::options::Options;
use super::redis_rows::{self, Row};
use super::summary::Summary;
use super::{redis, turns};
use crate::store::{PIPELINE, resp};

/// The first estimate sends this many pipelines over each connection.
const PIPELINES_OF_ESTIMATE: u64 = 8;
/// It sends at least this many commands, because `redis-benchmark` has no rate for a run below a millisecond.
const COMMANDS_OF_ESTIMATE_MIN: u64 = 512;
/// The key that `redis-benchmark` increments unless it chooses keys at random.
const COUNTER: &str = "counter:__rand_int__";

pub(super) async fn run(options: &Options, directory: &Path) -> Result<()> {
    let (rows, mut summary, mut stores) =
        (redis_rows::rows(options), Summary::of(options), Vec::new());
    for side in options.sides() {
        stores.push(Contender::start(&side, directory, options).await?);
        write_records(&stores[stores.len() - 1]).await?;
    }
    for (round, row, column) in turns::order(options.rounds, rows.len(), stores.len()) {
        let (row, store) = (&rows[row], &stores[column]);
        let estimate = match summary.throughputs(&row.name, column).last() {
            Some(throughput) => *throughput,
            None => estimate(store, row).await?,
        };
        let commands = fitting(row, estimate, options.duration);
        let (counted_before, before) = (counted(store).await?, store.servers.usage()?);
        let [throughput, p50, p99] = send(store, row, commands).await?;
        let is_settled = store.settle().await?;
        let (after, name) = (store.servers.usage()?, store.servers.name);
        let counted = counted(store).await? - counted_before;
        ensure!(!row.counts || counted >= commands, "{name} counted {counted} of {commands}");

        let cpu = (after.cpu - before.cpu).as_secs_f64() * 1e6 / commands as f64;
        let written = (after.write_call_bytes - before.write_call_bytes) as f64 / commands as f64;
        let figures = [
            ("commands/s", 0, throughput),
            ("CPU per command, us", 1, cpu),
            ("bytes written per command", 0, written),
            ("p99, ms", 2, p99),
            ("p50, ms", 2, p50),
        ];
        summary.add(&row.name, column, &figures);
        println!(
            "round {round}: {:<24} {name:<9} {throughput:>7.0}/s, CPU {cpu:>6.1} us",
            row.name
        );
        if !is_settled {
            println!("{}", turns::STILL_BUSY);
        }
    }
    rows.iter().for_each(|row| summary.print(&row.name));
    let (medians, dynamo, replicas) =
        (turns::MEDIANS, turns::own_guarantees(options), options.nodes - 1);
    println!(
        "{medians}
All connections go to one server of each store. A pipeline has {PIPELINE} commands.

{dynamo}
Redis answers a write when the primary has synced it. Its {replicas} replica(s) follow later, so a failover
  can lose acknowledged writes. A read asks the primary's memory. Only the primary takes writes."
    );
    Ok(())
}

/// Writes every key that `redis-benchmark` may choose, so that each `GET` finds a value.
async fn write_records(store: &Contender<'_>) -> Result<()> {
    let path = store.servers.directory.join("records");
    let written = redis_rows::write_data(&mut BufWriter::new(File::create(&path)?), store.options);
    let written = written.context("cannot write the file of the records")?;
    redis::run_client(store, "redis-cli", "--pipe", File::open(&path)?.into()).await?;
    fs_err::remove_file(&path)?;
    let keys: u64 = resp::ask(store.redis()?, "DBSIZE").await?.parse()?;
    ensure!(keys == written, "{} holds {keys} keys", store.servers.name);
    // The first turn notices if the store stays busy.
    store.settle().await.map(drop)
}

/// Estimates the throughput before a row's first turn, and warms the store up.
async fn estimate(store: &Contender<'_>, row: &Row) -> Result<f64> {
    let in_flight = row.connections * row.pipeline;
    let commands = (in_flight * PIPELINES_OF_ESTIMATE).max(COMMANDS_OF_ESTIMATE_MIN);
    let [rough, ..] = send(store, row, commands.next_multiple_of(in_flight)).await?;
    let [warm, ..] = send(store, row, fitting(row, rough, store.options.duration / 5)).await?;
    store.settle().await?;
    Ok(warm)
}

/// How many commands fit into a time, in whole pipelines of all connections.
fn fitting(row: &Row, throughput: f64, time: Duration) -> u64 {
    ((throughput * time.as_secs_f64()) as u64)
        .max(1)
        .next_multiple_of(row.connections * row.pipeline)
}

async fn counted(store: &Contender<'_>) -> Result<u64> {
    Ok(resp::ask(store.redis()?, &format!("INCRBY {COUNTER} 0")).await?.parse()?)
}

/// Returns the commands per second, and the p50 and the p99 in milliseconds. Fails at the first error reply.
async fn send(store: &Contender<'_>, row: &Row, commands: u64) -> Result<[f64; 3]> {
    let Row { connections, pipeline, arguments, .. } = row;
    let line = format!("--csv -c {connections} -P {pipeline} -n {commands} {arguments}");
    let output = redis::run_client(store, "redis-benchmark", &line, Stdio::null()).await?;
    parse(&output).with_context(|| format!("cannot read redis-benchmark's figures: {output}"))
}

/// Reads the last two lines of `--csv`: the names of the columns, and their figures.
fn parse(output: &str) -> Option<[f64; 3]> {
    let mut lines = output.lines().rev();
    let (figures, names) = (lines.next()?, lines.next()?);
    let figure = |name: &str| {
        let column = names.split(',').position(|found| found.trim_matches('"') == name)?;
        let figure: f64 = figures.split(',').nth(column)?.trim_matches('"').parse().ok()?;
        figure.is_finite().then_some(figure)
    };
    Some([figure("rps")?, figure("p50_latency_ms")?, figure("p99_latency_ms")?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_found_by_the_names_of_their_columns() {
        let names = r#""test","rps","p50_latency_ms","p95_latency_ms","p99_latency_ms""#;
        let sample = parse(&format!("{names}\n\"SET\",\"900.50\",\"1.5\",\"2\",\"3\"\n")).unwrap();
        assert_eq!(sample, [900.5, 1.5, 3.0]);
        assert!(parse(&format!("{names}\n\"SET\",\"inf\",\"1.5\",\"2\",\"3\"\n")).is_none());
        assert!(parse(names).is_none());
    }
}
