//! Counts the work of each request under valgrind. Unlike times, these counts do not depend on
//! the processor's speed, though they still depend on how many requests share a packet or a sync.
//!
//! callgrind reports instructions, system calls and calls of the allocators between two dumps. DHAT
//! reports copied bytes only when a process ends. So each row gets a cluster that runs it once more
//! than a reference cluster, and the difference counts.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::callers::{Callers, Extent};
use super::driver::Driver;
use super::options::{Options, Program, Row};
use super::store::Store;
use super::summary;
use super::valgrind::{self, Profile};
use crate::clock;

/// The replica that no client waits for ends its work within this time.
const LAST_REPLICA: Duration = Duration::from_millis(300);
/// How long the nodes are watched without requests: several periods of gossip and probes.
const IDLE: Duration = Duration::from_secs(3);

const FIGURES: [(&str, usize); 5] = [
    ("instructions", 0),
    ("allocations", 1),
    ("frames", 2),
    ("system calls", 2),
    ("copied bytes", 0),
];

/// The figures of callgrind and of the metrics: all but the last of [`FIGURES`].
type Counts = [f64; 4];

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
        for (row, counts) in counts.into_iter().enumerate() {
            let copied = side.copied_bytes(Some(row)).await? - without_row;
            let totals = counts.into_iter().chain([copied]);
            let figures = Vec::from_iter(totals.map(|total| total / options.records as f64));
            ensure!(
                figures.iter().all(|figure| *figure >= 0.0),
                "background work outweighs the requests; stop other programs, or raise --records"
            );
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
    say("The work of idle nodes is subtracted, except from the copied bytes.");
    Ok(())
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
        let (store, drivers) = self.start(valgrind::callgrind(self.output)).await?;
        self.tell(&store, "instrumentation on")?;
        // valgrind now translates all code anew. The work that piles up meanwhile must not pass for idle.
        tokio::time::sleep(IDLE).await;
        let idle = async || {
            tokio::time::sleep(IDLE).await;
            Ok(())
        };
        let (idle, idle_time) = self.observe(&store, idle).await?;
        let mut rows = Vec::new();
        for load in &drivers {
            let (all, time) = self.observe(&store, async || self.send(&store, load).await).await?;
            let periods = time.div_duration_f64(idle_time);
            rows.push(std::array::from_fn(|figure| all[figure] - idle[figure] * periods));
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

    /// What a cluster copies from its start to its end, if the row at this place runs once more.
    async fn copied_bytes(&self, row: Option<usize>) -> Result<f64> {
        let (store, drivers) = self.start(valgrind::dhat(self.output)).await?;
        if let Some(row) = row {
            self.send(&store, &drivers[row]).await?;
        }
        let ids = store.process_ids();
        store.remove().await?;
        let bytes = ids.into_iter().map(|id| valgrind::copied_bytes(self.output, id));
        Ok(bytes.sum::<Result<u64>>()? as f64)
    }

    /// Starts the nodes, writes the records, and runs each row once, which opens its connections.
    async fn start(&self, options: Vec<String>) -> Result<(Store, Vec<(Row, Driver)>)> {
        let program = Program::Valgrind { path: self.node.to_owned(), options };
        let store = Store::create((self.name, program), self.directory, self.options).await?;
        let (native, loading) = (store.connect().await?, self.options.loading_rows());
        let mut drivers = Vec::new();
        for &row in loading.iter().chain(&self.options.rows) {
            let load = (row, store.driver(row, &native, self.options).await?);
            self.send(&store, &load).await?;
            drivers.push(load);
        }
        Ok((store, drivers.split_off(loading.len())))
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
