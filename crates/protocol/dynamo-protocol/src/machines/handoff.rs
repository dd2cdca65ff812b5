//! Hinted handoff: delivers the hints that this node keeps for other nodes (Paper §4.6).
//!
//! A hint may be one of the w copies that acknowledged a write, and any member of the partition may
//! have another one. So this node removes a hint only when one of these holds (protocol rule 7):
//!
//! - The node that the hint is for has taken it.
//! - Every member of the partition has a copy, each on a node of its own: the member itself, or a
//!   fallback that keeps a hint for the member. This is how a leaving node hands over hints for
//!   members that are away, and how any node hands over hints for a former member (histories 35 to
//!   38).
//!
//! If this node minted versions that were replaced within the hint, it names them to the members
//! once these have the hint, and only then removes it (history 47). It also reports the request ids
//! of those versions, so that the members can recognise duplicate versions of them (history 160).
//!
//! A hint that cannot be handed over stays. A leaving node waits for that, and is not removed
//! before.
//!
//! If a hint cannot be read, the handoff skips it, so that the hints behind it get through, and
//! removes it. Otherwise every pass would meet it again, and it would count as waiting forever.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_coordination::put::Placement;
use dynamo_membership::MemberStatus;
use dynamo_messages::{
    BACKLOGS_FROM, KnownRequest, OperationId, PeerMessage, REPLACED_REQUESTS_FROM, WriteOutcome,
};
use dynamo_repair::budget::Work;
use dynamo_repair::hinted_handoff::{
    DeliveryId, HandoffConfig, HandoffEffect, HandoffEvent, HintRow, HintedHandoff,
};
use dynamo_replica::{IncomingWrite, Job, Place, Registers, ReplyTo, is_salted};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{BucketKind, Instant, NodeId, ObjectName, PartitionId, Position, RequestId};
use dynamo_versioning::{DotSet, Record};

use crate::effect::Lane;
use crate::machines::base::{Base, Owner, Page, ScanOwner, units_of_record};
use crate::machines::membership::MembershipState;
use crate::machines::placement::{PlacementState, Preference};
use crate::rows;
use crate::rows::Hint;

/// Bytes of hints that one scan may read.
const SCAN_BYTES_MAX: u32 = 1 << 20;
/// How often to look for hints that other nodes can take, besides after each change of a replica
/// set. A hint may have been on its way to the disk at that moment.
const REROUTE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a maximum repair rate may hold back a backlog of hints. The GC watermark waits twice as long,
/// which leaves time to deliver the rest at full speed.
pub(crate) const POSTPONEMENT_MAX: Duration = Duration::from_secs(12 * 3600);

#[derive(Debug)]
pub(crate) struct HandoffState {
    machine: HintedHandoff,
    deliveries: BTreeMap<DeliveryId, Delivery>,
    /// The replaced versions of hints that were read and not sent yet, by intended node and row.
    replaced: BTreeMap<(NodeId, Bytes), DotSet>,
    /// When to next offer the hints for unreachable nodes to other nodes.
    reroute_at: Instant,
    /// How often a fallback has refused a hint. Each time, the next fallback gets its turn, because
    /// the first one may be full.
    refused_by_fallbacks: usize,
    /// When each node last refused one of its own hints because its disk was full.
    full_at: BTreeMap<NodeId, Instant>,
    /// When this node last had no hints for each member, which bounds the age of its present hints. A
    /// member has no entry while it has hints from before the start, the last change of a replica set, or a
    /// refusal by its full disk.
    empty_at: BTreeMap<NodeId, Instant>,
}

pub(crate) struct Handoff<'a> {
    pub(crate) state: &'a mut HandoffState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a mut PlacementState,
}

/// A hint that was sent, and whose copies are not all confirmed.
#[derive(Debug)]
struct Delivery {
    /// The node that the hint is kept for.
    intended: NodeId,
    name: ObjectName,
    /// What was sent. The hint is removed only if it still equals this.
    record: Record,
    /// The copies that take the place of the hint and are not confirmed, with the operation of each
    /// piece.
    open: BTreeMap<OperationId, Placement>,
    /// The replaced versions that are still to be named, for each member that has to hear them.
    unnamed: Vec<Unnamed>,
}

/// The replaced versions of a hint that one member has yet to learn about.
#[derive(Debug)]
struct Unnamed {
    member: NodeId,
    dots: DotSet,
    /// Where the next page of their request ids starts. `None` once only the dots are left to send.
    requests_from: Option<RequestId>,
}

impl HandoffState {
    pub(crate) fn new() -> Self {
        Self {
            machine: HintedHandoff::new(HandoffConfig::default()),
            deliveries: BTreeMap::new(),
            replaced: BTreeMap::new(),
            reroute_at: Instant::ZERO,
            refused_by_fallbacks: 0,
            full_at: BTreeMap::new(),
            empty_at: BTreeMap::new(),
        }
    }

    /// The moment up to which the hints for a node no longer hold the GC watermark back; `None` if there is
    /// no such moment. Hints for a full disk never do, because garbage collection may have to free that disk.
    pub(crate) fn delivered_until(&self, target: NodeId, now: Instant) -> Option<Instant> {
        self.machine.delivered_until(target, now).max(self.full_at.get(&target).copied())
    }

    /// See [`HintedHandoff::is_postponed`].
    pub(crate) fn is_postponed(&self, target: NodeId, now: Instant) -> bool {
        self.machine.is_postponed(target, now)
    }

    pub(crate) fn open_pieces(&self) -> usize {
        self.deliveries.values().map(|delivery| delivery.open.len()).sum()
    }

    /// Looks for hints that other nodes can take in the next round, because a replica set has changed.
    pub(crate) fn reroute_soon(&mut self, now: Instant) {
        self.reroute_at = now;
        // The GC watermark does not wait for hints whose target has left their replica set, so these
        // must not queue behind postponed hints.
        self.empty_at.clear();
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.machine.poll_timeout()
    }
}

impl Handoff<'_> {
    fn preference(&mut self) -> Preference<'_> {
        let Self { placement: state, base, membership, registers, .. } = self;
        Preference { state, base, membership, registers }
    }

    pub(crate) fn handoff_event(&mut self, event: HandoffEvent) {
        self.state.machine.handle(self.base.now.monotonic, event);
        self.drive_handoff();
    }

    pub(crate) fn handoff_timeout(&mut self) {
        let now = self.base.now.monotonic;
        if self.state.poll_timeout().is_some_and(|at| at <= now) {
            self.state.machine.handle_timeout(now);
            self.drive_handoff();
        }
    }

    fn drive_handoff(&mut self) {
        while let Some(effect) = self.state.machine.poll_effect() {
            match effect {
                HandoffEffect::Scan { target, after, rows_max } => {
                    self.scan_hints(target, after, rows_max);
                }
                HandoffEffect::Deliver { delivery, target, hint } => {
                    self.deliver_hint(delivery, target, hint);
                }
            }
        }
        let HandoffState { machine, deliveries, .. } = self.state;
        for (_, ended) in deliveries.extract_if(.., |delivery, _| !machine.is_under_way(*delivery))
        {
            ended.open.into_keys().for_each(|piece| self.base.operations.end(piece));
        }
    }

    /// Offers hints to other nodes where the intended one is away. A leaving node does so in every
    /// round, and other nodes after a replica set has changed.
    pub(crate) fn reroute_hints(&mut self) {
        if !self.is_leaving() && self.base.now.monotonic < self.state.reroute_at {
            return;
        }
        self.state.reroute_at = self.base.now.monotonic + REROUTE_INTERVAL;
        let mut intended: Vec<NodeId> =
            self.base.replica.hint_counts().map(|(node, _)| node).collect();
        intended.retain(|node| !self.base.is_reachable(*node));
        for node in intended {
            self.handoff_event(HandoffEvent::Reroute(node));
        }
    }

    /// Notes the members for which this node has no hints. Call it in every round.
    pub(crate) fn note_empty_backlogs(&mut self) {
        let waiting: BTreeSet<NodeId> =
            self.base.replica.hint_counts().map(|(node, _)| node).collect();
        for member in self.membership.other_members().filter(|node| !waiting.contains(node)) {
            self.state.empty_at.insert(member, self.base.now.monotonic);
        }
    }

    /// When to try again, if a maximum repair rate holds a hint back. A hint may wait only while the GC
    /// watermark waits for it, or else its put could arrive after the tombstone was collected.
    fn postponement(&self, intended: NodeId, copies: &[Placement]) -> Option<Instant> {
        let empty_at = *self.state.empty_at.get(&intended)?;
        // A backlog may include a rerouted hint, unless it was empty well after that hint had reached the disk.
        if self.base.rerouted_hint_at.is_some_and(|at| empty_at < at + REROUTE_INTERVAL) {
            return None;
        }
        let age = self.base.now.monotonic.saturating_since(empty_at);
        let is_awaited = self.membership.format() >= BACKLOGS_FROM && age < POSTPONEMENT_MAX;
        // A rerouted hint has several holders, whose pauses might never end together.
        let is_direct = copies == [Placement::own(intended)];
        self.base.repair_pause(intended).filter(|_| is_awaited && is_direct)
    }

    fn is_leaving(&self) -> bool {
        self.membership.status_of(self.base.here) == Some(MemberStatus::Leaving)
    }

    /// Scans the next hints for a node. Skips partitions whose hints cannot be delivered now.
    fn scan_hints(&mut self, target: NodeId, after: Option<Bytes>, rows_max: u32) {
        if after.is_none() {
            self.state.replaced.retain(|(intended, _), _| *intended != target);
        }
        let count = self.registers.count();
        let reached = after.as_ref().and_then(rows::parse_hint_key);
        let reached = reached.map_or(0, |(_, position, _)| count.partition_of(position).0);
        let mut others = count.partitions().skip(reached.into());
        let Some(next) = others.find(|id| self.copies_for_hint(target, *id).is_some()) else {
            let (rows, reached, end) = (Vec::new(), None, true);
            return self.handoff_event(HandoffEvent::Scanned { target, rows, reached, end });
        };
        let (first, to) = rows::hint_range(target);
        let of_next = [&first[..], &rows::partition_range(count, next).0[..]].concat();
        let from = after.map_or(first, |row| rows::behind(&row)).max(of_next.into());
        self.base.start_scan(ScanOwner::Handoff(target), (from, to), rows_max, SCAN_BYTES_MAX);
    }

    /// Takes in a page of the hints for a node.
    pub(crate) fn hints_scanned(
        &mut self,
        target: NodeId,
        Page { rows, end, failed, .. }: Page<'_>,
    ) {
        if failed {
            self.base.counters.loads_failed += 1;
            return self.handoff_event(HandoffEvent::ScanFailed(target));
        }
        let mut hints = Vec::new();
        for row in rows {
            let Some((_, position, name)) = rows::parse_hint_key(&row.key) else {
                self.base.counters.rows_damaged += 1;
                continue;
            };
            let partition = self.registers.partition_of(position);
            match row.value.as_ref().and_then(Hint::decode) {
                // The scan may reach into a partition whose hints have to wait.
                Some(_) if self.copies_for_hint(target, partition).is_none() => {}
                Some(hint) => {
                    let replaced = hint.replaced();
                    if !replaced.is_empty() {
                        // Rerouting comes back to a skipped hint only if its target is away.
                        if !self.base.is_reachable(target) && !self.can_name_replaced(partition) {
                            continue;
                        }
                        self.state.replaced.insert((target, row.key.clone()), replaced);
                    }
                    hints.push(HintRow { row: row.key.clone(), name, record: hint.stored.record });
                }
                // The nodes that also took this write still have it, and anti-entropy spreads it.
                // The slot reads the row once more before it removes the hint.
                None => {
                    let job = Job::DropCorruptHint(target);
                    self.base.replica.submit(&name, Place::Hint(target), job);
                }
            }
        }
        let reached = rows.last().map(|row| row.key.clone());
        self.handoff_event(HandoffEvent::Scanned { target, rows: hints, reached, end });
    }

    /// Sends a hint to all nodes that get a copy of it, each sibling in a message of its own,
    /// as fast as the nodes take them.
    fn deliver_hint(&mut self, delivery: DeliveryId, intended: NodeId, hint: HintRow) {
        let partition = self.registers.partition_of_object(&hint.name);
        let copies = self.copies_for_hint(intended, partition);
        if let Some(until) = copies.as_ref().and_then(|it| self.postponement(intended, it)) {
            return self.handoff_event(HandoffEvent::Postponed { delivery, hint, until });
        }
        let HintRow { row, name, record } = hint;
        let replaced = self.state.replaced.remove(&(intended, row));
        let may_go = replaced.is_none() || self.can_name_replaced(partition);
        let Some(copies) = copies.filter(|_| may_go) else {
            return self.handoff_event(HandoffEvent::Refused(delivery));
        };
        let own = copies.iter().filter(|copy| !copy.is_hint());
        let sends_requests = self.membership.format() >= REPLACED_REQUESTS_FROM
            && name.bucket.kind() == BucketKind::Plain;
        let requests_from = sends_requests.then_some(RequestId(0));
        let unnamed = own
            .filter_map(|copy| {
                Some(Unnamed { member: copy.member, dots: replaced.clone()?, requests_from })
            })
            .collect();
        let mut open = BTreeMap::new();
        for copy in copies {
            if copy.holder == self.base.here {
                open.insert(self.keep_copy(copy, &name, &record), copy);
                continue;
            }
            self.base.spend(Work::Upkeep, units_of_record(record.encoded_len()));
            for piece in record.pieces() {
                open.insert(self.base.send_delayed(copy, &name, piece), copy);
            }
        }
        open.keys().for_each(|piece| self.base.operations.begin(*piece, Owner::Handoff(delivery)));
        self.state.deliveries.insert(delivery, Delivery { intended, name, record, open, unnamed });
    }

    /// The copies that take the place of a hint, or `None` if the hint has to wait. They follow the
    /// partition configuration at delivery (protocol rule 7).
    fn copies_for_hint(
        &mut self,
        intended: NodeId,
        partition: PartitionId,
    ) -> Option<Vec<Placement>> {
        let is_member = self.registers.is_holder(partition, intended);
        if is_member && self.base.is_reachable(intended) {
            return Some(Vec::from([Placement::own(intended)]));
        }
        let leaves = self.is_leaving();
        let mut waits = is_member && !leaves;
        if planted(PlantedBug::HintsWaitForFormerMembers) {
            waits = !leaves;
        }
        if waits {
            return None;
        }
        let members = self.registers.holders(partition);
        // Only a leaving node passes hints to other fallbacks. It considers all of them, because
        // any one may be full.
        let most = if leaves { usize::MAX } else { 0 };
        let mut fallbacks = self.preference().healthy_fallbacks(partition, most);
        let turn = self.state.refused_by_fallbacks % fallbacks.len().max(1);
        fallbacks.rotate_left(turn);
        let copy_for = |member| {
            if self.base.is_reachable(member) {
                return Some(Placement::own(member));
            }
            // If copies count by zone, only a hint in the member's zone is as good as its own copy.
            let is_beside = |node: &NodeId| {
                self.placement.zones().is_none_or(|zones| zones.of(*node) == zones.of(member))
            };
            let fallback = fallbacks.iter().position(is_beside).map(|at| fallbacks.remove(at));
            // This node may keep the hints for several members, because it removes none of them
            // before the member has its copy. It cannot keep one for the intended node itself: that
            // would be the hint that is about to be removed.
            let holder = fallback.or((!is_member).then_some(self.base.here))?;
            Some(Placement { member, holder })
        };
        members.into_iter().map(copy_for).collect()
    }

    /// Stores a copy of a hint here: as this node's own copy if this node has become a holder of
    /// the partition, else as a hint for a member that is away.
    fn keep_copy(&mut self, copy: Placement, name: &ObjectName, record: &Record) -> OperationId {
        let operation = self.base.new_operation();
        self.base.count_repair_sent(copy.holder, record.encoded_len());
        let place = if copy.is_hint() { Place::Hint(copy.member) } else { Place::Own };
        let mut job = IncomingWrite::new(ReplyTo::Local(operation), record.pieces().collect());
        job.acknowledging = copy.is_hint();
        if copy.is_hint() {
            self.base.rerouted_hint_at = Some(self.base.now.monotonic);
        }
        self.base.replica.submit(name, place, Job::Write(job));
        operation
    }

    /// Whether a member can be reached. Until then a hint with replaced versions waits: only its
    /// row knows them, and no other fallback can take them in.
    fn can_name_replaced(&self, partition: PartitionId) -> bool {
        self.registers.holders(partition).into_iter().any(|member| self.base.is_reachable(member))
    }

    /// Sends the next message about a hint's replaced versions to a member that has taken the hint:
    /// first their request ids, page by page, and then their dots. Returns whether there was such a
    /// member.
    fn name_replaced(&mut self, delivery: DeliveryId) -> bool {
        let operation = self.base.new_operation();
        let Some(of) = self.state.deliveries.get_mut(&delivery) else { return false };
        let Some(Unnamed { member, dots, requests_from }) = of.unnamed.pop() else { return false };
        of.open.insert(operation, Placement::own(member));
        self.base.operations.begin(operation, Owner::Handoff(delivery));
        let (name, reply_to) = (of.name.clone(), ReplyTo::Local(operation));
        let (mut versions, requests_from) = match requests_from {
            Some(from) => self.base.replica.requests_in_hint(Position::of_object(&name), from),
            None => (Vec::new(), None),
        };
        // The member has received the listed versions with the hint's record. The list does not connect
        // a salted version with its original, though.
        versions.retain(|&KnownRequest { request, digest, dot }| {
            let is_listed = of.record.twins_of(request, digest).any(|listed| listed == dot);
            dots.contains(dot) && (!is_listed || is_salted(digest))
        });
        let is_local = member == self.base.here;
        if !versions.is_empty() || requests_from.is_some() {
            of.unnamed.push(Unnamed { member, dots, requests_from });
            // The member stores its row again with each page.
            let bytes = of.record.encoded_len() + size_of_val(versions.as_slice());
            self.base.spend(Work::Upkeep, units_of_record(bytes));
            if is_local {
                let job = Job::ReplacedRequests { versions, reply_to };
                self.base.replica.submit(&name, Place::Own, job);
            } else {
                let message = PeerMessage::ReplacedRequests { operation, name, versions };
                self.base.send(member, Lane::Background, message);
            }
        } else if is_local {
            self.base.replica.submit(&name, Place::Own, Job::Replaced { dots, reply_to });
        } else {
            let message = PeerMessage::Replaced { operation, name, dots };
            self.base.send(member, Lane::Background, message);
        }
        true
    }

    /// A node answered a piece of a hint.
    pub(crate) fn hint_answered(
        &mut self,
        delivery: DeliveryId,
        operation: OperationId,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        let Some(of) = self.state.deliveries.get_mut(&delivery) else {
            return;
        };
        let Some(copy) = of.open.get(&operation).copied().filter(|copy| copy.holder == from) else {
            return;
        };
        if outcome != (WriteOutcome::Stored { synced: true }) {
            self.state.refused_by_fallbacks += usize::from(copy.is_hint());
            if outcome == WriteOutcome::DiskFull && from == of.intended {
                self.state.full_at.insert(from, self.base.now.monotonic);
                // The GC watermark no longer waits for these hints, so they must not be postponed.
                self.state.empty_at.remove(&from);
            }
            self.handoff_event(HandoffEvent::Refused(delivery));
            return;
        }
        of.open.remove(&operation);
        self.base.operations.end(operation);
        let goes_on = !of.open.is_empty() || self.name_replaced(delivery);
        if goes_on {
            self.handoff_event(HandoffEvent::Progressed(delivery));
            return;
        }
        if let Some(Delivery { intended, name, record, .. }) =
            self.state.deliveries.remove(&delivery)
        {
            self.base.counters.hints_delivered += 1;
            self.base.replica.submit(
                &name,
                Place::Hint(intended),
                Job::HintTaken { intended, record },
            );
            self.handoff_event(HandoffEvent::Taken(delivery));
        }
    }
}
