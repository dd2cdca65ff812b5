//! The metrics that only this listener has. The door counts its reads and writes with all others.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_datatypes::{Command, Kind, Outcome};
use dynamo_service::metrics::{ListenerMetrics, TextFormat};
use dynamo_service::quota::Quota;

/// Why the listener closed a connection that its client wanted to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closure {
    /// `redis.connections_max` was reached.
    Refused,
    /// The TLS handshake failed.
    Handshake,
    /// The client did not speak RESP.
    Malformed,
    /// The client sent or read too slowly.
    Slow,
    /// The client was silent for too long.
    Idle,
    /// The socket failed.
    Broken,
    /// The connection made room for that of a client with fewer connections.
    Displaced,
}

impl Closure {
    const ALL: [Self; 7] = [
        Self::Refused,
        Self::Handshake,
        Self::Malformed,
        Self::Slow,
        Self::Idle,
        Self::Broken,
        Self::Displaced,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Handshake => "tls",
            Self::Malformed => "malformed",
            Self::Slow => "slow",
            Self::Idle => "idle",
            Self::Broken => "broken",
            Self::Displaced => "displaced",
        }
    }
}

/// What the listener counts.
#[derive(Debug)]
pub(crate) struct Metrics {
    counts: Mutex<Counts>,
    places: Quota,
}

#[derive(Debug, Default)]
struct Counts {
    connections: usize,
    closures: BTreeMap<Closure, u64>,
    commands: BTreeMap<&'static str, Usage>,
    updates: u64,
    commands_in_updates: u64,
    /// Without the figures that follow from the maps.
    totals: Totals,
}

/// The use of one command.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) calls: u64,
    /// From the start of each call to its reply.
    pub(crate) time: Duration,
}

/// Sums since the start of the process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    /// Connections within `redis.connections_max`.
    pub(crate) accepted: u64,
    /// Connections beyond it.
    pub(crate) refused: u64,
    pub(crate) commands: u64,
    /// Bytes of RESP, without those of TLS.
    pub(crate) bytes_read: u64,
    pub(crate) bytes_written: u64,
    /// Reads that found their key.
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl Metrics {
    pub(crate) fn new(places: Quota) -> Self {
        Self { counts: Mutex::default(), places }
    }

    pub(crate) fn set_connections(&self, connections: usize) {
        self.counts().connections = connections;
    }

    pub(crate) fn count_closure(&self, closure: Closure) {
        *self.counts().closures.entry(closure).or_default() += 1;
    }

    pub(crate) fn count_command(&self, name: &'static str) {
        self.counts().commands.entry(name).or_default().calls += 1;
    }

    pub(crate) fn add_time(&self, name: &'static str, time: Duration) {
        self.counts().commands.entry(name).or_default().time += time;
    }

    pub(crate) fn count_connection(&self) {
        self.counts().totals.accepted += 1;
    }

    pub(crate) fn count_read(&self, bytes: usize) {
        self.counts().totals.bytes_read += bytes as u64;
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        self.counts().totals.bytes_written += bytes as u64;
    }

    /// Counts the hits and misses among the commands of an update.
    pub(crate) fn count_lookups<'a>(&self, all: impl Iterator<Item = (&'a Command, &'a Outcome)>) {
        for is_hit in all.filter_map(|(command, outcome)| has_found_key(command, outcome)) {
            let totals = &mut self.counts().totals;
            *if is_hit { &mut totals.hits } else { &mut totals.misses } += 1;
        }
    }

    pub(crate) fn count_update(&self, commands: usize) {
        let mut counts = self.counts();
        counts.updates += 1;
        counts.commands_in_updates += commands as u64;
    }

    pub(crate) fn connections(&self) -> usize {
        self.counts().connections
    }

    pub(crate) fn commands(&self) -> BTreeMap<&'static str, Usage> {
        self.counts().commands.clone()
    }

    pub(crate) fn totals(&self) -> Totals {
        let counts = self.counts();
        Totals {
            refused: counts.closures.get(&Closure::Refused).copied().unwrap_or(0),
            commands: counts.commands.values().map(|usage| usage.calls).sum(),
            ..counts.totals
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `None` unless every outcome of the command shows whether the key exists. `HGET`, for example, gives the
/// same for a missing key and a missing field, and counting only its hits would distort the ratio.
fn has_found_key(command: &Command, outcome: &Outcome) -> Option<bool> {
    use Command::{Describe, Fields, Get, GetAndDelete, GetAndExpire, Length, Members};
    match (command, outcome) {
        (Get | GetAndDelete | GetAndExpire { .. }, Outcome::Value(value)) => Some(value.is_some()),
        (Describe, Outcome::Summary(summary)) => Some(summary.is_some()),
        (Members { .. }, Outcome::Members(members)) => Some(!members.is_empty()),
        (Fields, Outcome::Fields(fields)) => Some(!fields.is_empty()),
        (Length { kind }, Outcome::Integer(length)) if *kind != Kind::String => Some(*length > 0),
        _ => None,
    }
}

impl ListenerMetrics for Metrics {
    fn render(&self, page: &mut TextFormat) {
        let counts = self.counts();
        page.gauge("dynamo_redis_connections", "Connections of Redis clients.", counts.connections);
        let help = "Places of redis.requests_max that pipelines have taken.";
        page.gauge("dynamo_redis_requests_in_flight", help, self.places.taken());
        let help = "Redis connections that ended with an error or a timeout, by kind.";
        let count = |closure| counts.closures.get(&closure).copied().unwrap_or(0);
        let closures = Closure::ALL.map(|closure| (closure.name(), count(closure)));
        page.family("dynamo_redis_connection_errors_total", "counter", help, "kind", closures);
        let help = "Redis commands received, by name.";
        let calls = counts.commands.iter().map(|(name, usage)| (name, usage.calls));
        page.family("dynamo_redis_commands_total", "counter", help, "command", calls);
        let help = "Batches of one key's commands that the Redis listener handed to the node.";
        page.counter("dynamo_redis_batches", help, counts.updates);
        let help = "Commands in those batches.";
        page.counter("dynamo_redis_batched_commands", help, counts.commands_in_updates);
    }
}
