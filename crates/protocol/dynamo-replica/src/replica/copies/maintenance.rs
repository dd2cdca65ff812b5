//! The work on linearizable buckets that no request asks for (protocol rule 12). The replica only finds
//! it, because each change of such a bucket needs a home and a vote.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeBounds;

use bytes::Bytes;
use dynamo_types::{Instant, ObjectName, PartitionId};
use dynamo_versioning::{DotSet, Record};

use super::Copies;
use crate::disk::{Column, StoreWrite, put_meta};
use crate::rows;

/// Expired keys that are remembered: a few pages of the sweep, which finds the others again.
const EXPIRED_MAX: usize = 4096;

/// Unfinished Paxos rounds and expired keys of linearizable buckets, which only a leader can resolve.
#[derive(Debug, Default)]
pub struct Maintenance {
    /// The ledgers that are not at rest, at most one for each partition. Each has a mark on disk.
    unfinished: BTreeMap<PartitionId, Unfinished>,
    /// Keys whose records hold values that no client can see, and that need a tombstone.
    expired: BTreeSet<ObjectName>,
    /// Partitions whose expired keys another node must delete. They would only hurry the sweep.
    ignored: BTreeSet<PartitionId>,
}

#[derive(Debug)]
struct Unfinished {
    /// When the ledger last changed, or this node last tried to finish it.
    touched_at: Instant,
    /// Versions that this replica has seen in the ledger, and perhaps not in their records.
    awaited: DotSet,
    /// Whether this process has stored the ledger. If not, it knows only the mark, and `awaited` is empty.
    is_known: bool,
}

impl Maintenance {
    /// The partitions whose ledgers are not at rest, each with the time when it was last touched.
    pub fn unfinished(&self) -> impl Iterator<Item = (PartitionId, Instant)> {
        self.unfinished.iter().map(|(id, ledger)| (*id, ledger.touched_at))
    }

    /// Notes that a ledger is not at rest, and begins the wait until a home finishes it.
    pub fn touch(&mut self, id: PartitionId, now: Instant) {
        self.touched(id, now);
    }

    fn touched(&mut self, id: PartitionId, now: Instant) -> &mut Unfinished {
        let new = || Unfinished { touched_at: now, awaited: DotSet::new(), is_known: false };
        let ledger = self.unfinished.entry(id).or_insert_with(new);
        ledger.touched_at = now;
        ledger
    }

    /// The write that makes a partition's mark fit this ledger, unless it does.
    pub(in crate::replica) fn mark_for(
        &self,
        id: PartitionId,
        ledger: &Record,
    ) -> Option<StoreWrite> {
        match (self.unfinished.contains_key(&id), unpublished(ledger).is_empty()) {
            (false, false) => Some(put_meta(rows::unfinished_key(id), Bytes::new())),
            (true, true) => {
                Some(StoreWrite::Delete { column: Column::Meta, key: rows::unfinished_key(id) })
            }
            (false, true) | (true, false) => None,
        }
    }

    pub(super) fn forget_ledger(&mut self, id: PartitionId) {
        self.unfinished.remove(&id);
    }

    /// Returns whether the key is new among the expired ones, and was taken.
    pub(super) fn note_expired(&mut self, id: PartitionId, name: &ObjectName) -> bool {
        self.expired.len() < EXPIRED_MAX
            && !self.ignored.contains(&id)
            && self.expired.insert(name.detached())
    }

    /// Removes and returns the first key, in name order, whose expired value needs a tombstone.
    pub fn next_expired(&mut self) -> Option<ObjectName> {
        self.expired.pop_first()
    }

    /// Notes no expired key of this partition until [`heed_all`](Self::heed_all).
    pub fn ignore_expired(&mut self, id: PartitionId) {
        self.ignored.insert(id);
    }

    /// Undoes [`ignore_expired`](Self::ignore_expired) for all partitions.
    pub fn heed_all(&mut self) {
        self.ignored.clear();
    }
}

impl Copies {
    /// Notes that the disk has applied the store of a ledger, with its mark.
    pub(in crate::replica) fn ledger_stored(
        &mut self,
        id: PartitionId,
        ledger: &Record,
        now: Instant,
    ) {
        let dots = unpublished(ledger);
        if dots.is_empty() {
            return self.maintenance.forget_ledger(id);
        }
        let Unfinished { awaited, is_known, .. } = self.maintenance.touched(id, now);
        *is_known = true;
        awaited.union_with(&dots);
        awaited.subtract(&self.partitions.get_mut(id).clock.dots);
    }

    /// The partitions whose ledgers an earlier process has left unfinished.
    pub fn inherited_ledgers(&self) -> impl Iterator<Item = PartitionId> {
        self.inherited_ledgers_in(..)
    }

    /// Like [`inherited_ledgers`](Self::inherited_ledgers), for only these partitions.
    pub fn inherited_ledgers_in(
        &self,
        partitions: impl RangeBounds<PartitionId>,
    ) -> impl Iterator<Item = PartitionId> {
        let ledgers = self.maintenance.unfinished.range(partitions);
        ledgers.filter(|(id, ledger)| !ledger.is_known && self.is_complete(**id)).map(|(id, _)| *id)
    }

    /// Whether the partition's ledger still holds one of these versions that its records lack.
    #[inline]
    pub fn awaits_publication(&self, id: PartitionId, dots: &DotSet) -> bool {
        self.maintenance.unfinished.get(&id).is_some_and(|ledger| {
            self.is_complete(id) && !self.has_incorporated(id, &ledger.awaited.intersection(dots))
        })
    }

    /// The versions that this node has voted for, and that its complete copies still lack.
    pub fn awaited_publications(&self) -> Vec<(PartitionId, DotSet)> {
        self.awaited_publications_in(..)
    }

    /// Like [`awaited_publications`](Self::awaited_publications), for only these partitions.
    pub fn awaited_publications_in(
        &self,
        partitions: impl RangeBounds<PartitionId>,
    ) -> Vec<(PartitionId, DotSet)> {
        let lacks = |id, dots| self.is_complete(id) && !self.has_incorporated(id, dots);
        let ledgers = self.maintenance.unfinished.range(partitions);
        let ledgers = ledgers.filter(|(id, ledger)| lacks(**id, &ledger.awaited));
        ledgers.map(|(id, ledger)| (*id, ledger.awaited.clone())).collect()
    }
}

/// No home could finish a malformed ledger. The replica refuses its votes instead.
fn unpublished(ledger: &Record) -> DotSet {
    dynamo_ledger::unpublished(ledger).unwrap_or_default()
}
