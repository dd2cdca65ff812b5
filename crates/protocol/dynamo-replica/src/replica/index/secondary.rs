//! The life of a secondary index on this node: its marker, its build and its drop.
//!
//! Definitions arrive by gossip, and may disappear and return. So the *marker* on disk decides whether the node
//! maintains an index, and a marker that says "complete" is always right.
//!
//! | state | rows are maintained | next step |
//! |---|---|---|
//! | `Starting` | yes | deletes all rows, and stores the marker |
//! | `Building` | yes | passes a page of the bucket's names to their slots, and then stores its progress |
//! | `Complete` | yes | none, and scans may read the rows |
//! | any of these, without a definition | yes | stores an empty marker |
//! | `Dropping` | no | deletes all rows and the marker |

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::WriteOutcome;
use dynamo_terms::Definition;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Bucket, Key, ObjectName, Position};

use super::{IndexPage, Step, delete};
use crate::counters::Counters;
use crate::disk::{Column, Recovered, ScannedRow, StoreWrite, put_meta};
use crate::replica::{Job, Place, Replica, ReplyTo};
use crate::rows::index::index_range;
use crate::rows::{self, Head, IndexBuild, IndexId, IndexOrder};

/// The records that a build loads at a time, counted in bytes. A record counts as at least a 32nd of this, so the
/// build takes a small part of the shell's queue for reads. So does a large record whose head the scrub has not
/// written yet, so at worst 32 of the largest records are loaded together.
const LOADING_BYTES_MAX: u32 = 4 << 20;
/// One value's rows take up to this much in each array index, so the minimum is multiplied by their number.
const RECORD_BYTES_MIN: u32 = LOADING_BYTES_MAX / 32;

/// A failed step pauses all index work. So that a stuck build cannot slow the other builds and the purge, they
/// get this many steps between two of its attempts.
const STEPS_AFTER_FAILURE: u8 = u8::MAX;

/// All secondary indexes that are defined or have a marker.
#[derive(Debug, Default)]
pub(in crate::replica) struct Secondaries {
    all: BTreeMap<IndexId, Secondary>,
    last_generation: u64,
}

#[derive(Debug)]
struct Secondary {
    /// `None` if the marker that this process has found was empty or damaged.
    fields: Option<Definition>,
    is_defined: bool,
    state: State,
    /// Changes whenever the index starts over, so that a scan or a step notices.
    generation: u64,
    /// How many more steps the build leaves to other work, because its last page has not succeeded.
    sits_out: u8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Starting,
    /// The keys before this row of the index in ring order have their terms.
    Building(Bytes),
    Complete,
    Dropping,
}

/// The step that is under way.
#[derive(Debug)]
pub(super) struct SecondaryStep {
    /// The index, with its generation. A page also serves the bucket's other builds that stand within it.
    indexes: Vec<(IndexId, u64)>,
    /// The state once the step is stored; `None` if the step removes the index.
    next: Option<State>,
    /// The keys of the page that are not submitted yet, each with the bytes that it counts as.
    waiting: VecDeque<(Position, ObjectName, u32)>,
    loading_bytes: u32,
    has_failed: bool,
    /// The keys are submitted in waves. This row begins the current one, unless that is the page's first.
    wave: Option<Bytes>,
}

impl Secondaries {
    pub(super) fn recover(recovered: &Recovered) -> Self {
        let found = recovered.meta.iter().filter_map(|(key, value)| {
            let marker = value.as_ref().and_then(decode_marker);
            let (fields, state) = marker.map_or((None, State::Dropping), |it| (Some(it.0), it.1));
            let index = Secondary { fields, is_defined: false, state, generation: 0, sits_out: 0 };
            Some((IndexId::parse_marker_key(key)?, index))
        });
        Self { all: found.collect(), last_generation: 0 }
    }

    /// The indexes of a bucket whose rows follow its records.
    #[inline]
    pub(super) fn maintained<'a>(
        &'a self,
        bucket: &'a Bucket,
    ) -> impl Iterator<Item = (&'a IndexId, &'a Definition)> {
        self.of(bucket).filter_map(|(id, index)| {
            let mut is_maintained = index.state != State::Dropping;
            if planted(PlantedBug::IndexFollowsGossip) {
                is_maintained &= index.is_defined;
            }
            Some((id, index.fields.as_ref().filter(|_| is_maintained)?))
        })
    }

    #[inline]
    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn is_complete(&self, id: &IndexId) -> bool {
        self.all.get(id).is_some_and(|index| index.state == State::Complete)
    }

    pub(super) fn has_work(&self) -> bool {
        self.all.values().any(|index| !index.is_defined || index.state != State::Complete)
    }

    /// Lets no build wait for a purge that fails too.
    pub(super) fn resume_builds(&mut self) {
        self.all.values_mut().for_each(|index| index.sits_out = 0);
    }

    /// Makes the selected indexes start over, and returns their number.
    pub(super) fn distrust(&mut self, is_selected: impl Fn(&IndexId) -> bool) -> u64 {
        let before = self.last_generation;
        for (_, index) in self.all.iter_mut().filter(|(id, _)| is_selected(id)) {
            if index.state != State::Dropping {
                self.last_generation += 1;
                (index.state, index.generation) = (State::Starting, self.last_generation);
            }
        }
        self.last_generation - before
    }

    /// The markers that keep the next process from trusting the indexes whose start is not stored yet.
    pub(super) fn unfinished_markers(&self) -> impl Iterator<Item = StoreWrite> {
        self.all.iter().filter_map(unfinished_marker)
    }

    /// Like [`unfinished_markers`](Self::unfinished_markers), for one bucket.
    pub(super) fn unfinished_markers_of<'a>(
        &'a self,
        bucket: &'a Bucket,
    ) -> impl Iterator<Item = StoreWrite> {
        self.of(bucket).filter_map(unfinished_marker)
    }

    /// The position of the object in a row's key; `None` if no index of this node can have the row.
    pub(super) fn position_in(&self, key: &Bytes) -> Option<Position> {
        let (id, row) = IndexId::parse_row_key(key)?;
        let (_, key) = self.all.get(&id)?.fields.as_ref()?.split(&row)?;
        Some(Position::of(&id.bucket, &Key::new(row.slice_ref(key)).ok()?))
    }

    #[inline]
    fn of<'a>(&'a self, bucket: &'a Bucket) -> impl Iterator<Item = (&'a IndexId, &'a Secondary)> {
        let rest = self.all.range(IndexId { bucket: bucket.clone(), hash: 0 }..);
        rest.take_while(move |(id, _)| id.bucket == *bucket)
    }
}

impl Secondary {
    fn marker(&self, id: &IndexId, state: &State) -> StoreWrite {
        let build = match state {
            State::Starting => Some(IndexBuild::Before(Bytes::new())),
            State::Building(before) => Some(IndexBuild::Before(before.clone())),
            State::Complete => Some(IndexBuild::Complete),
            State::Dropping => None,
        };
        let mut value = Vec::new();
        if let Some((fields, build)) = self.fields.as_ref().zip(build) {
            fields.encode(&mut value);
            value.extend(build.encode());
        }
        put_meta(id.marker_key(), value.into())
    }
}

fn unfinished_marker((id, index): (&IndexId, &Secondary)) -> Option<StoreWrite> {
    (index.state == State::Starting).then(|| index.marker(id, &State::Starting))
}

fn decode_marker(value: &Bytes) -> Option<(Definition, State)> {
    let mut rest = &value[..];
    let fields = Definition::decode(&mut rest)?;
    Some(match IndexBuild::decode(&value.slice_ref(rest))? {
        IndexBuild::Before(before) => (fields, State::Building(before)),
        IndexBuild::Complete => (fields, State::Complete),
    })
}

impl Replica {
    /// Tells the replica all definitions that a bucket has now.
    pub fn follow_indexes<'a>(
        &mut self,
        bucket: &Bucket,
        definitions: impl Iterator<Item = &'a Definition>,
    ) {
        let Secondaries { all, last_generation } = &mut self.index.secondaries;
        let rest = all.range_mut(IndexId { bucket: bucket.clone(), hash: 0 }..);
        rest.take_while(|(id, _)| id.bucket == *bucket).for_each(|(_, it)| it.is_defined = false);
        for fields in definitions {
            let index = all.entry(IndexId::of(bucket, fields)).or_insert_with(|| {
                *last_generation += 1;
                let generation = *last_generation;
                Secondary {
                    fields: None,
                    is_defined: true,
                    state: State::Starting,
                    generation,
                    sits_out: 0,
                }
            });
            (index.fields, index.is_defined) = (Some(fields.clone()), true);
        }
    }

    /// The fields of an index that has the terms of every record, and its generation. A scan counts only if the
    /// generation is the same at its beginning and its end.
    pub fn complete_index(&self, id: &IndexId) -> Option<(&Definition, u64)> {
        let index = self.index.secondaries.all.get(id).filter(|it| it.state == State::Complete)?;
        Some((index.fields.as_ref()?, index.generation))
    }

    /// The position before which a build has passed all keys; `None` if the index is complete or unknown.
    pub fn index_build(&self, id: &IndexId) -> Option<Position> {
        match &self.index.secondaries.all.get(id)?.state {
            State::Complete => None,
            State::Building(row) => rows::index::position_in_index_key(row).or(Some(Position(0))),
            State::Starting | State::Dropping => Some(Position(0)),
        }
    }

    /// Builds an index again, because one of its rows is missing or damaged.
    pub fn found_damaged_term(&mut self, id: &IndexId, counters: &mut Counters) {
        if self.index.secondaries.is_complete(id) {
            counters.secondary_index_rebuilds += self.index.secondaries.distrust(|it| it == id);
        }
    }

    /// Stores the next marker that starts or drops an index. Returns false if none is due.
    pub(super) fn begin_marker_step(&mut self) -> bool {
        let Secondaries { all, last_generation } = &mut self.index.secondaries;
        let is_due = |index: &Secondary| {
            !index.is_defined || matches!(index.state, State::Starting | State::Dropping)
        };
        // The step's number varies the choice, so that one refused step does not hold up the others.
        let mut due = Vec::from_iter(all.iter_mut().filter(|(_, index)| is_due(index)));
        let Some(turn) = (self.index.step_number as usize).checked_rem(due.len()) else {
            return false;
        };
        let (id, index) = due.swap_remove(turn);
        // Every term begins with a type, which is less than this byte.
        let (from, to) = (id.row_key(&[]), id.row_key(&[&[u8::MAX]]));
        let clear = StoreWrite::DeleteRange { column: Column::Meta, from, to };
        let (next, writes) = if index.is_defined {
            *last_generation += 1;
            (index.state, index.generation) = (State::Starting, *last_generation);
            let next = State::Building(Bytes::new());
            let writes = Vec::from([clear, index.marker(id, &next)]);
            (Some(next), writes)
        } else if index.state == State::Dropping {
            (None, Vec::from([clear, delete(id.marker_key())]))
        } else {
            (Some(State::Dropping), Vec::from([index.marker(id, &State::Dropping)]))
        };
        let step = SecondaryStep::new(id, index, next);
        self.index.step_number += 1;
        self.store_step(Step::Secondary(step), writes);
        true
    }

    /// Begins the next page of a build, if there is one. The indexes take turns, so a small bucket does not wait
    /// for a large one. The index of names must be complete.
    pub(super) fn begin_secondary_page(&mut self) -> Option<IndexPage> {
        let all = &mut self.index.secondaries.all;
        all.values_mut().for_each(|index| index.sits_out = index.sits_out.saturating_sub(1));
        let mut building = Vec::from_iter(all.iter_mut().filter_map(|(id, it)| match &it.state {
            State::Building(before) => Some((id, before.clone(), it)),
            State::Starting | State::Complete | State::Dropping => None,
        }));
        if self.index.purge.is_some() || building.iter().any(|(.., it)| it.sits_out == 0) {
            building.retain(|(.., it)| it.sits_out == 0);
        }
        let turn = (self.index.step_number as usize).checked_rem(building.len())?;
        let (id, before, index) = building.swap_remove(turn);
        index.sits_out = STEPS_AFTER_FAILURE;
        let step = SecondaryStep::new(id, index, None);
        let (first, end) = index_range(&id.bucket, Position(0), None);
        self.index.step = Some(Step::Secondary(step));
        self.index.step_number += 1;
        Some(IndexPage {
            step: self.index.step_number,
            column: Column::Meta,
            range: (first.max(before), end),
        })
    }

    /// Passes a page of names to their slots. `next` is the row at which the following page begins.
    pub(super) fn secondary_page_read(
        &mut self,
        mut step: SecondaryStep,
        page: &[ScannedRow],
        mut next: Option<Bytes>,
        counters: &mut Counters,
    ) {
        let (id, _) = step.indexes[0].clone();
        let arrays = self.index.secondaries.maintained(&id.bucket).filter(|it| it.1.has_array());
        let bytes_min = RECORD_BYTES_MIN * arrays.count().max(1) as u32;
        match step.take_names(page, bytes_min) {
            Ok(first_left) => next = first_left.or(next),
            Err(damaged) => return self.found_damaged_name(IndexOrder::Ring, damaged, counters),
        }
        counters.secondary_index_keys_built += step.waiting.len() as u64;
        if planted(PlantedBug::BuildSkipsBusySlots) {
            step.waiting.retain(|(position, ..)| !self.is_changing(*position));
        }
        let secondaries = &self.index.secondaries;
        if let Some(State::Building(first)) = secondaries.all.get(&id).map(|it| &it.state) {
            let is_within = |row| first <= row && next.as_ref().is_none_or(|next| row < next);
            let others = secondaries.of(&id.bucket).filter(|(other, index)| {
                **other != id && matches!(&index.state, State::Building(row) if is_within(row))
            });
            step.indexes.extend(others.map(|(other, index)| (other.clone(), index.generation)));
        }
        step.next = Some(next.map_or(State::Complete, State::Building));
        self.continue_page(step);
    }

    /// Takes the outcome of a [`Job::Reindex`]. Returns false if its step has failed, and must now be
    /// [ended](Self::end_index_step).
    pub fn reindexed(&mut self, number: u64, bytes: u32, outcome: WriteOutcome) -> bool {
        let is_current = number == self.index.step_number;
        let Some(Step::Secondary(mut step)) = self.index.step.take_if(|_| is_current) else {
            return true;
        };
        step.loading_bytes -= bytes;
        step.has_failed |= !matches!(outcome, WriteOutcome::Stored { .. });
        if step.loading_bytes > 0 {
            self.index.step = Some(Step::Secondary(step));
            return true;
        }
        if step.has_failed {
            // The earlier waves stay done. Otherwise a busy node might never finish a page.
            let Some(row) = step.wave.take() else { return false };
            step.next = Some(State::Building(row));
        }
        let first = step.waiting.front();
        step.wave = first.map(|(at, name, _)| rows::index_key(&name.bucket, *at, &name.key));
        self.continue_page(step);
        true
    }

    fn continue_page(&mut self, mut step: SecondaryStep) {
        while !step.has_failed
            && let Some((position, name, bytes)) = step
                .waiting
                .pop_front_if(|(.., bytes)| step.loading_bytes + *bytes <= LOADING_BYTES_MAX)
        {
            step.loading_bytes += bytes;
            let job = Job::Reindex(ReplyTo::Build { step: self.index.step_number, bytes });
            self.submit_at(position, &name, Place::Own, job);
        }
        if step.loading_bytes > 0 {
            self.index.step = Some(Step::Secondary(step));
            return;
        }
        let Some(next) = &step.next else { return };
        // A failed page may end before the place of another build, which then repeats some keys.
        let markers = Vec::from_iter(step.indexes.iter().filter_map(|(id, generation)| {
            let index = self.index.secondaries.all.get(id)?;
            (index.generation == *generation).then(|| index.marker(id, next))
        }));
        if !markers.is_empty() {
            // The sync of the markers also covers the rows, whose stores have been applied.
            self.store_step(Step::Secondary(step), markers);
        }
    }

    pub(super) fn secondary_step_stored(&mut self, step: SecondaryStep) {
        let all = &mut self.index.secondaries.all;
        for (id, generation) in step.indexes {
            let Some(index) = all.get_mut(&id).filter(|it| it.generation == generation) else {
                continue;
            };
            match step.next.clone() {
                Some(state) => (index.state, index.sits_out) = (state, 0),
                // The definition has returned meanwhile, and the next step starts the index.
                None if index.is_defined => {}
                None => _ = all.remove(&id),
            }
        }
    }
}

impl SecondaryStep {
    /// Queues the keys of a page of names, each as at least `bytes_min`. Returns the first row that has to wait for the
    /// next page, or fails with a damaged row.
    fn take_names(&mut self, page: &[ScannedRow], bytes_min: u32) -> Result<Option<Bytes>, Bytes> {
        let mut page_bytes = 0;
        for row in page {
            // The background budget charges by the page, and a drop waits for its end.
            if page_bytes >= LOADING_BYTES_MAX {
                return Ok(Some(row.key.clone()));
            }
            let parsed = rows::parse_index_key(&row.key).zip(row.value.as_ref());
            let ((position, name), value) = parsed.ok_or_else(|| row.key.clone())?;
            let bytes = Head::decode(value).map_or(0, |head| head.record_bytes);
            page_bytes = bytes.saturating_add(page_bytes);
            let bytes = bytes.max(bytes_min).min(LOADING_BYTES_MAX);
            self.waiting.push_back((position, name.detached(), bytes));
        }
        Ok(None)
    }

    pub(super) fn serves(&self, id: &IndexId) -> bool {
        self.indexes.iter().any(|(served, _)| served == id)
    }

    fn new(id: &IndexId, index: &Secondary, next: Option<State>) -> Self {
        let (indexes, waiting) = (Vec::from([(id.clone(), index.generation)]), VecDeque::new());
        Self { indexes, next, waiting, loading_bytes: 0, has_failed: false, wave: None }
    }
}
