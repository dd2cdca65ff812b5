//! One Redis client for each node. It knows only that node's address, and reconnects by itself.
//!
//! The clients hand a few strings round, so a client that has just reconnected works on strings
//! that others changed while its node was down.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use crate::calls::{Call, Failure, Key, Kind, Operation, Outcome, Protocol};
use crate::clients::Stop;
use crate::history::History;
use crate::redis::{self, Connection};
use crate::shared::Shared;
use crate::starts::CHECK_EVERY;

/// How many strings a client sends commands for in one pipeline.
pub(super) const PIPELINE: usize = 12;
/// The longest pause between two pipelines of a client. It sends about 40 commands a second.
const PAUSE_MAX: Duration = Duration::from_millis(600);

/// The work that waits for the clients. Clones share it.
#[derive(Clone)]
pub(super) struct Work {
    pub(super) state: Shared<State>,
    history: History,
}

#[derive(Default)]
pub(super) struct State {
    /// The strings that no client works on, and whether each has a value. Clients make new strings
    /// only when these run out, so there is at most one pipeline of them for each client.
    idle: VecDeque<(Key, bool)>,
    /// The sets to which a node's client adds a member as soon as it has reconnected.
    pub(super) first_additions: BTreeMap<HostIndex, Vec<Key>>,
    /// The nodes whose clients take their connection for open.
    pub(super) connected: BTreeSet<HostIndex>,
    /// How many pipelines of each node's client have ended.
    pub(super) pipelines: BTreeMap<HostIndex, usize>,
    elements: i64,
}

impl State {
    /// A number that only one command ever writes.
    pub(super) fn new_element(&mut self) -> i64 {
        self.elements += 1;
        self.elements
    }

    /// The next command for a string. A string is set once, deleted once, and then read once more.
    fn next_command(&mut self, random: &mut Stream) -> (Key, Operation) {
        let element = self.new_element();
        let claim = Operation::Claim(element, None);
        match self.idle.pop_front() {
            None => (Key::typed(0, Kind::String, format!("string-{element}")), claim),
            Some((key, true)) => (key, *random.pick(&[Operation::Get, claim, Operation::Delete])),
            Some((key, false)) => (key, Operation::Get),
        }
    }

    /// Hands a string to the next client, unless its life has ended or its value is in doubt.
    fn release(&mut self, key: Key, calls: &[Call]) {
        let has_value =
            calls.iter().try_fold(None, |has_value, call| match (call.operation, &call.outcome) {
                (Operation::Get, Ok(_)) if has_value == Some(false) => None,
                (Operation::Get, _) | (_, Err(Failure::Refused(_))) => Some(has_value),
                (write, outcome) => outcome.is_ok().then_some(Some(write != Operation::Delete)),
            });
        if let (Kind::String, Some(Some(has_value))) = (key.kind, has_value) {
            self.idle.push_back((key, has_value));
        }
    }
}

impl Work {
    pub(super) fn new(history: &History) -> Self {
        Self { state: Shared::default(), history: history.clone() }
    }

    /// Sends commands in one pipeline, and records them. Returns their outcomes.
    pub(super) async fn send(
        &self,
        (node, connection): (HostIndex, &mut Connection),
        commands: &[(Key, Operation)],
    ) -> Vec<Outcome> {
        let began = self.history.clock.elapsed();
        let outcomes = redis::perform(connection, commands).await;
        let (protocol, ended) = (Protocol::Redis, self.history.clock.elapsed());
        for ((key, operation), outcome) in commands.iter().cloned().zip(outcomes.clone()) {
            self.history.count(&outcome);
            self.history.add(&key, Call { operation, protocol, node, began, ended, outcome });
        }
        outcomes
    }

    /// Works as the client of one node.
    pub(super) async fn serve(
        self,
        (node, address): (HostIndex, SocketAddr),
        mut random: Stream,
        mut stop: Stop,
    ) {
        while stop.goes_on_after(CHECK_EVERY).await {
            let Ok(mut connection) = redis::connect(address).await else { continue };
            self.state.lock().connected.insert(node);
            let mut sets = self.state.lock().first_additions.remove(&node).unwrap_or_default();
            loop {
                let add = |set| (set, Operation::Put(self.state.lock().new_element()));
                let mut commands: Vec<_> = sets.drain(..).map(add).collect();
                commands.extend((0..PIPELINE).map(|_| self.state.lock().next_command(&mut random)));
                let outcomes = self.send((node, &mut connection), &commands).await;
                for (key, _) in commands {
                    let calls = self.history.of(&key);
                    self.state.lock().release(key, &calls);
                }
                *self.state.lock().pipelines.entry(node).or_default() += 1;
                if outcomes.iter().any(|outcome| matches!(outcome, Err(Failure::Lost(_))))
                    || !stop.goes_on_after(random.duration(Duration::ZERO, PAUSE_MAX)).await
                {
                    break;
                }
            }
            self.state.lock().connected.remove(&node);
        }
    }
}
