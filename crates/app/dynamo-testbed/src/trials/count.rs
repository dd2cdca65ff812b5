//! Counts the work of each request under valgrind. Unlike times, these counts show a gain of a few
//! percent on a busy machine.
//!
//! callgrind reports instructions, system calls and calls of the allocators between two dumps. DHAT
//! reports copied bytes only when a process ends, so each row gets a cluster of its own, from whose
//! total that of a cluster without the row is subtracted.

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
const LAST_REPLICA: Duration = Duration::from_millis(500);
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
        for (row, counts) in options.rows.iter().zip(counts) {
            let copied = side.copied_bytes(Some(*row)).await? - without_row;
            let totals = counts.into_iter().chain([copied]);
            rows.push(Vec::from_iter(totals.map(|total| total / options.records as f64)));
        }
        sides.push((name, rows));
    }
    for (index, row) in options.rows.iter().enumerate() {
        let columns: Vec<_> = sides.iter().map(|(name, rows)| (*name, &*rows[index])).collect();
        say("");
        summary::single_table(row.name(), &FIGURES, &columns).iter().for_each(|line| say(line));
    }
    say(
        "\nEach figure is the sum over all nodes for one request, less what idle nodes do meanwhile.",
    );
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
        let (store, native) = self.start(valgrind::callgrind(self.output)).await?;
        self.tell(&store, "instrumentation on")?;
        // valgrind translates code when it first runs, which would slow the first row down.
        for row in self.options.loading_rows() {
            self.send(&store, &native, row).await?;
        }
        let idle = async || {
            tokio::time::sleep(IDLE).await;
            Ok(())
        };
        let (idle, idle_time) = self.observe(&store, idle).await?;
        let mut rows = Vec::new();
        for row in &self.options.rows {
            let (all, time) =
                self.observe(&store, async || self.send(&store, &native, *row).await).await?;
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
        let counts = [sum.instructions, sum.allocations, frames, sum.system_calls];
        Ok((counts.map(|count| count as f64), time))
    }

    /// What a cluster copies from its start to its end.
    async fn copied_bytes(&self, row: Option<Row>) -> Result<f64> {
        let (store, native) = self.start(valgrind::dhat(self.output)).await?;
        if let Some(row) = row {
            self.send(&store, &native, row).await?;
        }
        let ids = store.process_ids();
        store.remove().await?;
        let bytes = ids.into_iter().map(|id| valgrind::copied_bytes(self.output, id));
        Ok(bytes.sum::<Result<u64>>()? as f64)
    }

    /// Starts the nodes, and writes the records.
    async fn start(&self, options: Vec<String>) -> Result<(Store, Driver)> {
        let program = Program::Valgrind { path: self.node.to_owned(), options };
        let store = Store::create((self.name, program), self.directory, self.options).await?;
        let native = store.connect().await?;
        for row in self.options.loading_rows() {
            self.send(&store, &native, row).await?;
        }
        Ok((store, native))
    }

    /// Sends the row's request once for each record.
    async fn send(&self, store: &Store, native: &Driver, row: Row) -> Result<()> {
        let driver = store.driver(row, native, self.options).await?;
        let load = (row.action(), Extent::EveryRecord);
        let mut callers = Callers::start(&driver, load, self.options, 0);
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
