//! Remembers the partitions that this node can answer scans for.
//!
//! A range read asks about most of a node's partitions. Checking the state of thousands of them would
//! cost more than the scan itself.

use alloc::vec::Vec;

use dynamo_types::{PartitionId, RegisterTag};

use super::Holder;

type Tagged = (PartitionId, RegisterTag);

/// The partitions that have passed the checks of a scan.
#[derive(Debug, Default)]
pub(super) struct CheckedPartitions {
    /// By partition: the configuration under which it has passed.
    tags: Vec<Option<RegisterTag>>,
    /// The [revision](Holder::checks_revision) for which `tags` is valid.
    revision: (u64, u64),
}

impl Holder<'_> {
    /// Whether all these partitions have passed the checks before, and would pass them again.
    pub(super) fn are_checked(&self, partitions: &[Tagged]) -> bool {
        let CheckedPartitions { tags, revision } = &self.state.checked;
        let is_checked = |(id, tag): &Tagged| tags.get(usize::from(id.0)) == Some(&Some(*tag));
        // The revision does not cover the rollback checks of a node that starts or resumes.
        let are_checked = !self.base.is_starting
            && *revision == self.checks_revision()
            && partitions.iter().all(is_checked);
        debug_assert!(!are_checked || partitions.iter().all(|(id, _)| self.can_answer_for(*id)));
        are_checked
    }

    /// Remembers partitions that have just passed the checks.
    pub(super) fn note_checked(&mut self, partitions: &[Tagged]) {
        let revision = self.checks_revision();
        let checked = &mut self.state.checked;
        if core::mem::replace(&mut checked.revision, revision) != revision {
            checked.tags.clear();
        }
        checked.tags.resize(self.registers.count().get() as usize, None);
        for &(id, tag) in partitions {
            checked.tags[usize::from(id.0)] = Some(tag);
        }
    }

    /// Changes whenever a partition may stop passing the checks.
    fn checks_revision(&self) -> (u64, u64) {
        (self.registers.revision(), self.base.replica.copies.total_losses())
    }
}
