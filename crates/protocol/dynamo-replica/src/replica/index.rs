//! The indexes of names. Each has one row for each record, grouped by bucket, so that a listing reads
//! only its own bucket. Within a bucket, one index is in ring order, and the other in key order.
//!
//! A complete index names every record. It may also name records that are gone; readers skip those.
//! The row of a large record holds its [`Head`]. An empty row is always correct, and means "load the record".
//!
//! | work | when |
//! |---|---|
//! | a row is written or deleted | in the batch in which its record appears or disappears |
//! | a head is written or emptied | in every batch that changes a large record, also by a tail |
//! | the *build* adds an empty row for every record | when the format rises, and after damage |
//! | the *purge* deletes the rows of partitions that left this node | some seconds after the last copy is deleted |
//! | the [`check`] looks up some records, and fills in heads | with each page of the scrub |
//!
//! The [`secondary`] indexes share these steps, the purge and the check. Their builds read the index in ring order,
//! so they start over whenever it does. [`terms`] writes their rows.
//!
//! `machines::upkeep` reads the pages of the build and the purge, one at a time.

mod check;
mod secondary;
mod size_check;
mod terms;

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Format, ObjectName, Position};
use dynamo_versioning::{Record, Sibling};

use super::stores::Stores;
use super::{Job, MetaTag, Place, Replica};
use crate::counters::Counters;
use crate::disk::{Column, Recovered, ScannedRow, StoreWrite, put_meta};
use crate::rows::{self, HEAD_VALUE_BYTES_MIN, HEADS_FROM, Head, IndexBuild, IndexOrder};
use secondary::{Secondaries, SecondaryStep};

pub use size_check::SizeCheck;
pub(super) use terms::{Parsed, TermChange};

#[derive(Debug, Default)]
pub(super) struct Index {
    /// The indexes that the format in use has.
    kept: &'static [IndexOrder],
    /// The progress of each [`IndexOrder`]; `None` until the start of its build is stored. Stores are
    /// applied in order, so the build then sees every record that was written without its row.
    builds: [Option<IndexBuild>; 2],
    secondaries: Secondaries,
    /// The key at which the purge goes on, if one is under way.
    purge: Option<Bytes>,
    /// Whether a copy was deleted since the purge began.
    purge_again: bool,
    /// The step that is being read or stored. Starting over drops it.
    step: Option<Step>,
    /// Numbers the steps, so that the result of a dropped step is ignored.
    step_number: u64,
    check: check::Check,
}

/// The first bytes of the rows that the purge reads, in this order.
const PURGED: [u8; 3] = [rows::INDEX, rows::SORTED_INDEX, rows::TERM];
const PURGE_START: Bytes = Bytes::from_static(&[rows::INDEX]);

/// What holds once the step is stored.
#[derive(Debug)]
enum Step {
    /// Indexes whose builds have the same progress share their steps, so the records are read only once.
    Build(Vec<IndexOrder>, IndexBuild),
    Secondary(SecondaryStep),
    Purge(Option<Bytes>),
}

/// Rows that the next step needs.
#[derive(Debug)]
pub struct IndexPage {
    /// The step's number, which the caller repeats with the scanned rows.
    pub step: u64,
    /// The objects for a build of the names, or else the `meta` column.
    pub column: Column,
    /// The first key, and the first key after the range; `None` for the end of the column.
    pub range: (Bytes, Option<Bytes>),
}

impl Index {
    /// Whether the page under way builds this secondary index.
    fn is_page_for(&self, id: &rows::IndexId) -> bool {
        matches!(&self.step, Some(Step::Secondary(step)) if step.serves(id))
    }

    pub(super) fn recover(format: Format, recovered: &Recovered) -> Self {
        let row = |key: Bytes| recovered.meta.iter().find(|(found, _)| *found == key);
        let build = |order: IndexOrder| {
            // A database that has lost rows may have lost some of the index.
            IndexBuild::decode(row(order.build_key())?.1.as_ref()?)
                .filter(|_| !recovered.incomplete)
        };
        let builds = [IndexOrder::Ring, IndexOrder::Key].map(build);
        let mut secondaries = Secondaries::recover(recovered);
        secondaries.distrust(|_| builds[IndexOrder::Ring as usize].is_none());
        Self {
            kept: IndexOrder::kept_in(format),
            builds,
            secondaries,
            purge: row(rows::index_purge_key()).map(|_| PURGE_START),
            ..Self::default()
        }
    }

    fn build(&self, order: IndexOrder) -> Option<&IndexBuild> {
        self.builds[order as usize].as_ref()
    }

    fn is_complete(&self, order: IndexOrder) -> bool {
        matches!(self.build(order), Some(IndexBuild::Complete))
    }

    /// The indexes whose build has exactly this progress.
    fn built_to(&self, progress: Option<&IndexBuild>) -> Vec<IndexOrder> {
        self.kept.iter().copied().filter(|order| self.build(*order) == progress).collect()
    }

    fn first_incomplete(&self) -> Option<IndexOrder> {
        self.kept.iter().copied().find(|order| !self.is_complete(*order))
    }

    /// While this holds, slots read the disk. The build skips a row that has vanished from there, and
    /// a put that found it in the cache would take it for indexed.
    pub(super) fn is_building(&self) -> bool {
        self.first_incomplete().is_some()
    }

    /// Until the start of a build is stored, every checkpoint says that the index is unfinished. A
    /// checkpoint may be what records a loss of rows, and the next start hears of that loss no more.
    pub(super) fn record_distrust(&self, stores: &mut Stores) {
        if (self.is_building() || !self.secondaries.is_empty()) && stores.batch_is_checkpoint() {
            self.secondaries.unfinished_markers().for_each(|marker| stores.add_write(marker));
            for order in self.built_to(None) {
                stores.add_write(build_row(order, &IndexBuild::Before(Bytes::new())));
            }
        }
    }

    /// The write that schedules a purge, for the batch that deletes a copy.
    pub(super) fn purge_mark(&self) -> Option<StoreWrite> {
        (!self.kept.is_empty()).then(|| mark(rows::index_purge_key()))
    }

    /// Schedules a purge, because a copy is deleted.
    pub(super) fn schedule_purge(&mut self) {
        if !self.kept.is_empty() {
            self.purge_again = self.purge.is_some();
            self.purge.get_or_insert(PURGE_START);
        }
    }
}

impl Replica {
    /// Whether the index in ring order names every record.
    pub fn is_indexed(&self) -> bool {
        self.has_index(IndexOrder::Ring)
    }

    /// Whether this index names every record.
    pub fn has_index(&self, order: IndexOrder) -> bool {
        self.index.is_complete(order)
    }

    /// Whether any index of the format in use is incomplete, or a secondary index is being built or dropped.
    pub fn is_building_index(&self) -> bool {
        self.index.is_building() || self.index.secondaries.has_work()
    }

    /// The node uses this format from now on.
    pub fn format_raised(&mut self, format: Format) {
        self.index.kept = IndexOrder::kept_in(format);
        self.format = format;
        self.chains.format_raised(format);
        self.copies.format_raised(format);
    }

    /// Adds the writes to the batch that an object's rows in the indexes need when its record changes.
    pub(super) fn update_indexes(
        &mut self,
        position: Position,
        name: &ObjectName,
        before: &Record,
        after: &Record,
    ) {
        self.index.check.record_changes(position);
        let mut is_gone = after.is_empty();
        if planted(PlantedBug::TombstonesLeaveIndex) {
            is_gone |= after.siblings().iter().all(Sibling::is_tombstone);
        }
        let is_large = before.value_bytes().max(after.value_bytes()) >= HEAD_VALUE_BYTES_MIN;
        if !(is_gone || before.is_empty() || is_large && self.keeps_head_of(name)) {
            return;
        }
        let value = self.index_value(position, name, after);
        for key in self.index.kept.iter().map(|order| order.row_key(position, name)) {
            self.stores.add_write(if is_gone { delete(key) } else { put_meta(key, value.clone()) });
        }
    }

    /// No listing shows ledgers, and each vote would rewrite their heads.
    fn keeps_head_of(&self, name: &ObjectName) -> bool {
        self.format >= HEADS_FROM && !name.bucket.holds_ledgers()
    }

    /// The value of a record's rows in the indexes: its head, or nothing.
    fn index_value(&self, position: Position, name: &ObjectName, record: &Record) -> Bytes {
        let head = || Head::of(record, self.copies.head_stamp(position));
        self.keeps_head_of(name).then(head).flatten().map_or_else(Bytes::new, |it| it.encode())
    }

    /// Removes a row of the index whose record was not found. The key's slot looks again, because a
    /// put may be creating the record.
    pub fn found_stale_name(&mut self, name: &ObjectName) {
        self.submit(name, Place::Own, Job::DropCorrupt);
    }

    /// Deletes a damaged row of the index. Its key may be what is damaged, so the index is rebuilt.
    pub fn found_damaged_name(&mut self, order: IndexOrder, key: Bytes, counters: &mut Counters) {
        counters.rows_damaged += 1;
        self.rebuild_index(order, Some(key), counters);
    }

    fn rebuild_index(
        &mut self,
        order: IndexOrder,
        damaged: Option<Bytes>,
        counters: &mut Counters,
    ) {
        if self.has_index(order) {
            counters.index_rebuilds += 1;
            self.index.builds[order as usize] = None;
            let is_source = order == IndexOrder::Ring;
            counters.secondary_index_rebuilds += self.index.secondaries.distrust(|_| is_source);
            self.begin_build(damaged);
        }
    }

    fn begin_build(&mut self, damaged: Option<Bytes>) {
        let start = IndexBuild::Before(Bytes::new());
        let orders = self.index.built_to(None);
        let starts = orders.iter().map(|order| build_row(*order, &start));
        let markers = self.index.secondaries.unfinished_markers();
        let writes = damaged.map(delete).into_iter().chain(starts).chain(markers).collect();
        self.index.step_number += 1;
        self.store_step(Step::Build(orders, start), writes);
    }

    /// Whether the build or the purge has a step to begin.
    pub fn has_index_work(&self) -> bool {
        let Index { kept, step, purge, .. } = &self.index;
        !kept.is_empty()
            && !self.stores.is_stopped()
            && step.is_none()
            && (self.is_building_index() || purge.is_some())
    }

    /// Begins the next step, if [`has_index_work`](Self::has_index_work). Returns the rows to read
    /// for it, if it needs any.
    pub fn begin_index_step(&mut self) -> Option<IndexPage> {
        if self.begin_marker_step() {
            return None;
        }
        let progress = self.index.first_incomplete().map(|order| self.index.build(order));
        let (unchanged, column, range) = match progress {
            Some(None) => {
                self.begin_build(None);
                return None;
            }
            Some(Some(build @ IndexBuild::Before(from))) => {
                let step = Step::Build(self.index.built_to(Some(build)), build.clone());
                (step, Column::Objects, (from.clone(), None))
            }
            Some(Some(IndexBuild::Complete)) | None => {
                if let page @ Some(_) = self.begin_secondary_page() {
                    return page;
                }
                let from = self.index.purge.clone()?;
                let end = Bytes::copy_from_slice(&[from[0] + 1]);
                (Step::Purge(Some(from.clone())), Column::Meta, (from, Some(end)))
            }
        };
        self.index.step_number += 1;
        self.index.step = Some(unchanged);
        Some(IndexPage { step: self.index.step_number, column, range })
    }

    /// Whether the step may pass over rows that cannot be read. The build of a secondary index may not, because the
    /// records of those names may be intact.
    pub fn may_skip_unreadable_rows(&self) -> bool {
        !matches!(self.index.step, Some(Step::Secondary(_)))
    }

    /// Stores what follows from the rows of a step.
    pub fn index_page_read(
        &mut self,
        step: u64,
        page: &[ScannedRow],
        end: bool,
        counters: &mut Counters,
    ) {
        if step != self.index.step_number {
            return;
        }
        let next = page.last().filter(|_| !end).map(|last| rows::behind(&last.key));
        match self.index.step.take() {
            Some(Step::Build(orders, _)) => {
                let build = next.map_or(IndexBuild::Complete, IndexBuild::Before);
                let mut writes = Vec::new();
                for (at, name) in page.iter().filter_map(|row| rows::parse_object_key(&row.key)) {
                    writes.extend(orders.iter().map(|order| mark(order.row_key(at, &name))));
                }
                writes.extend(orders.iter().map(|order| build_row(*order, &build)));
                counters.rows_indexed += page.len() as u64;
                self.store_step(Step::Build(orders, build), writes);
            }
            Some(Step::Secondary(step)) => self.secondary_page_read(step, page, next, counters),
            Some(Step::Purge(Some(from))) => self.purge_page(from[0], page, next),
            Some(Step::Purge(None)) | None => {}
        }
    }

    fn purge_page(&mut self, kind: u8, page: &[ScannedRow], next: Option<Bytes>) {
        let kinds =
            &PURGED[..self.index.kept.len() + usize::from(!self.index.secondaries.is_empty())];
        let next_kind = kinds.iter().skip_while(|other| **other != kind).nth(1);
        let mut next = next.or(next_kind.map(|kind| Bytes::copy_from_slice(&[*kind])));
        let position_in = |key: &Bytes| match kind {
            rows::INDEX => Some(IndexOrder::Ring.parse(key)?.0),
            rows::SORTED_INDEX => Some(IndexOrder::Key.parse(key)?.0),
            _ => self.index.secondaries.position_in(key),
        };
        // Such a partition has no records. If the node takes it again, later batches add its rows.
        let has_left = |row: &&ScannedRow| {
            position_in(&row.key).is_some_and(|position| {
                let id = self.copies.partition_of(position);
                !self.copies.own_partitions().contains(&id) && !self.copies.orphaned().contains(&id)
            })
        };
        let mut writes: Vec<_> =
            page.iter().filter(has_left).map(|row| delete(row.key.clone())).collect();
        if next.is_none() && core::mem::take(&mut self.index.purge_again) {
            next = Some(PURGE_START);
        }
        // A copy that is still orphaned may be in the middle of its deletion, which needs the mark.
        if next.is_none() && self.copies.orphaned().is_empty() {
            writes.push(delete(rows::index_purge_key()));
        }
        if writes.is_empty() {
            self.index.purge = next;
        } else {
            self.store_step(Step::Purge(next), writes);
        }
    }

    fn store_step(&mut self, step: Step, writes: Vec<StoreWrite>) {
        self.index.step = Some(step);
        self.store_meta(writes, MetaTag::Index(self.index.step_number));
    }

    /// Ends a step. One that could not be read or stored is repeated.
    pub fn end_index_step(&mut self, step: u64, is_stored: bool) {
        let is_current = step == self.index.step_number;
        match self.index.step.take_if(|_| is_current) {
            Some(Step::Build(orders, build)) if is_stored => {
                for order in orders {
                    self.index.builds[order as usize] = Some(build.clone());
                }
                if build == IndexBuild::Complete {
                    self.uncache_all();
                }
            }
            Some(Step::Secondary(step)) if is_stored => self.secondary_step_stored(step),
            Some(Step::Purge(next)) if is_stored => {
                self.index.purge = next;
                if self.index.purge.is_none() && self.index.purge_again {
                    self.index.schedule_purge();
                }
            }
            // The step may have been the one that starts the purge over.
            Some(Step::Purge(_)) => {
                self.index.purge_again = true;
                self.index.secondaries.resume_builds();
            }
            Some(Step::Build(..) | Step::Secondary(_)) | None => {}
        }
    }
}

fn build_row(order: IndexOrder, build: &IndexBuild) -> StoreWrite {
    put_meta(order.build_key(), build.encode())
}

fn mark(key: Bytes) -> StoreWrite {
    put_meta(key, Bytes::new())
}

fn delete(key: Bytes) -> StoreWrite {
    StoreWrite::Delete { column: Column::Meta, key }
}
