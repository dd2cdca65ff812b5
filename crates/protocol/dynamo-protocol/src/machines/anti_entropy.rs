//! Anti-entropy with the other members (Paper §4.7): carries out what its state machine asks for.

mod kept_leaves;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_merkle::NodePath;
use dynamo_messages::{PeerMessage, RepairMessage, WriteOutcome};
use dynamo_repair::anti_entropy::{
    AntiEntropy as Algorithm, AntiEntropyConfig, AntiEntropyCounters, AntiEntropyEffect,
    AntiEntropyEvent, LeafItem, ReadId, StateToken,
};
use dynamo_repair::budget::Work;
use dynamo_replica::{IncomingWrite, Job, LoadOwner, Place, ReplyTo, record_in};
use dynamo_types::{Instant, NodeId, ObjectName, PartitionId};
use dynamo_versioning::{Dot, Record, StoredRecord};

use crate::config::NodeConfig;
use crate::effect::{Column, Effect, Lane, LoadId, ScanId};
use crate::event::LoadedRow;
use crate::machines::base::{Base, Page, ROWS_PER_UNIT, SESSION_UNITS, ScanOwner, units_of_record};
use crate::machines::membership::MembershipState;
use crate::machines::reports::{Reports, ReportsState};
use crate::registers::Registers;
use crate::rows;
use kept_leaves::{KeptLeaves, LeafRecords, Revision};

/// Rows that one scan of a leaf may read. A large leaf takes several scans.
const SCAN_ROWS_MAX: u32 = 4096;
/// Bytes that one scan of a leaf may read.
const SCAN_BYTES_MAX: u32 = 8 << 20;
/// Reads and stores that the budget may hold back. At most 192 sessions run at once. Each of them
/// reads 16 records and a few leaves at a time, and stores up to 256 KiB of received records, which
/// are 3,000 at most.
const WAITING_MAX: usize = 600_000;
/// The queue is searched for effects of ended sessions only from this length on.
const WAITING_MANY: usize = 4_096;
/// Two members count as being refilled at once if their exchanges begin within this time.
const REFILLS_OVERLAP: Duration = Duration::from_secs(2);

/// The state machine of anti-entropy, and the reads and stores that it waits for.
#[derive(Debug)]
pub(crate) struct AntiEntropyState {
    machine: Algorithm,
    scans: BTreeMap<ScanId, LeafScan>,
    loads: BTreeMap<LoadId, (ReadId, ObjectName, Work)>,
    kept: KeptLeaves,
    waiting: BTreeMap<Work, Waiting>,
    /// The share of the budget that anti-entropy was last told.
    share: u8,
    /// When the budget has room again for the reads and stores that wait.
    wake_at: Option<Instant>,
    /// The last member that began an exchange with an incomplete copy, outside a transfer.
    last_refilled: Option<(NodeId, Instant)>,
    /// When this node last refused state that a partition's settled point needs.
    refused_at: BTreeMap<PartitionId, Instant>,
}

pub(crate) struct AntiEntropy<'a> {
    pub(crate) state: &'a mut AntiEntropyState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) reports: &'a mut ReportsState,
}

/// A leaf that is being read.
#[derive(Debug)]
struct LeafScan {
    read: ReadId,
    to: Option<Bytes>,
    items: Vec<LeafItem>,
    /// Only for a transfer, and while the leaf fits one scan.
    records: Option<LeafRecords>,
}

/// Reads and stores of one kind of work that the background budget holds back.
#[derive(Debug, Default)]
struct Waiting {
    /// In order. At most `WAITING_MAX`.
    effects: VecDeque<AntiEntropyEffect>,
    /// How many effects were left when unwanted ones were last dropped.
    kept: usize,
}

impl AntiEntropyState {
    pub(crate) fn new(config: &NodeConfig, seed: u64) -> Self {
        let config = AntiEntropyConfig {
            interval: config.timing.anti_entropy_interval,
            pause: config.timing.anti_entropy_pause,
            ..AntiEntropyConfig::new(config.node)
        };
        Self {
            machine: Algorithm::new(config, seed),
            scans: BTreeMap::new(),
            loads: BTreeMap::new(),
            kept: KeptLeaves::default(),
            waiting: BTreeMap::new(),
            share: 100,
            wake_at: None,
            last_refilled: None,
            refused_at: BTreeMap::new(),
        }
    }

    pub(crate) fn counters(&self) -> AntiEntropyCounters {
        self.machine.counters()
    }

    /// How long ago this node last verified a partition with all its other members.
    pub(crate) fn verified_ago(&self, partition: PartitionId, now: Instant) -> Option<Duration> {
        Some(now.saturating_since(self.machine.verified_until(partition)?))
    }

    /// See [`Algorithm::verified_with`].
    pub(crate) fn verified_with(&self, node: NodeId) -> Option<Instant> {
        self.machine.verified_with(node)
    }

    /// When the last exchange began that gave this copy all that its settled point needs from a
    /// member. A full disk refuses values, and must still collect the expired ones that fill it.
    pub(crate) fn settled_with(&self, node: NodeId, partition: PartitionId) -> Option<Instant> {
        let refused = self.refused_at.get(&partition).copied();
        let offered = self.machine.offered_at(node, partition).filter(|at| Some(*at) > refused);
        self.machine.verified_at(node, partition).max(offered)
    }

    /// See [`Algorithm::prefer_sources`].
    pub(crate) fn prefer_sources(&mut self, nodes: BTreeSet<NodeId>) {
        self.machine.prefer_sources(nodes);
    }

    /// See [`Algorithm::note_missed_write`].
    pub(crate) fn note_missed_write(&mut self, now: Instant, member: NodeId, id: PartitionId) {
        self.machine.note_missed_write(now, member, id);
    }

    pub(crate) fn uncompared_partitions(&self) -> usize {
        self.machine.uncompared_partitions()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        [self.machine.poll_timeout(), self.wake_at].into_iter().flatten().min()
    }

    /// The kinds of work of which the budget holds back reads or stores.
    fn held_back(&self) -> impl Iterator<Item = Work> {
        self.waiting
            .iter()
            .filter(|(_, waiting)| !waiting.effects.is_empty())
            .map(|(work, _)| *work)
    }

    /// Queues a read or store. Once many wait, drops those that no session needs any more.
    fn hold_back(&mut self, work: Work, effect: AntiEntropyEffect) {
        let Waiting { effects, kept } = self.waiting.entry(work).or_default();
        effects.push_back(effect);
        if effects.len() >= (*kept * 2).max(WAITING_MANY) {
            effects.retain(|effect| self.machine.is_awaited(effect));
            *kept = effects.len();
        }
    }

    /// The oldest read or store that a session still needs.
    fn next_needed(&mut self, work: Work) -> Option<AntiEntropyEffect> {
        let effects = &mut self.waiting.get_mut(&work)?.effects;
        core::iter::from_fn(|| effects.pop_front()).find(|effect| self.machine.is_awaited(effect))
    }

    pub(crate) fn check_invariants(&self) {
        for waiting in self.waiting.values() {
            assert!(waiting.effects.len() <= WAITING_MAX, "what the budget holds back is bounded");
        }
    }
}

impl AntiEntropy<'_> {
    fn reports(&mut self) -> Reports<'_> {
        let Self { reports: state, base, membership, registers, .. } = self;
        Reports { state, base, membership, registers }
    }

    pub(crate) fn repair_event(&mut self, event: AntiEntropyEvent) {
        self.tell_repairs(event);
        self.continue_repairs();
    }

    fn tell_repairs(&mut self, event: AntiEntropyEvent) {
        self.state.machine.handle(self.base.now.monotonic, event, &self.base.replica.copies);
    }

    pub(crate) fn repair_timeout(&mut self) {
        let now = self.base.now.monotonic;
        if self.state.machine.poll_timeout().is_some_and(|at| at <= now) {
            self.state.kept.expire(now);
            self.state.machine.handle_timeout(now, &self.base.replica.copies);
            self.continue_repairs();
        }
        if self.state.wake_at.is_some_and(|at| at <= now) {
            self.continue_repairs();
        }
    }

    /// Tells anti-entropy at the start which partitions this node shares with each member.
    pub(crate) fn share_partitions(&mut self) {
        let here = self.base.here;
        let others = self.membership.members().iter().map(|(node, _)| node);
        let others: Vec<NodeId> = others.filter(|node| *node != here).collect();
        for node in others {
            self.share_with(node);
        }
    }

    /// Tells anti-entropy which partitions this node shares with another one now.
    pub(crate) fn share_with(&mut self, node: NodeId) {
        let shared = self.base.replica.copies.shared_with(node);
        self.repair_event(AntiEntropyEvent::SharedWith { node, shared });
    }

    /// Tells anti-entropy which nodes share a partition with this one now.
    pub(crate) fn share_partition(&mut self, partition: PartitionId) {
        let nodes = self.base.replica.copies.others_of(partition);
        self.repair_event(AntiEntropyEvent::PartitionShared { partition, nodes });
    }

    /// Carries out what anti-entropy asks for, as far as the budget has room.
    pub(crate) fn continue_repairs(&mut self) {
        let share = self.base.background_share();
        if self.state.share != share {
            self.state.share = share;
            self.tell_repairs(AntiEntropyEvent::Budget(share));
        }
        self.drive_repairs();
        self.state.wake_at =
            self.state.held_back().map(|work| self.base.next_background_room(work)).min();
    }

    /// Carries out the effects of anti-entropy. Reads and stores wait until the budget has room.
    fn drive_repairs(&mut self) {
        self.take_effects();
        for work in [Work::Transfer, Work::Exchange] {
            while self.base.has_background_room(work)
                && let Some(effect) = self.state.next_needed(work)
            {
                if let Some(event) = self.kept_result(work, &effect) {
                    self.tell_repairs(event);
                    self.take_effects();
                } else {
                    self.read_or_store(work, effect);
                }
            }
        }
    }

    fn take_effects(&mut self) {
        for name in self.state.machine.take_handover_differences() {
            // Differences need no entries if either node has invalidated its log for this copy,
            // because cursors then count that log as lost.
            if self.base.replica.copies.logs_exchanges(self.registers.partition_of_object(&name)) {
                self.base.replica.logs.mention_difference(&name);
            }
        }
        while let Some(effect) = self.state.machine.poll_effect() {
            match effect {
                AntiEntropyEffect::Send { to, message } => {
                    let lane = match message {
                        RepairMessage::Roots(_) | RepairMessage::RootsAnswer(_) => Lane::Background,
                        RepairMessage::Question { .. }
                        | RepairMessage::Answer { .. }
                        | RepairMessage::State { .. } => Lane::Bulk,
                    };
                    self.base.send(to, lane, PeerMessage::Repair(message));
                }
                AntiEntropyEffect::ReadLeaf { partition, .. }
                | AntiEntropyEffect::ReadRecord { partition, .. }
                | AntiEntropyEffect::StoreState { partition, .. }
                | AntiEntropyEffect::DropVersions { partition, .. } => {
                    self.state.hold_back(self.work_for(partition), effect);
                }
                AntiEntropyEffect::Exchanged {
                    partition,
                    with,
                    clock,
                    from_incomplete,
                    losses,
                } => {
                    self.state.kept.forget(partition);
                    self.base.replica.exchanged(partition, with, &clock, from_incomplete, losses);
                }
                AntiEntropyEffect::Met { partition, with, incomplete, known } => {
                    // Only the openings of transfers wait for the budget. The debt for a thousand others would
                    // hold back the reads of the last sessions until those time out.
                    let work = self.work_for(partition);
                    if work == Work::Transfer || self.base.has_background_room(work) {
                        self.base.spend(work, SESSION_UNITS);
                    }
                    self.hurry_double_refill(partition, with, incomplete);
                    self.reports().exchange_began(partition, with, incomplete, &known);
                }
                // The hashes differed although the records agree. Usually a write has arrived in between.
                AntiEntropyEffect::LeafAgrees { partition, leaf, scanned } => {
                    self.base.replica.copies.check_scanned_leaf(partition, leaf, scanned);
                }
            }
        }
    }

    fn revision_of(&self, partition: PartitionId) -> Revision {
        (partition, self.base.replica.copies.revision_of(partition))
    }

    /// The result of a read, if a recent scan still has it.
    fn kept_result(&mut self, work: Work, effect: &AntiEntropyEffect) -> Option<AntiEntropyEvent> {
        if let AntiEntropyEffect::ReadLeaf { read, partition, leaf } = *effect {
            let items = self.state.kept.leaf(self.revision_of(partition), leaf)?;
            self.base.spend(work, 1);
            return Some(AntiEntropyEvent::LeafRead { read, items });
        }
        let AntiEntropyEffect::ReadRecord { read, partition, name } = effect else { return None };
        let record = self.state.kept.take_record(self.revision_of(*partition), name)?;
        self.base.spend(work, units_of_record(record.encoded_len()));
        self.base.replica.copies.note_if_collectable(name, &record);
        Some(AntiEntropyEvent::RecordRead { read: *read, record: Some(record) })
    }

    /// Skips the slow start while two members are being refilled. Their common partitions may be
    /// unreadable, and the requests that fail must not hold back the work that ends this.
    fn hurry_double_refill(&mut self, partition: PartitionId, with: NodeId, is_incomplete: bool) {
        if self.registers.is_in_transfer(partition) {
            return;
        }
        let now = self.base.now.monotonic;
        let own = (!self.base.replica.copies.is_complete(partition)).then_some(self.base.here);
        for node in own.into_iter().chain(is_incomplete.then_some(with)) {
            let last = self.state.last_refilled.replace((node, now));
            if last.is_some_and(|(other, at)| other != node && now < at + REFILLS_OVERLAP) {
                self.base.hurry_background();
            }
        }
    }

    /// The allowance that pays for a partition's exchanges. It changes only with the partition's
    /// configuration, which ends all sessions, so the effects of a session stay in order.
    fn work_for(&self, partition: PartitionId) -> Work {
        if self.registers.is_in_transfer(partition) { Work::Transfer } else { Work::Exchange }
    }

    /// Carries out a read or a store that the budget has room for.
    fn read_or_store(&mut self, work: Work, effect: AntiEntropyEffect) {
        match effect {
            AntiEntropyEffect::ReadLeaf { read, partition, leaf } => {
                self.base.spend(work, self.units_of_leaf(partition, leaf));
                self.read_leaf(read, partition, leaf, work);
            }
            AntiEntropyEffect::ReadRecord { read, name, .. } => {
                self.base.spend(work, 1);
                let load = self.base.replica.register_load(LoadOwner::AntiEntropy);
                let key = rows::object_key(&name);
                self.state.loads.insert(load, (read, name, work));
                self.base.emit(Effect::Load { load, column: Column::Objects, key });
            }
            AntiEntropyEffect::StoreState { token, name, pieces, sender, .. } => {
                let bytes = pieces.iter().map(Record::encoded_len).sum();
                self.base.spend(work, units_of_record(bytes));
                // Only renewals and typed values depend on versions that a replica may collect.
                let is_needed = name.bucket.is_typed() || pieces.iter().any(Record::has_renewals);
                let needed_by = is_needed.then(|| self.registers.partition_of_object(&name));
                let reply_to = ReplyTo::State { token: token.0, collected: Vec::new(), needed_by };
                // The write is synced: the exchange may end only when the state is on disk.
                let job = IncomingWrite {
                    state_of: Some(sender),
                    ..IncomingWrite::new(reply_to, pieces)
                };
                self.base.replica.submit(&name, Place::Own, Job::Write(job));
            }
            AntiEntropyEffect::DropVersions { token, name, dots, .. } => {
                self.base.spend(work, 1);
                let reply_to =
                    ReplyTo::State { token: token.0, collected: Vec::new(), needed_by: None };
                let job = Job::DropVersions { dots, reply_to };
                self.base.replica.submit(&name, Place::Own, job);
            }
            // The budget holds back no other effects.
            AntiEntropyEffect::Send { .. }
            | AntiEntropyEffect::Exchanged { .. }
            | AntiEntropyEffect::Met { .. }
            | AntiEntropyEffect::LeafAgrees { .. } => {}
        }
    }

    /// What reading a leaf costs, in units, estimated from the number of records in its partition.
    fn units_of_leaf(&self, partition: PartitionId, leaf: NodePath) -> u32 {
        let records = self.base.replica.copies.records_of(partition).unwrap_or(0);
        let share = records >> (4 * u32::from(leaf.depth())).min(63);
        u32::try_from(1 + share / ROWS_PER_UNIT).unwrap_or(u32::MAX)
    }

    fn read_leaf(&mut self, read: ReadId, partition: PartitionId, leaf: NodePath, work: Work) {
        let count = self.registers.count();
        let positions = leaf.positions(count, partition);
        let from = Bytes::copy_from_slice(&positions.start().0.to_be_bytes());
        let end = positions.end().0.checked_add(1);
        let to = end.map(|position| Bytes::copy_from_slice(&position.to_be_bytes()));
        let records =
            (work == Work::Transfer).then(|| LeafRecords::new(self.revision_of(partition), leaf));
        self.scan_leaf(from, LeafScan { read, to, items: Vec::new(), records });
    }

    fn scan_leaf(&mut self, from: Bytes, leaf: LeafScan) {
        let range = (from, leaf.to.clone());
        let scan =
            self.base.start_scan(ScanOwner::AntiEntropy, range, SCAN_ROWS_MAX, SCAN_BYTES_MAX);
        self.state.scans.insert(scan, leaf);
    }

    /// Takes in rows of a leaf.
    pub(crate) fn leaf_scanned(&mut self, Page { scan, rows, end, failed }: Page<'_>) {
        let Some(mut leaf) = self.state.scans.remove(&scan) else { return };
        let read = leaf.read;
        if failed || (rows.is_empty() && !end) {
            self.base.counters.loads_failed += 1;
            return self.repair_event(AntiEntropyEvent::LeafUnreadable { read });
        }
        let mut records =
            leaf.records.take().filter(|it| end && it.revision == self.revision_of(it.revision.0));
        for row in rows {
            let Some((position, name)) = rows::parse_object_key(&row.key) else {
                self.base.counters.rows_damaged += 1;
                continue;
            };
            match record_in(row) {
                Some(stored) => {
                    if let Some(digest) =
                        self.base.replica.copies.digest_of(&row.key, &stored.record)
                    {
                        if let Some(records) = &mut records {
                            let bytes = row.key.len() + row.value.as_ref().map_or(0, Bytes::len);
                            records.add(name.clone(), stored.record, bytes);
                        }
                        leaf.items.push(LeafItem { position, name, digest });
                    }
                }
                // A damaged record is missing for every reader. The copy is incomplete until other
                // members have restored it.
                None => self.base.replica.found_corrupt_row(&name, &mut self.base.counters),
            }
        }
        if end {
            let items = leaf.items;
            if let Some(records) = records {
                self.state.kept.keep(self.base.now.monotonic, records, &items);
            }
            self.repair_event(AntiEntropyEvent::LeafRead { read, items });
        } else if let Some(last) = rows.last() {
            self.scan_leaf(rows::behind(&last.key), leaf);
        }
    }

    /// Takes in a record that was read for an exchange.
    pub(crate) fn repair_loaded(&mut self, load: LoadId, row: &LoadedRow) {
        let (read, name, work) =
            self.state.loads.remove(&load).expect("an exchange owns this load");
        if let LoadedRow::Found(bytes) = row {
            // The first unit was spent when the read began.
            self.base.spend(work, units_of_record(bytes.len()) - 1);
        }
        let event = match row {
            LoadedRow::Absent => AntiEntropyEvent::RecordRead { read, record: None },
            LoadedRow::Found(bytes) if let Ok(stored) = StoredRecord::decode(bytes) => {
                // A record that differs may be dead here and already collected there. After a start,
                // only the scrub would find it otherwise, and much later.
                self.base.replica.copies.note_if_collectable(&name, &stored.record);
                AntiEntropyEvent::RecordRead { read, record: Some(stored.record) }
            }
            LoadedRow::Found(_) | LoadedRow::Damaged => {
                self.base.replica.found_corrupt_row(&name, &mut self.base.counters);
                AntiEntropyEvent::RecordUnreadable { read }
            }
            LoadedRow::Failed => {
                self.base.counters.loads_failed += 1;
                AntiEntropyEvent::RecordUnreadable { read }
            }
        };
        self.repair_event(event);
    }

    /// State from another member was stored or refused.
    pub(crate) fn state_answered(
        &mut self,
        token: u64,
        collected: Vec<Dot>,
        needed_by: Option<PartitionId>,
        outcome: WriteOutcome,
    ) {
        let token = StateToken(token);
        let event = match outcome {
            WriteOutcome::Stored { synced: true } => {
                AntiEntropyEvent::StateStored { token, collected }
            }
            WriteOutcome::Stored { synced: false }
            | WriteOutcome::DiskFull
            | WriteOutcome::Failed
            | WriteOutcome::Overloaded
            | WriteOutcome::HintsFull
            | WriteOutcome::Stale => {
                // Only a rejected renewal or concurrent typed value keeps this exchange from
                // advancing the GC watermark. If every rejection did, expiry could never free a
                // full disk.
                self.state.refused_at.extend(needed_by.map(|id| (id, self.base.now.monotonic)));
                AntiEntropyEvent::StateRefused { token }
            }
        };
        self.repair_event(event);
    }
}
