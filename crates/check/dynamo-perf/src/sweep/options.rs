//! The command line of the sweep.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::{ValueEnum, value_parser};

use super::cases::{Case, Value};

/// The resident memory that a node with default settings may reach.
const MEMORY_BYTES_MAX: u64 = 2 << 30;
/// The parts of it that do not shrink with the values: the program, its connections, and the
/// 119 MiB that the smallest budget for reads has.
const FIXED_RESIDENT_BYTES: u64 = 512 << 20;
const FIXED_HEAP_BYTES: u64 = 192 << 20;

/// Which trials to run.
#[derive(Debug, Clone, clap::Args)]
#[command(args_override_self = true)]
pub struct SweepOptions {
    /// The names of the cases to run, such as `del,get_object,Update`; all by default.
    #[arg(long, value_delimiter = ',')]
    cases: Vec<String>,
    /// Run only the cases that work on these types of value.
    #[arg(long, value_delimiter = ',')]
    values: Vec<Value>,
    /// The states of the values; all by default.
    #[arg(long, value_delimiter = ',')]
    states: Vec<State>,
    /// The ways to send each case; all by default.
    #[arg(long, value_delimiter = ',')]
    ways: Vec<Way>,
    /// The nodes of the cluster. The state `versions` always has three.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=3))]
    pub(super) nodes: u8,
    /// The connections of a crowd. Each native one that never reads may take 80 MiB of this program's memory.
    #[arg(long, default_value_t = 400, value_parser = value_parser!(u16).range(4..=1000))]
    pub(super) connections: u16,
    /// Make values and requests this many times smaller than their limits.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=256))]
    pub(super) shrink: u16,
    /// Report the waits of small gets, but do not judge them, as for programs that are not optimised.
    #[arg(long)]
    pub(super) no_times: bool,
    /// Run the nodes as this build of the example `counted_node`, and judge their allocated bytes instead of
    /// their resident memory.
    #[arg(long, value_name = "PROGRAM")]
    pub(super) counted_node: Option<PathBuf>,
    /// Run `dynamo-node` of any release from this directory instead of building it.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/release")]
    pub(super) binaries: PathBuf,
    /// Where the files of the clusters go.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/chaos")]
    pub dir: PathBuf,
}

/// The state of a case's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum State {
    /// In use.
    Cached,
    /// Just deleted. A hash of counters keeps its shares then.
    Deleted,
    /// Too large for the cache of collections.
    Uncached,
    /// In a linearizable bucket.
    Linearizable,
    /// Written on both sides of a split.
    Versions,
}

/// How a case is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Way {
    /// Once.
    Alone,
    /// A hundred times, without waiting for replies.
    Pipeline,
    /// A hundred times in one transaction.
    Transaction,
    /// A hundred times in one script.
    Script,
    /// With as many keys as a request may have.
    Keys,
    /// The same from a crowd.
    CrowdWithKeys,
    /// From many connections, of which a quarter never reads.
    Crowd,
}

impl SweepOptions {
    /// The chosen cases, in the order in which they run.
    pub(super) fn cases<'a>(&self, all: &'a [Case]) -> Result<Vec<&'a Case>> {
        if let Some(name) = self.cases.iter().find(|name| all.iter().all(|it| it.name != *name)) {
            bail!("no case has the name {name}; sweep/cases.rs lists them");
        }
        let is_chosen =
            |case: &&Case| self.cases.is_empty() || self.cases.iter().any(|it| it == case.name);
        let mut chosen: Vec<&Case> = all.iter().filter(is_chosen).collect();
        if !self.values.is_empty() {
            chosen.retain(|case| case.value.is_some_and(|value| self.values.contains(&value)));
        }
        chosen.sort_by_key(|case| case.aftermath());
        Ok(chosen)
    }

    /// Small values have small budgets, but a node's fixed memory stays.
    pub(super) fn memory_bytes_max(&self) -> u64 {
        let fixed =
            if self.counted_node.is_some() { FIXED_HEAP_BYTES } else { FIXED_RESIDENT_BYTES };
        fixed + (MEMORY_BYTES_MAX - fixed) / u64::from(self.shrink)
    }

    pub(super) fn states(&self) -> Vec<State> {
        if self.states.is_empty() { State::value_variants() } else { &self.states }.to_vec()
    }

    /// The first request for a key merges its versions, so that state gets only the last of the ways.
    pub(super) fn ways(&self, state: State) -> Vec<Way> {
        let ways = if self.ways.is_empty() { Way::value_variants() } else { &self.ways };
        ways[if state == State::Versions { ways.len() - 1 } else { 0 }..].to_vec()
    }
}

impl State {
    /// Whether the state can change what a case costs.
    pub(super) fn suits(self, case: &Case) -> bool {
        match case.value {
            None | Some(Value::ManyKeys | Value::Group | Value::LargeGroup) => self == Self::Cached,
            Some(Value::SmallObject | Value::SmallString) => {
                matches!(self, Self::Cached | Self::Linearizable)
            }
            // A plain object always has siblings, and no cache holds one of this size.
            Some(Value::Object | Value::Indexed) => {
                matches!(self, Self::Cached | Self::Linearizable)
            }
            Some(Value::String) => !matches!(self, Self::Deleted | Self::Uncached),
            Some(Value::Hash) => true,
            Some(Value::Set | Value::SortedSet) => self != Self::Deleted,
        }
    }
}
