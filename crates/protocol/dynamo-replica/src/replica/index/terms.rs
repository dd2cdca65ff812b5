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
use dynamo_terms::{Definition, ELEMENTS_MAX, Term, TooLarge, VALUE_BYTES_MAX, terms};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, Now};
use dynamo_versioning::{Content, Record, Sibling};

use super::{delete, mark};
use crate::counters::Counters;
use crate::replica::task::{Computation, Task, TaskKind};
use crate::replica::{Job, Overflow, Place, Replica, SlotKey, Waiter};

/// What a row costs in the steps of the schedule, of about 15 ns each.
const ROW_STEPS: usize = 60;

/// One task of the worker serves several jobs, or a hot key could never work off its queue. It takes no further job
/// after this many steps: about 15 ms, or 26 MiB of terms.
const TASK_STEPS_MAX: usize = 1 << 20;
/// The values of a task are compared with each other.
const TASK_JOBS_MAX: usize = 64;

/// The terms of one value in each index of its bucket.
type Terms = Vec<Result<BTreeSet<Term>, TooLarge>>;

/// The values of one turn, with the terms that the worker has found in them.
#[derive(Debug)]
pub(in crate::replica) struct Parsed {
    definitions: Vec<Definition>,
    values: Vec<(Bytes, Terms)>,
    /// How many of the slot's first jobs bring no other values.
    pub(in crate::replica) jobs: usize,
}

impl Parsed {
    /// Returns whether the value is new. Repairs and retries bring the same value many times.
    fn add(&mut self, value: &Bytes) -> bool {
        let is_new = self.values.iter().all(|(known, _)| known != value);
        self.values.extend(is_new.then(|| (value.clone(), Terms::new())));
        is_new
    }
}

impl Computation for Parsed {
    fn run(&mut self, _: &[Command], _: Option<&dyn Interpreter>) {
        for (value, found) in &mut self.values {
            *found = terms(&self.definitions, value);
        }
    }
}

/// A turn's change of a record, as far as secondary indexes care.
pub(in crate::replica) struct TermChange<'a> {
    pub(in crate::replica) before: &'a Record,
    pub(in crate::replica) after: &'a Record,
    /// Whether a build asks for all rows of the record.
    pub(in crate::replica) is_reindexed: bool,
    pub(in crate::replica) parsed: Option<&'a Parsed>,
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
        let depth = definitions().map(Definition::depth).max().unwrap_or(0);
        let (indexes, arrays) =
            (definitions().count(), definitions().filter(|it| it.has_array()).count());
        // Parsing takes about half a step for each byte and level.
        let steps = |value: &Bytes| match value.len() {
            bytes if bytes > VALUE_BYTES_MAX => 0,
            bytes => {
                bytes * depth / 2 + (indexes + arrays * ELEMENTS_MAX.min(bytes / 8)) * ROW_STEPS
            }
        };
        let waiter = Waiter::Slot(key.clone());
        let trial = self.schedule.trial(now, self.schedule.has_woken().then(|| waiter.clone()));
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
            let definitions = definitions().cloned().collect();
            let mut parsed = Parsed { definitions, values: Vec::new(), jobs: 0 };
            values_of(held.siblings()).for_each(|value| _ = parsed.add(value));
            let mut added_steps = 0;
            for job in queue {
                if added_steps >= TASK_STEPS_MAX || parsed.jobs == TASK_JOBS_MAX {
                    break;
                }
                added_steps += values_in(job).filter(|it| parsed.add(it)).map(steps).sum::<usize>();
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

    /// Adds the writes to the batch that turn the rows of `before` into those of `after`.
    pub(in crate::replica) fn update_terms(
        &mut self,
        now: Now,
        key: &SlotKey,
        TermChange { before, after, is_reindexed, parsed }: TermChange<'_>,
        counters: &mut Counters,
    ) {
        let (ids, definitions): (Vec<_>, Vec<_>) =
            self.index.secondaries.maintained(&key.name.bucket).unzip();
        let parsed = parsed.filter(|it| it.definitions.iter().eq(definitions.iter().copied()));
        // The terms of all these values in each index, and the number of values that some index leaves out.
        let terms_of = |values: &[&Bytes]| {
            let (mut all, mut too_large) = (alloc::vec![BTreeSet::new(); ids.len()], 0);
            for value in values {
                let known = parsed.and_then(|it| it.values.iter().find(|it| it.0 == **value));
                let found = known
                    .map_or_else(|| terms(definitions.iter().copied(), value), |it| it.1.clone());
                too_large += u64::from(found.iter().any(Result::is_err));
                all.iter_mut()
                    .zip(found)
                    .for_each(|(all, found)| all.extend(found.into_iter().flatten()));
            }
            (all, too_large)
        };
        let (old, new) = (indexed_values(before, now), indexed_values(after, now));
        let left = Vec::from_iter(old.iter().copied().filter(|value| !new.contains(value)));
        let (arrived, mut survivors): (Vec<_>, Vec<_>) =
            new.iter().partition(|value| is_reindexed || !old.contains(value));
        if planted(PlantedBug::IndexIgnoresSurvivors) {
            survivors.clear();
        }
        let ((left, _), (arrived, too_large)) = (terms_of(&left), terms_of(&arrived));
        counters.values_not_indexed += too_large;
        let may_lose_terms = left.iter().zip(&arrived).any(|(left, new)| !left.is_subset(new));
        let (survivors, _) = terms_of(if may_lose_terms { &survivors } else { &[] });
        for (((id, left), arrived), survivors) in ids.iter().zip(left).zip(arrived).zip(survivors) {
            let row = |term: &Term| id.row_key(&[term, key.name.key.as_bytes()]);
            for term in left.difference(&arrived).filter(|term| !survivors.contains(*term)) {
                self.stores.add_write(delete(row(term)));
            }
            // A term that stays has its row already, or gets it when the build reaches this key.
            let is_wanted = |term: &&Term| match is_reindexed {
                true => !self.index.secondaries.is_complete(id) || old != new,
                false => !left.contains(*term),
            };
            arrived
                .iter()
                .filter(is_wanted)
                .for_each(|term| self.stores.add_write(mark(row(term))));
        }
    }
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
