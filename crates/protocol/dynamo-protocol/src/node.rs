//! The node as one state machine. Each private module adds the methods for one subject to [`Node`].
//!
//! | subject | modules, in reading order |
//! |---|---|
//! | inputs | `routing`, `links`, `operations`, `timers` |
//! | puts | `puts`, `forwarding`, `minting`, `preference`, `replication` |
//! | reads | `gets`, `reads`, `lists`, `explains` |
//! | repair | `hints`, `anti_entropy`, `send_windows`, `budget` |
//! | garbage collection | `reports`, `cluster_time`, `background`, `sweep` |
//! | the cluster | `membership`, `liveness`, `buckets`, `formats` |
//! | reconfiguration | `plans`, `registers`, `transfers`, `orphans` |
//! | observation | `status`, `views` |

mod anti_entropy;
mod background;
mod buckets;
mod budget;
mod cluster_time;
mod explains;
mod formats;
mod forwarding;
mod gets;
mod hints;
mod links;
mod lists;
mod liveness;
mod membership;
mod minting;
mod operations;
mod orphans;
mod plans;
mod preference;
mod puts;
mod reads;
mod registers;
mod replication;
mod reports;
mod routing;
mod send_windows;
mod slow_disks;
mod status;
mod sweep;
mod timers;
mod transfers;
mod views;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_coordination::hedge_budget::HedgeBudget;
use dynamo_coordination::put::Zones;
use dynamo_membership::{
    BucketTable, ClusterClock, ClusterTime, DecodeGossipError, FormatUpgrade, LatencyTracker,
    PeerHealth, SwimEvent,
};
use dynamo_messages::{Envelope, Failure, Invalid, Options, PeerMessage, Reply};
use dynamo_repair::ReadRepair;
use dynamo_repair::anti_entropy::{AntiEntropy, AntiEntropyConfig};
use dynamo_repair::hinted_handoff::{HandoffConfig, HandoffEvent, HintedHandoff};
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{
    ActorId, Bucket, Instant, NodeId, Now, ObjectName, PartitionId, Position, Quorum, WallTime,
};
use dynamo_versioning::ContextKey;
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use thiserror::Error;

use crate::config::{NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::{Column, Effect, Lane, LoadId, ScanId};
use crate::event::{Event, ScannedRow};
use crate::registers::Registers;
use crate::replica::Replica;
use lists::PendingScan;
use operations::{Operation, Origin};
use reads::PendingRead;
use timers::Timers;

pub use dynamo_messages::OperationId;
pub use formats::FormatWait;

/// Reads and scans that may wait for this node's disk. Beyond that the node refuses those of its
/// peers, which then ask another replica: at 50 us each, this many are 0.2 s of work.
const PEER_READS_MAX: usize = 4096;
/// With at most this many operations under way, the node counts as nearly idle. A get then asks all
/// replicas at once: the capacity is free, and a slow replica delays nobody.
const NEARLY_IDLE: usize = 1;

/// Why a node cannot start with this configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StartError {
    /// The members do not list this node, not even as removed.
    #[error("node {0} is not among the members of the cluster")]
    NotAMember(NodeId),
    /// All other members would refuse the node's announcement of its own name and addresses.
    #[error("the other members would refuse this node's name or addresses")]
    Announcement(#[source] DecodeGossipError),
}

/// The whole node, as one state machine without IO.
///
/// 1. Pass each event to [`handle`](Self::handle).
/// 2. Call [`poll_effect`](Self::poll_effect) until it returns `None`.
/// 3. At the time that [`poll_timeout`](Self::poll_timeout) returns, call
///    [`handle_timeout`](Self::handle_timeout), then poll the effects again.
///
/// Time never goes back. Everything stored between two polls that return `None` leaves as one
/// store.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    /// The time of the last event. Its `wall` is `time.latest`.
    now: Now,
    time: ClusterTime,
    clocks: ClusterClock,
    ask_clocks_at: Instant,
    /// The time in the last [`TimeRow`](crate::rows::TimeRow), if the disk may have that row.
    stored_time: Option<WallTime>,
    context_key: ContextKey,
    formats: FormatUpgrade,
    replica: Replica,
    health: PeerHealth,
    buckets: BucketTable,
    /// Whether the disk may lack some of these settings.
    buckets_are_unstored: bool,
    read_latency: LatencyTracker,
    hedges: HedgeBudget,
    read_repair: ReadRepair,
    handoff: hints::Handoff,
    send_windows: send_windows::SendWindows,
    slow_disks: slow_disks::SlowDisks,
    repairs: anti_entropy::Repairs,
    reports: reports::Reports,
    background: background::Background,
    background_at: Instant,
    sweep: sweep::Sweep,
    budget: budget::BackgroundBudget,
    membership: membership::Membership,
    registers: Registers,
    transfers: transfers::Transfers,
    /// The offer under way of orphaned data to the nodes that now hold its partition.
    offer: Option<orphans::Offer>,
    /// Nodes that have a link and are not members; `accepts` says which messages they may send.
    /// Bounded by `UNKNOWN_NODES_MAX`.
    unknown_nodes: BTreeSet<NodeId>,
    detector: liveness::Detector,
    /// Each partition's order of fallbacks, computed when first needed; see `preference`. At most Q
    /// entries.
    fallback_orders: BTreeMap<PartitionId, Arc<[NodeId]>>,
    /// The zone of each member, if copies count by zone; see `preference`.
    zones: Option<Zones>,
    /// Nodes that hold a partition, or shall hold one under the target layout. Any other joining
    /// node is not admitted yet. Computed together with the first fallback order.
    admitted: Option<BTreeSet<NodeId>>,
    operations: BTreeMap<OperationId, Operation>,
    timers: Timers,
    next_operation: u64,
    reads: BTreeMap<LoadId, PendingRead>,
    scans: BTreeMap<ScanId, PendingScan>,
    /// Answers that carry a newer version of a bucket's settings than this node knows; see
    /// `buckets`.
    gated: VecDeque<buckets::Gated>,
    /// Client requests and forwarded puts under way.
    requests: usize,
    checkpoint_at: Instant,
    /// Whether the shell still waits for [`Effect::IncompletenessRecorded`].
    loss_is_unconfirmed: bool,
    effects: VecDeque<Effect>,
    counters: Counters,
}

impl Node {
    /// Starts a node from what its database held. The seed must differ between any two starts: it
    /// determines the process's actor (protocol rule 1).
    ///
    /// # Errors
    /// Refuses a node that the members do not list, and an announcement that the members would
    /// refuse.
    pub fn new(
        config: NodeConfig,
        recovered: &Recovered,
        now: Now,
        seed: u64,
    ) -> Result<Self, StartError> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut actor = ActorId(rng.next_u64());
        if planted(PlantedBug::ActorReusedAfterRestart) {
            actor = ActorId(config.node.0);
        }
        let mut counters = Counters::default();
        let next_operation = rng.next_u64();
        let detector = liveness::Detector::new(&config, now, rng.next_u64());
        let membership = membership::Membership::recover(
            &config,
            recovered,
            now.monotonic,
            rng.next_u64(),
            &mut counters,
        );
        let registers = Registers::recover(&config, recovered, &mut counters);
        let removed = plans::removed(membership.members());
        let involved = registers.involving(config.node);
        let standings = involved.map(|id| (id, registers.standing(id, &removed))).collect();
        let stored_time = cluster_time::stored_time(recovered, &mut counters);
        let last_write = cluster_time::last_write(recovered);
        // Journal rows carry the cluster's time. This node's own clock may be ahead of it, and
        // would make all of them look old.
        let wall = last_write.map_or(now.wall, |last| last.min(now.wall));
        let started = Now { wall, ..now };
        let replica = Replica::new(&config, recovered, standings, actor, started, &mut counters);
        let transfers =
            transfers::Transfers::recover(&config, recovered, now.monotonic, &mut counters);
        let mut node = Self {
            now,
            time: ClusterTime::UNKNOWN,
            clocks: ClusterClock::new(config.node, now, last_write.max(stored_time)),
            stored_time,
            ask_clocks_at: now.monotonic,
            context_key: ContextKey::derive(&config.cluster_secret),
            formats: FormatUpgrade::new(now.monotonic, config.formats, config.timing.return_window),
            replica,
            health: PeerHealth::new(),
            buckets: BucketTable::new(config.layout.replication()),
            read_latency: LatencyTracker::new(),
            hedges: HedgeBudget::new(),
            read_repair: ReadRepair::new(),
            handoff: hints::Handoff::new(HintedHandoff::new(HandoffConfig::default())),
            send_windows: send_windows::SendWindows::default(),
            repairs: anti_entropy::Repairs::new(AntiEntropy::new(
                AntiEntropyConfig {
                    interval: config.timing.anti_entropy_interval,
                    pause: config.timing.anti_entropy_pause,
                    ..AntiEntropyConfig::new(config.node)
                },
                rng.next_u64(),
            )),
            reports: reports::Reports::default(),
            background: background::Background::new(now.monotonic),
            background_at: now.monotonic + config.timing.background_interval,
            sweep: sweep::Sweep::new(now.monotonic),
            budget: budget::BackgroundBudget::new(config.background, now.monotonic),
            membership,
            registers,
            transfers,
            offer: None,
            unknown_nodes: BTreeSet::new(),
            detector,
            fallback_orders: BTreeMap::new(),
            zones: None,
            admitted: None,
            operations: BTreeMap::new(),
            timers: Timers::default(),
            next_operation,
            reads: BTreeMap::new(),
            scans: BTreeMap::new(),
            buckets_are_unstored: false,
            gated: VecDeque::new(),
            requests: 0,
            slow_disks: slow_disks::SlowDisks::default(),
            checkpoint_at: now.monotonic + config.timing.checkpoint_interval,
            loss_is_unconfirmed: recovered.incomplete,
            effects: VecDeque::new(),
            counters,
            config,
        };
        // A removed node may start: it may hold the only copy of some data, and offers it.
        if node.members().get(node.config.node).is_none() {
            return Err(StartError::NotAMember(node.config.node));
        }
        node.begin_membership()?;
        node.recover_buckets(recovered);
        for id in node.registers.known_acceptors() {
            node.drive_acceptor(id);
        }
        node.share_partitions();
        node.handoff_event(HandoffEvent::Budget(node.background_share()));
        for intended in recovered.hints.keys() {
            node.handoff_event(HandoffEvent::Pending(*intended));
        }
        Ok(node)
    }

    /// Takes in one event. Poll the effects afterwards.
    pub fn handle(&mut self, now: Now, event: Event) {
        let now = self.set_time(now);
        match event {
            Event::Connected { node, format } => {
                self.format_agreed(node, format);
                self.peer_connected(node);
            }
            Event::Disconnected { node } => {
                self.formats.disconnected(node);
                self.peer_lost(node);
            }
            Event::Received { from, envelope } => {
                self.replica.clock.observe(envelope.hlc);
                self.received(from, envelope.message);
            }
            Event::Datagram { from, bytes } => self.swim_event(SwimEvent::Datagram { from, bytes }),
            Event::LoopLag(lag) => self.swim_event(SwimEvent::LoopLag(lag)),
            Event::Stopping => self.say_goodbye(),
            Event::Requested { client, request } => self.requested(client, request),
            Event::Loaded { load, row } => {
                if let Some(read) = self.reads.remove(&load) {
                    self.read_loaded(read, row);
                } else if !self.repair_loaded(load, &row)
                    && !self.replica.loaded(now, load, &row, &mut self.counters)
                {
                    self.counters.messages_refused += 1;
                }
            }
            Event::Stored { store, result } => {
                self.store_ended(store);
                self.replica.stored(now, store, result, &mut self.counters);
            }
            Event::Scanned { scan, rows, end, failed } => {
                let page = Page { scan, rows: &rows, end, failed: failed.is_some() };
                if let Some(pending) = self.scans.remove(&scan) {
                    self.scanned(pending, page);
                } else {
                    let known = self.leaf_scanned(page)
                        || self.page_scanned(page)
                        || self.page_swept(page)
                        || self.orphans_scanned(page)
                        || self.hints_scanned(page);
                    self.counters.messages_refused += u64::from(!known);
                }
            }
        }
        self.replica.continue_collecting();
        self.settle();
    }

    /// Does the work that is due. Poll the effects afterwards.
    pub fn handle_timeout(&mut self, now: Now) {
        let now = self.set_time(now);
        if now.monotonic >= self.checkpoint_at {
            self.checkpoint_at = now.monotonic + self.config.timing.checkpoint_interval;
            self.store_refused_buckets();
            self.replica.checkpoint(now, &mut self.counters);
            self.resend_reports();
        }
        if now.monotonic >= self.background_at {
            self.background_at = now.monotonic + self.config.timing.background_interval;
            self.background_tick();
            self.settle();
        }
        while let Some(operation) = self.timers.due(now.monotonic) {
            self.operation_timeout(operation);
            self.settle();
        }
        if self.handoff.machine.poll_timeout().is_some_and(|at| at <= now.monotonic) {
            self.handoff_timeout();
        }
        if self.repairs.machine.poll_timeout().is_some_and(|at| at <= now.monotonic) {
            self.repair_timeout();
        }
        self.budget_timeout();
        self.membership_timeout();
        self.clocks_timeout();
        self.liveness_timeout();
        self.transfers_timeout();
        self.resume_transfers();
        self.settle();
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let others = [
            self.timers.next(),
            self.handoff.machine.poll_timeout(),
            self.repairs.machine.poll_timeout(),
            self.budget.poll_timeout(),
            self.membership.poll_timeout(),
            self.detector.poll_timeout(),
        ];
        let regular = self.checkpoint_at.min(self.background_at).min(self.transfers.poll_timeout());
        let regular = regular.min(self.ask_clocks_at);
        Some(others.into_iter().flatten().fold(regular, Instant::min))
    }

    /// The next effect to carry out. `None` ends the turn: everything that the node wanted to send
    /// or store has been handed out.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if self.effects.is_empty() {
            self.pass_on_registers();
            self.reshare();
            self.send_reports();
            self.settle();
            self.replica.flush(self.now);
            self.settle();
        }
        self.effects.pop_front()
    }

    // Helpers that several modules share.

    fn is_reachable(&self, node: NodeId) -> bool {
        node == self.config.node || self.health.is_connected(node)
    }

    /// The other members that this node has a link to.
    fn connected_members(&self) -> Vec<NodeId> {
        self.other_members().filter(|node| self.is_reachable(*node)).collect()
    }

    /// The replicas that a get of this position may ask now, best first: this node, then the
    /// fastest.
    fn reachable_replicas(&self, position: Position) -> (PartitionId, Vec<NodeId>) {
        let partition = self.registers.partition_of(position);
        (partition, self.ranked(self.registers.read_set(partition).iter()))
    }

    /// The reachable ones among these nodes, best first: this node, then the fastest.
    fn ranked(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let reachable: Vec<NodeId> = nodes.filter(|node| self.is_reachable(*node)).collect();
        let (own, others): (Vec<NodeId>, Vec<NodeId>) =
            reachable.into_iter().partition(|node| *node == self.config.node);
        let ranked = self.health.rank(&others, self.now.monotonic);
        own.into_iter().chain(ranked).collect()
    }

    fn partition_of(&self, name: &ObjectName) -> PartitionId {
        self.registers.partition_of(Position::of_object(name))
    }

    /// r and w of a request: the request's own values, else the bucket's.
    fn quorum(&self, bucket: &Bucket, options: &Options) -> Result<Quorum, Failure> {
        let mut settings = self.buckets.get(bucket).settings;
        if planted(PlantedBug::RaisedQuorumIgnored) && self.buckets.get(bucket).version > 1 {
            settings.w = (settings.w - 1).max(1);
        }
        let (r, w) = (options.r.unwrap_or(settings.r), options.w.unwrap_or(settings.w));
        Quorum::new(self.config.layout.replication(), r, w)
            .map_err(|error| invalid(Invalid::Option, error.to_string()))
    }

    fn deadline(&self, options: &Options) -> Result<Instant, Failure> {
        let now = self.now.monotonic;
        match options.timeout_ms {
            None => Ok(now + self.config.timing.request_timeout),
            Some(ms) if (1..=TIMEOUT_MS_MAX).contains(&ms) => {
                Ok(now + Duration::from_millis(ms.into()))
            }
            Some(ms) => {
                let detail = alloc::format!("timeout_ms is from 1 to {TIMEOUT_MS_MAX}, not {ms}");
                Err(invalid(Invalid::Option, detail))
            }
        }
    }

    /// The time left until a deadline, as sent to peers. It is at least 1 ms, even after the
    /// deadline.
    fn remaining_ms(&self, deadline: Instant) -> u32 {
        let left = deadline.saturating_since(self.now.monotonic);
        u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
    }

    /// A peer's remaining time as a deadline on this process's clock, within the longest timeout
    /// allowed.
    fn deadline_in(&self, remaining_ms: u32) -> Instant {
        self.now.monotonic + Duration::from_millis(remaining_ms.min(TIMEOUT_MS_MAX).into())
    }

    fn new_operation(&mut self) -> OperationId {
        self.next_operation = self.next_operation.wrapping_add(1);
        OperationId(self.next_operation)
    }

    fn lane_of(name: &ObjectName) -> Lane {
        let low = Position::of_object(name).0 % u128::from(Lane::FOREGROUND);
        Lane::Foreground(u8::try_from(low).expect("a remainder below a u8"))
    }

    fn send(&mut self, to: NodeId, lane: Lane, message: PeerMessage) {
        let envelope = Envelope { hlc: self.replica.clock.last(), message };
        self.effects.push_back(Effect::Send { to, lane, envelope });
    }

    fn start_scan(
        &mut self,
        column: Column,
        (from, to): (Bytes, Option<Bytes>),
        rows_max: u32,
        bytes_max: u32,
    ) -> ScanId {
        let scan = ScanId(self.replica.next_load().0);
        self.effects.push_back(Effect::Scan { scan, column, from, to, rows_max, bytes_max });
        scan
    }

    /// Replies to the client, the node or the forwarding operation that the request came from.
    fn answer(&mut self, origin: Origin, reply: Reply) {
        match origin {
            Origin::Client(client) => {
                self.requests = self.requests.saturating_sub(1);
                self.count_refusal(&reply);
                self.effects.push_back(Effect::Reply { client, reply });
            }
            Origin::Peer { node, operation } => {
                self.requests = self.requests.saturating_sub(1);
                let lane = Lane::Foreground(0);
                self.send(node, lane, PeerMessage::ForwardReply { operation, reply });
            }
            Origin::Forward(operation) => self.forward_replied(operation, self.config.node, reply),
        }
    }

    fn count_refusal(&mut self, reply: &Reply) {
        if let Reply::Failed(Failure::Invalid { reason, .. }) = reply {
            self.counters.requests_refused_invalid += 1;
            self.counters.contexts_refused += u64::from(*reason == Invalid::Context);
        }
    }

    fn fail(&mut self, origin: Origin, failure: Failure) {
        self.answer(origin, Reply::Failed(failure));
    }
}

/// What a scan has read: the fields of [`Event::Scanned`].
#[derive(Clone, Copy)]
struct Page<'a> {
    scan: ScanId,
    rows: &'a [ScannedRow],
    end: bool,
    failed: bool,
}

/// Refuses a request, before any work, if fewer nodes can be reached than its quorum needs.
fn enough(replicas: &[NodeId], needed: u8) -> Result<(), Failure> {
    if replicas.len() >= usize::from(needed) {
        return Ok(());
    }
    let reached = u8::try_from(replicas.len()).unwrap_or(u8::MAX);
    Err(Failure::NotEnoughReplicas { reached, needed })
}

fn invalid(reason: Invalid, detail: String) -> Failure {
    Failure::Invalid { reason, detail }
}
