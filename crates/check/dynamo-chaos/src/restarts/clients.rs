//! One Redis client for each node. It knows only that node's address, and reconnects by itself.
//!
//! The clients hand a few strings round, so a client that has just reconnected works on strings
//! that others changed while its node was down.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::ObjectName;

use super::history::{Command, Element, Exchange, KeyHistory, Kind, Reply};
use super::{DATABASE, object};
use crate::calls::Failure;
use crate::clients::{Clients, Stop};
use crate::clock::RunClock;
use crate::redis::{self, Connection, Value};
use crate::starts::{CHECK_EVERY, Protocol};

/// How many strings a client sends commands for in one pipeline.
pub(super) const PIPELINE: usize = 12;
/// The longest pause between two pipelines of a client. It sends about 40 commands a second.
const PAUSE_MAX: Duration = Duration::from_millis(600);

/// The histories of all keys, and the work that waits for the clients. Clones share both.
#[derive(Clone)]
pub(super) struct Ledger {
    state: Arc<Mutex<State>>,
    clock: RunClock,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) keys: Vec<KeyHistory>,
    /// The strings that no client works on, and whether each has a value. Clients make new strings
    /// only when these run out, so there is at most one pipeline of them for each client.
    idle: VecDeque<(usize, bool)>,
    /// The sets to which a node's client adds a member as soon as it has reconnected.
    pub(super) first_additions: BTreeMap<HostIndex, Vec<usize>>,
    /// The nodes whose clients take their connection for open.
    pub(super) connected: BTreeSet<HostIndex>,
    /// How many pipelines of each node's client have ended.
    pub(super) pipelines: BTreeMap<HostIndex, usize>,
    elements: Element,
}

impl State {
    /// Begins the history of a new key, and returns its index.
    pub(super) fn add_key(&mut self, bucket: &str, kind: Kind) -> usize {
        let name = object(bucket, &format!("{kind:?}-{}", self.keys.len()));
        self.keys.push(KeyHistory { name, kind, exchanges: Vec::new() });
        self.keys.len() - 1
    }

    pub(super) fn new_element(&mut self) -> Element {
        self.elements += 1;
        self.elements
    }

    /// The next command for a string. A string is set once, deleted once, and then read once more.
    fn next_command(&mut self, random: &mut Stream) -> (usize, Command) {
        let Some((key, has_value)) = self.idle.pop_front() else {
            return (self.add_key(DATABASE, Kind::String), Command::Claim(self.new_element()));
        };
        let choices = [Command::Read, Command::Claim(self.new_element()), Command::Delete];
        (key, if has_value { *random.pick(&choices) } else { Command::Read })
    }

    /// Hands a string to the next client, unless its life has ended or its value is in doubt.
    fn release(&mut self, key: usize) {
        let KeyHistory { kind, exchanges, .. } = &self.keys[key];
        let has_value = exchanges.iter().try_fold(None, |has_value, exchange| {
            match (exchange.request.1, &exchange.outcome) {
                (Command::Read, Ok(Reply::Found(_))) if has_value == Some(false) => None,
                (Command::Read, _) | (_, Err(Failure::Refused(_))) => Some(has_value),
                (command, Ok(Reply::Changed(_))) => Some(Some(command != Command::Delete)),
                _ => None,
            }
        });
        if let (Kind::String, Some(Some(has_value))) = (kind, has_value) {
            self.idle.push_back((key, has_value));
        }
    }
}

impl Ledger {
    pub(super) fn new(clock: RunClock) -> Self {
        Self { state: Arc::default(), clock }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn name(&self, key: usize) -> ObjectName {
        self.lock().keys[key].name.clone()
    }

    /// Records a call that has just ended.
    pub(super) fn record(
        &self,
        (node, key): (HostIndex, usize),
        request: (Protocol, Command),
        began: Duration,
        outcome: Result<Reply, Failure>,
    ) {
        let ended = self.clock.elapsed();
        self.lock().keys[key].exchanges.push(Exchange { request, node, began, ended, outcome });
    }

    /// Sends commands in one pipeline, and records them. Returns their outcomes.
    pub(super) async fn send(
        &self,
        (node, connection): (HostIndex, &mut Connection),
        commands: &[(usize, Command)],
    ) -> Vec<Result<Reply, Failure>> {
        let line = |(key, command): &(usize, Command)| line(&self.lock().keys[*key], *command);
        let lines: Vec<_> = commands.iter().map(line).map(redis::line).collect();
        let began = self.clock.elapsed();
        let values = connection.pipeline(&lines).await.map_err(redis::lost);
        let record = |(place, &(key, command)): (usize, &(usize, Command))| {
            let value = values.as_ref().map(|all| all[place].clone()).map_err(Failure::clone);
            let outcome = value.and_then(redis::answer).map(|value| reply(command, value));
            self.record((node, key), (Protocol::Redis, command), began, outcome.clone());
            outcome
        };
        commands.iter().enumerate().map(record).collect()
    }
}

pub(super) fn start(ledger: &Ledger, nodes: &[(HostIndex, SocketAddr)], seed: u64) -> Clients {
    let mut clients = Clients::default();
    for (node, address) in nodes.iter().copied() {
        let random = Stream::new(seed, &format!("client {node}"));
        clients.spawn(|stop| work(ledger.clone(), (node, address), random, stop));
    }
    clients
}

async fn work(
    ledger: Ledger,
    (node, address): (HostIndex, SocketAddr),
    mut random: Stream,
    mut stop: Stop,
) {
    while stop.goes_on_after(CHECK_EVERY).await {
        let Ok(mut connection) = redis::connect(address).await else { continue };
        ledger.lock().connected.insert(node);
        let mut sets = ledger.lock().first_additions.remove(&node).unwrap_or_default();
        loop {
            let add = |set| (set, Command::Add(ledger.lock().new_element()));
            let mut commands: Vec<_> = sets.drain(..).map(add).collect();
            commands.extend((0..PIPELINE).map(|_| ledger.lock().next_command(&mut random)));
            let outcomes = ledger.send((node, &mut connection), &commands).await;
            commands.iter().for_each(|(key, _)| ledger.lock().release(*key));
            *ledger.lock().pipelines.entry(node).or_default() += 1;
            if outcomes.iter().any(|outcome| matches!(outcome, Err(Failure::Lost(_))))
                || !stop.goes_on_after(random.duration(Duration::ZERO, PAUSE_MAX)).await
            {
                break;
            }
        }
        ledger.lock().connected.remove(&node);
    }
}

fn line(history: &KeyHistory, command: Command) -> String {
    let key = &history.name.key;
    match command {
        Command::Claim(element) => format!("SET {key} {element} NX"),
        Command::Add(element) => format!("SADD {key} {element}"),
        Command::Delete => format!("DEL {key}"),
        Command::Read if history.kind == Kind::Set => format!("SMEMBERS {key}"),
        Command::Read => format!("GET {key}"),
        Command::Put(_) => unreachable!("puts go over HTTP or the native protocol"),
    }
}

fn reply(command: Command, value: Value) -> Reply {
    if command != Command::Read {
        return Reply::Changed(matches!(value, Value::Okay | Value::Int(1)));
    }
    // A reply that does not fit its command fails the judgement.
    redis::numbers(value)
        .map_or(Reply::Changed(false), |all| Reply::Found(all.into_iter().collect()))
}
