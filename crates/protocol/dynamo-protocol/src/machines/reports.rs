//! Sends clock reports to other members, and stores theirs (protocol rule 5, history 11).
//!
//! A member reports the dot clock of its last synced checkpoint to the other members of the
//! partition, and repeats the report until they confirm it. A receiver syncs the report first. Only
//! then does it confirm the report, and use it for its causally stable set. Otherwise it could
//! collect deletes because of a report, lose the report in a crash, and then fail to notice that
//! the reporter's disk was set back.
//!
//! When a member connects, this node sends it the checkpoint names of its last reports, so that the
//! member can check its disk for a rollback: see `rollbacks.rs` and `introductions.rs` in `dynamo-replica`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use dynamo_messages::{ClockReport, KnownBy, PeerMessage};
use dynamo_replica::{MetaTag, Registers, ReportVerdict, put_report, shows_all};
use dynamo_types::{CheckpointName, NodeId, PartitionId};

use crate::effect::Lane;
use crate::machines::base::Base;
use crate::machines::membership::MembershipState;
use crate::rows::Report;

/// Reports in one message. At about 100 bytes each, they stay far below a frame.
const REPORTS_PER_MESSAGE: usize = 256;
/// Bytes of dot clocks in one message: a small part of a frame, however many actors a clock lists.
const REPORT_BYTES_PER_MESSAGE: usize = 1 << 20;
/// Messages, from all members together, whose reports are being stored. Beyond that the node drops
/// a message, and its sender repeats it.
const STORING_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct ReportsState {
    /// For each member, the partitions whose current report it has not confirmed.
    unconfirmed: BTreeMap<NodeId, BTreeSet<PartitionId>>,
    /// Messages that are not confirmed yet, with their receiver and their reports.
    sent: BTreeMap<u64, (NodeId, Vec<ClockReport>)>,
    /// Reports from other members that are being stored, by sender and message number.
    storing: BTreeMap<(NodeId, u64), Storing>,
    next: u64,
    /// Whether reports have to be sent at the end of the turn.
    due: bool,
}

pub(crate) struct Reports<'a> {
    pub(crate) state: &'a mut ReportsState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
}

/// Reports of one message whose rows are being stored.
#[derive(Debug)]
struct Storing {
    reports: Vec<ClockReport>,
    /// Whether no report of the message was refused. Only then is the message confirmed.
    all_accepted: bool,
}

impl Reports<'_> {
    /// This node's clock of a partition has advanced on disk, so the other members need a new
    /// report.
    pub(crate) fn clock_durable(&mut self, partition: PartitionId) {
        for other in self.base.replica.copies.others_of(partition) {
            self.state.unconfirmed.entry(other).or_default().insert(partition);
        }
        self.state.due = true;
    }

    /// A member has connected. It may be a new process that knows none of this node's reports.
    pub(crate) fn report_all(&mut self, node: NodeId) {
        let shared = self.base.replica.copies.shared_with(node);
        self.tell_known_checkpoints(node, &shared);
        self.state.unconfirmed.insert(node, shared.into_iter().collect());
        self.state.due = true;
    }

    /// Tells a member by which checkpoints this node knows it, even if by none: the member sends no
    /// reports until all others have told it.
    ///
    /// The message takes the lane of the answers to writes. So if the member's memory was reverted,
    /// it learns that before this node's copy of a new version counts (history 31).
    pub(crate) fn tell_known_checkpoints(&mut self, node: NodeId, partitions: &[PartitionId]) {
        for some in partitions.chunks(REPORTS_PER_MESSAGE) {
            let known =
                some.iter().map(|id| (*id, self.base.replica.copies.checkpoints_of(*id, node)));
            let (known, wanted) = (known.collect(), Vec::new());
            self.base.send(
                node,
                Lane::Foreground(0),
                PeerMessage::KnownCheckpoints { known, wanted },
            );
        }
    }

    /// Asks members by which checkpoints they know this node, if they have not said so: the message
    /// may have been lost.
    fn ask_known_checkpoints(&mut self) {
        for node in self.membership.connected(self.base) {
            for wanted in self.base.replica.copies.unchecked_with(node).chunks(REPORTS_PER_MESSAGE)
            {
                let (known, wanted) = (Vec::new(), wanted.to_vec());
                self.base.send(node, Lane::Bulk, PeerMessage::KnownCheckpoints { known, wanted });
            }
        }
    }

    /// A member's link is broken: forgets the messages that were under way on it.
    pub(crate) fn reports_lost(&mut self, node: NodeId) {
        self.state.sent.retain(|_, (to, _)| *to != node);
        self.state.storing.retain(|(from, _), _| *from != node);
    }

    /// Repeats reports that were not confirmed for a whole checkpoint interval.
    pub(crate) fn resend_reports(&mut self) {
        self.state.sent.clear();
        self.state.due = true;
        self.ask_known_checkpoints();
        self.base.replica.store_refused_name();
    }

    /// The disk has synced or refused the name that introductions need.
    pub(crate) fn own_name_stored(&mut self, stored: bool) {
        self.base.replica.copies.own_name_stored(stored);
        self.state.due |= stored;
    }

    /// Sends the reports that are due. Each member gets one message at a time, and the next after
    /// confirming it.
    pub(crate) fn send_reports(&mut self) {
        if !core::mem::take(&mut self.state.due) {
            return;
        }
        let waiting: BTreeSet<NodeId> = self.state.sent.values().map(|(node, _)| *node).collect();
        let nodes: Vec<NodeId> = self.state.unconfirmed.keys().copied().collect();
        for node in nodes.into_iter().filter(|node| !waiting.contains(node)) {
            if !self.base.health.is_connected(node) {
                continue;
            }
            let partitions = self.state.unconfirmed.get(&node).into_iter().flatten();
            let reports =
                partitions.filter_map(|id| self.base.replica.copies.own_report(*id, node));
            let mut bytes = 0;
            let fit = |report: &ClockReport| {
                let first = bytes == 0;
                bytes += report.dots.encoded_len();
                first || bytes <= REPORT_BYTES_PER_MESSAGE
            };
            let reports: Vec<ClockReport> =
                reports.take(REPORTS_PER_MESSAGE).take_while(fit).collect();
            if reports.is_empty() {
                continue;
            }
            self.state.next += 1;
            let number = self.state.next;
            self.state.sent.insert(number, (node, reports.clone()));
            self.base.send(node, Lane::Bulk, PeerMessage::ClockReports { number, reports });
        }
    }

    /// A member has confirmed that the reports of a message are on its disk.
    pub(crate) fn reports_confirmed(&mut self, from: NodeId, number: u64) {
        let Some((to, reports)) = self.state.sent.remove(&number) else { return };
        if to != from {
            self.state.sent.insert(number, (to, reports));
            return;
        }
        if let Some(unconfirmed) = self.state.unconfirmed.get_mut(&from) {
            for report in reports {
                self.base.replica.copies.report_confirmed(from, &report);
                // If the clock has advanced since, the member still needs the new report.
                if self.base.replica.copies.is_reported(&report) {
                    unconfirmed.remove(&report.partition);
                }
            }
        }
        self.state.due = true;
    }

    /// Another member says by which checkpoints it knows this node.
    pub(crate) fn known_checkpoints_received(
        &mut self,
        from: NodeId,
        known: Vec<(PartitionId, Vec<CheckpointName>)>,
        wanted: Vec<PartitionId>,
    ) {
        let shared = |id: &PartitionId| self.is_shared(*id, from);
        let (wanted, unshared): (Vec<_>, Vec<_>) = wanted.into_iter().partition(shared);
        self.base.counters.messages_refused += unshared.len() as u64;
        self.tell_known_checkpoints(from, &wanted);
        for (id, checkpoints) in known {
            if self.is_shared(id, from) {
                self.note_known_by(from, id, &checkpoints);
            } else {
                // A lone replica has witnesses only during its transfers. So its disk learns no
                // generation, and cannot tell an old witness from a later one.
                if self.registers.shown_replication().get() > 1 {
                    self.base.replica.check_disk(id, &checkpoints, &mut self.base.counters);
                }
                self.base.counters.messages_refused += 1;
            }
        }
    }

    /// Ends the recovery from the loss of a disk, if all copies are refilled.
    pub(crate) fn end_recovery(&mut self) {
        let (copies, format) = (&mut self.base.replica.copies, self.membership.format());
        copies.note_witnesses();
        // The disk must have recorded which promises the node has forgotten.
        if copies.is_recovery_open(format) && self.registers.are_all_synced() {
            copies.end_recovery(format, || self.registers.reconfigurations());
        }
    }

    /// Another member begins an exchange with this node.
    pub(crate) fn exchange_began(
        &mut self,
        id: PartitionId,
        with: NodeId,
        incomplete: bool,
        known: &[KnownBy],
    ) {
        let here = self.base.here;
        let by = known.iter().find(|known| known.member == here);
        self.note_known_by(with, id, by.map_or(&[], |by| &by.checkpoints));
        self.base.replica.exchange_began(id, with, incomplete, known);
        if incomplete {
            // The reports of an incomplete member no longer count, not even those that are being
            // stored.
            let of_peer = self.state.storing.iter_mut().filter(|((from, _), _)| *from == with);
            for (_, storing) in of_peer {
                storing.reports.retain(|report| report.partition != id);
            }
        }
    }

    fn note_known_by(&mut self, from: NodeId, id: PartitionId, checkpoints: &[CheckpointName]) {
        // The member never confirms a message with a report that does not show these checkpoints, so
        // it needs a new one. Any other message stays under way: each exchange names checkpoints,
        // and repeating hundreds of reports for each would cost more than the exchanges.
        let is_refused =
            |report: &ClockReport| report.partition == id && !shows_all(report, checkpoints);
        let under_way = self.state.sent.len();
        self.state.sent.retain(|_, (to, reports)| *to != from || !reports.iter().any(is_refused));
        self.state.due |= self.state.sent.len() < under_way;
        if self.base.replica.note_known_by(id, from, checkpoints, &mut self.base.counters) {
            // This node reports nothing before all members have told it their checkpoints, so a
            // report may be due now.
            self.clock_durable(id);
        }
    }

    fn is_shared(&self, id: PartitionId, with: NodeId) -> bool {
        self.registers.count().contains(id)
            && self.registers.is_involved(id, self.base.here)
            && self.registers.is_involved(id, with)
    }

    pub(crate) fn reports_received(
        &mut self,
        from: NodeId,
        number: u64,
        reports: Vec<ClockReport>,
    ) {
        if self.state.storing.len() >= STORING_MAX {
            return;
        }
        let (mut news, mut unchecked, mut stale) = (Vec::new(), Vec::new(), 0);
        for report in reports {
            let id = report.partition;
            if !self.is_shared(id, from) {
                self.base.counters.messages_refused += 1;
                continue;
            }
            if !self.base.replica.copies.acts_on(id, report.register) {
                // The two nodes know different configurations of the partition. The sender repeats
                // the report until they agree.
                stale += 1;
                continue;
            }
            match self.base.replica.judge_report(from, &report) {
                ReportVerdict::News => news.push(report),
                ReportVerdict::Overtaken => self.base.counters.reports_overtaken += 1,
                ReportVerdict::Unchecked => unchecked.push(id),
            }
        }
        let all_accepted = unchecked.is_empty() && stale == 0;
        if !unchecked.is_empty() {
            self.tell_known_checkpoints(from, &unchecked);
        }
        if news.is_empty() {
            if all_accepted {
                self.base.send(from, Lane::Bulk, PeerMessage::ClockReportsStored { number });
            }
            return;
        }
        let rows = news.iter().map(|report| {
            let stored = Report { dots: report.dots.clone(), checkpoints: vec![report.checkpoint] };
            put_report(report.partition, from, &stored)
        });
        let writes = rows.collect();
        self.state.storing.insert((from, number), Storing { reports: news, all_accepted });
        self.base.replica.store_meta(writes, MetaTag::ReportsFrom(from, number));
    }

    /// The disk has synced or refused a member's reports.
    pub(crate) fn reports_stored(&mut self, from: NodeId, number: u64, stored: bool) {
        let Some(Storing { reports, all_accepted }) = self.state.storing.remove(&(from, number))
        else {
            return;
        };
        if !stored {
            return;
        }
        for report in reports {
            self.base.replica.copies.take_report(
                report.partition,
                report.register,
                from,
                report.dots,
            );
        }
        if all_accepted {
            self.base.send(from, Lane::Bulk, PeerMessage::ClockReportsStored { number });
        }
    }
}
