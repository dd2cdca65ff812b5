//! Chooses the replicas that answer for one partition of a listing, in ring order or in key order.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use dynamo_types::{NodeId, PartitionId};

/// The replicas of one partition, and their progress. `P` is a place in the listing's order. In a range
/// read, it stands for a whole group of partitions.
#[derive(Debug, Clone)]
pub(super) struct PartitionScan<P> {
    pub(super) partition: PartitionId,
    pub(super) needed: u8,
    /// The replicas that answer for the partition, and how far each has scanned it.
    pub(super) sources: Vec<(NodeId, Option<P>)>,
    /// A replica that has reached this place has finished the partition.
    end: P,
    /// The other replicas, best first.
    spares: VecDeque<NodeId>,
    /// Replicas that refused the partition, and wait for a retry.
    refusers: Vec<NodeId>,
    /// How far r replicas had come before the last [`rewind`](Self::rewind).
    passed_before: Option<P>,
}

impl<P: Ord> PartitionScan<P> {
    pub(super) fn new(partition: PartitionId, replicas: Vec<NodeId>, needed: u8, end: P) -> Self {
        let (sources, spares, refusers) = (Vec::new(), replicas.into(), Vec::new());
        Self { partition, needed, sources, end, spares, refusers, passed_before: None }
    }

    /// The furthest place that r replicas have reached.
    pub(super) fn frontier(&self) -> Option<&P> {
        let progress = || self.sources.iter().filter_map(|(_, reached)| reached.as_ref());
        let has_quorum =
            |at: &&P| progress().filter(|other| other >= at).count() >= self.needed.into();
        progress().filter(has_quorum).max()
    }

    /// How far a node has scanned, if it is one of the sources.
    pub(super) fn progress_mut(&mut self, node: NodeId) -> Option<&mut Option<P>> {
        self.sources.iter_mut().find(|(source, _)| *source == node).map(|(_, reached)| reached)
    }

    /// Whether r replicas had passed this place before a rewind. The page ignores keys that first appear
    /// there now, because a stream of new keys could otherwise rewind it for ever.
    pub(super) fn has_passed_before(&self, place: &P) -> bool {
        Some(place) <= self.passed_before.as_ref()
    }

    /// Makes the best spare a source if one is lacking, and returns it.
    pub(super) fn add_source(&mut self, slow: &BTreeSet<NodeId>) -> Option<NodeId> {
        if !self.lacks_source(slow) {
            return None;
        }
        let spare = self.spares.pop_front()?;
        self.sources.push((spare, None));
        Some(spare)
    }

    /// Sets a replica aside until the next [`retry`](Self::retry).
    pub(super) fn refused_by(&mut self, node: NodeId) {
        self.sources.retain(|(source, _)| *source != node);
        self.refusers.push(node);
    }

    pub(super) fn retry(&mut self) {
        self.spares.extend(self.refusers.drain(..));
    }

    /// Removes an unreachable node, unless it has finished the partition.
    pub(super) fn lost(&mut self, node: NodeId) {
        self.sources.retain(|(source, at)| *source != node || at.as_ref() == Some(&self.end));
        self.spares.retain(|spare| *spare != node);
        self.refusers.retain(|refuser| *refuser != node);
    }

    /// The replicas that have refused, if the partition cannot do without them.
    pub(super) fn blocking_refusals(
        &self,
        slow: &BTreeSet<NodeId>,
    ) -> impl Iterator<Item = (PartitionId, NodeId)> {
        self.refusers.iter().filter(|_| self.lacks_source(slow)).map(|node| (self.partition, *node))
    }

    /// Whether fewer than r replicas are reachable, so that no retry can help.
    pub(super) fn is_unreachable(&self) -> bool {
        self.sources.len() + self.spares.len() + self.refusers.len() < self.needed.into()
    }

    /// The number of replicas whose progress `counts`, for an error message. It is always below r. A listing may fail
    /// before it has asked anyone, so the spares count as replicas without progress.
    pub(super) fn reached(&self, counts: fn(&Option<P>) -> bool) -> u8 {
        let reached = self.sources.iter().filter(|(_, reached)| counts(reached)).count()
            + if counts(&None) { self.spares.len() } else { 0 };
        u8::try_from(reached).unwrap_or(u8::MAX).min(self.needed.saturating_sub(1))
    }

    /// Whether fewer than r replicas have finished the partition or are expected to finish it soon.
    fn lacks_source(&self, slow: &BTreeSet<NodeId>) -> bool {
        let is_reliable = |(node, at): &&(NodeId, Option<P>)| {
            at.as_ref() == Some(&self.end) || !slow.contains(node)
        };
        self.sources.iter().filter(is_reliable).count() < self.needed.into()
    }
}

impl<P: Ord + Clone> PartitionScan<P> {
    /// Moves the sources back to `place` for a second read, and drops those that are no longer reachable.
    pub(super) fn rewind(&mut self, place: Option<&P>, is_reachable: impl Fn(NodeId) -> bool) {
        let passed = self.frontier().max(self.passed_before.as_ref()).cloned();
        self.sources.retain(|(node, _)| is_reachable(*node));
        self.forget_after(place);
        self.passed_before = passed;
    }

    /// Forgets all progress beyond `place`, so that the sources send those keys again.
    pub(super) fn forget_after(&mut self, place: Option<&P>) {
        let progress = self.sources.iter_mut().map(|(_, reached)| reached);
        for reached in progress.chain([&mut self.passed_before]) {
            *reached = reached.as_ref().min(place).cloned();
        }
    }
}
