//! A client at work: it sends the simulator's mix of operations to real nodes.
//!
//! A session runs one operation at a time. It remembers the contexts of its latest reads and of its
//! latest put, and uses them for writes with fresh, stale and joined contexts.

mod over_http;
mod over_native;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamo_checker::history::{HostIndex, KeyIndex, Read, WriteKind};
use dynamo_checker::random::Stream;
use dynamo_checker::workload::{Intent, KeyMemory, Known, Then, draw_intent};
use dynamo_client::Client;
use dynamo_messages::Receipt;
use dynamo_types::NodeId;

use crate::clients::Stop;
use crate::clock;
use crate::cluster::{Addresses, NativeTarget, REPLICATION, nodes};
use crate::http::{Change, HttpClient, Query};
use crate::observations::{BegunWrite, Recorder};
use crate::starts::{EARLY_OPERATIONS, Follower};
use crate::workload::{Workload, sees_unseen_deletes, uses_any_quorum};

/// The longest pause between two operations of a client.
const THINK_MAX: Duration = Duration::from_millis(40);
/// The shortest and the longest time that a client waits for an answer. Some clients give up before
/// the nodes do.
const PATIENCE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(3));
/// The most attempts at one write, including the first.
const ATTEMPTS_MAX: u64 = 3;

/// How a session sends its requests.
#[derive(Debug)]
pub(crate) enum Way {
    /// Over HTTP, directly to a node.
    Http(HttpClient, Addresses),
    /// With the client library, which chooses the node itself.
    Native(Client),
}

/// A client.
#[derive(Debug)]
pub(crate) struct Session {
    number: u16,
    random: Stream,
    memory: BTreeMap<KeyIndex, KeyMemory>,
    way: Way,
    patience: Duration,
    favourite: HostIndex,
    /// The only node that an early client asks.
    only: Option<HostIndex>,
    /// The id of that node, for the client library.
    only_id: Option<NodeId>,
    workload: Arc<Workload>,
    recorder: Recorder,
}

/// The outcome of a write.
#[derive(Debug)]
enum Sent {
    /// Stored through this node, with the context and receipt of the reply.
    Stored(HostIndex, (String, Receipt)),
    /// Certainly not applied.
    Failed,
    /// Applied or not: the client cannot tell.
    Unknown,
}

impl Session {
    /// A client without history.
    #[must_use]
    pub(crate) fn new(
        number: u16,
        seed: u64,
        mut way: Way,
        workload: Arc<Workload>,
        recorder: Recorder,
    ) -> Self {
        let mut random = Stream::new(seed, &format!("client {number}"));
        let patience = random.duration_by_magnitude(PATIENCE.0, PATIENCE.1);
        if let Way::Http(http, _) = &mut way {
            http.patience = patience;
        }
        Self {
            number,
            random,
            memory: BTreeMap::new(),
            way,
            patience,
            favourite: HostIndex(0),
            only: None,
            only_id: None,
            workload,
            recorder,
        }
    }

    /// Works until told to stop, and then finishes the current operation.
    pub(crate) async fn run(mut self, stop: Stop) {
        while !stop.is_requested() {
            let key = self.workload.draw_key(&mut self.random);
            let intent = draw_intent(&mut self.random);
            self.perform(key, intent).await;
            let think = self.random.duration(Duration::ZERO, THINK_MAX);
            // Clients sometimes hurry, so that their operations overlap.
            clock::pass(if self.random.chance(300) { think / 20 } else { think }).await;
        }
    }

    /// Works as an [early client](crate::starts) until told to stop. With `native`, it connects a
    /// new client of the library after each start, because a connected one dials much later.
    pub(crate) async fn run_early(
        mut self,
        mut follower: Follower,
        native: Option<NativeTarget>,
        mut stop: Stop,
    ) {
        (self.favourite, self.only) = (follower.node, Some(follower.node));
        while follower.next_start(&mut stop).await {
            if let Some(target) = &native {
                // Connecting asks the node for its members. It fails if the node is killed again.
                follower.count_request();
                let Ok(client) = target.connect().await else {
                    self.recorder.count(false);
                    continue;
                };
                (self.way, self.only_id) = (Way::Native(client), Some(target.id));
            }
            for _ in 0..EARLY_OPERATIONS {
                let key = self.workload.draw_key(&mut self.random);
                let intent = draw_intent(&mut self.random);
                // The library sends listings to any node.
                let is_native_list = native.is_some() && matches!(intent, Intent::List);
                if !stop.is_requested() && !is_native_list {
                    follower.count_request();
                    self.perform(key, intent).await;
                }
            }
        }
    }

    async fn perform(&mut self, key: KeyIndex, intent: Intent) {
        let memory = self.memory.entry(key).or_default();
        let known: Vec<Known> = match intent {
            Intent::Read(then) => return self.read_then(key, then).await,
            Intent::List => return self.list(key).await,
            Intent::UnseenDelete if sees_unseen_deletes(key) => {
                return self.write(key, WriteKind::DeleteUnseen, Vec::new()).await;
            }
            Intent::UnseenDelete => return self.read_then(key, Then::Delete).await,
            Intent::BlindPut => Vec::new(),
            Intent::StalePut => memory.reads.front().cloned().into_iter().collect(),
            Intent::ChainedPut => memory.put.clone().into_iter().collect(),
            Intent::TwoContextPut => {
                let second = memory.put.as_ref().or(memory.reads.back());
                memory.reads.front().into_iter().chain(second).cloned().collect()
            }
        };
        self.write(key, WriteKind::Value, known).await;
    }

    fn draw_query(&mut self, any_quorum: bool) -> Query {
        let quorum = |random: &mut Stream, least: u8| {
            let any = any_quorum && random.chance(250);
            let drawn = any.then(|| random.between(least.into(), REPLICATION.into()));
            drawn.map(|drawn| u8::try_from(drawn).expect("at most N"))
        };
        let w_min = self.workload.w_min;
        let random = &mut self.random;
        Query {
            r: quorum(random, 1),
            w: quorum(random, w_min),
            strict: random.chance(100),
            timeout_ms: random
                .chance(300)
                .then(|| u32::try_from(random.magnitude(50, 4_000)).expect("small")),
        }
    }

    async fn read_then(&mut self, key: KeyIndex, then: Then) {
        let mut query = Query { w: None, ..self.draw_query(true) };
        // More strict reads, because the checks judge them most strictly.
        query.strict |= self.random.chance(300);
        self.change_favourite();
        let r = query.r.unwrap_or(self.workload.bucket_of(key).settings.r);
        let begun = Read { strict: query.strict, ..self.recorder.begin_read(key, self.number, r) };
        let Some(shown) = self.get(key, query).await else { return self.recorder.count(false) };
        let known = self.recorder.read(begun, self.host(), shown);
        self.memory.entry(key).or_default().remember(known.clone());
        match then {
            Then::Nothing => {}
            Then::Put => self.write(key, WriteKind::Value, vec![known]).await,
            Then::Delete => self.write(key, WriteKind::Delete, vec![known]).await,
        }
    }

    async fn write(&mut self, key: KeyIndex, kind: WriteKind, known: Vec<Known>) {
        let query = Query { r: None, ..self.draw_query(uses_any_quorum(key)) };
        self.change_favourite();
        let padding = self.random.chance(20).then(|| self.random.below(20_000));
        let padding = padding.unwrap_or_else(|| self.random.below(64));
        let contexts = &Vec::from_iter(known.iter().map(|known| known.context.clone()));
        let (id, value) = self.recorder.begin_write(BegunWrite {
            key,
            client: self.number,
            kind,
            known,
            w: query.w.unwrap_or(self.workload.bucket_of(key).settings.w),
            padding: usize::try_from(padding).expect("small"),
        });
        let name = self.workload.name(key).clone();
        match self.send((id, key), Change { contexts, query, ..Change::new(&name, value) }).await {
            Sent::Stored(host, stored) => {
                let known = self.recorder.stored(id, host, stored);
                self.memory.entry(key).or_default().put = known;
            }
            Sent::Failed => self.recorder.given_up(id, true),
            Sent::Unknown => self.recorder.given_up(id, false),
        }
    }

    /// Sometimes switches to another node.
    fn change_favourite(&mut self) {
        if self.random.chance(200) {
            self.favourite = self.draw_host();
        }
    }

    fn draw_host(&mut self) -> HostIndex {
        self.only.unwrap_or_else(|| *self.random.pick(&Vec::from_iter(nodes())))
    }
}
