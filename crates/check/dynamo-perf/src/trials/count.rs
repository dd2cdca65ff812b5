//! Counts the work of each request under valgrind. Unlike times, these counts do not depend on
//! the processor's speed, though they still depend on how many requests share a packet or a sync.
//!
//! callgrind reports instructions, system calls and calls of the allocators between two dumps. DHAT
//! reports copied bytes only when a process ends. So each row gets a cluster of its own, and the
//! difference from a cluster that only writes the records counts.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_testbed::clock;

use super::callers::{Callers, Extent};
use super::driver::Driver;
use super::options::{Options, Program, Row};
use super::store::Store;
use super::summary;
use super::valgrind::{self, Profile};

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

pub(super) async fn run(options: &Options, directory: &Path, say: fn(&str)) -> Result<()> {
    say(&options.describe());
    let mut sides = Vec::new();
    for (name, program) in options.sides() {
        let output = directory.join(format!("valgrind-{}", sides.len()));
        fs_err::create_dir(&output)?;
        let side = Side { name, node: program.path(), options, directory, output: &output };
        say(&format!("{name}: counting with callgrind"));
        let counts = side.count().await?;
        say(&format!("{name}: counting with DHAT"));
        let without_row = side.copied_bytes(None).await?;
        let mut rows = Vec::new();
        for (&row, counts) in options.rows.iter().zip(counts) {
            let copied = (side.copied_bytes(Some(row)).await? - without_row) / f64::from(PASSES);
            let totals = counts.into_iter().chain([copied]);
            let figures = Vec::from_iter(totals.map(|total| total / options.records as f64));
            for ((name, _), figure) in FIGURES.iter().zip(&figures) {
                ensure!(
                    *figure >= 0.0,
                    "cannot count the {name} of `{}`: background work outweighs the requests; \
                     stop other programs, or raise --records",
                    row.name()
                );
            }
            rows.push(figures);
        }
        sides.push((name, rows));
    }
    for (index, row) in options.rows.iter().enumerate() {
        let columns: Vec<_> = sides.iter().map(|(name, rows)| (*name, &*rows[index])).collect();
        say("");
        summary::single_table(row.name(), &FIGURES, &columns).iter().for_each(|line| say(line));
    }
    say("\nEach figure is the sum over all nodes for one request.");
    say("The work of idle nodes is subtracted, except from system calls and copied bytes.");
    Ok(())
}

/// The lowest of each figure in [`TRIES`] tries.
async fn lowest(one_try: impl AsyncFn() -> Result<Counts>) -> Result<Counts> {
    let mut lowest = one_try().await?;
    for _ in 1..TRIES {
        let counts = one_try().await?;
        lowest = std::array::from_fn(|figure| lowest[figure].min(counts[figure]));
    }
    Ok(lowest)
}

struct Side<'a> {
    name: &'static str,
    node: &'a Path,
    options: &'a Options,
    directory: &'a Path,
    /// Where valgrind's files go.
    output: &'a Path,
}

impl Side<'_> {
    /// The totals of each row.
    async fn count(&self) -> Result<Vec<Counts>> {
        let (store, drivers) =
            self.start(valgrind::callgrind(self.output), &self.options.rows).await?;
        self.tell(&store, "instrumentation on")?;
        let mut idle = lowest(async || {
            let rest = async || {
                tokio::time::sleep(IDLE).await;
                Ok(())
            };
            let (counts, time) = self.observe(&store, rest).await?;
            Ok(counts.map(|count| count / time.as_secs_f64()))
        })
        .await?;
        // An idle node wakes up for each timer, but a busy node is awake already.
        idle[SYSTEM_CALLS] = 0.0;
        let mut rows = Vec::new();
        for load in &drivers {
            let one_try = async || {
                let send = async || self.send(&store, load).await;
                let (all, time) = self.observe(&store, send).await?;
                Ok(std::array::from_fn(|figure| all[figure] - idle[figure] * time.as_secs_f64()))
            };
            rows.push(lowest(one_try).await?);
        }
        store.remove().await?;
        Ok(rows)
    }

    /// What the nodes do during some work, and how long that takes.
    async fn observe(
        &self,
        store: &Store,
        work: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<(Counts, Duration)> {
        const FRAMES: &str = "dynamo_transport_frames_sent_total";
        let frames_before = store.counter(FRAMES).await?;
        self.tell(store, "zero")?;
        let began = clock::now();
        work().await?;
        let time = clock::now() - began;
        self.tell(store, "dump")?;
        let frames = store.counter(FRAMES).await? - frames_before;
        let mut sum = Profile::default();
        for id in store.process_ids() {
            sum.add(&valgrind::take_dump(self.output, id)?)?;
        }
        ensure!(sum.instructions > 0, "callgrind has counted nothing");
        let counts = [sum.instructions, sum.allocations, frames, sum.system_calls];
        Ok((counts.map(|count| count as f64), time))
    }

    /// What a cluster copies from its start to its end, with [`PASSES`] runs of the row, if any.
    async fn copied_bytes(&self, row: Option<Row>) -> Result<f64> {
        let (store, drivers) = self.start(valgrind::dhat(self.output), row.as_slice()).await?;
        for load in &drivers {
            for _ in 0..PASSES {
                self.send(&store, load).await?;
            }
        }
        let ids = store.process_ids();
        store.remove().await?;
        let bytes = ids.into_iter().map(|id| valgrind::copied_bytes(self.output, id));
        Ok(bytes.sum::<Result<u64>>()? as f64)
    }

    /// Starts the nodes, writes the records, and returns a driver for each row.
    async fn start(
        &self,
        options: Vec<String>,
        rows: &[Row],
    ) -> Result<(Store, Vec<(Row, Driver)>)> {
        let program = Program::Valgrind { path: self.node.to_owned(), options };
        let store = Store::create((self.name, program), self.directory, self.options).await?;
        let native = store.connect().await?;
        for row in self.options.loading_rows() {
            self.send(&store, &(row, store.driver(row, &native, self.options).await?)).await?;
        }
        let mut drivers = Vec::new();
        for &row in rows {
            drivers.push((row, store.driver(row, &native, self.options).await?));
        }
        Ok((store, drivers))
    }

    /// Sends the row's request once for each record.
    async fn send(&self, store: &Store, (row, driver): &(Row, Driver)) -> Result<()> {
        let load = (row.action(), Extent::EveryRecord);
        let mut callers = Callers::start(driver, load, self.options, 0);
        let outcome = callers.finish().await;
        store.usage().and(outcome)?;
        let failures = callers.tally().failures;
        ensure!(
            failures.0.is_empty(),
            "retries would distort the counts: {failures}; lower --clients"
        );
        tokio::time::sleep(LAST_REPLICA).await;
        Ok(())
    }

    /// Gives callgrind a command in every node.
    fn tell(&self, store: &Store, command: &str) -> Result<()> {
        for id in store.process_ids() {
            let mut vgdb = Command::new("vgdb");
            vgdb.arg(valgrind::pipes(self.output)).arg(format!("--pid={id}"));
            let told = vgdb.args(command.split(' ')).output().context("cannot start vgdb")?;
            let errors = String::from_utf8_lossy(&told.stderr);
            ensure!(told.status.success(), "`vgdb {command}` failed: {errors}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::lowest;

    #[tokio::test]
    async fn a_burst_of_background_work_in_one_try_changes_no_figure() {
        let quiet = [50.0, 3.0, 2.0, 1.0];
        let tries =
            [[140.0, 9.0, 2.0, 4.0], [50.0, 3.0, 2.0, 2.0], [51.0, 3.0, 3.0, 1.0], [99.0; 4]];
        let tries = RefCell::new(tries.into_iter());
        let one_try = async || Ok(tries.borrow_mut().next().unwrap());
        assert_eq!(lowest(one_try).await.unwrap().to_vec(), quiet);
    }
}
