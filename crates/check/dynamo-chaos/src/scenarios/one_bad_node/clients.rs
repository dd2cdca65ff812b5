//! The workloads, and the clients that run them. Each key belongs to one sequential client.

use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_checker::sequential::UNKNOWN_WRITES_MAX;

use crate::caller::{Caller, Route};
use crate::calls::{Key, Kind, Operation, Precondition};
use crate::clients::Stop;
use crate::clock;
use crate::run::Run;

const CLIENTS_PER_WORKLOAD: usize = 3;
/// Enough keys that the bad node is usually the primary replica for some keys of each workload.
const KEYS_PER_CLIENT: usize = 5;
/// The pause between a client's requests. All clients together send about 250 requests per second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(320));
/// Longer than a run, so that `TTL` reveals a lost `EXPIRE`.
const LIFETIME: Duration = Duration::from_secs(600);

/// Longer than any latency bound, so that the tables show how slow a request was.
const HTTP_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    Http,
    /// Each write has an `Idempotency-Key` and no `Dynamo-Attempt`, as a reverse proxy sends it.
    HttpIdempotent,
    Redis,
    Native,
}

/// The kind of bucket that a client uses, or the kind of page that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Timestamp,
    Siblings,
    Linearizable,
    Typed,
    Listing,
    Feed,
}

impl Subject {
    pub(super) fn is_page(self) -> bool {
        matches!(self, Self::Listing | Self::Feed)
    }

    pub(super) fn key(self, name: impl ToString) -> Key {
        match self {
            Self::Timestamp | Self::Feed => Key::object("sessions", name),
            Self::Siblings => Key::object("carts", name),
            Self::Linearizable => Key::object(":names", name),
            Self::Typed => Key::typed(0, Kind::String, name),
            Self::Listing => Key::object("listed", name),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Workload(pub(super) Way, pub(super) Subject);

impl Workload {
    pub(super) const ALL: [Self; 15] = [
        Self(Way::Http, Subject::Timestamp),
        Self(Way::Http, Subject::Siblings),
        Self(Way::Http, Subject::Linearizable),
        Self(Way::Http, Subject::Listing),
        Self(Way::Http, Subject::Feed),
        Self(Way::HttpIdempotent, Subject::Timestamp),
        Self(Way::HttpIdempotent, Subject::Siblings),
        Self(Way::HttpIdempotent, Subject::Linearizable),
        Self(Way::Redis, Subject::Typed),
        Self(Way::Native, Subject::Timestamp),
        Self(Way::Native, Subject::Siblings),
        Self(Way::Native, Subject::Linearizable),
        Self(Way::Native, Subject::Typed),
        Self(Way::Native, Subject::Listing),
        Self(Way::Native, Subject::Feed),
    ];

    /// The beginning of the names of the workload's keys.
    pub(super) fn prefix(self) -> String {
        format!("{:?}-{:?}-", self.0, self.1)
    }

    /// The operation at this step of a key's cycle.
    fn operation(self, step: usize) -> Operation {
        use Operation::{Delete, Expire, Get, Increment, Put, PutIf, TimeToLive};
        // Values are far enough apart that no increment produces another write's value.
        let value = 1000 * i64::try_from(step).expect("a run has few steps");
        let (set, claim) = (Put(value), PutIf(value, Precondition::Absent));
        let cycle: &[Operation] = match self.1 {
            Subject::Timestamp => &[set, set, Get, Delete, Get],
            Subject::Siblings => &[set, Get, Delete, Get],
            Subject::Linearizable => &[claim, claim, Get, set, Delete, Get],
            Subject::Typed if self.0 == Way::Redis => {
                &[set, Expire(LIFETIME), TimeToLive, Increment(1), Delete, Get]
            }
            Subject::Typed => &[set, Increment(1), Get, Delete, Get],
            Subject::Listing | Subject::Feed => &[Get],
        };
        cycle[step % cycle.len()]
    }
}

pub(super) struct Client {
    pub(super) workload: Workload,
    pub(super) caller: Caller,
    pub(super) feed_cursor: Option<String>,
    nodes: Vec<HostIndex>,
    random: Stream,
}

/// Starts the clients of all workloads. Unless they use `native`, they send to these nodes.
pub(super) fn start(run: &mut Run, native: &dynamo_client::Client, nodes: &[HostIndex]) {
    for (number, workload) in Workload::ALL.repeat(CLIENTS_PER_WORKLOAD).into_iter().enumerate() {
        let route =
            if workload.0 == Way::Native { Route::Library(native.clone()) } else { Route::Direct };
        let caller = Caller::new(&run.cluster, &run.history, HTTP_PATIENCE).through(route);
        let random = run.stream(format!("client {number}"));
        let client = Client { workload, caller, feed_cursor: None, nodes: nodes.to_vec(), random };
        run.clients.spawn(|stop| client.work(number, stop));
    }
}

impl Client {
    /// Sends requests until told to stop, and then reads each key once more.
    async fn work(mut self, number: usize, mut stop: Stop) {
        let workload = self.workload;
        let new = |index| workload.1.key(format!("{}{number}-{index}", workload.prefix()));
        let mut keys = Vec::from_iter((0..KEYS_PER_CLIENT).map(new));
        while stop.goes_on_after(self.random.duration(PAUSE.0, PAUSE.1)).await {
            let (index, count) = (self.random.index(KEYS_PER_CLIENT), keys.len());
            // Keys start at different steps, so that the fault meets every operation.
            let step = index + self.caller.history.of(&keys[index]).len();
            self.caller.options.idempotency_key = (workload.0 == Way::HttpIdempotent)
                .then(|| format!("{}-{step}", keys[index].name.key));
            self.send(&keys[index], workload.operation(step)).await;
            let calls = self.caller.history.of(&keys[index]);
            let unknown =
                calls.iter().filter(|call| call.is_doubtful() && call.operation.is_write());
            if unknown.count() == UNKNOWN_WRITES_MAX {
                keys.push(new(count));
                keys.swap(index, count);
            }
        }
        for key in &keys {
            clock::pass(self.random.duration(PAUSE.0, PAUSE.1)).await;
            self.send(key, Operation::Get).await;
        }
    }

    /// A client of a listing or a feed reads one page, and records that as a call for the key.
    async fn send(&mut self, key: &Key, operation: Operation) {
        let node = *self.random.pick(&self.nodes);
        let _recorded = match self.workload.1.is_page() {
            true => self.read_page(node, key).await,
            false => self.caller.call(node, key, operation).await,
        };
    }
}
