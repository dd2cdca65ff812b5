//! The clients, and their choice of requests.
//!
//! A light load at random moments would seldom overlap on one key. So all clients wake on the same
//! *beat*, and half of them visit that beat's key. Each node also has an [early client](crate::starts).

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use super::caller::{Caller, Command, Request};
use super::history::{History, Kind};
use crate::clients::{Clients, Stop};
use crate::cluster::{Cluster, nodes};
use crate::http::Precondition;
use crate::starts::{CHECK_EVERY, EARLY_OPERATIONS, Follower, Protocol};

/// Each node has this many clients, so a paused node holds up only its own.
const CLIENTS_PER_NODE: usize = 3;
/// With two requests in a visit, all clients together send up to 75 requests a second.
const BEAT: Duration = Duration::from_millis(400);
const REQUESTS_PER_VISIT: usize = 2;
/// Most visits go to this many keys. The others rest long enough for their ledgers to be emptied.
const BUSY_KEYS: usize = 9;
/// Short leases expire during the run. Long ones outlast the skew that the check allows the clocks.
const SHORT_LEASE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
const LONG_LEASE: Duration = Duration::from_secs(30);

struct Client {
    node: HostIndex,
    caller: Caller,
    history: History,
    random: Stream,
    /// The value with which the client has last tried to take each lock.
    tokens: BTreeMap<usize, u64>,
}

pub(crate) fn start(history: &History, cluster: &Cluster, seed: u64) -> Clients {
    let mut clients = Clients::default();
    let places = nodes().flat_map(|node| (0..=CLIENTS_PER_NODE).map(move |place| (node, place)));
    for (number, (node, place)) in (0..).zip(places) {
        let client = Client {
            node,
            caller: Caller::new(number, history, cluster),
            history: history.clone(),
            random: Stream::new(seed, &format!("client {number}")),
            tokens: BTreeMap::new(),
        };
        if place == CLIENTS_PER_NODE {
            let follower = cluster.starts().follow(node, Protocol::Http);
            clients.spawn(|stop| client.run_early(follower, stop));
        } else {
            clients.spawn(|stop| client.run(stop));
        }
    }
    clients
}

impl Client {
    async fn run(mut self, mut stop: Stop) {
        loop {
            let now = self.history.clock.elapsed();
            let beat = now.div_duration_f64(BEAT) as u32 + 1;
            if !stop.goes_on_after((BEAT * beat).saturating_sub(now)).await {
                return;
            }
            let key = match self.random.below(10) {
                0..5 => beat as usize % BUSY_KEYS,
                5..9 => self.random.index(BUSY_KEYS),
                _ => self.random.index(self.history.keys().len()),
            };
            self.visit(key).await;
        }
    }

    async fn run_early(mut self, mut follower: Follower, mut stop: Stop) {
        while stop.goes_on_after(CHECK_EVERY).await {
            if follower.has_restarted() {
                for _ in 0..EARLY_OPERATIONS {
                    let key = self.random.index(BUSY_KEYS);
                    self.visit(key).await;
                }
            }
        }
    }

    /// Sends a few requests for one key, up to the first that fails.
    async fn visit(&mut self, key: usize) {
        for _ in 0..REQUESTS_PER_VISIT {
            let request = self.choose(key);
            if self.caller.call(self.node, key, request).await.is_err() {
                break;
            }
        }
    }

    fn choose(&mut self, key: usize) -> Request {
        let (kind, value) = (self.history.keys()[key].kind, self.random.bits());
        let seen = self.caller.versions.get(&key).copied().flatten().map(Precondition::Version);
        match (kind, self.random.below(100)) {
            (_, 0..25) => read(kind),
            (Kind::Object, 25..65) => {
                Request::Change(Some(value), seen.or(Some(Precondition::Absent)))
            }
            (Kind::Object, 65..75) => Request::Change(Some(value), Some(Precondition::Absent)),
            (Kind::Object, 75..92) => Request::Change(None, seen.or(Some(Precondition::Present))),
            (Kind::Object, 92..95) => Request::Change(None, None),
            (Kind::Object | Kind::Counter, _) => any_write(kind, &mut self.random),
            (Kind::Lock, 25..32) => Request::Redis(Command::Delete),
            (Kind::Lock, _) => Request::Redis(self.acquire_or_release(key, value)),
        }
    }

    /// The client also releases a lock that it has not won, which must then stay.
    fn acquire_or_release(&mut self, key: usize, value: u64) -> Command {
        if let Some(token) = self.tokens.remove(&key) {
            let has_script = self.history.has_release_script();
            return if has_script { Command::Release(token) } else { Command::Delete };
        }
        self.tokens.insert(key, value);
        let short = self.random.duration_by_magnitude(SHORT_LEASE.0, SHORT_LEASE.1);
        Command::Acquire(value, if self.random.chance(300) { short } else { LONG_LEASE })
    }
}

pub(crate) fn read(kind: Kind) -> Request {
    match kind {
        Kind::Object => Request::Get,
        Kind::Lock | Kind::Counter => Request::Redis(Command::Get),
    }
}

/// A write that needs no knowledge of the key.
pub(super) fn any_write(kind: Kind, random: &mut Stream) -> Request {
    match kind {
        Kind::Object => Request::Change(Some(random.bits()), None),
        Kind::Lock => Request::Redis(Command::Acquire(random.bits(), SHORT_LEASE.1)),
        Kind::Counter => Request::Redis(Command::Increment),
    }
}
