//! The table of the loads that `--rows` chooses from.

use clap::ValueEnum;
use clap::builder::PossibleValue;
use dynamo_bench::arguments::Mix;

use self::Interface::{Buffered, Commits, HotSwaps, Http, Native, Redis, Swaps};
use self::Pace::{Fixed, Full, HalfOf, Paused};
use crate::callers::Operations;
use crate::store::Action;
use crate::store::resp::Commands;

const PUT: Operations = Operations::Only(Action::Put);
const GET: Operations = Operations::Only(Action::Get);

/// A row's position decides its keys, so new rows go last.
const ROWS: [Row; 25] = [
    row("put", "put, native", Native, PUT, Full),
    row("get", "get, native", Native, GET, Full),
    row("http-put", "put, HTTP", Http, PUT, Full),
    row("http-get", "get, HTTP", Http, GET, Full),
    row("buffered-put", "put, buffered", Buffered, PUT, Full),
    row("half-put", "put, half load", Native, PUT, HalfOf("put")),
    row("half-get", "get, half load", Native, GET, HalfOf("get")),
    // Buffered puts run at the rate of synced ones, so that their latencies can be compared.
    row("half-buffered-put", "put, buffered, half load", Buffered, PUT, HalfOf("put")),
    row("cas", "compare-and-set", Swaps, PUT, Full),
    row("hot-cas", "compare-and-set, hot key", HotSwaps, PUT, Full),
    row("redis-set", "SET", Redis(Commands::Single), PUT, Full),
    row("redis-safe-set", "SET, on two disks", Redis(Commands::OnTwoDisks), PUT, Full),
    row("redis-get", "GET", Redis(Commands::Single), GET, Full),
    row("pipelined-set", "SET, pipelined", Redis(Commands::Pipelined), PUT, Full),
    row("pipelined-get", "GET, pipelined", Redis(Commands::Pipelined), GET, Full),
    row("redis-mixed", "mixed commands", Redis(Commands::Mixed), PUT, Full),
    row("ycsb-a", "YCSB A", Native, Operations::Mix(Mix::A), Full),
    row("ycsb-b", "YCSB B", Native, Operations::Mix(Mix::B), Full),
    row("ycsb-c", "YCSB C", Native, Operations::Mix(Mix::C), Full),
    row("fixed-rate", "fixed rate", Native, Operations::Mix(Mix::A), Fixed),
    row("paused", "fixed rate, node paused", Native, Operations::Mix(Mix::A), Paused),
    Row { keys: Keys::New, ..row("load", "bulk load", Native, PUT, Full) },
    Row { keys: Keys::All, ..row("uncached-get", "get, uncached", Native, GET, Full) },
    Row { keys: Keys::Scanned, ..row("scan", "full scan", Native, GET, Full) },
    row("commit", "two-key commit", Commits, PUT, Full),
];

/// A load of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Row {
    /// The name on the command line.
    pub(super) id: &'static str,
    /// The name in the output.
    pub(super) name: &'static str,
    pub(super) interface: Interface,
    pub(super) operations: Operations,
    pub(super) pace: Pace,
    pub(super) keys: Keys,
}

/// The keys that a row uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    /// The `--records` keys that are written before the first round.
    Prepared,
    /// Each round adds its share of `--bulk-records`.
    New,
    /// Both of these, chosen at random.
    All,
    /// Both of these, in the store's own order.
    Scanned,
}

/// How the operations reach the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    /// The store's own protocol.
    Native,
    /// The same, with a bucket that acknowledges puts before they are synced.
    Buffered,
    Http,
    /// Pipelines of gets over HTTPS, which replace `http-get` when threads are compared.
    LightHttp,
    Swaps,
    HotSwaps,
    /// Swaps of two keys at a time.
    Commits,
    Redis(Commands),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// A closed loop.
    Full,
    /// An open loop at half the throughput of that row.
    HalfOf(&'static str),
    /// An open loop at `--rate`.
    Fixed,
    /// The same, while one node is paused.
    Paused,
}

const fn row(
    id: &'static str,
    name: &'static str,
    via: Interface,
    of: Operations,
    at: Pace,
) -> Row {
    Row { id, name, interface: via, operations: of, pace: at, keys: Keys::Prepared }
}

impl Row {
    pub(super) fn named(id: &str) -> Self {
        Self::from_str(id, false).expect("the code uses only the rows of the table")
    }

    /// The rows with these ids, which spaces separate.
    pub(super) fn list(ids: &str) -> Vec<Self> {
        ids.split(' ').map(Self::named).collect()
    }

    /// The rows that write the records which these rows need.
    pub(super) fn loading(rows: &[Self]) -> Vec<Self> {
        let loader = |row: &Self| match row.interface {
            Native | Buffered | Http | Interface::LightHttp => "put",
            Swaps | HotSwaps => "cas",
            Commits => "commit",
            Redis(_) => "redis-set",
        };
        ROWS.into_iter().filter(|it| rows.iter().any(|row| loader(row) == it.id)).collect()
    }

    pub(super) fn position(self) -> u64 {
        ROWS.iter().take_while(|row| row.id != self.id).count() as u64
    }

    pub(super) fn has_fixed_rate(self) -> bool {
        matches!(self.pace, Fixed | Paused)
    }

    pub(super) fn is_bulk(self) -> bool {
        self.keys != Keys::Prepared
    }

    pub(super) fn is_redis(self) -> bool {
        matches!(self.interface, Redis(_))
    }
}

impl ValueEnum for Row {
    fn value_variants<'a>() -> &'a [Self] {
        &ROWS
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.id).help(self.name))
    }
}
