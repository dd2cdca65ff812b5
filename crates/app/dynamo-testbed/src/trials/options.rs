//! The command line of the trials. `cargo xtask bench` holds the defaults and the help for users.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use dynamo_bench::arguments::Distribution;

/// What a store keeps per record besides the value, roughly.
const RECORD_OVERHEAD_BYTES: u64 = 200;
/// A store may hold a record this often: the current version, a replaced one, and a compaction's copy.
const COPIES_ON_DISK: u64 = 3;
/// Logs and reserves of one server.
const SERVER_BYTES: u64 = 1 << 30;

/// Starts stores on this machine and measures them. Use it through `cargo xtask bench`.
#[derive(Debug, Parser)]
pub struct Options {
    /// The data goes into a subdirectory of this directory.
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// The directory of the `dynamo-node` to measure.
    #[arg(long)]
    binaries: PathBuf,
    /// The directory of a `dynamo-node` to compare with.
    #[arg(long, conflicts_with = "etcd")]
    release: Option<PathBuf>,
    /// The etcd program to compare with.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Compares with the same nodes when they serve HTTPS.
    #[arg(long, conflicts_with_all = ["release", "etcd"])]
    https: bool,
    /// Compares two threads with one. The nodes serve HTTPS, and a light client makes those gets.
    #[arg(long, conflicts_with_all = ["release", "etcd", "https"])]
    pub(super) threads: bool,
    /// The directory of `redis-server`, `redis-cli` and `redis-benchmark`, to compare with Redis. That
    /// comparison has rows of its own.
    #[arg(long, conflicts_with_all = ["release", "etcd", "https", "threads", "phases"])]
    pub(super) redis: Option<PathBuf>,
    /// Servers of each store.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) nodes: u16,
    /// A setting of all Dynamo nodes.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub(super) settings: Vec<String>,
    /// Number of keys.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub(super) records: u64,
    /// Bytes of a value.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=16_777_216))]
    pub(super) value_bytes: u32,
    /// Concurrent callers.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(super) clients: u32,
    /// How timed loads choose their keys.
    #[arg(long, value_enum)]
    pub(super) distribution: Distribution,
    /// The length of a timed load.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub(super) duration: Duration,
    /// The longest wait for a store to finish its background work.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub(super) settle: Duration,
    /// The length of the phase `rest`.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub(super) rest: Duration,
    /// Rounds of a comparison.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) rounds: u32,
    /// Rows of a comparison.
    #[arg(long, value_enum, value_delimiter = ',', required_unless_present = "phases")]
    pub(super) rows: Vec<Row>,
    /// Fills each store in these phases, instead of comparing by turns.
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "rows")]
    pub(super) phases: Vec<Phase>,
}

/// A load of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Row {
    Put,
    Get,
    HttpPut,
    HttpGet,
    BufferedPut,
    HalfPut,
    HalfGet,
    HalfBufferedPut,
}

impl Row {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Put => "put, native",
            Self::Get => "get, native",
            Self::HttpPut => "put, HTTP",
            Self::HttpGet => "get, HTTP",
            Self::BufferedPut => "put, buffered",
            Self::HalfPut => "put, half load",
            Self::HalfGet => "get, half load",
            Self::HalfBufferedPut => "put, buffered, half load",
        }
    }

    /// The same operation over the store's own protocol.
    pub(super) fn native(self) -> Self {
        match self {
            Self::HttpPut => Self::Put,
            Self::HttpGet => Self::Get,
            native => native,
        }
    }

    pub(super) fn is_get(self) -> bool {
        matches!(self, Self::Get | Self::HttpGet | Self::HalfGet)
    }

    pub(super) fn is_buffered(self) -> bool {
        matches!(self, Self::BufferedPut | Self::HalfBufferedPut)
    }

    /// For an open loop, the row at half of whose throughput it runs. Buffered puts run at the rate
    /// of synced ones, so that their latencies can be compared.
    pub(super) fn full_load(self) -> Option<Self> {
        match self {
            Self::HalfPut | Self::HalfBufferedPut => Some(Self::Put),
            Self::HalfGet => Some(Self::Get),
            Self::Put | Self::Get | Self::HttpPut | Self::HttpGet | Self::BufferedPut => None,
        }
    }
}

/// A step of a fill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Phase {
    Put,
    Overwrite,
    Delete,
    Get,
    Restart,
    Rest,
}

/// The program of a store.
#[derive(Debug, Clone)]
pub(super) enum Program {
    Dynamo(PathBuf),
    /// Dynamo, with the certificates for HTTPS that its `init` makes.
    Https {
        path: PathBuf,
        threads: Option<u8>,
    },
    Etcd(PathBuf),
    Redis(PathBuf),
}

impl Program {
    pub(super) fn path(&self) -> &Path {
        let (Self::Dynamo(path) | Self::Https { path, .. } | Self::Etcd(path) | Self::Redis(path)) =
            self;
        path
    }
}

impl Options {
    /// Refuses combinations that cannot be measured, before anything starts.
    pub(super) fn check(&self) -> Result<()> {
        ensure!(!self.duration.is_zero(), "--duration must be longer than zero");
        let first = self.phases.first();
        ensure!(first.is_none_or(|phase| *phase == Phase::Put), "--phases must begin with put");
        ensure!(
            (self.etcd.is_none() && self.redis.is_none()) || self.nodes <= 3,
            "etcd and Redis copy a key to all servers, Dynamo to three; give at most --nodes 3"
        );
        for (at, row) in self.rows.iter().enumerate() {
            ensure!(
                row.full_load().is_none_or(|full| self.rows[..at].contains(&full)),
                "a row at half load takes its rate from the row `put` or `get`; name that one first"
            );
            ensure!(self.etcd.is_none() || !row.is_buffered(), "etcd has no buffered puts");
        }
        for (_, program) in self.sides() {
            let path = program.path();
            ensure!(path.is_file(), "there is no program {}", path.display());
        }
        Ok(())
    }

    /// The names and programs of the stores, this tree's first.
    pub(super) fn sides(&self) -> Vec<(&'static str, Program)> {
        let node = |directory: &PathBuf| Program::Dynamo(directory.join("dynamo-node"));
        let https = |threads| Program::Https { path: self.binaries.join("dynamo-node"), threads };
        if self.https {
            return vec![("HTTPS", https(None)), ("HTTP", node(&self.binaries))];
        }
        if self.threads {
            return vec![("2 threads", https(Some(2))), ("1 thread", https(Some(1)))];
        }
        let mut sides = vec![("this tree", node(&self.binaries))];
        sides.extend(self.release.iter().map(|directory| ("release", node(directory))));
        sides.extend(self.etcd.iter().map(|program| ("etcd", Program::Etcd(program.clone()))));
        let server = |directory: &PathBuf| Program::Redis(directory.join("redis-server"));
        sides.extend(self.redis.iter().map(|directory| ("Redis", server(directory))));
        sides
    }

    /// N, the number of copies of a key.
    pub(super) fn replication(&self) -> u16 {
        self.nodes.min(3)
    }

    /// An estimate. A fill holds one store at a time, a comparison all of them.
    pub(super) fn disk_bytes_needed(&self) -> u64 {
        let stores = if self.phases.is_empty() { self.sides().len() as u64 } else { 1 };
        let data = self.records * (u64::from(self.value_bytes) + RECORD_OVERHEAD_BYTES);
        let copies = u64::from(self.replication()) * COPIES_ON_DISK;
        stores * (data * copies + u64::from(self.nodes) * SERVER_BYTES)
    }

    /// The load in words, for the head of the output.
    pub(super) fn describe(&self) -> String {
        let Self { nodes, records, value_bytes, clients, .. } = self;
        let keys = format!("{:?}", self.distribution).to_lowercase();
        let settings: String = self.settings.iter().map(|set| format!(", {set}")).collect();
        format!(
            "{nodes} node(s), N={}, {records} records of {value_bytes} bytes, {keys} keys, \
             {clients} callers, synced writes{settings}",
            self.replication()
        )
    }
}
