//! Causes the faults that the seed and the scenario decide.

pub(crate) mod network;
pub(crate) mod processes;
pub(crate) mod resize;

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::Instant;
use tokio::time::Instant as Deadline;

use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, nodes};
use crate::shared::Shared;

pub use network::NetworkFault;
pub use processes::ProcessFault;

/// The shortest and the longest pause between two faults.
const CALM: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));

/// Which faults happened when, for the report and for the checks.
#[derive(Debug, Clone)]
pub struct Journal {
    entries: Shared<Entries>,
    clock: RunClock,
}

#[derive(Debug, Default)]
struct Entries {
    lines: Vec<String>,
    counts: BTreeMap<&'static str, u64>,
    kills: Vec<(Instant, HostIndex)>,
}

impl Journal {
    /// An empty journal.
    #[must_use]
    pub fn new(clock: RunClock) -> Self {
        Self { entries: Shared::default(), clock }
    }

    /// Adds a line with the current time.
    pub fn note(&self, what: &str) {
        let line = format!("{:>8.3} s: {what}", self.clock.elapsed().as_secs_f64());
        self.entries.lock().lines.push(line);
    }

    pub(crate) fn fault(&self, name: &'static str, what: &str) {
        self.note(what);
        *self.entries.lock().counts.entry(name).or_default() += 1;
    }

    /// Kills nodes. The kill is recorded both before and after, since it may destroy writes that
    /// were sent meanwhile.
    pub(crate) fn kill(&self, cluster: &mut Cluster, nodes: &[HostIndex]) -> anyhow::Result<()> {
        let record = || {
            let at = self.clock.moment();
            self.entries.lock().kills.extend(nodes.iter().map(|node| (at, *node)));
        };
        record();
        cluster.kill(nodes).inspect(|()| record())
    }

    /// All lines so far.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.entries.lock().lines.clone()
    }

    /// How often each fault happened.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.entries.lock().counts.clone()
    }

    /// When which processes were killed.
    #[must_use]
    pub fn kills(&self) -> Vec<(Instant, HostIndex)> {
        self.entries.lock().kills.clone()
    }
}

/// Waits between two faults. Returns false if the time is up.
async fn calm(random: &mut Stream, until: Deadline) -> bool {
    last(random.duration_by_magnitude(CALM.0, CALM.1), until).await
}

/// Waits for the duration of a fault. Returns false as soon as the time is up.
async fn last(time: Duration, until: Deadline) -> bool {
    clock::pass(time.min(until.saturating_duration_since(clock::now()))).await;
    clock::now() < until
}

/// Draws this many different nodes.
pub(crate) fn draw_nodes(random: &mut Stream, count: usize) -> Vec<HostIndex> {
    draw_some(random, nodes().collect(), count)
}

/// Draws this many different items, or all of them if there are fewer.
pub(crate) fn draw_some<T>(random: &mut Stream, mut items: Vec<T>, count: usize) -> Vec<T> {
    (0..count.min(items.len())).map(|_| items.swap_remove(random.index(items.len()))).collect()
}
