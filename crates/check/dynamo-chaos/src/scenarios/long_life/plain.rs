//! Uses keys of an always-writable bucket so that their histories must be linearizable.
//!
//! Each key has one client, whose requests have strict quorums. It repeats a write until that is
//! acknowledged, and reads only afterwards. Its values grow, and it merges siblings by taking the
//! highest. So every read must show exactly the last acknowledged write.

use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use crate::caller::Caller;
use crate::calls::{Failure, Key, Operation, Protocol};
use crate::clients::Stop;
use crate::clock;
use crate::cluster::nodes;
use crate::http::Query;
use crate::run::Run;

pub(super) const BUCKET: &str = "plain";
/// The pause after each write, and after each failed request.
const PAUSE: Duration = Duration::from_millis(250);

/// The client of one key. Its methods go on until a node answers, so the caller sets a deadline.
pub(super) struct PlainClient {
    key: Key,
    caller: Caller,
    random: Stream,
    writes: i64,
}

impl PlainClient {
    pub(super) fn new(run: &Run, key: &Key) -> Self {
        let caller = run.patient_caller(Query { strict: true, ..Query::default() });
        Self { key: key.clone(), caller, random: run.stream(&key.name), writes: 0 }
    }

    /// Reads and writes until told to stop. A write in progress then stays unknown.
    pub(super) async fn work(mut self, mut stop: Stop) {
        let work = async {
            loop {
                self.read().await;
                self.put().await;
                clock::pass(PAUSE).await;
            }
        };
        tokio::select! {
            () = work => {}
            _ = stop.goes_on_after(Duration::MAX) => {}
        }
    }

    pub(super) async fn read(&mut self) {
        loop {
            let node = self.choose_node().await;
            if let Ok(reply) = self.caller.call(node, &self.key, Operation::Get).await {
                return self.caller.options.context = reply.context;
            }
            clock::pass(PAUSE).await;
        }
    }

    pub(super) async fn put(&mut self) {
        self.write(Operation::Put(self.writes + 1)).await;
    }

    /// Replaces what the last read has shown. All attempts are one call, up to an odd answer.
    pub(super) async fn write(&mut self, operation: Operation) {
        self.writes += 1;
        let (history, key) = (self.caller.history.clone(), self.key.clone());
        self.caller.options.idempotency_key = Some(format!("{}-{}", key.name.key, self.writes));
        loop {
            let mut node = self.choose_node().await;
            let via = (Protocol::Http, node);
            let attempts = async {
                loop {
                    let outcome = self.caller.send(node, &key, operation).await;
                    if matches!(outcome, Ok(_) | Err(Failure::Odd(_))) {
                        return outcome;
                    }
                    clock::pass(PAUSE).await;
                    node = self.choose_node().await;
                }
            };
            if history.record(via, (&key, operation), Box::pin(attempts)).await.is_ok() {
                return;
            }
            clock::pass(PAUSE).await;
        }
    }

    /// Any running node, whether it is a member, joining or removed.
    async fn choose_node(&mut self) -> HostIndex {
        loop {
            let node = *self.random.pick(&Vec::from_iter(nodes()));
            if self.caller.is_running(node) {
                return node;
            }
            clock::pause().await;
        }
    }
}
