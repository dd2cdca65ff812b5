//! The Redis clients of a round. Each is a thread that sends one command at a time to a random
//! node, and never sends a command again. Each node also has an [early client](crate::starts).

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_checker::history::HostIndex;
use dynamo_simulator::random::Stream;
use tokio::task::JoinSet;

use super::connection::Connection;
use super::history::{Change, Command, Element, KeyHistory, Kind, Outcome};
use super::judgement::DOUBTFUL_INCREMENTS_MAX;
use crate::clock::RunClock;
use crate::cluster::{Addresses, Cluster, nodes};
use crate::starts::{CHECK_EVERY, EARLY_OPERATIONS, Follower, Protocol};

/// A fault holds up the clients that meet it, so there are enough for others to go on.
const CLIENTS: usize = 10;
/// The longest pause between two commands of a client. Together they send about 30 a second.
const PAUSE_MAX: Duration = Duration::from_millis(600);
/// A larger collection gets only removals.
const ELEMENTS_MAX: usize = 40;
/// Amounts are large and random, so that no wrong count equals a sum of the right ones by chance.
const AMOUNT_MAX: u32 = u32::MAX;
/// The chances per mille of the rarer commands.
const STRINGS: u32 = 100;
const RENEWALS: u32 = 80;
const DELETES: u32 = 100;
const DELETES_OF_STRINGS: u32 = 400;
const REMOVALS: u32 = 400;

pub(super) struct Clients {
    keys: Arc<Mutex<Vec<Key>>>,
    /// A client ends when its sender is dropped.
    running: Vec<Sender<()>>,
    threads: JoinSet<()>,
}

struct Key {
    history: KeyHistory,
    /// The elements that were added, and that no client has tried to remove.
    removable: Vec<Element>,
}

struct Client {
    keys: Arc<Mutex<Vec<Key>>>,
    addresses: Addresses,
    connections: BTreeMap<HostIndex, Connection>,
    clock: RunClock,
    random: Stream,
}

impl Clients {
    pub(super) fn start(
        histories: &[KeyHistory],
        cluster: &Cluster,
        clock: RunClock,
        seed: u64,
    ) -> Self {
        let key = |history: &KeyHistory| Key {
            removable: history.start.elements.iter().copied().collect(),
            history: history.clone(),
        };
        let keys = Arc::new(Mutex::new(histories.iter().map(key).collect()));
        let mut clients = Self { keys, running: Vec::new(), threads: JoinSet::new() };
        let followers = nodes().map(|node| Some(cluster.starts().follow(node, Protocol::Redis)));
        for (number, follower) in (0..CLIENTS).map(|_| None).chain(followers).enumerate() {
            let client = Client {
                keys: clients.keys.clone(),
                addresses: cluster.redis(),
                connections: BTreeMap::new(),
                clock,
                random: Stream::new(seed, &format!("Redis client {number}")),
            };
            let (running, stopped) = mpsc::channel();
            clients.running.push(running);
            clients.threads.spawn_blocking(move || match follower {
                Some(follower) => client.run_early(follower, &stopped),
                None => client.run(&stopped),
            });
        }
        clients
    }

    /// Waits for the commands in progress, and returns the histories.
    pub(super) async fn stop(mut self) -> Result<Vec<KeyHistory>> {
        self.running.clear();
        while let Some(ended) = self.threads.join_next().await {
            ended.context("a client broke off")?;
        }
        Ok(lock(&self.keys).drain(..).map(|key| key.history).collect())
    }
}

impl Client {
    fn run(mut self, stopped: &Receiver<()>) {
        loop {
            let pause = self.random.duration(Duration::ZERO, PAUSE_MAX);
            if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            let node = *self.random.pick(&nodes().collect::<Vec<_>>());
            if let Some(connection) = self.connect(node) {
                self.send_one(node, connection);
            }
        }
    }

    fn run_early(mut self, mut follower: Follower, stopped: &Receiver<()>) {
        let node = follower.node;
        while stopped.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout) {
            if !follower.has_restarted() {
                continue;
            }
            let Some(address) = self.addresses.get(node) else { continue };
            self.connections
                .extend(Connection::open_without_greeting(address).map(|new| (node, new)));
            for _ in 0..EARLY_OPERATIONS {
                let Some(connection) = self.connect(node) else { break };
                follower.count_request();
                self.send_one(node, connection);
            }
        }
    }

    /// A node that is dead or paused gives no connection, and the client tries another one.
    fn connect(&mut self, node: HostIndex) -> Option<Connection> {
        let address = self.addresses.get(node)?;
        let kept = self.connections.remove(&node).filter(|kept| kept.address == address);
        kept.or_else(|| Connection::open(address).ok())
    }

    fn send_one(&mut self, node: HostIndex, mut connection: Connection) {
        let mut keys = lock(&self.keys);
        let wants_string = self.random.chance(STRINGS);
        let is_wanted = |index: &usize| (keys[*index].history.kind == Kind::String) == wants_string;
        let index = *self.random.pick(&(0..keys.len()).filter(is_wanted).collect::<Vec<_>>());
        let key = &mut keys[index];
        let (change, began) = (key.choose(&mut self.random), self.clock.elapsed());
        let (name, kind) = (key.history.name.clone(), key.history.kind);
        let place = key.history.commands.len();
        let outcome = Outcome::Unknown("in progress".to_owned());
        key.history.commands.push(Command { change, node, began, ended: began, outcome });
        drop(keys);

        let outcome = connection.send(&name, kind, change);
        let ended = self.clock.elapsed();
        // After a timeout, the late reply would be taken for that of the next command.
        if !matches!(outcome, Outcome::Unknown(_)) {
            self.connections.insert(node, connection);
        }
        let key = &mut lock(&self.keys)[index];
        let command = &mut key.history.commands[place];
        (command.ended, command.outcome) = (ended, outcome);
        match change {
            Change::Add(element) if !command.is_refused() => key.removable.push(element),
            Change::Remove(element) if command.is_refused() => key.removable.push(element),
            Change::Add(_)
            | Change::Remove(_)
            | Change::Delete
            | Change::Increment(_)
            | Change::Renew => {}
        }
    }
}

impl Key {
    fn choose(&mut self, random: &mut Stream) -> Change {
        let KeyHistory { kind, may_be_deleted, commands, .. } = &self.history;
        if random.chance(RENEWALS) {
            return Change::Renew;
        }
        if kind.counts() {
            let is_doubtful = |command: &&Command| matches!(command.outcome, Outcome::Unknown(_));
            if commands.iter().filter(is_doubtful).count() >= DOUBTFUL_INCREMENTS_MAX {
                return Change::Renew;
            }
            let amount = random.between(1, AMOUNT_MAX.into()).cast_signed();
            return Change::Increment(if random.chance(500) { amount } else { -amount });
        }
        let is_string = *kind == Kind::String;
        if *may_be_deleted && random.chance(if is_string { DELETES_OF_STRINGS } else { DELETES }) {
            self.removable.clear();
            return Change::Delete;
        }
        let size = self.removable.len();
        if !is_string && size > 0 && (size >= ELEMENTS_MAX || random.chance(REMOVALS)) {
            return Change::Remove(self.removable.swap_remove(random.index(size)));
        }
        // With 52 bits, elements do not repeat, and each is exact as a score.
        Change::Add(random.below(1 << 52))
    }
}

fn lock(keys: &Mutex<Vec<Key>>) -> MutexGuard<'_, Vec<Key>> {
    keys.lock().unwrap_or_else(PoisonError::into_inner)
}
