//! Looks up a sample of each page of the scrub in the indexes.
//!
//! A missing or damaged row starts a rebuild. If a row has the wrong value, for example because the record is
//! older than heads, the check writes the heads of the whole page.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{ObjectName, PartitionId, Position};

use super::mark;
use crate::counters::Counters;
use crate::disk::{Column, LoadId, LoadedRow, ScannedRow, put_meta, record_in};
use crate::replica::{LoadOwner, MetaTag, Replica, ReplicaEffect};
use crate::rows::{self, HEAD_VALUE_BYTES_MIN, HEADS_FROM, IndexBuild, IndexOrder};

/// The small records of a page that are looked up, and likewise the large ones. A lost block of the index
/// holds a hundred rows, so one pass of the scrub will probably notice it.
const CHECKS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Check {
    /// Lookups in progress, with the partition's `revision` at which their records existed.
    lookups: BTreeMap<LoadId, (IndexOrder, Position, u64)>,
    /// The correct index values of the page's large and sampled records. A record leaves this map when its
    /// slot begins a store, so the check never overwrites a newer head.
    expected: BTreeMap<Position, (ObjectName, Bytes)>,
    /// Varies the records that are looked up.
    pages: usize,
}

impl Check {
    pub(super) fn record_changes(&mut self, position: Position) {
        if !self.expected.is_empty() {
            self.expected.remove(&position);
        }
    }
}

impl Replica {
    /// Looks up some records that the scrub has read, and that no store has touched since.
    pub(in crate::replica) fn check_index(&mut self, id: PartitionId, page: &[ScannedRow]) {
        let orders = self.index.built_to(Some(&IndexBuild::Complete));
        if orders.is_empty() || !self.index.check.lookups.is_empty() {
            return;
        }
        let revision = self.copies.partition(id).revision();
        let pages = self.index.check.pages.wrapping_add(1);
        self.index.check.pages = pages;
        let (large, small): (Vec<_>, Vec<_>) = page.iter().partition(|row| {
            row.value.as_ref().is_some_and(|value| value.len() >= HEAD_VALUE_BYTES_MIN)
        });
        for row in large.iter().copied().chain(sample(&small, pages)) {
            self.note_expected_value(row);
        }
        let sampled = sample(&large, pages).chain(sample(&small, pages));
        for (position, name) in sampled.filter_map(|row| rows::parse_object_key(&row.key)) {
            for &order in &orders {
                let load = self.loads.begin(LoadOwner::IndexCheck);
                let key = order.row_key(position, &name);
                self.index.check.lookups.insert(load, (order, position, revision));
                self.effects.push_back(ReplicaEffect::Load { load, column: Column::Meta, key });
            }
        }
    }

    fn note_expected_value(&mut self, row: &ScannedRow) {
        if self.format >= HEADS_FROM
            && let Some((position, name)) = rows::parse_object_key(&row.key)
            && let Some(stored) = record_in(row)
        {
            let value = self.index_value(position, &name, &stored.record);
            self.index.check.expected.insert(position, (name, value));
        }
    }

    /// Takes the result of a lookup.
    pub fn index_checked(&mut self, load: LoadId, row: &LoadedRow, counters: &mut Counters) {
        let check = &mut self.index.check;
        let (order, position, revision) =
            check.lookups.remove(&load).expect("a lookup owns this load");
        let id = self.copies.partition_of(position);
        match row {
            LoadedRow::Found(found) => {
                if check.expected.get(&position).is_some_and(|(_, value)| value != found) {
                    self.write_expected_values();
                }
            }
            LoadedRow::Failed => counters.loads_failed += 1,
            // After a store, the record may be gone too.
            LoadedRow::Absent if self.copies.partition(id).revision() != revision => {}
            LoadedRow::Absent | LoadedRow::Damaged => self.rebuild_index(order, None, counters),
        }
        if self.index.check.lookups.is_empty() {
            self.index.check.expected.clear();
        }
    }

    /// If the disk refuses the store, the next pass of the scrub tries again.
    fn write_expected_values(&mut self) {
        let mut writes = Vec::from([mark(rows::head_fill_key())]);
        for (position, (name, value)) in core::mem::take(&mut self.index.check.expected) {
            let keys = self.index.kept.iter().map(|order| order.row_key(position, &name));
            writes.extend(keys.map(|key| put_meta(key, value.clone())));
        }
        self.store_meta(writes, MetaTag::Nobody);
    }
}

/// At most [`CHECKS_MAX`] evenly spaced rows that are not damaged. `offset` shifts them.
fn sample<'a>(rows: &[&'a ScannedRow], offset: usize) -> impl Iterator<Item = &'a ScannedRow> {
    let stride = rows.len().div_ceil(CHECKS_MAX).max(1);
    rows.iter().copied().skip(offset % stride).step_by(stride).filter(|row| row.value.is_some())
}
