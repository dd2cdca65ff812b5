//! The workloads, and the clients that run them. Each key belongs to one sequential client.

use std::time::Duration;

use dynamo_checker::availability::{Sample, Status};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_checker::sequential::{Call, Operation, Output, UNKNOWN_WRITES_MAX};
use tokio::sync::watch;
use tokio::time::timeout;

use super::requests::{Caller, Protocol, Subject};
use crate::calls::Failure;
use crate::clock::RunClock;

/// Enough keys that the bad node is usually the primary replica for some keys of each workload.
const KEYS_PER_CLIENT: usize = 5;
/// The pause between a client's requests. All clients together send about 250 requests per second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(320));
/// Longer than a run, so that `TTL` reveals a lost `EXPIRE`.
const LIFETIME: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Workload(pub(super) Protocol, pub(super) Subject);

impl Workload {
    pub(super) const ALL: [Self; 15] = [
        Self(Protocol::Http, Subject::Timestamp),
        Self(Protocol::Http, Subject::Siblings),
        Self(Protocol::Http, Subject::Linearizable),
        Self(Protocol::Http, Subject::Listing),
        Self(Protocol::Http, Subject::Feed),
        Self(Protocol::HttpIdempotent, Subject::Timestamp),
        Self(Protocol::HttpIdempotent, Subject::Siblings),
        Self(Protocol::HttpIdempotent, Subject::Linearizable),
        Self(Protocol::Redis, Subject::Typed),
        Self(Protocol::Native, Subject::Timestamp),
        Self(Protocol::Native, Subject::Siblings),
        Self(Protocol::Native, Subject::Linearizable),
        Self(Protocol::Native, Subject::Typed),
        Self(Protocol::Native, Subject::Listing),
        Self(Protocol::Native, Subject::Feed),
    ];

    /// The operation at this step of a key's cycle.
    fn operation(self, step: usize) -> Operation {
        use Operation::{Delete, Expire, Get, Increment, Set, SetIfAbsent, TimeToLive};
        // Values are far enough apart that no increment produces another write's value.
        let value = 1000 * i64::try_from(step).expect("a run has few steps");
        let (set, claim) = (Set(value, None), SetIfAbsent(value));
        let cycle: &[Operation] = match self.1 {
            Subject::Timestamp => &[set, set, Get, Delete, Get],
            Subject::Siblings => &[set, Get, Delete, Get],
            Subject::Linearizable => &[claim, claim, Get, set, Delete, Get],
            Subject::Typed if self.0 == Protocol::Redis => {
                &[set, Expire(LIFETIME), TimeToLive, Increment, Delete, Get]
            }
            Subject::Typed => &[set, Increment, Get, Delete, Get],
            Subject::Listing | Subject::Feed => &[Get],
        };
        cycle[step % cycle.len()]
    }
}

/// All requests for one key. The length of the run bounds them.
#[derive(Debug)]
pub(super) struct History {
    pub(super) workload: Workload,
    pub(super) key: String,
    pub(super) records: Vec<Record>,
}

#[derive(Debug)]
pub(super) struct Record {
    /// The entry node. The native client chooses its own.
    pub(super) node: Option<HostIndex>,
    pub(super) call: Call,
    pub(super) sample: Sample,
    pub(super) failure: Option<Failure>,
}

/// Sends requests until the sender of `running` is dropped, and then reads each key once more.
pub(super) async fn run_client(
    mut caller: Caller,
    number: usize,
    nodes: Vec<HostIndex>,
    seed: u64,
    clock: RunClock,
    mut running: watch::Receiver<()>,
) -> Vec<History> {
    let workload = Workload(caller.protocol, caller.subject);
    let mut random = Stream::new(seed, &format!("client {number}"));
    let new = |index| History { workload, key: format!("k{number}-{index}"), records: Vec::new() };
    let mut histories: Vec<History> = (0..KEYS_PER_CLIENT).map(new).collect();
    while timeout(random.duration(PAUSE.0, PAUSE.1), running.changed()).await.is_err() {
        let (index, count) = (random.index(KEYS_PER_CLIENT), histories.len());
        let history = &mut histories[index];
        // Keys start at different steps, so that the fault meets every operation.
        let operation = workload.operation(index + history.records.len());
        history.send(&mut caller, *random.pick(&nodes), operation, clock).await;
        let unknown = history.records.iter().filter(|record| record.call.is_unknown_write());
        if unknown.count() == UNKNOWN_WRITES_MAX {
            histories.push(new(count));
            histories.swap(index, count);
        }
    }
    for history in &mut histories {
        crate::clock::pass(random.duration(PAUSE.0, PAUSE.1)).await;
        history.send(&mut caller, *random.pick(&nodes), Operation::Get, clock).await;
    }
    histories
}

impl History {
    async fn send(
        &mut self,
        caller: &mut Caller,
        node: HostIndex,
        operation: Operation,
        clock: RunClock,
    ) {
        let sent = clock.moment();
        let result = Box::pin(caller.call(node, &self.key, operation)).await;
        let ended = clock.moment();
        let (output, status) = match result {
            Ok(reply) => reply,
            Err(Failure::Refused(_)) => (Output::Failed, Status::Failed),
            Err(Failure::Unknown(_) | Failure::Lost(_)) => (Output::Unknown, Status::Unknown),
            // An unexpected reply is never excused, but its write may still have been applied.
            Err(Failure::Odd(_)) => (Output::Unknown, Status::Failed),
        };
        let is_unrepeatable = matches!(operation, Operation::Increment | Operation::Expire(_))
            || operation.is_write() && caller.subject == Subject::Linearizable;
        self.records.push(Record {
            node: (caller.protocol != Protocol::Native).then_some(node),
            call: Call { operation, output, sent, ended },
            sample: Sample { sent, latency: ended.saturating_since(sent), status, is_unrepeatable },
            failure: result.err(),
        });
    }
}
