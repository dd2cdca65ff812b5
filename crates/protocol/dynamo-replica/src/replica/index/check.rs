//! Looks up a sample of each page of the scrub in the indexes.
//!
//! A missing or damaged row starts a rebuild. If a row has the wrong value, for example because the record is
//! older than heads, the check writes the heads of the whole page.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_terms::rows_of_object;
use dynamo_types::{ObjectName, PartitionId, Position};

use super::mark;
use super::terms::values_of;
use crate::counters::Counters;
use crate::disk::{Column, LoadId, LoadedRow, ScannedRow, put_meta, record_in};
use crate::replica::{LoadOwner, MetaTag, Replica, ReplicaEffect};
use crate::rows::{self, HEAD_VALUE_BYTES_MIN, HEADS_FROM, IndexBuild, IndexId, IndexOrder};

/// The small records of a page that are looked up, and likewise the large ones. A lost block of the index
/// holds a hundred rows, so one pass of the scrub will probably notice it.
const CHECKS_MAX: usize = 16;
/// Spreads consecutive numbers evenly: 2^64 divided by the golden ratio.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
/// The bytes of a page's values that are parsed to look up their terms: about half a millisecond.
const PARSED_BYTES_MAX: usize = 64 << 10;

/// The index in which a lookup expects a row.
#[derive(Debug)]
enum Source {
    Names(IndexOrder),
    /// A secondary index, with its generation.
    Terms(IndexId, u64),
}

#[derive(Debug, Default)]
pub(super) struct Check {
    /// Counts the pages.
    turn: u64,
    /// Lookups in progress, with the partition's `revision` at which their records existed.
    lookups: BTreeMap<LoadId, (Source, Position, u64)>,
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
        let mut unparsed = PARSED_BYTES_MAX;
        self.index.check.turn += 1;
        for row in sample(&large, pages).chain(sample(&small, pages)) {
            let Some((position, name)) = rows::parse_object_key(&row.key) else { continue };
            let names = orders.iter().map(|it| (Source::Names(*it), it.row_key(position, &name)));
            for (source, key) in names.chain(self.term_rows(&name, row, &mut unparsed)) {
                let load = self.loads.begin(LoadOwner::IndexCheck);
                self.index.check.lookups.insert(load, (source, position, revision));
                self.effects.push_back(ReplicaEffect::Load { load, column: Column::Meta, key });
            }
        }
    }

    /// One row of a record in each complete secondary index, if its first value has at most `unparsed` bytes.
    fn term_rows(
        &self,
        name: &ObjectName,
        row: &ScannedRow,
        unparsed: &mut usize,
    ) -> Vec<(Source, Bytes)> {
        let indexes = self.index.secondaries.maintained(&name.bucket);
        let complete =
            Vec::from_iter(indexes.filter_map(|(id, _)| Some((id, self.complete_index(id)?))));
        let stored = (!complete.is_empty()).then(|| record_in(row)).flatten();
        let value = stored.as_ref().and_then(|it| values_of(it.record.siblings()).next());
        let Some(value) = value.filter(|value| value.len() <= *unparsed) else { return Vec::new() };
        *unparsed -= value.len();
        let found = rows_of_object(
            complete.iter().map(|(_, (fields, _))| *fields),
            name.key.as_bytes(),
            value,
            |index, row| complete[index].0.row_key(row),
        );
        // Each pass looks up another element of an array, so that it finds a damaged block of any rows.
        let choice = (self.index.check.turn.wrapping_mul(GOLDEN_RATIO) >> 32) as usize;
        let rows = complete.into_iter().zip(found).filter_map(|((id, (_, generation)), rows)| {
            let mut rows = rows.ok()?;
            let key = rows.swap_remove(choice.checked_rem(rows.len())?);
            Some((Source::Terms(id.clone(), generation), key))
        });
        rows.collect()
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
        let (source, position, revision) =
            check.lookups.remove(&load).expect("a lookup owns this load");
        let id = self.copies.partition_of(position);
        match (row, source) {
            (LoadedRow::Found(_), Source::Terms(..)) => {}
            (LoadedRow::Found(found), Source::Names(_)) => {
                if check.expected.get(&position).is_some_and(|(_, value)| value != found) {
                    self.write_expected_values();
                }
            }
            (LoadedRow::Failed, _) => counters.loads_failed += 1,
            // After a store, the record may be gone too.
            (LoadedRow::Absent, _) if self.copies.partition(id).revision() != revision => {}
            (LoadedRow::Absent, Source::Terms(..)) if !check.expected.contains_key(&position) => {}
            (_, Source::Names(order)) => self.rebuild_index(order, None, counters),
            (_, Source::Terms(index, generation)) => {
                if self.complete_index(&index).is_some_and(|(_, now)| now == generation) {
                    self.found_damaged_term(&index, counters);
                }
            }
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
