//! What a node tells its shell, its clients and its operators about itself and the cluster.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use dynamo_membership::{BucketTable, ClockOffset, ClusterTime, Liveness, Members};
use dynamo_messages::feed::{LogPage, LogStart};
use dynamo_messages::samples::Samples;
use dynamo_messages::{ClusterView, MemberView, RingView, TransfersView};
use dynamo_register::Register;
use dynamo_repair::anti_entropy::AntiEntropyCounters;
use dynamo_replica::{HintCount, IndexId, LoadOwner};
use dynamo_ring::ReplicaSet;
use dynamo_terms::{parsed_bytes, rows_at_most};
use dynamo_types::{Bucket, Format, NodeId, ObjectName, PartitionId, Replication, WallTime};
use dynamo_versioning::DotSet;

use super::{Node, TradeOffs};
use crate::counters::Counters;
use crate::effect::{LoadId, StoreId};
use crate::machines::membership::FormatWait;
use crate::machines::start::awaits_any_member;

impl Node {
    /// Everything counted since this process started.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.base.counters
    }

    /// All nodes that are or were members.
    #[must_use]
    pub fn members(&self) -> &Members {
        self.membership.members()
    }

    /// The revoked keys. After each turn, the shell must close their links and refuse new ones. The
    /// list's fingerprint tells it cheaply whether anything has changed.
    #[must_use]
    pub fn revoked(&self) -> &dynamo_membership::RevocationList {
        self.revocations.list()
    }

    /// The settings of all buckets, as this node knows them.
    #[must_use]
    pub fn buckets(&self) -> &BucketTable {
        self.buckets.table()
    }

    /// What a bucket has lately traded for speed at this node. Nothing is counted without an SLA.
    #[must_use]
    pub fn trade_offs(&self, bucket: &Bucket) -> TradeOffs {
        self.sampling.sampler().trade_offs(bucket)
    }

    /// This node's latest samples of a bucket with an SLA, at most `most` of each kind.
    #[must_use]
    pub fn samples(&self, bucket: &Bucket, most: usize) -> Samples {
        let counts_by_zone = self.placement.zones().is_some();
        Samples { counts_by_zone, ..self.sampling.sampler().samples(bucket, most) }
    }

    /// How much longer a request of a bucket with an SLA takes at the shell's listeners than in this
    /// state machine. `quartiles` are those of the bucket's gets at the listeners in the last minute.
    /// Zero if too few of them were sampled.
    #[must_use]
    pub fn time_at_listeners(&self, bucket: &Bucket, quartiles: [Duration; 3]) -> Duration {
        self.sampling.sampler().time_at_listeners(self.base.now.monotonic, bucket, quartiles)
    }

    /// The other members that this node has no link to.
    #[must_use]
    pub fn unreachable_members(&self) -> Vec<NodeId> {
        let members = self.membership.current_members().map(|(node, _)| node);
        members.filter(|node| !self.base.is_reachable(*node)).collect()
    }

    /// Whether this node's last requests to a member have all timed out.
    #[must_use]
    pub fn has_stopped_answering(&self, member: NodeId) -> bool {
        self.base.health.has_stopped_answering(member, self.base.now.monotonic)
    }

    /// Members that this node has no link to, and that are not known to be down. A starting node
    /// waits for them.
    #[must_use]
    pub fn awaited_members(&self) -> Vec<NodeId> {
        let mut unreachable = self.unreachable_members();
        unreachable.retain(|node| self.liveness(*node) != Liveness::Down);
        unreachable
    }

    /// Whether this process has yet to try its peers, after its start or a long pause (protocol rule 11).
    /// Meanwhile, requests wait for up to half of their timeout, and are then refused as overloaded.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.base.is_starting
    }

    /// Whether this node has lost its disk and knows no other node, although it has
    /// [seeds](crate::NodeOptions::expect_members_at_seeds). It refuses requests for data until
    /// it has met a member.
    #[must_use]
    pub fn awaits_any_member(&self) -> bool {
        awaits_any_member(&self.membership, &self.registers)
    }

    /// Whether this node asks to join, and no member has shown since its start that it knows this node.
    /// Such a node can serve nothing.
    #[must_use]
    pub fn is_unknown_to_members(&self) -> bool {
        self.membership.awaits_acknowledgement()
            && self.registers.involving(self.base.here).next().is_none()
    }

    /// Whether this starting node keeps its copy of a partition out of reads, because no other replica
    /// has checked the disk for a rollback yet.
    #[must_use]
    pub fn awaits_rollback_check(&self, partition: PartitionId) -> bool {
        self.base.awaits_rollback_check(partition)
    }

    /// What the members together think of a node, as far as this one has heard. A node always
    /// considers itself up. This is an opinion: where a link to the node can be checked, trust the
    /// link instead.
    #[must_use]
    pub fn liveness(&self, node: NodeId) -> Liveness {
        self.membership.liveness(node)
    }

    /// How reliable this node's own judgement of others is: 0 is healthy, 8 is worst.
    #[must_use]
    pub fn local_health(&self) -> u8 {
        self.membership.local_health()
    }

    /// The format that this node stores and sends.
    #[must_use]
    pub fn format(&self) -> Format {
        self.membership.format()
    }

    /// What the upgrade to the next format waits for; `None` if this program knows no newer one.
    #[must_use]
    pub fn format_wait(&self) -> Option<FormatWait> {
        self.membership.format_wait(self.base.now.monotonic)
    }

    /// Whether a node understands questions that a format introduced. They are never stored, so the
    /// cluster need not use that format yet.
    #[must_use]
    pub fn may_ask(&self, node: NodeId, since: Format) -> bool {
        self.membership.may_ask(node, since)
    }

    /// The cluster's time as this node knew it at the last event.
    #[must_use]
    pub fn cluster_time(&self) -> ClusterTime {
        self.time.cluster_time()
    }

    /// How far a member's wall clock is ahead of the cluster's time, as this node knows it. `None`
    /// if it has not read that clock, or too few others.
    #[must_use]
    pub fn clock_offset(&self, member: NodeId) -> Option<ClockOffset> {
        self.time.clock_offset(member)
    }

    pub(super) fn cluster_view(&self) -> ClusterView {
        let layout = self.registers.settled();
        let members = self.membership.members().iter().map(|(node, member)| MemberView {
            node,
            name: member.details.name.clone(),
            state: String::from(member.status.name()),
            reachable: self.base.is_reachable(node),
            liveness: String::from(self.liveness(node).name()),
            weight: member.details.weight,
            zone: String::from(member.details.zone.as_str()),
            address: member.details.address.clone(),
            http_address: member.details.http_address.clone(),
            replicas_held: u32::try_from(layout.copies_of(node)).unwrap_or(u32::MAX),
        });
        let members = members.collect();
        ClusterView {
            cluster: self.base.config.cluster,
            answered_by: self.base.here,
            replication: self.replication(),
            partition_count: self.registers.count().get(),
            members,
        }
    }

    /// The N that holds for every key: the size of the smallest replica set that a partition has or is
    /// getting. The r and w of requests refer to it.
    #[must_use]
    pub fn replication(&self) -> Replication {
        self.registers.shown_replication()
    }

    /// The N of the plan in force, if any. The replica sets may not have reached it yet.
    #[must_use]
    pub fn planned_replication(&self) -> Option<Replication> {
        self.placement.target()?.replication()
    }

    /// Whether replica sets differ in size, or the plan in force wants another size.
    #[must_use]
    pub fn is_resizing(&self) -> bool {
        !self.registers.is_uniform()
            || self.planned_replication().is_some_and(|n| n != self.replication())
    }

    /// The whole replica set that serves the reads of each partition, in order.
    pub fn read_sets(&self) -> impl Iterator<Item = ReplicaSet> {
        self.registers.count().partitions().map(|id| self.registers.read_set(id))
    }

    /// The replicas that serve reads of each partition. While N changes, each set is cut to
    /// [the smallest](Self::replication).
    #[must_use]
    pub fn ring_view(&self) -> RingView {
        let (replication, mut replicas) = (self.replication(), Vec::new());
        for set in self.read_sets() {
            replicas.extend(set.iter().take(replication.get().into()));
        }
        RingView { version: self.registers.version(), replication, replicas }
    }

    /// The transfers in progress, as this node knows them.
    #[must_use]
    pub fn transfers_view(&self) -> TransfersView {
        self.transfer_facts().view()
    }

    /// Whether this leaving node has handed over everything, and only serves its last clients. They
    /// should go to another node.
    #[must_use]
    pub fn is_retiring(&self) -> bool {
        self.transfers.is_retiring()
    }

    /// Whether nothing is under way: no request, no store.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.base.operations.waiting() + self.requests.unlisted_gets() == 0
            && !self.health.holds_writes()
            && !self.start.holds_requests()
            && !self.feeds.has_followers()
            && self.base.is_outbox_empty()
            && self.base.replica.is_idle()
    }

    /// Whether the node accepts no more writes because a store has failed.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.base.replica.is_stopped()
    }

    /// Client requests and forwarded puts under way.
    #[must_use]
    pub fn requests_under_way(&self) -> usize {
        self.base.requests.total()
    }

    /// Recent puts remembered for retries.
    #[must_use]
    pub fn retries_remembered(&self) -> usize {
        self.base.replica.retries_remembered()
    }

    /// How much of the maximum rate background work may use now, in percent: from 1 to 100.
    #[must_use]
    pub fn background_share(&self) -> u8 {
        self.base.background_share()
    }

    /// Whether a load serves a read, and no change of a record. A shell that is short of memory may
    /// fail such a load: the coordinator then asks another replica.
    #[must_use]
    pub fn loads_for_read(&self, load: LoadId) -> bool {
        matches!(self.base.replica.load_owner(load), Some(LoadOwner::Read | LoadOwner::Walk))
    }

    /// For a load that serves a read of one key: how long its coordinator waits at most, measured from
    /// the `Effect::Load`. The runtime may fail such a load if it is still queued after that time.
    #[must_use]
    pub fn read_time_limit(&self, load: LoadId) -> Option<Duration> {
        self.holder.read_time_limit(load)
    }

    /// Whether the index of names covers all records. Until then, a listing reads the records of all
    /// buckets.
    #[must_use]
    pub fn is_indexed(&self) -> bool {
        self.base.replica.is_indexed()
    }

    /// Whether the sorted index covers all records. Until then, other replicas must answer range reads.
    #[must_use]
    pub fn has_sorted_index(&self) -> bool {
        self.base.replica.has_index(dynamo_replica::IndexOrder::Key)
    }

    /// What indexing a value in this bucket takes: the bytes that a replica parses, and a bound on the value's rows. A
    /// runtime can use them to limit the puts in progress.
    #[must_use]
    #[inline]
    pub fn indexing_work(&self, bucket: &Bucket, value: &[u8]) -> (usize, usize) {
        let indexes = self.buckets.table().indexes(bucket).filter(|it| it.iter().len() > 0);
        indexes.map_or((0, 0), |indexes| {
            (parsed_bytes(value), rows_at_most(indexes.iter().map(|(_, fields)| fields), value))
        })
    }

    /// The secondary indexes that this node is still building. Each has its bucket, its name, and the percentage
    /// of the ring that its build has passed.
    pub fn index_builds(&self) -> impl Iterator<Item = (&Bucket, &str, u8)> {
        let table = self.buckets.table().indexes_in(u64::MAX);
        table.flat_map(move |(bucket, indexes)| {
            indexes.iter().filter_map(move |(name, fields)| {
                let before = self.base.replica.index_build(&IndexId::of(bucket, fields))?;
                Some((bucket, name, (before.0 / (u128::MAX / 100 + 1)) as u8))
            })
        })
    }

    /// Whether a scan must return its rows in descending order, starting at the end of its range. This is
    /// never the case without [`NodeOptions::backward_scans`](crate::NodeOptions::backward_scans).
    #[must_use]
    pub fn is_backward_scan(&self, scan: crate::ScanId) -> bool {
        use crate::machines::base::ScanOwner::Holder;
        matches!(self.base.scan_owner(scan), Some(Holder { is_backward: true }))
    }

    /// Whether a load serves anti-entropy, collection or the scrub, which bound the number of their loads.
    #[must_use]
    pub fn loads_for_background(&self, load: LoadId) -> bool {
        self.base.replica.loads_for_background(load)
    }

    /// For a checker: what this node would say of a bucket's log from a cursor's start on, without the entries,
    /// and the numbers of these. `None` if it cannot answer for that feed.
    #[must_use]
    pub fn unread_log(
        &self,
        bucket: &Bucket,
        feed: u64,
        start: LogStart,
    ) -> Option<(LogPage, Range<u64>)> {
        self.base.replica.logs.unread(bucket, feed, start)
    }

    /// For a checker: the replica sets by which cursors may count their lost logs. `None` while partitions move.
    #[doc(hidden)]
    #[must_use]
    pub fn feed_layout(&self) -> Option<dynamo_coordination::feed::Layout> {
        crate::machines::feeds::settled_layout(&self.placement, &self.registers)
    }

    /// Whether a scan may yield the processors to requests. The scrub may not: after a start, reads wait for it.
    #[must_use]
    pub fn scan_may_yield(&self, scan: crate::ScanId) -> bool {
        use crate::machines::base::ScanOwner::{AntiEntropy, Index, Transfers};
        matches!(self.base.scan_owner(scan), Some(AntiEntropy | Transfers | Index(_)))
    }

    /// Whether a store has no writes, and only asks to sync the stores that have ended. Other stores
    /// need not wait for it, nor it for them. At most one such store is under way.
    #[must_use]
    pub fn is_late_sync(&self, store: StoreId) -> bool {
        self.base.replica.is_late_sync(store)
    }

    /// How many hints this node keeps for each other node, and their bytes.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintCount)> + '_ {
        self.base.replica.hint_counts()
    }

    /// Whether the hints for a member wait for a maximum repair rate, this node's or the member's.
    #[must_use]
    pub fn is_handoff_rate_limited(&self, member: NodeId) -> bool {
        self.handoff.is_postponed(member, self.base.now.monotonic)
    }

    /// Whether anti-entropy, which also carries transfers and refills, waits for this node's maximum repair rate.
    #[must_use]
    pub fn is_anti_entropy_rate_limited(&self) -> bool {
        self.base.is_anti_entropy_paused()
    }

    /// Bytes of all hints; bounded by [`hint_bytes_max`](crate::NodeConfig::hint_bytes_max).
    #[must_use]
    pub fn hint_bytes(&self) -> u64 {
        self.base.replica.hint_bytes()
    }

    /// Partitions whose copy here does not count in reads: the copy may lack acknowledged writes,
    /// or this node has forgotten its promises for the partition.
    #[must_use]
    pub fn incomplete_partitions(&self) -> usize {
        let here = self.base.here;
        let forgotten = self.registers.forgotten().into_iter();
        let forgotten = forgotten.filter(|id| {
            self.registers.is_involved(*id, here) && self.base.replica.copies.is_complete(*id)
        });
        self.base.replica.copies.incomplete_count() + forgotten.count()
    }

    /// The partitions that this node holds or is receiving, each with whether its copy counts in reads.
    pub fn own_copies(&self) -> impl Iterator<Item = (PartitionId, bool)> + '_ {
        let copies = &self.base.replica.copies;
        let counts = |id| copies.is_complete(id) && self.registers.remembers_promises(id);
        self.registers.involving(self.base.here).map(move |id| (id, counts(id)))
    }

    /// The partitions in which this node has a part and an incomplete copy. It answers no reads of
    /// them.
    pub fn incomplete_copies(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.registers
            .involving(self.base.here)
            .filter(|id| !self.base.replica.copies.is_complete(*id))
    }

    /// The partitions in which this node has a part and has forgotten its promises. It counts
    /// neither in their reads nor in their writes.
    pub fn forgotten_promises(&self) -> impl Iterator<Item = PartitionId> + '_ {
        let involved = self.registers.involving(self.base.here);
        involved.filter(|id| !self.registers.remembers_promises(*id))
    }

    /// The keys of which another replica holds another value under the same dot, each with that replica:
    /// at most 1,000. No repair mends such a key, but any write that replaces its version does.
    pub fn divergent_keys(&self) -> impl Iterator<Item = (&ObjectName, NodeId)> {
        let keys = self.base.replica.divergence.keys();
        keys.filter(|(position, key)| {
            self.registers.are_holders(*position, [self.base.here, key.peer])
        })
        .map(|(_, key)| (&key.name, key.peer))
    }

    /// Partitions that this node has not compared with a connected replica since their link came up.
    #[must_use]
    pub fn uncompared_partitions(&self) -> usize {
        self.anti_entropy.uncompared_partitions()
    }

    /// Whether a change feed still needs a comparison of this node's copies, before its cursors stop counting a
    /// lost log.
    #[must_use]
    pub fn has_unverified_feeds(&self) -> bool {
        let logs = &self.base.replica.logs;
        !logs.is_empty() && !self.anti_entropy.has_verified_since(&self.base, logs.all_doubted_at())
    }

    /// Whether this node has caught up with the replicas that it reaches. It has tried its peers and reaches
    /// one, all its copies and indexes count in quorums, and it has compared them with each connected replica.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        let is_alone = self.membership.other_members().next().is_none();
        // On an empty disk, a node that has joined takes itself for a new one until it is told otherwise.
        let knows_its_partitions = self.start.was_briefed()
            || self.transfers.has_agreed_with_member()
            || self.registers.involving(self.base.here).next().is_some();
        !self.is_starting()
            && knows_its_partitions
            && self.index_builds().next().is_none()
            && (is_alone || !self.membership.connected(&self.base).is_empty())
            && self.incomplete_copies().chain(self.forgotten_promises()).next().is_none()
            && self.uncompared_partitions() == 0
    }

    /// Whether the copies in one zone count once towards w.
    #[must_use]
    pub fn counts_copies_by_zone(&self) -> bool {
        self.placement.zones().is_some()
    }

    /// Partitions that are being transferred, or that are not placed as the target layout says, as
    /// far as this node knows.
    #[must_use]
    pub fn unsettled_partitions(&self) -> usize {
        let count = self.registers.count();
        count.partitions().filter(|id| !self.placement.is_settled(&self.registers, *id)).count()
    }

    /// Partitions whose transfer this node has started at least ten times in a row without achieving its
    /// purpose, most recently within the last minute. A slow transfer does not count.
    #[must_use]
    pub fn restarting_transfers(&self) -> usize {
        self.transfer_facts().restarting()
    }

    /// The first unsettled partition and what it waits for, as text for people. Empty if every
    /// partition is settled.
    #[must_use]
    pub fn moves_told(&self) -> String {
        let count = self.registers.count();
        let first = count.partitions().find(|id| !self.placement.is_settled(&self.registers, *id));
        first.map_or_else(String::new, |id| self.transfer_facts().describe_transfer(id))
    }

    /// Partitions with orphaned data: this node still holds records of them, but no longer owns
    /// them.
    #[must_use]
    pub fn leftover_partitions(&self) -> usize {
        self.base.replica.copies.orphaned().len()
    }

    /// The nodes that hold a partition, by the latest decision that this node knows of.
    #[must_use]
    pub fn replica_set(&self, partition: PartitionId) -> ReplicaSet {
        self.registers.register(partition).settled_set()
    }

    /// A partition's configuration as this node knows it. Configurations are totally ordered, and
    /// the greater one is newer.
    #[must_use]
    pub fn register_version(&self, partition: PartitionId) -> Register {
        *self.registers.register(partition)
    }

    /// Records that are known to be deleted, and that are not garbage-collected yet.
    #[must_use]
    pub fn dead_records(&self) -> usize {
        self.base.replica.copies.dead_records()
    }

    /// A partition's settled point (protocol rule 5): this node holds every version that is concurrent
    /// with one of these dots, and every renewal from before this time. `None` if nothing is settled.
    #[must_use]
    pub fn settled_point(&self, partition: PartitionId) -> Option<(&DotSet, WallTime)> {
        self.base.replica.copies.settled_point(partition)
    }

    /// The age of the oldest settled point of this node's partitions, or for how long one has lacked a
    /// point. Versions that have expired in this time stay on disk. In a healthy cluster it is a
    /// little more than the [settling period](Self::settling_period).
    #[must_use]
    pub fn settled_age(&self) -> Duration {
        let now = self.base.now.monotonic;
        now.saturating_since(self.base.replica.copies.settled_as_of().unwrap_or(now))
    }

    /// See [`NodeOptions::settling_period`](crate::NodeOptions::settling_period).
    #[must_use]
    pub fn settling_period(&self) -> Duration {
        self.settling.period()
    }

    /// Whether this node's clock of a partition has all of these versions.
    #[must_use]
    pub fn has_incorporated(&self, partition: PartitionId, dots: &DotSet) -> bool {
        self.base.replica.copies.has_incorporated(partition, dots)
    }

    /// The number of records in this node's copy of a partition, and their bytes including names.
    /// Plans estimate their transfers by it. After damage to the copy, it is exact again once the
    /// scrub has passed over the copy.
    #[must_use]
    pub fn counted(&self, partition: PartitionId) -> (u64, u64) {
        self.base.replica.copies.counted(partition)
    }

    /// The number of intervals in the dot clocks of this node's copies, and in their horizons. The size
    /// of checkpoints and of the messages that open anti-entropy sessions grows with both.
    #[must_use]
    pub fn clock_intervals(&self) -> (usize, usize) {
        self.base.replica.copies.clock_intervals()
    }

    /// What anti-entropy has done since this process started.
    #[must_use]
    pub fn anti_entropy(&self) -> AntiEntropyCounters {
        self.anti_entropy.counters()
    }

    /// How long ago this node last verified a partition with all its other members. `None` if it
    /// has not done so since its start, or if the partition is not its own.
    #[must_use]
    pub fn verified_ago(&self, partition: PartitionId) -> Option<Duration> {
        self.anti_entropy.verified_ago(partition, self.base.now.monotonic)
    }

    /// The age of this node's oldest comparison with a member: in the partitions that they have
    /// compared, both hold every write that is older. `None` if they have compared none.
    #[must_use]
    pub fn lag_of(&self, member: NodeId) -> Option<Duration> {
        Some(self.base.now.monotonic.saturating_since(self.anti_entropy.verified_with(member)?))
    }

    /// Asserts what must always hold. The simulator calls this after every event.
    pub fn check_invariants(&self) {
        self.base.replica.check_invariants();
        self.holder.check_invariants(self.base.operations.waiting());
        self.anti_entropy.check_invariants();
        let pieces = self.handoff.open_pieces() + self.transfer_facts().open_pieces();
        self.base.operations.check_invariants(pieces);
        self.requests.check_invariants();
    }
}
