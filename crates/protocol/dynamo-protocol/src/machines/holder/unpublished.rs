//! Lets a walk over linearizable buckets see the writes that are acknowledged and not published.
//!
//! A home answers a write before it publishes it, so the walk first waits for the versions that this
//! replica has voted for. If they do not come, because the home has failed or disks are full, it reads
//! their values from the ledgers. A value that no majority has taken is then listed too. That does less
//! harm than a backup or a deletion that misses a key.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use dynamo_ledger::{LedgerNames, Version, unpublished_versions};
use dynamo_types::{Instant, PartitionId, Position};
use dynamo_versioning::DotSet;

use super::Holder;
use super::records::RecordLoads;
use super::walks::{Wait, Walk};
use crate::effect::LoadId;
use crate::event::LoadedRow;

pub(super) const ALL_PARTITIONS: RangeInclusive<PartitionId> =
    PartitionId(0)..=PartitionId(u16::MAX);

/// A walk that begins once this replica has the versions that it has voted for.
#[derive(Debug)]
pub(super) struct HeldWalk {
    walk: Walk,
    first: Wait,
    scope: RangeInclusive<PartitionId>,
    awaited: Vec<(PartitionId, DotSet)>,
    until: Instant,
}

/// Reads some ledgers, and then becomes the walk that needs them.
#[derive(Debug)]
pub(super) struct LedgerWalk {
    pub(super) loads: RecordLoads,
    pub(super) walk: Walk,
    pub(super) first: Wait,
}

impl Holder<'_> {
    /// Begins a walk over the linearizable buckets in the partitions of `scope`.
    pub(super) fn begin_walk_once_published(
        &mut self,
        walk: Walk,
        first: Wait,
        scope: RangeInclusive<PartitionId>,
        remaining_ms: u32,
    ) {
        let awaited = self.base.replica.copies.awaited_publications_in(scope.clone());
        let patience = self.base.now.monotonic + self.base.config.timing.hop_timeout;
        // Follow-up requests for the same page have a short time limit, so they wait only about 100
        // ms.
        let until = self.base.deadline_in(remaining_ms / 4).min(patience);
        self.hold_or_begin(HeldWalk { walk, first, scope, awaited, until });
    }

    /// Begins the held walks that have nothing left to wait for. Call it after each store and tick.
    pub(crate) fn begin_held_walks(&mut self) {
        for held in core::mem::take(&mut self.state.walks.held) {
            self.hold_or_begin(held);
        }
    }

    fn hold_or_begin(&mut self, mut held: HeldWalk) {
        let copies = &self.base.replica.copies;
        let has_arrived = |(id, dots): &(PartitionId, DotSet)| copies.has_incorporated(*id, dots);
        while held.awaited.pop_if(|awaited| has_arrived(awaited)).is_some() {}
        if !held.awaited.is_empty() && self.base.now.monotonic < held.until {
            return self.state.walks.held.push(held);
        }
        let HeldWalk { walk, first, scope, awaited, .. } = held;
        let lacking = awaited.iter().filter(|awaited| !has_arrived(awaited)).map(|(id, _)| *id);
        let partitions: BTreeSet<PartitionId> =
            lacking.chain(copies.inherited_ledgers_in(scope)).collect();
        if partitions.is_empty() {
            return self.begin_walk(walk, first);
        }
        let count = self.registers.count();
        let names = self.state.ledgers.get_or_insert_with(|| LedgerNames::new(count));
        let names = partitions.into_iter().map(|id| names.of(id));
        let mut loads = RecordLoads::of(names.map(|name| (Position::of_object(&name), name)));
        let wait = Wait::Loads(loads.begin(self.base));
        self.begin_walk(Walk::Ledgers(Box::new(LedgerWalk { loads, walk, first })), wait);
    }

    pub(super) fn ledger_loaded(&mut self, ledgers: &mut LedgerWalk, load: LoadId, row: LoadedRow) {
        ledgers.loads.loaded(load, row);
        while let Some(((position, _), loaded)) = ledgers.loads.pop(self.base) {
            let id = self.registers.partition_of(position);
            let versions = loaded.ok().and_then(|(ledger, _)| unpublished_versions(&ledger).ok());
            let values = versions.map(|versions| self.missing_values(id, versions));
            match &mut ledgers.walk {
                Walk::Scan(scan) => scan.add_unpublished(id, values),
                Walk::Range(range) => range.add_unpublished(id, values),
                Walk::Query(query) => {
                    query.add_unpublished(id, values, &mut self.state.recent_rows)
                }
                Walk::Census(census) => census.count_unpublished(id, values),
                Walk::Ledgers(_) => unreachable!("ledgers are read for a scan or a census"),
            }
        }
    }

    /// The living values that no record here has got. A tombstone that is not decided must hide no key.
    fn missing_values(&self, id: PartitionId, mut versions: Vec<Version>) -> Vec<Version> {
        let incorporated = self.base.replica.copies.incorporated(id);
        versions.retain(|version| {
            version.record().is_alive(version.sibling(), self.base.now.wall)
                && !incorporated.is_some_and(|dots| dots.contains(version.dot()))
        });
        versions
    }
}
