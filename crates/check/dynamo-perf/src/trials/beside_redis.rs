//! Measures Dynamo's listener and Redis by turns, with `redis-benchmark`.
//!
//! `redis-benchmark` sends a fixed number of commands, so a short run first estimates how many fit
//! into a turn.

use std::fs::File;
use std::io::BufWriter;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use super::options::Options;
use super::redis::Tools;
use super::redis_rows::{self, PIPELINE, Row};
use super::store::Store;
use super::summary::{self, Figure, Sample};
use super::turns;

/// The first estimate sends this many pipelines over each connection.
const PIPELINES_OF_ESTIMATE: u64 = 8;
/// It sends at least this many commands, because `redis-benchmark` has no rate for a run below a millisecond.
const COMMANDS_OF_ESTIMATE_MIN: u64 = 512;
/// The key that `redis-benchmark` increments unless it chooses keys at random.
const COUNTER: &str = "counter:__rand_int__";

const FIGURES: [Figure; 5] = [
    ("commands/s", 0, |sample| sample.throughput),
    ("CPU per command, us", 1, |sample| sample.cpu_us),
    ("bytes written per command", 0, |sample| sample.written_bytes),
    ("p99, ms", 2, |sample| sample.p99_ms),
    ("p50, ms", 2, |sample| sample.p50_ms),
];

pub(super) async fn run(options: &Options, directory: &Path, say: fn(&str)) -> Result<()> {
    let rows = redis_rows::rows(options);
    let mut sides = turns::start(options, directory, say, Side::load).await?;
    for (round, row, side) in turns::order(options.rounds, rows.len(), sides.len()) {
        let (sample, is_settled) = sides[side].measure((row, &rows[row]), options).await?;
        let Sample { throughput, cpu_us, .. } = sample;
        let (row, store) = (&rows[row].name, sides[side].store.name);
        say(&format!(
            "round {round}: {row:<24} {store:<9} {throughput:>7.0}/s, CPU {cpu_us:>6.1} us"
        ));
        if !is_settled {
            say(turns::STILL_BUSY);
        }
    }
    for (index, row) in rows.iter().enumerate() {
        let columns: Vec<_> =
            sides.iter().map(|side| (side.store.name, &*side.samples[index])).collect();
        say("");
        summary::table(&row.name, &FIGURES, &columns).iter().for_each(|line| say(line));
    }
    say(turns::MEDIANS);
    say(&legend(options));
    Ok(())
}

fn legend(options: &Options) -> String {
    let (dynamo, replicas) = (turns::own_guarantees(options), options.nodes - 1);
    format!(
        "All connections go to one server of each store. A pipeline has {PIPELINE} commands.

{dynamo}
Redis answers a write when the primary has synced it. Its {replicas} replica(s) follow later, so a failover
  can lose acknowledged writes. A read asks the primary's memory. Only the primary takes writes."
    )
}

/// A store and its results.
struct Side {
    store: Store,
    tools: Tools,
    /// For each row, one sample per round.
    samples: Vec<Vec<Sample>>,
}

impl Side {
    /// Writes every key that `redis-benchmark` may choose, so that each `GET` finds a value.
    async fn load(mut store: Store, options: &Options) -> Result<Self> {
        let tools = store.redis.clone().context("the store serves no Redis clients")?;
        let path = tools.directory.join("records");
        let written = redis_rows::write_data(&mut BufWriter::new(File::create(&path)?), options);
        let written = written.context("cannot write the file of the records")?;
        tools.pipe(File::open(&path)?).await?;
        std::fs::remove_file(&path)?;
        let keys: u64 = tools.ask("DBSIZE").await?.parse()?;
        ensure!(keys == written, "{} holds {keys} keys", store.name);
        // The first turn notices if the store stays busy.
        store.settle(options.settle).await?;
        Ok(Self { store, tools, samples: vec![Vec::new(); redis_rows::rows(options).len()] })
    }

    /// Runs one turn. Also returns whether the store settled afterwards.
    async fn measure(
        &mut self,
        (index, row): (usize, &Row),
        options: &Options,
    ) -> Result<(Sample, bool)> {
        let in_flight = row.connections * row.pipeline;
        let seconds = options.duration.as_secs_f64();
        let fitting = |sample: &Sample, seconds: f64| {
            ((sample.throughput * seconds) as u64).max(1).next_multiple_of(in_flight)
        };
        let estimate = match self.samples[index].last() {
            Some(sample) => *sample,
            None => {
                let commands = (in_flight * PIPELINES_OF_ESTIMATE).max(COMMANDS_OF_ESTIMATE_MIN);
                let rough = self.send(row, commands.next_multiple_of(in_flight)).await?;
                let warm = self.send(row, fitting(&rough, seconds / 5.0)).await?;
                self.store.settle(options.settle).await?;
                warm
            }
        };
        let commands = fitting(&estimate, seconds);
        let (counted, before) = (self.counted().await?, self.store.usage()?);
        let mut sample = self.send(row, commands).await?;
        let is_settled = self.store.settle(options.settle).await?;
        let after = self.store.usage()?;
        sample.cpu_us = (after.cpu - before.cpu).as_secs_f64() * 1e6 / commands as f64;
        sample.written_bytes =
            (after.write_call_bytes - before.write_call_bytes) as f64 / commands as f64;
        let counted = self.counted().await? - counted;
        let name = self.store.name;
        ensure!(!row.counts || counted >= commands, "{name} counted {counted} of {commands}");
        self.samples[index].push(sample);
        Ok((sample, is_settled))
    }

    async fn counted(&self) -> Result<u64> {
        Ok(self.tools.ask(&format!("INCRBY {COUNTER} 0")).await?.parse()?)
    }

    async fn send(&self, row: &Row, commands: u64) -> Result<Sample> {
        let Row { connections, pipeline, arguments, .. } = row;
        let line = format!("--csv -c {connections} -P {pipeline} -n {commands} {arguments}");
        let output = self.tools.benchmark(&line).await;
        // A server that has ended explains the failure better than the client can.
        let output = self.store.usage().and(output)?;
        parse(&output).with_context(|| format!("cannot read redis-benchmark's figures: {output}"))
    }
}

/// Reads the last two lines of `--csv`: the names of the columns, and their figures.
fn parse(output: &str) -> Option<Sample> {
    let mut lines = output.lines().rev();
    let (figures, names) = (lines.next()?, lines.next()?);
    let figure = |name: &str| {
        let column = names.split(',').position(|found| found.trim_matches('"') == name)?;
        let figure: f64 = figures.split(',').nth(column)?.trim_matches('"').parse().ok()?;
        figure.is_finite().then_some(figure)
    };
    Some(Sample {
        throughput: figure("rps")?,
        p50_ms: figure("p50_latency_ms")?,
        p99_ms: figure("p99_latency_ms")?,
        ..Sample::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_found_by_the_names_of_their_columns() {
        let names = r#""test","rps","p50_latency_ms","p95_latency_ms","p99_latency_ms""#;
        let sample = parse(&format!("{names}\n\"SET\",\"900.50\",\"1.5\",\"2\",\"3\"\n")).unwrap();
        assert_eq!((sample.throughput, sample.p50_ms, sample.p99_ms), (900.5, 1.5, 3.0));
        assert!(parse(&format!("{names}\n\"SET\",\"inf\",\"1.5\",\"2\",\"3\"\n")).is_none());
        assert!(parse(names).is_none());
    }
}
