//! What every machine works with: the replica, the health of peers, the operations under way, the outbox
//! of effects, and the budget of background work.

mod budget;
mod lanes;
mod operations;
mod outbox;
pub(crate) mod replies;
mod send_windows;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_membership::{PeerHealth, Probes, Rank, Ranking};
use dynamo_messages::{Failure, Invalid, OperationId, Options, PeerMessage, Reply};
use dynamo_repair::large_writes::LargeWrites;
use dynamo_replica::{Registers, Replica};
use dynamo_tenants::RequestCounts;
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Format, Instant, NodeId, Now, PartitionId, RegisterTag, RequestId};
use dynamo_versioning::ContextKey;

use crate::config::NodeConfig;
use crate::counters::Counters;
use crate::effect::{Column, Effect, Lane, ScanId};
use crate::event::ScannedRow;
use budget::BackgroundBudget;
use operations::Operations;
use outbox::Outbox;
use send_windows::SendWindows;

pub(crate) use budget::{
    EPOCH_UNITS, RECONFIGURATION_UNITS, ROWS_PER_UNIT, SESSION_UNITS, units_of_record,
};
pub(crate) use operations::{Owner, Table, take_by_kind};
pub(crate) use send_windows::{Outcomes, ReplyHeader, value_bytes};

/// The parts of a node that all machines share.
#[derive(Debug)]
pub(crate) struct Base {
    pub(crate) config: NodeConfig,
    /// This node.
    pub(crate) here: NodeId,
    /// The time of the last event. Its `wall` is the latest that the cluster's time can be.
    pub(crate) now: Now,
    pub(crate) counters: Counters,
    pub(crate) replica: Replica,
    pub(crate) health: PeerHealth,
    pub(crate) probes: Probes,
    /// Only the `health` machine changes the ranking and `has_slow_disk`.
    pub(crate) ranking: Ranking,
    pub(crate) has_slow_disk: bool,
    pub(crate) operations: Operations,
    /// Seals and opens the contexts of clients.
    pub(crate) context_key: ContextKey,
    /// Whether this process has yet to try its peers (protocol rule 11). Only `start` changes it.
    pub(crate) is_starting: bool,
    /// Requests that arrive before this time may have waited for a pause or a start to end. Only `start`
    /// changes it.
    pub(crate) backlog_until: Instant,
    /// Never 0, so a refusal follows the announcement that explains it on the lane for small messages.
    pub(crate) large_message_bytes: usize,
    large_writes: LargeWrites,
    outbox: Outbox,
    send_windows: SendWindows,
    budget: BackgroundBudget,
    next_operation: u64,
    /// The scans under way. Each owner bounds its own.
    scans: BTreeMap<ScanId, ScanOwner>,
    pub(crate) requests: RequestCounts,
    /// When this node last accepted a rerouted hint, whose write may be much older than the hint.
    pub(crate) rerouted_hint_at: Option<Instant>,
    /// Replies that `Node` has yet to pass to `listings`, which bounds its deletes.
    answered_deletes: VecDeque<(OperationId, Reply)>,
}

/// The machine that waits for the rows of a scan.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ScanOwner {
    Holder {
        is_backward: bool,
    },
    /// The scan reads the hints for this node.
    Handoff(NodeId),
    AntiEntropy,
    Transfers,
    Feeds,
    Scrub,
    /// The scan answers another replica's comparison of values.
    Comparison,
    Sweep,
    /// The scan serves this step of the index's build or purge.
    Index(u64),
}

/// What a scan has read: the fields of [`Event::Scanned`](crate::Event::Scanned).
#[derive(Clone, Copy)]
pub(crate) struct Page<'a> {
    pub(crate) scan: ScanId,
    pub(crate) rows: &'a [ScannedRow],
    pub(crate) end: bool,
    pub(crate) failed: bool,
}

impl Base {
    pub(crate) fn new(
        config: NodeConfig,
        now: Now,
        counters: Counters,
        replica: Replica,
        next_operation: u64,
    ) -> Self {
        Self {
            here: config.node,
            now,
            counters,
            replica,
            health: PeerHealth::new(),
            probes: Probes::with_hop_timeout(config.timing.hop_timeout),
            ranking: Ranking::with_hop_timeout(config.timing.hop_timeout),
            has_slow_disk: false,
            operations: Operations::default(),
            context_key: ContextKey::derive(&config.cluster_secret),
            is_starting: true,
            backlog_until: Instant::ZERO,
            large_message_bytes: lanes::LARGE_MESSAGE_BYTES,
            large_writes: LargeWrites::default(),
            outbox: Outbox::new(config.formats.in_use),
            send_windows: SendWindows::default(),
            budget: BackgroundBudget::new(config.background, now.monotonic),
            next_operation,
            scans: BTreeMap::new(),
            requests: RequestCounts::default(),
            rerouted_hint_at: None,
            answered_deletes: VecDeque::new(),
            config,
        }
    }

    /// Whether a node is this one, or has a link to it.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.here || self.health.is_connected(node)
    }

    /// Whether to count on a node: it is this one, or it has a link and has answered lately.
    pub(crate) fn is_healthy(&self, node: NodeId) -> bool {
        node == self.here || self.health.is_healthy(node, self.now.monotonic)
    }

    /// Whether requests should use this node only if they cannot do without it (protocol rule 19).
    pub(crate) fn is_avoided(&self, node: NodeId) -> bool {
        if node == self.here {
            return self.has_slow_disk;
        }
        self.ranking.rank(node) == Rank::Impaired || self.probes.is_suspected(node)
    }

    /// Sorts the candidates for coordinating a put: less is better. A peer with bad links may not reach
    /// the other replicas, for example while it reconnects after a network partition.
    pub(crate) fn coordinator_rank(&self, node: NodeId) -> (bool, Rank) {
        let rank = if node == self.here { Rank::Healthy } else { self.ranking.rank(node) };
        (self.is_avoided(node), rank)
    }

    /// The reachable ones among these replicas, with the primary first. Replicas of equal rank keep their
    /// order, so nodes that have the same health reports choose the same primary.
    pub(crate) fn primaries(&self, mut replicas: Vec<NodeId>) -> Vec<NodeId> {
        replicas.retain(|node| self.is_reachable(*node));
        replicas.sort_by_key(|node| (self.ranking.rank(*node), !self.is_healthy(*node)));
        replicas
    }

    /// Whether a write that cannot be retried must wait until its primary has answered a probe.
    pub(crate) fn must_probe(&mut self, primary: NodeId) -> bool {
        if planted(PlantedBug::SkipsProbe) {
            return false;
        }
        !self.probes.clear_for_write(primary, self.now.monotonic)
    }

    /// Notes a request whose reply shows how quick a peer is.
    pub(crate) fn request_sent(&mut self, node: NodeId) {
        self.health.request_sent(node, self.now.monotonic);
        self.probes.request_sent(node, self.now.monotonic);
    }

    /// Whether a node is in another site. See [`PeerHealth::is_far`].
    pub(crate) fn is_far(&self, node: NodeId) -> bool {
        node != self.here && self.health.is_far(node)
    }

    /// The reachable ones among these nodes, best first: this node, then those of its zone unless
    /// they are slow, then the fastest. [Avoided](Self::is_avoided) nodes come last.
    pub(crate) fn ranked(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let mut ranked: Vec<NodeId> = nodes.filter(|node| self.is_reachable(*node)).collect();
        ranked.sort_by_key(|node| *node != self.here);
        let own = usize::from(ranked.first() == Some(&self.here));
        self.health.rank_in_place(&mut ranked[own..], self.now.monotonic);
        ranked.sort_by_key(|node| self.is_avoided(*node));
        ranked
    }

    /// Sorts a node as [`ranked`](Self::ranked) does: less is better. `None` if it cannot be reached.
    pub(crate) fn rank_of(&self, node: NodeId) -> Option<(bool, bool, u64)> {
        if node == self.here {
            return Some((self.has_slow_disk, false, 0));
        }
        let score = || self.health.score(node, self.now.monotonic);
        let rank = || (self.is_avoided(node), !self.is_healthy(node), score());
        self.health.is_connected(node).then(rank)
    }

    pub(crate) fn deadline(&self, options: &Options) -> Result<Instant, Failure> {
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
    pub(crate) fn remaining_ms(&self, deadline: Instant) -> u32 {
        let left = deadline.saturating_since(self.now.monotonic);
        u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
    }

    /// A peer's remaining time as a deadline on this process's clock, within the longest timeout
    /// allowed.
    pub(crate) fn deadline_in(&self, remaining_ms: u32) -> Instant {
        self.now.monotonic + Duration::from_millis(remaining_ms.min(TIMEOUT_MS_MAX).into())
    }

    pub(crate) fn new_operation(&mut self) -> OperationId {
        self.next_operation = self.next_operation.wrapping_add(1);
        OperationId(self.next_operation)
    }

    /// An id for a write that this node makes itself. Operation ids begin at a random number in each
    /// process, and never repeat in it.
    pub(crate) fn new_request_id(&mut self) -> RequestId {
        RequestId(u128::from(self.here.0) << 64 | u128::from(self.new_operation().0))
    }

    /// Queues an effect for the shell.
    pub(crate) fn emit(&mut self, effect: Effect) {
        self.outbox.emit(effect);
    }

    pub(crate) fn has_effects(&self) -> bool {
        self.outbox.has_effects()
    }

    /// Whether neither an effect nor a message waits for the shell.
    pub(crate) fn is_outbox_empty(&self) -> bool {
        self.outbox.is_empty()
    }

    /// The shell sends on the link that it has when it polls, and that may lead to an older program.
    pub(crate) fn link_replaced(&mut self, node: NodeId, agreed: Format) {
        self.outbox.link_replaced(node, agreed);
        // Pauses end with their link, because the new link may have a format without them.
        self.budget.disconnected(node);
    }

    /// Turns the messages that wait for the end of the turn into effects.
    pub(crate) fn close_batches(&mut self) {
        self.outbox.close_batches(self.replica.last_timestamp());
    }

    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        self.outbox.poll()
    }

    pub(crate) fn send(&mut self, to: NodeId, lane: Lane, message: PeerMessage) {
        self.outbox.send((to, lane), self.replica.last_timestamp(), message);
    }

    /// Asks the shell for a page of rows: hints for the handoff, and objects for all other owners.
    pub(crate) fn start_scan(
        &mut self,
        owner: ScanOwner,
        range: (Bytes, Option<Bytes>),
        rows_max: u32,
        bytes_max: u32,
    ) -> ScanId {
        let is_of_hints = matches!(owner, ScanOwner::Handoff(_));
        let column = if is_of_hints { Column::Hints } else { Column::Objects };
        self.start_scan_of(column, owner, range, rows_max, bytes_max)
    }

    /// Asks the shell for a page of rows of any column.
    pub(crate) fn start_scan_of(
        &mut self,
        column: Column,
        owner: ScanOwner,
        (from, to): (Bytes, Option<Bytes>),
        rows_max: u32,
        bytes_max: u32,
    ) -> ScanId {
        let scan = self.replica.next_scan();
        self.scans.insert(scan, owner);
        self.emit(Effect::Scan { scan, column, from, to, rows_max, bytes_max });
        scan
    }

    pub(crate) fn scan_owner(&self, scan: ScanId) -> Option<&ScanOwner> {
        self.scans.get(&scan)
    }

    /// The owner of a scan that has ended; `None` if no such scan is under way.
    pub(crate) fn scan_ended(&mut self, scan: ScanId) -> Option<ScanOwner> {
        self.scans.remove(&scan)
    }

    /// Whether this node is starting, and no other replica has checked its disk for a rollback yet.
    pub(crate) fn awaits_rollback_check(&self, partition: PartitionId) -> bool {
        self.is_starting && self.replica.copies.lacks_rollback_check(partition)
    }

    /// A node refused a message because it uses another partition configuration than `sent`. It has
    /// already told its own. If this node still uses `sent`, then `sent` is the newer one, and this
    /// node sends it to the other. Returns whether this node still uses `sent`.
    pub(crate) fn was_stale(
        &mut self,
        registers: &Registers,
        from: NodeId,
        id: PartitionId,
        sent: RegisterTag,
    ) -> bool {
        self.counters.requests_stale += 1;
        let is_same = registers.tag(id) == sent;
        if is_same && from != self.here {
            self.send_ahead(from, registers.announcement(id));
        }
        is_same
    }

    /// Notes replicas that did not answer in time, so that they are asked less for a while. A
    /// replica that was asked only just now is not late: the operation did not need its answer.
    pub(crate) fn note_silent(&mut self, asked: &SmallMap<NodeId, Instant>) {
        let now = self.now.monotonic;
        for (&node, &at) in asked.iter() {
            if now.saturating_since(at) >= PeerHealth::TIMEOUT_LATENCY {
                self.health.request_timed_out(node, now);
            }
        }
    }
}

pub(crate) fn invalid(reason: Invalid, detail: String) -> Failure {
    Failure::Invalid { reason, detail }
}
