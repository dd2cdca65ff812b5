//! Keeps the rows of secondary indexes in step with a record, and bounds the time that parsing takes.
//!
//! Every stored value is indexed, even if it is expired or loses by its timestamp: another replica may hold its
//! renewal, and the bucket may switch to siblings.
//!
//! Nothing may delay a store once its turn has run, so the [schedule](crate::replica::schedule) decides *before* the
//! turn whether there is time to parse. Values that take too long are parsed by the shell's worker first.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::{Command, Interpreter};
use dynamo_terms::{Definition, TooLarge, parsed_bytes, rows_at_most, rows_of_object};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, Key, Now};
use dynamo_versioning::{Content, Record, Sibling};

use super::{delete, mark};
use crate::counters::Counters;
use crate::replica::task::{Computation, Task, TaskKind};
use crate::replica::{Job, Overflow, Place, Replica, SlotKey, Waiter};
use crate::rows::IndexId;

/// What making a row and adding it to a batch costs in the steps of the schedule, of about 15 ns each.
const ROW_STEPS: usize = 120;
/// Parsing takes a step for this many bytes, unless the value consists of long strings.
const BYTES_PER_STEP: usize = 2;

/// One task of the worker serves several jobs, or a hot key could never work off its queue. It takes no further job
/// after this many steps: about 15 ms, or 5 MiB of rows.
const TASK_STEPS_MAX: usize = 1 << 20;
/// The values of a task are compared with each other.
const TASK_JOBS_MAX: usize = 64;

/// The sorted row keys of one value in each index of its bucket.
type Rows = Vec<Result<Vec<Bytes>, TooLarge>>;

/// The values of one turn, with their rows. The worker makes all of them; otherwise they are made when needed.
#[derive(Debug)]
pub(in crate::replica) struct Parsed {
    indexes: Vec<(IndexId, Definition)>,
    key: Key,
    values: Vec<(Bytes, Option<Rows>)>,
    /// How many of the slot's first jobs bring no other values.
    pub(in crate::replica) jobs: usize,
}

impl Parsed {
    /// Returns the value's number. Repairs and retries bring the same value many times.
    fn add(&mut self, value: &Bytes) -> usize {
        self.values.iter().position(|(known, _)| known == value).unwrap_or_else(|| {
            self.values.push((value.clone(), None));
            self.values.len() - 1
        })
    }

    fn parse(&mut self, number: usize) {
        let ((value, rows), key) = (&mut self.values[number], self.key.as_bytes());
        rows.get_or_insert_with(|| {
            let definitions = self.indexes.iter().map(|it| &it.1);
            rows_of_object(definitions, key, value, |index, row| self.indexes[index].0.row_key(row))
        });
    }

    /// The sorted rows of these parsed values in one index.
    fn rows(&self, values: &[usize], index: usize) -> Vec<&Bytes> {
        let mut all =
            Vec::from_iter(values.iter().filter_map(|it| self.in_index(*it, index)).flatten());
        // This sort merges the sorted runs.
        all.sort();
        all.dedup();
        all
    }

    /// `None` if the value is too large for the index.
    fn in_index(&self, number: usize, index: usize) -> Option<&Vec<Bytes>> {
        self.values[number].1.as_ref().expect("the value is parsed")[index].as_ref().ok()
    }
}

impl Computation for Parsed {
    fn run(&mut self, _: &[Command], _: Option<&dyn Interpreter>) {
        (0..self.values.len()).for_each(|number| self.parse(number));
    }
}

/// A turn's change of a record, as far as secondary indexes care.
pub(in crate::replica) struct TermChange<'a> {
    pub(in crate::replica) before: &'a Record,
    pub(in crate::replica) after: &'a Record,
    /// Whether a build asks for all rows of the record.
    pub(in crate::replica) is_reindexed: bool,
    pub(in crate::replica) parsed: Option<Box<Parsed>>,
}

impl Replica {
    /// Whether the slot's row may have terms.
    #[inline]
    pub(in crate::replica) fn has_terms(&self, key: &SlotKey) -> bool {
        let secondaries = &self.index.secondaries;
        !secondaries.is_empty()
            && key.place == Place::Own
            && secondaries.maintained(&key.name.bucket).next().is_some()
    }

    /// How many of the waiting jobs the next turn has time for. `None` if the slot must wait in the schedule.
    pub(in crate::replica) fn schedule_parsing(
        &mut self,
        now: Instant,
        key: &SlotKey,
        held: &Record,
        queue: &VecDeque<Job>,
    ) -> Option<usize> {
        let definitions = || self.index.secondaries.maintained(&key.name.bucket).map(|it| it.1);
        let steps = |value: &Bytes| parsing_steps(value) + row_steps(definitions(), value);
        let waiter = Waiter::Slot(key.clone());
        let woken = self.schedule.has_woken().then(|| waiter.clone());
        let trial = self.schedule.trial_of(now, woken, true);
        let (mut spent, mut jobs) = (values_of(held.siblings()).map(steps).sum::<usize>(), 0);
        for job in queue {
            let with_job = spent + values_in(job).map(steps).sum::<usize>();
            if !trial.has_room_for(with_job) {
                break;
            }
            (spent, jobs) = (with_job, jobs + 1);
        }
        if jobs > 0 || queue.is_empty() {
            self.schedule.spend_steps(now, spent);
            return Some(jobs);
        }
        if self.schedule.overflow(&trial, waiter.clone()) == Overflow::Delegates {
            let mut parsed = self.unparsed(key);
            values_of(held.siblings()).for_each(|value| _ = parsed.add(value));
            let mut added_steps = 0;
            for job in queue {
                if added_steps >= TASK_STEPS_MAX || parsed.jobs == TASK_JOBS_MAX {
                    break;
                }
                let known = parsed.values.len();
                values_in(job).for_each(|value| _ = parsed.add(value));
                added_steps += parsed.values[known..].iter().map(|it| steps(&it.0)).sum::<usize>();
                parsed.jobs += 1;
            }
            let task = Task {
                key: (key.position, key.name.clone()),
                record: Record::new(),
                loan: None,
                commands: Arc::from([]),
                interpreter: None,
                kind: TaskKind::Other(Box::new(parsed)),
            };
            self.schedule.delegate(waiter, None, task);
        }
        None
    }

    fn unparsed(&self, key: &SlotKey) -> Parsed {
        let indexes = self.index.secondaries.maintained(&key.name.bucket);
        let indexes = indexes.map(|(id, fields)| (id.clone(), fields.clone())).collect();
        Parsed { indexes, key: key.name.key.clone(), values: Vec::new(), jobs: 0 }
    }

    /// Adds the writes to the batch that turn the rows of `before` into those of `after`. Returns their bytes and
    /// their steps.
    pub(in crate::replica) fn update_terms(
        &mut self,
        now: Now,
        key: &SlotKey,
        TermChange { before, after, is_reindexed, parsed }: TermChange<'_>,
        counters: &mut Counters,
    ) -> (usize, usize) {
        let ids = || self.index.secondaries.maintained(&key.name.bucket).map(|it| it.0);
        let parsed = parsed.filter(|it| it.indexes.iter().map(|it| &it.0).eq(ids()));
        let mut parsed = parsed.map_or_else(|| self.unparsed(key), |it| *it);
        let mut numbers = |record| -> Vec<usize> {
            indexed_values(record, now).into_iter().map(|value| parsed.add(value)).collect()
        };
        let (old, new) = (numbers(before), numbers(after));
        let (mut survivors, arrived): (Vec<_>, Vec<_>) =
            new.iter().partition(|it| old.contains(it));
        let mut left = old;
        left.retain(|value| !new.contains(value));
        if planted(PlantedBug::IndexIgnoresSurvivors) {
            survivors.clear();
        }
        let (mut bytes, mut rows, mut has_new_rows, mut too_large) = (0, 0, false, BTreeSet::new());
        for index in 0..parsed.indexes.len() {
            let is_built = is_reindexed && self.index.is_page_for(&parsed.indexes[index].0);
            let added = if is_built { &new } else { &arrived };
            left.iter().chain(added).for_each(|value| parsed.parse(*value));
            too_large
                .extend(added.iter().copied().filter(|it| parsed.in_index(*it, index).is_none()));
            let (had, has) = (parsed.rows(&left, index), parsed.rows(added, index));
            let mut lost = without(&had, &has);
            // A term that stays has its row already, or gets it when the build reaches this key.
            let gained = without(&has, if is_built { &[] } else { &had });
            if !lost.is_empty() {
                survivors.iter().for_each(|value| parsed.parse(*value));
                let surviving = parsed.rows(&survivors, index);
                lost.retain(|row| surviving.binary_search(&row).is_err());
            }
            bytes += lost.iter().chain(&gained).map(Bytes::len).sum::<usize>();
            rows += lost.len() + gained.len();
            has_new_rows |= !gained.is_empty();
            let writes = lost.into_iter().map(delete).chain(gained.into_iter().map(mark));
            writes.for_each(|write| self.stores.add_write(write));
        }
        if has_new_rows {
            // After a crash, only a marker tells the node that it has rows to delete.
            let markers = self.index.secondaries.unfinished_markers_of(&key.name.bucket);
            markers.for_each(|marker| self.stores.add_write(marker));
        }
        counters.values_not_indexed += too_large.len() as u64;
        (bytes, rows * ROW_STEPS)
    }
}

/// The rows that the sorted `others` lack.
fn without(rows: &[&Bytes], others: &[&Bytes]) -> Vec<Bytes> {
    rows.iter().filter(|row| others.binary_search(row).is_err()).map(|&row| row.clone()).collect()
}

pub(super) fn parsing_steps(value: &[u8]) -> usize {
    parsed_bytes(value) / BYTES_PER_STEP
}

pub(super) fn row_steps<'a>(indexes: impl Iterator<Item = &'a Definition>, value: &[u8]) -> usize {
    rows_at_most(indexes, value) * ROW_STEPS
}

fn indexed_values(record: &Record, now: Now) -> Vec<&Bytes> {
    if planted(PlantedBug::IndexHoldsOnlyWinner) {
        return values_of(record.newest()).collect();
    }
    if planted(PlantedBug::IndexSkipsExpired) {
        return values_of(record.siblings().iter().filter(|it| !it.is_expired(now.wall))).collect();
    }
    values_of(record.siblings()).collect()
}

pub(super) fn values_of<'a>(
    siblings: impl IntoIterator<Item = &'a Sibling>,
) -> impl Iterator<Item = &'a Bytes> {
    siblings.into_iter().filter_map(|sibling| value_of(&sibling.content))
}

fn value_of(content: &Content) -> Option<&Bytes> {
    match content {
        Content::Value { bytes, .. } => Some(bytes),
        Content::Tombstone => None,
    }
}

/// The values that a job may add to its record.
fn values_in(job: &Job) -> impl Iterator<Item = &Bytes> {
    let (put, pieces) = match job {
        Job::Put(put) => (value_of(&put.put.content), &[][..]),
        Job::Write(write) => (None, &write.pieces[..]),
        _ => (None, &[][..]),
    };
    put.into_iter().chain(values_of(pieces.iter().flat_map(Record::siblings)))
}
