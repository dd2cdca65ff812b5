//! A disk **introduces** itself to a member that knows it by no checkpoint (protocol rule 11, history 83).
//!
//! The introduction is a clock report without dots. It names checkpoint 0 of this process. That
//! checkpoint exists once the disk's row of checkpoint names lists the process. If the node later starts on
//! an empty disk, the member's rollback check shows the loss, even without a run marker.
//!
//! Without dots, the report lets nobody collect anything. So, unlike other reports, it does not wait until all
//! members have checked the disk.

use alloc::vec::Vec;

use dynamo_messages::ClockReport;
use dynamo_types::{CheckpointName, NodeId, PartitionId};

use super::Copies;
use crate::disk::put_meta;
use crate::replica::{MetaTag, Replica};
use crate::rows;

/// Whether the disk's row of checkpoint names lists this process for an introduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnName {
    Unneeded,
    Storing,
    Refused,
    Stored,
}

impl Copies {
    /// The name by which this node introduces its copy to a member, if it must and can.
    pub(super) fn introduction(&self, id: PartitionId, to: NodeId) -> Option<CheckpointName> {
        let name = self.names.first_of(self.disk.generation_stored);
        (self.own_name == OwnName::Stored && self.is_unknown_to(id, to)).then_some(name)
    }

    /// Whether a member has said that it knows this complete copy by no checkpoint.
    fn is_unknown_to(&self, id: PartitionId, member: NodeId) -> bool {
        let names = self.partitions.get(id).and_then(|partition| partition.known_by.get(&member));
        names.is_some_and(Vec::is_empty) && self.is_complete(id)
    }

    /// Whether this is the disk's first process, and a member has yet to confirm its introduction.
    pub fn awaits_introduction_to(&self, member: NodeId) -> bool {
        self.names.is_of_one_process() && self.own.iter().any(|id| self.is_unknown_to(*id, member))
    }

    /// A member has stored a report, so it knows this copy.
    pub fn report_confirmed(&mut self, member: NodeId, report: &ClockReport) {
        if self.is_unknown_to(report.partition, member) {
            let partition = self.partitions.get_mut(report.partition);
            partition.known_by.insert(member, Vec::from([report.checkpoint]));
        }
    }

    /// Takes the result of storing this process's checkpoint name, which introductions wait for.
    pub fn own_name_stored(&mut self, stored: bool) {
        self.own_name = if stored { OwnName::Stored } else { OwnName::Refused };
    }
}

impl Replica {
    /// Stores this process's name, if a member knows this node by no checkpoint.
    pub(super) fn prepare_introduction(&mut self, known_by: &[CheckpointName]) {
        if self.copies.own_name == OwnName::Unneeded && known_by.is_empty() {
            self.store_own_name();
        }
    }

    /// Retries a refused store of this process's checkpoint name, unless the node accepts no more writes.
    pub fn store_refused_name(&mut self) {
        if self.copies.own_name == OwnName::Refused && !self.is_stopped() {
            self.store_own_name();
        }
    }

    fn store_own_name(&mut self) {
        self.copies.own_name = OwnName::Storing;
        let row = put_meta(rows::names_key(), self.copies.names.encode());
        self.store_meta(Vec::from([row]), MetaTag::OwnName);
    }
}
