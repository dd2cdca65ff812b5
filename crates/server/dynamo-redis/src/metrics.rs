//! The metrics that only this listener has. The door counts its reads and writes with all others.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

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
}

impl Closure {
    const ALL: [Self; 6] =
        [Self::Refused, Self::Handshake, Self::Malformed, Self::Slow, Self::Idle, Self::Broken];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Handshake => "tls",
            Self::Malformed => "malformed",
            Self::Slow => "slow",
            Self::Idle => "idle",
            Self::Broken => "broken",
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
    commands: BTreeMap<&'static str, u64>,
    updates: u64,
    commands_in_updates: u64,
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
        *self.counts().commands.entry(name).or_default() += 1;
    }

    pub(crate) fn count_update(&self, commands: usize) {
        let mut counts = self.counts();
        counts.updates += 1;
        counts.commands_in_updates += commands as u64;
    }

    pub(crate) fn connections(&self) -> usize {
        self.counts().connections
    }

    pub(crate) fn commands(&self) -> u64 {
        self.counts().commands.values().sum()
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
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
        page.family("dynamo_redis_commands_total", "counter", help, "command", &counts.commands);
        let help = "Batches of one key's commands that the Redis listener handed to the node.";
        page.counter("dynamo_redis_batches", help, counts.updates);
        let help = "Commands in those batches.";
        page.counter("dynamo_redis_batched_commands", help, counts.commands_in_updates);
    }
}
