//! Counts the work of each request under valgrind. Unlike times, these counts do not depend on
//! the processor's speed, though they still depend on how many requests share a packet or a sync.
//!
//! callgrind reports instructions, system calls and calls of the allocators between two dumps. DHAT
//! reports copied bytes only when a process ends. So each row gets a cluster of its own, and the
//! difference from a cluster that only writes the records counts.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_testbed::clock;
use dynamo_testbed::process::output_of;

use super::contender::Contender;
use super::options::{Options, Side};
use super::rows::Row;
use super::summary::Summary;
use super::valgrind::{self, Profile};
use crate::callers::Extent;
use crate::servers::Servers;
use crate::store::Driver;

/// valgrind slows a node down fiftyfold. With the usual timeouts it would hedge, and give up on peers. The
/// scrub and anti-entropy would add fifty times their share to each request.
const PATIENT: [&str; 8] = [
    "timing.scrub_interval=1h",
    "timing.anti_entropy_interval=1h",
    "timing.request_timeout=14s",
    "timing.hop_timeout=12s",
    "timing.stand_in_delay=12s",
    "timing.hedge_delay_min=10s",
    "quic.idle_timeout=60s",
    "threads=1",
];
/// The replica that no client waits for ends its work within this time.
const LAST_REPLICA: Duration = Duration::from_millis(300);
/// How long the nodes are watched without requests: two periods of gossip and probes.
const IDLE: Duration = Duration::from_secs(2);
/// How often callgrind counts each row, and the idle nodes. The lowest count stands, because work
/// such as checkpoints comes in bursts, and at valgrind's speed one burst outweighs a row of gets.
const TRIES: u32 = 4;
/// How often a row runs under DHAT. Its bytes must outweigh the difference between two starts of a cluster.
const PASSES: u32 = 8;

const FIGURES: [(&str, usize); 5] = [
    ("instructions", 0),
    ("allocations", 1),
    ("frames", 2),
    ("system calls", 2),
    ("copied bytes", 0),
];

/// The figures of callgrind and of the metrics: all but the last of [`FIGURES`].
type Counts = [f64; 4];
const SYSTEM_CALLS: usize = 3;

pub(super) async fn run(options: &Options, directory: &Path) -> Result<()> {
    let mut summary = Summary::of(options);
    for (column, side) in options.sides().iter().enumerate() {
        let output = &directory.join(format!("valgrind-{column}"));
        fs_err::create_dir(output)?;
        let counter = Counter { side, options, directory, output };
        println!("{}: counting with callgrind", side.name);
        let counts = counter.count().await?;
        println!("{}: counting with DHAT", side.name);
        let without_row = counter.copied_bytes(None).await?;
        for (&row, counts) in options.rows.iter().zip(counts) {
            let copied = (counter.copied_bytes(Some(row)).await? - without_row) / f64::from(PASSES);
            for ((name, places), total) in
                FIGURES.into_iter().zip(counts.into_iter().chain([copied]))
            {
                ensure!(
                    total >= 0.0,
                    "cannot count the {name} of `{}`: background work outweighs the requests; \
                     stop other programs, or raise --records",
                    row.name
                );
                summary.add(row.name, column, &[(name, places, total / options.records as f64)]);
            }
        }
    }
    options.rows.iter().for_each(|row| summary.print(row.name));
    println!("\nEach figure is the sum over all nodes for one request.");
    println!("The work of idle nodes is subtracted, except from system calls and copied bytes.");
    Ok(())
}

/// The lowest of each figure in [`TRIES`] tries.
async fn lowest(mut one_try: impl AsyncFnMut() -> Result<Counts>) -> Result<Counts> {
    let mut lowest = one_try().await?;
    for _ in 1..TRIES {
        let counts = one_try().await?;
        lowest = std::array::from_fn(|figure| lowest[figure].min(counts[figure]));
    }
    Ok(lowest)
}

struct Counter<'a> {
    side: &'a Side,
    options: &'a Options,
    directory: &'a Path,
    /// Where valgrind's files go.
    output: &'a Path,
}

impl Counter<'_> {
    /// The totals of each row.
    async fn count(&self) -> Result<Vec<Counts>> {
        let mut store = self.start(valgrind::callgrind(self.output)).await?;
        self.tell(&store.servers, "instrumentation on")?;
        let mut idle = lowest(async || {
            let (counts, time) = self.observe(&mut store, None).await?;
            Ok(counts.map(|count| count / time))
        })
        .await?;
        // An idle node wakes up for each timer, but a busy node is awake already.
        idle[SYSTEM_CALLS] = 0.0;
        let mut rows = Vec::new();
        for &row in &self.options.rows {
            let driver = store.driver(row).await?;
            let one_try = async || {
                let (all, time) = self.observe(&mut store, Some((row, &driver))).await?;
                Ok(std::array::from_fn(|figure| all[figure] - idle[figure] * time))
            };
            rows.push(lowest(one_try).await?);
        }
        store.servers.remove().await?;
        Ok(rows)
    }

    /// What the nodes do during one run of a row, or while they are idle, and the seconds that it takes.
    async fn observe(
        &self,
        store: &mut Contender<'_>,
        load: Option<(Row, &Arc<dyn Driver>)>,
    ) -> Result<(Counts, f64)> {
        const FRAMES: [&str; 1] = ["dynamo_transport_frames_sent_total"];
        let before = store.servers.counters(FRAMES).await?;
        self.tell(&store.servers, "zero")?;
        let began = clock::now();
        match load {
            Some((row, driver)) => send(store, row, driver).await?,
            None => tokio::time::sleep(IDLE).await,
        }
        let time = (clock::now() - began).as_secs_f64();
        self.tell(&store.servers, "dump")?;
        let frames = store.servers.growth(FRAMES, &before).await?.into_iter().flatten().sum();
        let mut sum = Profile::default();
        for id in store.servers.process_ids() {
            sum.add(&valgrind::take_dump(self.output, id)?)?;
        }
        ensure!(sum.instructions > 0, "callgrind has counted nothing");
        Ok((
            [sum.instructions as f64, sum.allocations as f64, frames, sum.system_calls as f64],
            time,
        ))
    }

    /// What a cluster copies from its start to its end, with [`PASSES`] runs of the row, if any.
    async fn copied_bytes(&self, row: Option<Row>) -> Result<f64> {
        let mut store = self.start(valgrind::dhat(self.output)).await?;
        if let Some(row) = row {
            let driver = store.driver(row).await?;
            for _ in 0..PASSES {
                send(&mut store, row, &driver).await?;
            }
        }
        let ids = store.servers.process_ids();
        store.servers.remove().await?;
        let bytes = ids.into_iter().map(|id| valgrind::copied_bytes(self.output, id));
        Ok(bytes.sum::<Result<u64>>()? as f64)
    }

    /// Starts the nodes under valgrind with these options, and writes the records.
    async fn start(&self, tool: Vec<String>) -> Result<Contender<'_>> {
        let mut program = self.side.program.clone();
        program.settings.splice(..0, PATIENT.map(str::to_owned));
        program.wrapper = [vec!["valgrind".to_owned()], tool].concat();
        let side = Side { program, ..*self.side };
        let mut store = Contender::start(&side, self.directory, self.options).await?;
        for row in Row::loading(&self.options.rows) {
            let driver = store.driver(row).await?;
            send(&mut store, row, &driver).await?;
        }
        Ok(store)
    }

    /// Gives callgrind a command in every node.
    fn tell(&self, servers: &Servers, command: &str) -> Result<()> {
        for id in servers.process_ids() {
            let mut vgdb = Command::new("vgdb");
            vgdb.arg(valgrind::pipes(self.output)).arg(format!("--pid={id}"));
            output_of(vgdb.args(command.split(' ')))
                .with_context(|| format!("`vgdb {command}`"))?;
        }
        Ok(())
    }
}

/// Sends the row's request once for each record.
async fn send(store: &mut Contender<'_>, row: Row, driver: &Arc<dyn Driver>) -> Result<()> {
    let traffic = store.options.traffic(row.operations, Extent::EveryRecord, 0);
    let failures = store.play(driver, traffic).await?.failures;
    ensure!(failures.count() == 0, "retries would distort the counts: {failures}; lower --clients");
    tokio::time::sleep(LAST_REPLICA).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::lowest;

    #[tokio::test]
    async fn a_burst_of_background_work_in_one_try_changes_no_figure() {
        let quiet = [50.0, 3.0, 2.0, 1.0];
        let tries =
            [[140.0, 9.0, 2.0, 4.0], [50.0, 3.0, 2.0, 2.0], [51.0, 3.0, 3.0, 1.0], [99.0; 4]];
        let mut tries = tries.into_iter();
        let one_try = async || Ok(tries.next().unwrap());
        assert_eq!(lowest(one_try).await.unwrap().to_vec(), quiet);
    }
}
