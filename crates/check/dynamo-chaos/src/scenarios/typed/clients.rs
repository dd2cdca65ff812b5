//! The Redis clients of a round. Each sends one command at a time to a random node,
//! and never sends a command again. Each node also has an [early client](crate::starts).

use std::sync::Arc;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use super::Held;
use super::judgement::DOUBTFUL_INCREMENTS_MAX;
use crate::caller::Caller;
use crate::calls::{Failure, Kind, Operation, Protocol};
use crate::clients::Stop;
use crate::cluster::{Addresses, nodes};
use crate::redis;
use crate::run::Run;
use crate::shared::Shared;
use crate::starts::{EARLY_OPERATIONS, Follower};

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
/// Sets a deadline that no run reaches. That copies the contents into a new version, and changes none.
const RENEW: Operation = Operation::Expire(Duration::from_secs(86_400));

struct Client {
    keys: Arc<[Held]>,
    /// For each key, the elements that were added, and that no client has tried to remove.
    removable: Shared<Vec<Vec<i64>>>,
    caller: Caller,
    random: Stream,
}

pub(super) fn start(run: &mut Run, keys: &[Held], seed: u64) {
    let (removable, keys) = (Shared::<Vec<_>>::default(), Arc::<[Held]>::from(keys));
    removable.lock().extend(keys.iter().map(|held| Vec::from_iter(held.contents.iter().copied())));
    let followed = std::iter::repeat_n(None, CLIENTS).chain(nodes().map(Some));
    for (number, followed) in followed.enumerate() {
        let (keys, removable) = (Arc::clone(&keys), removable.clone());
        let random = Stream::new(seed, &format!("Redis client {number}"));
        let client = Client { keys, removable, caller: run.caller(), random };
        match followed.map(|node| run.cluster.starts().follow(node, Protocol::Redis)) {
            Some(node) => {
                run.clients.spawn(|stop| client.run_early(node, run.cluster.redis(), stop))
            }
            None => run.clients.spawn(|stop| client.run(stop)),
        }
    }
}

impl Client {
    async fn run(mut self, mut stop: Stop) {
        while stop.goes_on_after(self.random.duration(Duration::ZERO, PAUSE_MAX)).await {
            let node = *self.random.pick(&Vec::from_iter(nodes()));
            if self.connect(node).await {
                self.send_one(node).await;
            }
        }
    }

    async fn run_early(mut self, mut follower: Follower, addresses: Addresses, mut stop: Stop) {
        let node = follower.node;
        while follower.next_start(&mut stop).await {
            let Some(address) = addresses.get(node) else { continue };
            let Ok(connection) = redis::connect(address).await else { continue };
            self.caller.keep(node, 0, connection);
            for _ in 0..EARLY_OPERATIONS {
                if self.connect(node).await {
                    follower.count_request();
                    self.send_one(node).await;
                }
            }
        }
    }

    /// A command that no node receives proves nothing, so the client connects before it chooses one.
    async fn connect(&mut self, node: HostIndex) -> bool {
        self.caller.connect(node, 0).await.map(|open| self.caller.keep(node, 0, open)).is_ok()
    }

    async fn send_one(&mut self, node: HostIndex) {
        let wants_string = self.random.chance(STRINGS);
        let is_wanted =
            |index: &usize| (self.keys[*index].key.kind == Kind::String) == wants_string;
        let index = *self.random.pick(&Vec::from_iter((0..self.keys.len()).filter(is_wanted)));
        let operation = self.choose(index);
        let outcome = self.caller.call(node, &self.keys[index].key, operation).await;
        if let (Operation::Put(element), false) | (Operation::Remove(element), true) =
            (operation, matches!(outcome, Err(Failure::Refused(_))))
        {
            self.removable.lock()[index].push(element);
        }
    }

    fn choose(&mut self, index: usize) -> Operation {
        let (Held { key, may_be_deleted, .. }, random) = (&self.keys[index], &mut self.random);
        if random.chance(RENEWALS) {
            return RENEW;
        }
        if key.kind.counts() {
            let calls = self.caller.history.of(key);
            if calls.iter().filter(|it| it.is_doubtful()).count() >= DOUBTFUL_INCREMENTS_MAX {
                return RENEW;
            }
            let amount = random.between(1, AMOUNT_MAX.into()).cast_signed();
            return Operation::Increment(if random.chance(500) { amount } else { -amount });
        }
        let (is_string, removable) = (key.kind == Kind::String, &mut self.removable.lock()[index]);
        if *may_be_deleted && random.chance(if is_string { DELETES_OF_STRINGS } else { DELETES }) {
            removable.clear();
            return Operation::Take;
        }
        let size = removable.len();
        if !is_string && size > 0 && (size >= ELEMENTS_MAX || random.chance(REMOVALS)) {
            return Operation::Remove(removable.swap_remove(random.index(size)));
        }
        // With 52 bits, elements do not repeat, and each is exact as a score.
        Operation::Put(random.below(1 << 52).cast_signed())
    }
}
