//! Loads the records that rows of the index name: several at a time, handed on in order.
//!
//! A reader that needs no values takes the heads of large records from the index instead.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use dynamo_replica::{IndexOrder, LoadOwner};
use dynamo_types::{ObjectName, Position};
use dynamo_versioning::{Record, StoredRecord};

use crate::effect::{Column, Effect, LoadId};
use crate::event::{LoadedRow, ScannedRow};
use crate::machines::base::{Base, Page};
use crate::rows;

/// Loads under way: enough to keep a disk busy, and a small part of the shell's queue for reads.
const LOADS_MAX: usize = 16;
/// Fewer records are loaded at a time if they would take more bytes than this.
const LOADING_BYTES_MAX: usize = 4 << 20;

/// An object's position and name.
pub(super) type Named = (Position, ObjectName);

/// The names in a page of an index, or `None` if some may be missing. A damaged row starts a rebuild.
pub(super) fn trusted_names(
    base: &mut Base,
    order: IndexOrder,
    page: Page<'_>,
) -> Option<Vec<Named>> {
    let name = |row: &ScannedRow| {
        let name = order.parse(&row.key).filter(|_| row.value.is_some());
        if name.is_none() {
            base.replica.found_damaged_name(order, row.key.clone(), &mut base.counters);
        }
        name
    };
    let names: Option<Vec<Named>> = page.rows.iter().map(name).collect();
    names.filter(|_| !page.failed && base.replica.has_index(order))
}

/// The row of a record cannot be read now.
pub(super) struct Unreadable;

/// A record, and the length of its row. An empty record stands for a row that is missing or corrupt.
/// If the row has at least 4 KiB, the record may be a head, whose values are empty.
pub(super) type Loaded = Result<(Record, usize), Unreadable>;

/// Decodes the row of a record. A corrupt row makes its copy incomplete.
pub(super) fn decode(base: &mut Base, name: &ObjectName, row: LoadedRow) -> Loaded {
    let decoded = match row {
        LoadedRow::Found(bytes) => {
            StoredRecord::decode(&bytes).ok().map(|s| (s.record, bytes.len()))
        }
        LoadedRow::Damaged => None,
        LoadedRow::Absent => {
            base.replica.found_stale_name(name);
            Some((Record::new(), 0))
        }
        LoadedRow::Failed => {
            base.counters.loads_failed += 1;
            return Err(Unreadable);
        }
    };
    if decoded.is_none() {
        base.replica.found_corrupt_row(name, &mut base.counters);
    }
    Ok(decoded.unwrap_or_default())
}

#[derive(Debug, Default)]
pub(super) struct RecordLoads {
    /// At most one page of the index.
    waiting: VecDeque<Named>,
    loading: VecDeque<(LoadId, Named, Option<LoadedRow>)>,
    /// The length of the longest row so far.
    longest: Option<usize>,
    /// The records that need no load, each with the number of loaded records that precede it.
    heads: VecDeque<(usize, Named, rows::Head)>,
    /// The number of loaded records that were handed on.
    popped: usize,
}

impl RecordLoads {
    pub(super) fn of(names: impl Iterator<Item = Named>) -> Self {
        Self { waiting: names.collect(), ..Self::default() }
    }

    /// Like [`of`](Self::of), but does not load the records whose heads are in this page of the index.
    /// Call [`pop`](Self::pop) before [`begin`](Self::begin), because no load may be needed at all.
    pub(super) fn with_heads(
        base: &Base,
        order: IndexOrder,
        page: Page<'_>,
        names: Vec<Named>,
    ) -> Self {
        let filled = page.rows.iter().filter_map(|row| {
            let value = row.value.as_ref().filter(|value| !value.is_empty())?;
            Some((order.parse(&row.key)?, value))
        });
        let filled: BTreeMap<Named, _> = filled.collect();
        let mut loads = Self::default();
        for named in names {
            match filled.get(&named).and_then(|row| base.replica.copies.valid_head(named.0, row)) {
                Some(head) => loads.heads.push_back((loads.waiting.len(), named, head)),
                None => loads.waiting.push_back(named),
            }
        }
        loads
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.loading.is_empty() && self.heads.is_empty()
    }

    /// Begins as many loads as there is room for, and returns their ids.
    pub(super) fn begin(&mut self, base: &mut Base) -> Vec<LoadId> {
        let room = self.longest.map_or(1, |bytes| LOADING_BYTES_MAX / bytes.max(1));
        let mut begun = Vec::new();
        while self.loading.len() < room.clamp(1, LOADS_MAX)
            && let Some((position, name)) = self.waiting.pop_front()
        {
            let load = base.replica.register_load(LoadOwner::Walk);
            let key = rows::object_key_at(position, &name.bucket, &name.key);
            base.emit(Effect::Load { load, column: Column::Objects, key });
            self.loading.push_back((load, (position, name), None));
            begun.push(load);
        }
        begun
    }

    /// Drops the names whose loads have not begun.
    pub(super) fn begin_no_more(&mut self) {
        self.waiting.clear();
    }

    pub(super) fn loaded(&mut self, load: LoadId, row: LoadedRow) {
        let length = if let LoadedRow::Found(bytes) = &row { bytes.len() } else { 0 };
        self.longest = self.longest.max(Some(length));
        if let Some((.., place)) = self.loading.iter_mut().find(|(id, ..)| *id == load) {
            *place = Some(row);
        }
    }

    /// The next record in the order of the names, if it has arrived.
    pub(super) fn pop(&mut self, base: &mut Base) -> Option<(Named, Loaded)> {
        if let Some((_, named, head)) = self.heads.pop_front_if(|(at, ..)| *at == self.popped) {
            return Some((named, Ok((head.record, head.record_bytes as usize))));
        }
        let row = self.loading.front_mut()?.2.take()?;
        self.popped += 1;
        let (_, named, _) = self.loading.pop_front()?;
        let loaded = decode(base, &named.1, row);
        Some((named, loaded))
    }
}
