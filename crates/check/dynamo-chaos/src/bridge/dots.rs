//! Learns which dot belongs to which write: from acknowledgements, from answers with several
//! values, and from what replicas report.

use std::collections::BTreeMap;

use dynamo_checker::evidence::Minted;
use dynamo_checker::history::{HostIndex, KeyIndex, Read, WriteId};
use dynamo_types::{PartitionId, RequestId, WallTime};
use dynamo_versioning::{Dot, DotSet, Hlc};

use super::{Audit, MINTER_UNKNOWN};
use crate::http::ExplainedSibling;
use crate::observations::Observations;

/// Everything known about dots.
#[derive(Debug, Default)]
pub(super) struct Dots {
    by_dot: BTreeMap<(PartitionId, Dot), (KeyIndex, WriteId)>,
    by_write: BTreeMap<WriteId, Vec<(Dot, Hlc)>>,
    /// The partition of each key that was explained.
    partitions: BTreeMap<KeyIndex, PartitionId>,
    /// The writes by request ids that nodes chose.
    requests: BTreeMap<RequestId, WriteId>,
    /// Descriptions of dots that belong to two writes.
    pub(super) conflicts: Vec<String>,
}

/// The greatest hybrid timestamp of a version that was written in this microsecond.
pub(super) fn latest(at: WallTime) -> Hlc {
    Hlc(Hlc::at(WallTime(at.0 + 1)).0.saturating_sub(1))
}

/// The timestamp of a version that an answer reports as written in the microsecond `at`.
///
/// Answers omit the logical counter, which decides between two writes if one arrives late and is stamped
/// just above the other. A context has the counter of its greatest timestamp. Where the last write wins,
/// that is the timestamp of the version that was shown or acknowledged.
fn timestamp(observations: &Observations, write: WriteId, dot: Dot, at: WallTime) -> Hlc {
    let shown = observations.shown_under.get(&(observations.history.write(write).key, dot));
    let acknowledged = observations.acknowledged.get(&write).map(|(_, hlc)| hlc);
    shown
        .into_iter()
        .chain(acknowledged)
        .copied()
        .find(|hlc| hlc.wall() == at)
        .unwrap_or(latest(at))
}

impl Dots {
    pub(super) fn learn(observations: &Observations, audit: &Audit) -> Self {
        let mut dots = Self::default();
        for (key, explained) in &audit.explained {
            dots.partitions.insert(*key, explained.partition);
        }
        for (write, (covered, hlc)) in &observations.acknowledged {
            let mut new = covered.clone();
            if let Some(before) = observations.contexts.get(write) {
                new.subtract(before);
            }
            if let Some(dot) = new_dot(&new) {
                dots.note(observations.history.write(*write).key, dot, *write, *hlc);
            }
        }
        for (key, dot, write, at) in &observations.shown {
            dots.note(*key, *dot, *write, timestamp(observations, *write, *dot, *at));
        }
        dots.learn_requests(audit);
        for (key, explained) in &audit.explained {
            for sibling in explained.siblings() {
                if let Some(write) = dots.write_of(observations, *key, sibling) {
                    let hlc = timestamp(observations, write, sibling.dot, sibling.written_at);
                    dots.note(*key, sibling.dot, write, hlc);
                }
            }
        }
        dots
    }

    /// For a write without an idempotency key, the node chooses a request id, and all versions of
    /// the write have it. So one version with a known dot identifies the others.
    fn learn_requests(&mut self, audit: &Audit) {
        for explained in audit.explained.values() {
            for sibling in explained.siblings() {
                if let Some((_, write)) = self.by_dot.get(&(explained.partition, sibling.dot)) {
                    self.requests.insert(sibling.request, *write);
                }
            }
        }
    }

    fn note(&mut self, key: KeyIndex, dot: Dot, write: WriteId, hlc: Hlc) {
        let Some(partition) = self.partitions.get(&key).copied() else { return };
        let first = *self.by_dot.entry((partition, dot)).or_insert((key, write));
        if first != (key, write) {
            let (other_key, other) = first;
            let conflict = format!(
                "{dot} of partition {partition} is {other} of {other_key:?} and {write} of {key:?}"
            );
            self.conflicts.push(conflict);
        }
        let known = self.by_write.entry(write).or_default();
        if !known.iter().any(|(other, _)| *other == dot) {
            known.push((dot, hlc));
        }
    }

    /// The write that made a version: found by its request id, or as the only value in the last
    /// reads from all nodes. Earlier reads may show a version that it replaced, because a paused
    /// node handles its old requests when it resumes, even after the replicas first agreed.
    pub(super) fn write_of(
        &self,
        observations: &Observations,
        key: KeyIndex,
        sibling: &ExplainedSibling,
    ) -> Option<WriteId> {
        let request = observations.requests.get(&sibling.request);
        if let Some(write) = request.or_else(|| self.requests.get(&sibling.request)) {
            return Some(*write);
        }
        let late =
            observations.history.reads.iter().filter(|r| r.key == key && r.after_convergence);
        let last_of_each: BTreeMap<HostIndex, &Read> = late.map(|read| (read.host, read)).collect();
        let mut shown: Vec<WriteId> = last_of_each.into_values().flat_map(Read::writes).collect();
        shown.sort_unstable();
        shown.dedup();
        match shown[..] {
            [only] if !sibling.tombstone => Some(only),
            _ => None,
        }
    }

    /// All known dots of a key with their writes.
    pub(super) fn of_key(&self, key: KeyIndex) -> impl Iterator<Item = (Dot, WriteId)> {
        self.by_dot
            .iter()
            .filter(move |(_, (of, _))| *of == key)
            .map(|((_, dot), (_, write))| (*dot, *write))
    }

    /// The known versions of each write, as the checks need them.
    pub(super) fn minted(&self, observations: &Observations) -> BTreeMap<WriteId, Vec<Minted>> {
        let minted = |write: WriteId, dots: &[(Dot, Hlc)]| {
            let at = observations.history.write(write).invoked;
            let minted =
                |(dot, hlc): &(Dot, Hlc)| Minted { dot: *dot, hlc: *hlc, at, by: MINTER_UNKNOWN };
            dots.iter().map(minted).collect()
        };
        self.by_write.iter().map(|(write, dots)| (*write, minted(*write, dots))).collect()
    }
}

/// The dot of the version that a put made. `beyond` is what the reply's context covers beyond the
/// request's contexts: one interval, which ends with the new dot. The interval's other counters
/// belong to other keys, because all keys of a partition share its counters.
///
/// A delete without context also covers what its coordinator read, which no reply names. If this
/// adds an interval, the dot stays unknown.
pub(super) fn new_dot(beyond: &DotSet) -> Option<Dot> {
    let mut intervals = beyond.intervals();
    let (actor, _, hi) = intervals.next()?;
    intervals.next().is_none().then_some(Dot { actor, counter: hi })
}
