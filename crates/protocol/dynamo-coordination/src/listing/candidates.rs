//! The keys that a listing has found, and the second read of keys that may have been deleted.
//!
//! Replicas answer at different times. One may show a value just before it receives the delete, and
//! another may show nothing because it has since collected the tombstone. The merged record then has a
//! value that was deleted before the page began (history 170).
//!
//! A tombstone is collected only after all replicas have stored it, so no later answer can contain that
//! value. A key for which fewer than r replicas have shown a value is therefore read a second time.

use alloc::collections::BTreeSet;

use dynamo_types::{NodeId, PartitionId};
use dynamo_versioning::Record;
use smallvec::SmallVec;

use super::ListPlan;
use super::quorum::PartitionScan;

/// A key that some replica has sent, and that the page has not passed yet.
#[derive(Debug)]
pub(super) struct Candidate {
    /// The merge of all records so far.
    pub(super) record: Record,
    pub(super) partition: PartitionId,
    /// The replicas whose own record has a value.
    holders: SmallVec<NodeId, 2>,
    is_read_again: bool,
    /// Whether the records had different versions or values, or may come from two configurations.
    pub(super) may_differ: bool,
}

impl Candidate {
    pub(super) fn new(partition: PartitionId) -> Self {
        Self {
            record: Record::default(),
            partition,
            holders: SmallVec::new(),
            is_read_again: false,
            may_differ: false,
        }
    }

    pub(super) fn merge(&mut self, from: NodeId, record: &Record, plan: &ListPlan) {
        self.may_differ |= !self.record.is_empty() && self.record.siblings() != record.siblings();
        if !self.holders.contains(&from) && plan.has_value(record) {
            self.holders.push(from);
        }
        self.record.merge(record);
    }

    /// The merged record. It keeps its values only if r replicas have sent the same versions. A get would
    /// then return the same record, without a collection check or a repair.
    pub(super) fn into_record(self, needed: u8) -> Record {
        let is_agreed = !self.may_differ && self.holders.len() >= needed.into();
        if is_agreed || self.record.value_bytes() == 0 {
            self.record
        } else {
            self.record.without_values()
        }
    }

    /// Whether the key has a value so far, or had one in the first read.
    pub(super) fn may_be_listed(&self, plan: &ListPlan) -> bool {
        self.is_read_again || plan.has_value(&self.record)
    }

    /// Whether the key must be read again before it is listed. `needed` is its partition's r.
    pub(super) fn is_doubtful(&self, needed: u8, plan: &ListPlan) -> bool {
        !self.is_read_again && self.holders.len() < needed.into() && plan.has_value(&self.record)
    }
}

/// Forgets the records of all doubtful keys that r replicas have passed, and returns the indices of their
/// partitions in `scans`. The caller must [rewind](PartitionScan::rewind) those partitions, and discard the
/// answers to all questions that are already open.
pub(super) fn forget_doubtful<'a, P: Ord + 'a>(
    candidates: impl Iterator<Item = (&'a P, &'a mut Candidate)>,
    scans: &[PartitionScan<P>],
    index_of: impl Fn(PartitionId) -> Option<usize>,
    plan: &ListPlan,
) -> BTreeSet<usize> {
    let forget = |(place, candidate): (&P, &mut Candidate)| {
        let index = index_of(candidate.partition)?;
        let scan = &scans[index];
        (candidate.is_doubtful(scan.needed, plan) && Some(place) <= scan.frontier()).then(|| {
            *candidate = Candidate { is_read_again: true, ..Candidate::new(candidate.partition) };
            index
        })
    };
    candidates.filter_map(forget).collect()
}
