//! One copy of one key, for programs that need nothing else of a store.

use alloc::vec::Vec;

use dynamo_types::limits::VALUE_BYTES_CEILING;
use dynamo_types::{ActorId, WallTime};
use dynamo_versioning::{Dot, HybridClock};

use crate::command::Command;
use crate::editor::Writer;
use crate::outcome::Outcome;
use crate::state::State;

/// A state with the counter and the clock that its updates need. Its value may grow to 16 MiB.
#[derive(Debug)]
pub struct Replica {
    state: State,
    actor: ActorId,
    updates: u64,
    clock: HybridClock,
}

impl Replica {
    /// A replica of an absent key. **No other replica of the key may ever have had this `actor`**, so
    /// draw it at random. After a restart, take a new one and [merge](Self::merge) the saved state.
    #[must_use]
    pub fn new(actor: ActorId) -> Self {
        Self { state: State::default(), actor, updates: 0, clock: HybridClock::new() }
    }

    /// The state, to save or to send to other replicas.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Merges the state of another replica.
    pub fn merge(&mut self, other: &State) {
        self.clock.observe(other.newest_timestamp());
        self.state.merge(other);
    }

    /// Runs one command at the time `now`.
    pub fn run(&mut self, now: WallTime, command: Command) -> Outcome {
        self.run_all(now, &[command]).pop().expect("each command has an outcome")
    }

    /// Runs commands in order, and returns the outcome of each.
    pub fn run_all(&mut self, now: WallTime, commands: &[Command]) -> Vec<Outcome> {
        let timestamp = self.clock.tick(now, self.clock.last());
        let mut writer = Writer::new(Dot::new(self.actor, self.updates + 1), timestamp, now);
        writer.previous = Some(Dot::new(self.actor, self.updates));
        writer.bytes_max = VALUE_BYTES_CEILING;
        let applied = self.state.update(writer, commands);
        self.updates += u64::from(applied.has_changed);
        applied.outcomes
    }
}
