//! The Redis clients of a round. Each sends one command at a time to a random node,
//! and never sends a command again. Each node also has an [early client](crate::starts).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use super::commands;
use super::history::{Change, Command, Element, KeyHistory, Kind};
use super::judgement::DOUBTFUL_INCREMENTS_MAX;
use crate::calls::Failure;
use crate::clients::{Clients, Stop};
use crate::clock::RunClock;
use crate::cluster::{Addresses, Cluster, nodes};
use crate::redis::{self, Connection};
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

/// The keys of a round. Clones share them.
#[derive(Clone)]
pub(super) struct Keys(Arc<Mutex<Vec<Key>>>);

struct Key {
    history: KeyHistory,
    /// The elements that were added, and that no client has tried to remove.
    removable: Vec<Element>,
}

struct Client {
    keys: Keys,
    addresses: Addresses,
    connections: BTreeMap<HostIndex, Connection>,
    clock: RunClock,
    random: Stream,
}

impl Keys {
    pub(super) fn new(histories: &[KeyHistory]) -> Self {
        let key = |history: &KeyHistory| Key {
            removable: history.start.elements.iter().copied().collect(),
            history: history.clone(),
        };
        Self(Arc::new(Mutex::new(histories.iter().map(key).collect())))
    }

    pub(super) fn take_histories(&self) -> Vec<KeyHistory> {
        self.lock().drain(..).map(|key| key.history).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Key>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn start(keys: &Keys, cluster: &Cluster, clock: RunClock, seed: u64) -> Clients {
    let mut clients = Clients::default();
    let followers = nodes().map(|node| Some(cluster.starts().follow(node, Protocol::Redis)));
    for (number, follower) in (0..CLIENTS).map(|_| None).chain(followers).enumerate() {
        let (keys, addresses, connections) = (keys.clone(), cluster.redis(), BTreeMap::new());
        let random = Stream::new(seed, &format!("Redis client {number}"));
        let client = Client { keys, addresses, connections, clock, random };
        match follower {
            Some(follower) => clients.spawn(|stop| client.run_early(follower, stop)),
            None => clients.spawn(|stop| client.run(stop)),
        }
    }
    clients
}

impl Client {
    async fn run(mut self, mut stop: Stop) {
        while stop.goes_on_after(self.random.duration(Duration::ZERO, PAUSE_MAX)).await {
            let node = *self.random.pick(&nodes().collect::<Vec<_>>());
            if let Some(connection) = self.connect(node).await {
                self.send_one(node, connection).await;
            }
        }
    }

    async fn run_early(mut self, mut follower: Follower, mut stop: Stop) {
        let node = follower.node;
        while stop.goes_on_after(CHECK_EVERY).await {
            if !follower.has_restarted() {
                continue;
            }
            let Some(address) = self.addresses.get(node) else { continue };
            self.connections.extend(redis::connect(address).await.map(|new| (node, new)));
            for _ in 0..EARLY_OPERATIONS {
                let Some(connection) = self.connect(node).await else { break };
                follower.count_request();
                self.send_one(node, connection).await;
            }
        }
    }

    /// A node that is dead or paused gives no connection, and the client tries another one.
    async fn connect(&mut self, node: HostIndex) -> Option<Connection> {
        let address = self.addresses.get(node)?;
        match self.connections.remove(&node) {
            Some(kept) if kept.address == address => Some(kept),
            _ => redis::select(address, 0).await.ok(),
        }
    }

    /// Records a new command, whose outcome is open. Returns the places of its key and of itself.
    fn begin(&mut self, node: HostIndex) -> (usize, usize) {
        let mut keys = self.keys.lock();
        let wants_string = self.random.chance(STRINGS);
        let is_wanted = |index: &usize| (keys[*index].history.kind == Kind::String) == wants_string;
        let index = *self.random.pick(&(0..keys.len()).filter(is_wanted).collect::<Vec<_>>());
        let key = &mut keys[index];
        let (request, began) = (key.choose(&mut self.random), self.clock.elapsed());
        let outcome = Err(Failure::Lost("in progress".to_owned()));
        key.history.commands.push(Command { request, node, began, ended: began, outcome });
        (index, key.history.commands.len() - 1)
    }

    async fn send_one(&mut self, node: HostIndex, mut connection: Connection) {
        let (index, place) = self.begin(node);
        let (name, kind, change) = {
            let history = &self.keys.lock()[index].history;
            (history.name.clone(), history.kind, history.commands[place].request)
        };
        let outcome = commands::send(&mut connection, (&name, kind), change).await;
        let key = &mut self.keys.lock()[index];
        let command = &mut key.history.commands[place];
        (command.ended, command.outcome) = (self.clock.elapsed(), outcome);
        // After a timeout, the late reply would be taken for that of the next command.
        if !command.is_doubtful() {
            self.connections.insert(node, connection);
        }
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
            if commands.iter().filter(|it| it.is_doubtful()).count() >= DOUBTFUL_INCREMENTS_MAX {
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
