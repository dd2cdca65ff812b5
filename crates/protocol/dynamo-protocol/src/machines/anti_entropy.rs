//! Anti-entropy with the other members (Paper §4.7): carries out what its state machine asks for.

mod delayed;
mod pages;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::time::Duration;

use bytes::Bytes;
use dynamo_merkle::NodePath;
use dynamo_messages::repair::{CATCH_UP_FROM, LEAF_PARTS_FROM};
use dynamo_messages::{PeerMessage, RepairMessage, WriteOutcome};
use dynamo_repair::anti_entropy::{
    AntiEntropy as Algorithm, AntiEntropyConfig, AntiEntropyCounters, AntiEntropyEffect,
    AntiEntropyEvent, CatchUpEffect, LEAF_ITEMS_MAX, LeafItem, ReadId, StateToken,
};
use dynamo_repair::budget::Work;
use dynamo_repair::kept_leaves::{KeptLeaves, LeafRecords, Revision};
use dynamo_replica::{IncomingWrite, Job, LoadOwner, Place, Registers, ReplyTo, record_in};
use dynamo_types::{Instant, NodeId, ObjectName, PartitionId, Position};
use dynamo_versioning::{Dot, Record, StoredRecord};

use crate::config::NodeConfig;
use crate::effect::{Column, Effect, Lane, LoadId, ScanId};
use crate::event::{LoadedRow, ScannedRow};
use crate::machines::base::{Base, Page, SESSION_UNITS, ScanOwner};
use crate::machines::membership::MembershipState;
use crate::machines::reports::{Reports, ReportsState};
use crate::rows;
use delayed::{Delayed, Task};
use pages::PageRead;

/// Rows that one scan of a leaf may read. A large leaf takes several scans.
const SCAN_ROWS_MAX: u32 = 4096;
/// Bytes that one scan of a leaf may read.
const SCAN_BYTES_MAX: u32 = 8 << 20;
/// The bytes that the scans in progress may return, for each kind of work. The budget charges a scan only
/// afterwards, so this bounds the overdraft, the memory of the pages, and how long their hashing delays requests.
const SCANNING_BYTES_MAX: u64 = 4 * SCAN_BYTES_MAX as u64;
/// How often sessions that wait for the budget give a sign of life. Their peers wait for ten seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The state machine of anti-entropy, and the reads and stores that it waits for.
#[derive(Debug)]
pub(crate) struct AntiEntropyState {
    machine: Algorithm,
    scans: BTreeMap<ScanId, Scan>,
    loads: BTreeMap<LoadId, (ReadId, ObjectName, Work)>,
    kept: KeptLeaves,
    delayed: Delayed,
    /// The order in which the queues of `delayed` are tried next.
    order: [Work; 2],
    /// The share of the budget that anti-entropy was last told.
    share: u8,
    /// When the budget has room again for the reads and stores that wait.
    wake_at: Option<Instant>,
    /// When the sessions of these reads and stores next give a sign of life.
    keep_alive_at: Option<Instant>,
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

#[derive(Debug)]
enum Scan {
    Leaf(LeafScan),
    Page(ReadId),
}

/// A leaf that is being read.
#[derive(Debug)]
struct LeafScan {
    read: ReadId,
    work: Work,
    /// The rows that are not read yet.
    range: (Bytes, Option<Bytes>),
    /// The most that one scan can return. Any leaf may hold all rows of its partition.
    bytes_max: u64,
    items: Vec<LeafItem>,
    /// Only for a transfer, and while the leaf fits one scan.
    records: Option<LeafRecords>,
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
            delayed: Delayed::default(),
            order: [Work::Transfer, Work::Exchange],
            share: 100,
            wake_at: None,
            keep_alive_at: None,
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

    /// Whether every copy is complete, and has been compared with all other replicas after `since`.
    /// `None` stands for the present turn.
    pub(crate) fn has_verified_since(&self, base: &Base, since: Option<Instant>) -> bool {
        let (copies, Some(since)) = (&base.replica.copies, since) else { return false };
        copies.own_partitions().iter().all(|id| {
            let verified = self.machine.verified_until(*id);
            copies.is_complete(*id)
                && verified.map_or_else(|| copies.others_of(*id).is_empty(), |at| at > since)
        })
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
        [self.machine.poll_timeout(), self.wake_at, self.keep_alive_at].into_iter().flatten().min()
    }

    /// Whether this kind of work waits for its scans. The other kind goes on, so that neither can starve.
    fn is_scanning(&self, work: Work) -> bool {
        let bytes = self.scans.values().map(|scan| match scan {
            Scan::Leaf(leaf) if leaf.work == work => leaf.bytes_max,
            Scan::Leaf(_) | Scan::Page(_) => 0,
        });
        bytes.sum::<u64>() >= SCANNING_BYTES_MAX
    }

    pub(crate) fn check_invariants(&self) {
        self.delayed.check_invariants();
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
        if self.state.keep_alive_at.take_if(|at| *at <= now).is_some() {
            let AntiEntropyState { machine, delayed, .. } = self.state;
            machine.keep_alive(now, delayed.effects(), delayed.pages(), &self.base.replica.copies);
            self.continue_repairs();
        }
        if self.state.wake_at.is_some_and(|at| at <= now) {
            self.continue_repairs();
        }
    }

    pub(crate) fn peer_connected(&mut self, node: NodeId) {
        self.state.machine.allow_catch_up(node, self.membership.may_ask(node, CATCH_UP_FROM));
        self.state.machine.allow_splits(node, self.membership.may_ask(node, LEAF_PARTS_FROM));
        let shared = self.base.replica.copies.shared_with(node);
        self.repair_event(AntiEntropyEvent::PeerConnected { node, shared });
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
        // Sessions that wait behind scans are kept alive only while scans end, so that a hung disk times out.
        self.take_effects();
        let may_advance = self.state.delayed.kinds().any(|work| !self.state.is_scanning(work));
        let due = may_advance.then(|| self.base.now.monotonic + KEEP_ALIVE_INTERVAL);
        self.drive_repairs();
        let state = &mut *self.state;
        let unblocked = state.delayed.kinds().filter(|work| !state.is_scanning(*work));
        state.wake_at = unblocked.map(|work| self.base.next_repair_room(work)).min();
        state.keep_alive_at = state.delayed.kinds().next().and(state.keep_alive_at.or(due));
    }

    /// Carries out the effects of anti-entropy. Reads and stores wait until the budget has room.
    fn drive_repairs(&mut self) {
        while let Some((work, task)) = self.next_task() {
            match task {
                Task::Leaf(leaf) => self.scan_leaf(leaf),
                Task::Page(page) => self.read_page(&page),
                Task::Effect(effect) if let Some(event) = self.kept_result(work, &effect) => {
                    self.tell_repairs(event);
                    self.take_effects();
                }
                Task::Effect(effect) => self.read_or_store(work, effect),
            }
        }
    }

    /// The kinds of work alternate, so that neither takes all of a configured maximum rate.
    fn next_task(&mut self) -> Option<(Work, Task)> {
        let unblocked = self.state.order.map(|it| (!self.state.is_scanning(it)).then_some(it));
        let AntiEntropyState { machine, delayed, order, .. } = self.state;
        let mut with_room = unblocked.iter().flatten().filter(|it| self.base.has_repair_room(**it));
        let (work, task) =
            with_room.find_map(|work| Some((*work, delayed.pop(*work, machine)?)))?;
        if order[0] == work {
            order.reverse();
        }
        Some((work, task))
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
                // A link to an older release has replaced the session's link. The session times out.
                AntiEntropyEffect::Send { to, message }
                    if message.has_deep_part() && !self.membership.may_ask(to, LEAF_PARTS_FROM) => {
                }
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
                    let AntiEntropyState { machine, delayed, .. } = self.state;
                    let work = work_for(self.registers, partition, machine.is_for_refill(&effect));
                    delayed.push(work, Task::Effect(effect), machine);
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
                    // A refill's openings must not use up the rate floor that its epochs and records wait for.
                    let work = work_for(self.registers, partition, false);
                    if work == Work::Transfer || self.base.has_background_room(work) {
                        self.base.spend(work, SESSION_UNITS);
                    }
                    self.reports().exchange_began(partition, with, incomplete, &known);
                }
                // The hashes differed although the records agree. Usually a write has arrived in between.
                AntiEntropyEffect::LeafAgrees { partition, leaf, scanned } => {
                    self.base.replica.copies.check_scanned_leaf(partition, leaf, scanned);
                }
            }
        }
        while let Some(effect) = self.state.machine.poll_catch_up_effect() {
            match effect {
                // A link to an older release has replaced the session's link. The session times out.
                CatchUpEffect::Send { to, .. } if !self.membership.may_ask(to, CATCH_UP_FROM) => {}
                CatchUpEffect::Send { to, session, by_initiator, step } => {
                    let message = PeerMessage::CatchUp { session, by_initiator, step };
                    self.base.send(to, Lane::Bulk, message);
                }
                CatchUpEffect::ReadPage { read, partition, leaves, from } => {
                    let [first, last] = [leaves.start(), leaves.end()]
                        .map(|leaf| leaf.positions(self.registers.count(), partition));
                    let all = *first.start()..=*last.end();
                    let positions =
                        from.filter(|it| all.contains(it)).map_or(all, |it| it..=*last.end());
                    let task = Task::Page(PageRead { read, positions });
                    self.state.delayed.push(Work::Transfer, task, &self.state.machine);
                }
                other => unreachable!("this release has no effect {other:?}"),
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
        self.base.spend(work, 1);
        self.base.replica.copies.note_if_collectable(name, &record);
        Some(AntiEntropyEvent::RecordRead { read: *read, record: Some(record) })
    }

    /// Carries out a read or a store that the budget has room for.
    fn read_or_store(&mut self, work: Work, effect: AntiEntropyEffect) {
        match effect {
            AntiEntropyEffect::ReadLeaf { read, partition, leaf } => {
                self.base.spend(work, 1);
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
                let bytes: usize = pieces.iter().map(Record::encoded_len).sum();
                self.base.spend(work, 1);
                self.base.spend_on_bytes(work, (name.key.as_bytes().len() + bytes) as u64);
                // Only these depend on versions that a replica may collect.
                let is_needed = name.bucket.is_typed()
                    || pieces.iter().any(Record::has_renewals)
                    || self.base.replica.copies.delays_deletes(&name.bucket);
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

    fn read_leaf(&mut self, read: ReadId, partition: PartitionId, leaf: NodePath, work: Work) {
        let range = range_of(&leaf.positions(self.registers.count(), partition));
        let (rows, bytes) = self.base.replica.copies.counted(partition);
        // Hashing a full page of small rows takes about as long as a page of large ones.
        let page = u64::from(SCAN_BYTES_MAX);
        let bytes_max = bytes.max(rows * (page / u64::from(SCAN_ROWS_MAX))).min(page);
        let records =
            (work == Work::Transfer).then(|| LeafRecords::new(self.revision_of(partition), leaf));
        self.scan_leaf(LeafScan { read, work, range, bytes_max, items: Vec::new(), records });
    }

    fn scan_leaf(&mut self, leaf: LeafScan) {
        let range = leaf.range.clone();
        let scan =
            self.base.start_scan(ScanOwner::AntiEntropy, range, SCAN_ROWS_MAX, SCAN_BYTES_MAX);
        self.state.scans.insert(scan, Scan::Leaf(leaf));
    }

    /// Takes in rows of a leaf or a page.
    pub(crate) fn repair_scanned(&mut self, page: Page<'_>) {
        match self.state.scans.remove(&page.scan) {
            Some(Scan::Leaf(leaf)) => self.leaf_scanned(leaf, page),
            Some(Scan::Page(read)) => self.page_scanned(read, page),
            None => {}
        }
    }

    /// `None` for a damaged row. Its record is missing for every reader, so the copy is incomplete until
    /// other members have restored it.
    fn decode_row(&mut self, row: &ScannedRow) -> Option<(Position, ObjectName, Record)> {
        let Some((position, name)) = rows::parse_object_key(&row.key) else {
            self.base.counters.rows_damaged += 1;
            return None;
        };
        let Some(stored) = record_in(row) else {
            self.base.replica.found_corrupt_row(&name, &mut self.base.counters);
            return None;
        };
        Some((position, name, stored.record))
    }

    fn leaf_scanned(&mut self, mut leaf: LeafScan, Page { rows, end, failed, .. }: Page<'_>) {
        let read = leaf.read;
        let size_of = |row: &ScannedRow| row.key.len() + row.value.as_ref().map_or(0, Bytes::len);
        let bytes: usize = rows.iter().map(size_of).sum();
        self.base.spend_on_scan(leaf.work, rows.len() as u64, bytes as u64);
        if failed || (rows.is_empty() && !end) {
            self.base.counters.loads_failed += 1;
            return self.repair_event(AntiEntropyEvent::LeafUnreadable { read });
        }
        let mut records =
            leaf.records.take().filter(|it| end && it.revision == self.revision_of(it.revision.0));
        for row in rows {
            let Some((position, name, record)) = self.decode_row(row) else { continue };
            if let Some(digest) = self.base.replica.copies.digest_of(&row.key, &record) {
                if let Some(records) = &mut records {
                    records.add(name.clone(), record, size_of(row));
                }
                leaf.items.push(LeafItem { position, name, digest });
            }
        }
        if end || leaf.items.len() > LEAF_ITEMS_MAX {
            let items = leaf.items;
            if let Some(records) = records {
                self.state.kept.keep(self.base.now.monotonic, records, &items);
            }
            self.repair_event(AntiEntropyEvent::LeafRead { read, items });
        } else if let Some(last) = rows.last() {
            leaf.range.0 = rows::behind(&last.key);
            self.state.delayed.resume(leaf);
            // All pages together may take longer than a session may be silent.
            let (now, copies) = (self.base.now.monotonic, &self.base.replica.copies);
            self.state.machine.keep_alive(now, [].into_iter(), [read].into_iter(), copies);
            self.continue_repairs();
        }
    }

    /// Takes in a record that was read for an exchange.
    pub(crate) fn repair_loaded(&mut self, load: LoadId, row: &LoadedRow) {
        let (read, name, work) =
            self.state.loads.remove(&load).expect("an exchange owns this load");
        if let LoadedRow::Found(bytes) = row {
            self.base.spend_on_bytes(work, bytes.len() as u64);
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
        if outcome == WriteOutcome::DiskFull {
            self.state.machine.note_full_disk(token);
        }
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
                // Only a rejected renewal, a concurrent typed value or a put that a held delete
                // hides keeps this exchange from advancing the GC watermark. If every rejection
                // did, expiry could never free a full disk.
                self.state.refused_at.extend(needed_by.map(|id| (id, self.base.now.monotonic)));
                AntiEntropyEvent::StateRefused { token }
            }
        };
        self.repair_event(event);
    }
}

/// The allowance that pays for a session. It changes only when the disk is full, after which the
/// session cannot complete. So the reads and stores of a complete exchange stay in order.
fn work_for(registers: &Registers, partition: PartitionId, is_refill: bool) -> Work {
    if is_refill || registers.is_in_transfer(partition) { Work::Transfer } else { Work::Exchange }
}

/// The first row key of these positions, and the first one after them.
fn range_of(positions: &RangeInclusive<Position>) -> (Bytes, Option<Bytes>) {
    let key = |position: u128| Bytes::copy_from_slice(&position.to_be_bytes());
    (key(positions.start().0), positions.end().0.checked_add(1).map(key))
}
