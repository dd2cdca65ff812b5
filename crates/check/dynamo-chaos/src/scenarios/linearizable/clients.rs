//! The keys, the clients, and their choice of requests.
//!
//! A light load at random moments would seldom overlap on one key. So all clients wake on the same
//! *beat*, and half of them visit that beat's key. Each node also has an [early client](crate::starts).

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_versioning::Dot;

use crate::caller::Caller;
use crate::calls::Operation::{Claim, Delete, DeleteIf, Get, Increment, Put, PutIf, Remove};
use crate::calls::Precondition::{Absent, Present, Version};
use crate::calls::{Key, Kind, Operation, Protocol};
use crate::clients::Stop;
use crate::cluster::nodes;
use crate::run::Run;
use crate::starts::{EARLY_OPERATIONS, Follower};

const LOCKS: usize = 3;
const COUNTERS: usize = 2;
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
    keys: Vec<Key>,
    caller: Caller,
    random: Stream,
    /// The version of each object in the last answer; none if it had no value.
    versions: BTreeMap<usize, Option<Dot>>,
    /// The value with which the client has last tried to take each lock.
    tokens: BTreeMap<usize, i64>,
}

/// Some locks and counters in a Redis database, and then objects in this many different partitions.
pub(crate) fn keys(database: u32, objects: usize) -> Vec<Key> {
    let locks = (0..LOCKS).map(|it| Key::typed(database, Kind::String, format!("lock-{it}")));
    let counters =
        (0..COUNTERS).map(|it| Key::typed(database, Kind::Counter, format!("counter-{it}")));
    let objects = Key::of_each_partition(":x", "object").into_values().take(objects);
    locks.chain(counters).chain(objects).collect()
}

pub(crate) fn start(run: &mut Run, keys: &[Key]) {
    let places = nodes().flat_map(|node| (0..=CLIENTS_PER_NODE).map(move |place| (node, place)));
    for (number, (node, place)) in places.enumerate() {
        let (caller, random) = (run.caller(), run.stream(format!("client {number}")));
        let (versions, tokens) = Default::default();
        let client = Client { node, keys: keys.to_vec(), caller, random, versions, tokens };
        if place == CLIENTS_PER_NODE {
            let follower = run.cluster.starts().follow(node, Protocol::Http);
            run.clients.spawn(|stop| client.run_early(follower, stop));
        } else {
            run.clients.spawn(|stop| client.run(stop));
        }
    }
}

impl Client {
    async fn run(mut self, mut stop: Stop) {
        loop {
            let now = self.caller.history.clock.elapsed();
            let beat = now.div_duration_f64(BEAT) as u32 + 1;
            if !stop.goes_on_after((BEAT * beat).saturating_sub(now)).await {
                return;
            }
            let key = match self.random.below(10) {
                0..5 => beat as usize % BUSY_KEYS,
                5..9 => self.random.index(BUSY_KEYS),
                _ => self.random.index(self.keys.len()),
            };
            self.visit(key).await;
        }
    }

    async fn run_early(mut self, mut follower: Follower, mut stop: Stop) {
        while follower.next_start(&mut stop).await {
            for _ in 0..EARLY_OPERATIONS {
                let key = self.random.index(BUSY_KEYS);
                self.visit(key).await;
            }
        }
    }

    /// Sends a few requests for one key, up to the first that fails.
    async fn visit(&mut self, key: usize) {
        for _ in 0..REQUESTS_PER_VISIT {
            let operation = self.choose(key);
            let Ok(reply) = self.caller.call(self.node, &self.keys[key], operation).await else {
                break;
            };
            self.versions.insert(key, reply.version);
        }
    }

    /// No two requests write the same value.
    fn choose(&mut self, key: usize) -> Operation {
        let (kind, value) = (self.keys[key].kind, self.random.bits().cast_signed());
        let seen = self.versions.get(&key).copied().flatten();
        match (kind, self.random.below(100)) {
            (_, 0..25) => Get,
            (Kind::Object, 25..65) => PutIf(value, seen.map_or(Absent, Version)),
            (Kind::Object, 65..75) => PutIf(value, Absent),
            (Kind::Object, 75..92) => DeleteIf(seen.map_or(Present, Version)),
            (Kind::Object, 92..95) => Delete,
            (Kind::String, 25..32) => DeleteIf(Present),
            (Kind::String, _) => self.acquire_or_release(key, value),
            _ => any_write(kind, &mut self.random),
        }
    }

    /// The client also releases a lock that it has not won, which must then stay.
    fn acquire_or_release(&mut self, key: usize, value: i64) -> Operation {
        if let Some(token) = self.tokens.remove(&key) {
            // Only linearizable databases run the script that releases a lock.
            let has_script = self.keys[key].name.bucket.is_linearizable();
            return if has_script { Remove(token) } else { DeleteIf(Present) };
        }
        self.tokens.insert(key, value);
        let short = self.random.duration_by_magnitude(SHORT_LEASE.0, SHORT_LEASE.1);
        Claim(value, Some(if self.random.chance(300) { short } else { LONG_LEASE }))
    }
}

/// A write that needs no knowledge of the key.
pub(super) fn any_write(kind: Kind, random: &mut Stream) -> Operation {
    match kind {
        Kind::Counter => Increment(1),
        Kind::String => Claim(random.bits().cast_signed(), Some(SHORT_LEASE.1)),
        _ => Put(random.bits().cast_signed()),
    }
}

/// Sends new requests for a key to one node, until one is answered.
pub(crate) async fn ask_until_answered(
    run: &Run,
    node: HostIndex,
    key: &Key,
    mut choose: impl FnMut() -> Operation,
) -> Result<()> {
    let mut caller = run.caller();
    let answered = run.wait(async || Ok(caller.call(node, key, choose()).await?)).await;
    answered.map(drop).with_context(|| format!("{node} does not serve {}", key.name))
}
