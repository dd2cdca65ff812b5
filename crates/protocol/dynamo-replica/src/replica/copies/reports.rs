//! What the members of a partition tell each other about their durable clocks, and by which
//! checkpoints they know each other's disks (protocol rules 4 and 5, history 11).
//!
//! A report names the checkpoint that it describes. From then on, the receiver knows the reporting
//! node by that name, and says so whenever the two meet. The reporting node needs that for its
//! [rollback check](super::rollbacks).
//!
//! Two kinds of reports do not count:
//!
//! - A report that would make the receiver forget a checkpoint name before it has told the
//!   reporting node. The report may come from a disk that was rolled back.
//! - A report that a later one has overtaken.

use alloc::vec::Vec;

use dynamo_messages::{ClockReport, KnownBy};
use dynamo_types::{CheckpointName, NodeId, PartitionId, RegisterTag};
use dynamo_versioning::DotSet;

use super::Copies;
use super::partition::{Durable, Partition};
use crate::disk::StoreWrite;
use crate::replica::{Effects, MetaTag, Replica, ReplicaEffect};
use crate::rows::{generation_of, put_report};

/// What the receiver does with a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportVerdict {
    /// The receiver stores the report, which counts once that has ended.
    News,
    /// The receiver ignores the report, because it has a later one.
    Overtaken,
    /// The receiver ignores the report, because the reporting node must first hear by which
    /// checkpoints it is known here.
    Unchecked,
}

impl Copies {
    /// This node's report for another member: of its durable clock, or else its introduction.
    pub fn own_report(&self, id: PartitionId, to: NodeId) -> Option<ClockReport> {
        let partition = self.partitions.get(id).filter(|_| self.is_complete(id))?;
        let register = partition.standing.tag.filter(|_| partition.tag_is_synced)?;
        let introduction = || Some((self.introduction(id, to)?, DotSet::new()));
        let (checkpoint, dots) = Self::clock_to_report(partition).or_else(introduction)?;
        let after = partition.known_by.get(&to).cloned().unwrap_or_default();
        Some(ClockReport { partition: id, register, checkpoint, after, dots })
    }

    /// `None` until all other members have said by which checkpoints they know this node. Until then,
    /// its disk may have been rolled back, and perhaps only a member that is still missing would notice.
    fn clock_to_report(partition: &Partition) -> Option<(CheckpointName, DotSet)> {
        if !partition.standing.others.iter().all(|other| partition.known_by.contains_key(other)) {
            return None;
        }
        let durable = partition.durable.as_ref()?;
        Some((durable.checkpoint, durable.dots.clone()))
    }

    /// Whether a report still describes what this node reports.
    pub fn is_reported(&self, report: &ClockReport) -> bool {
        let durable = self.partitions.get(report.partition).and_then(|p| p.durable.as_ref());
        durable.is_some_and(|durable| durable.checkpoint == report.checkpoint)
            && self.acts_on(report.partition, report.register)
    }

    /// From now on, this node reports the clock of a checkpoint that is synced.
    pub(super) fn checkpoint_synced(
        &mut self,
        id: PartitionId,
        durable: Durable,
        incomplete: bool,
        effects: &mut Effects,
    ) {
        let partition = self.partitions.get_mut(id);
        if incomplete || !partition.is_complete() {
            return;
        }
        let is_same = |reported: &Durable| {
            reported.dots == durable.dots
                && generation_of(reported.checkpoint) == generation_of(durable.checkpoint)
        };
        if !partition.durable.as_ref().is_some_and(is_same) {
            partition.durable = Some(durable);
            partition.update_stable_set();
            effects.push_back(ReplicaEffect::ClockDurable { partition: id });
        }
    }

    /// Lets a member's report count towards the causally stable set, once it is synced here.
    pub fn take_report(
        &mut self,
        id: PartitionId,
        register: RegisterTag,
        member: NodeId,
        dots: DotSet,
    ) {
        if !self.acts_on(id, register) {
            return;
        }
        let partition = self.partitions.get_mut(id);
        partition.reports.entry(member).or_default().dots = dots;
        partition.update_stable_set();
    }

    /// The checkpoints by which this node knows a member.
    pub fn checkpoints_of(&self, id: PartitionId, member: NodeId) -> Vec<CheckpointName> {
        let report = self.partitions.get(id).and_then(|p| p.reports.get(&member));
        report.map(|report| report.checkpoints.clone()).unwrap_or_default()
    }

    /// The checkpoints by which this node knows all other members.
    pub(super) fn known_members(&self, id: PartitionId) -> Vec<KnownBy> {
        let reports = self.partitions.get(id).into_iter().flat_map(|p| &p.reports);
        let known = reports.map(|(member, report)| KnownBy {
            member: *member,
            checkpoints: report.checkpoints.clone(),
        });
        known.filter(|known| !known.checkpoints.is_empty()).collect()
    }
}

impl Replica {
    /// Judges a member's report. If it is news, this node knows the member by the report's
    /// checkpoint at once.
    pub fn judge_report(&mut self, from: NodeId, report: &ClockReport) -> ReportVerdict {
        self.copies.check_own_dots(report.partition, &report.dots, &mut self.effects);
        let kept =
            self.copies.partitions.get_mut(report.partition).reports.entry(from).or_default();
        if shows_all(report, &kept.checkpoints) {
            kept.checkpoints = Vec::from([report.checkpoint]);
            ReportVerdict::News
        } else if let [later] = kept.checkpoints[..]
            && later.includes(report.checkpoint)
        {
            ReportVerdict::Overtaken
        } else {
            ReportVerdict::Unchecked
        }
    }

    /// Notes that another member begins an exchange. If this copy is incomplete, it takes over the
    /// checkpoints by which the other member knows the rest, because what it learns relies on their
    /// reports. If the other copy is incomplete, its earlier report no longer counts.
    pub fn exchange_began(
        &mut self,
        id: PartitionId,
        with: NodeId,
        incomplete: bool,
        known: &[KnownBy],
    ) {
        let partition = self.copies.partitions.get_mut(id);
        if incomplete {
            // An exchange with that copy would not show what it has lost.
            partition.settled.reset();
        }
        let mut changed = Vec::new();
        if !partition.is_complete() {
            for KnownBy { member, checkpoints } in known {
                let third = *member != with && partition.standing.others.contains(member);
                if third {
                    let report = partition.reports.entry(*member).or_default();
                    if add_names(&mut report.checkpoints, checkpoints) {
                        changed.push(*member);
                    }
                }
            }
        }
        if incomplete
            && let Some(report) = partition.reports.get_mut(&with)
            && !report.dots.is_empty()
        {
            report.dots = DotSet::new();
            changed.push(with);
            partition.update_stable_set();
        }
        let partition = self.copies.partitions.get(id);
        let reports = partition.into_iter().flat_map(|p| &p.reports);
        let changed = reports.filter(|(member, _)| changed.contains(member));
        let writes: Vec<StoreWrite> =
            changed.map(|(member, report)| put_report(id, *member, report)).collect();
        if !writes.is_empty() {
            self.store_meta(writes, MetaTag::Nobody);
        }
    }
}

/// Whether a report shows that its sender has taken these checkpoints, or has been told of them.
pub fn shows_all(report: &ClockReport, names: &[CheckpointName]) -> bool {
    names.iter().all(|name| {
        report.checkpoint.includes(*name) || report.after.iter().any(|after| after.includes(*name))
    })
}

/// Adds the names that `to` does not cover yet. Returns whether there were any.
pub(super) fn add_names(to: &mut Vec<CheckpointName>, names: &[CheckpointName]) -> bool {
    let mut added = false;
    for name in names {
        if to.iter().any(|known| known.includes(*name)) {
            continue;
        }
        to.retain(|known| !name.includes(*known));
        if to.len() < KnownBy::CHECKPOINTS_MAX {
            to.push(*name);
            added = true;
        }
    }
    added
}
