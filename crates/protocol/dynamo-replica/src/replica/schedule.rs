//! Decides where and when the commands of a request run (protocol rule 16).
//!
//! Commands first run as a *trial* on the state machine's thread, within a small budget. If that does not
//! suffice, the request waits: for the next turn if this one was used up, and else for the shell's worker.
//! The worker has one task at a time, which also bounds the memory of all long work.
//!
//! Requests that make rows of secondary indexes also wait while the disk has too many such rows to write. A small
//! write can change thousands of rows, and all later stores would queue behind them.

mod lanes;

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use core::time::Duration;

use dynamo_datatypes::{Budget, Outcome};
use dynamo_messages::OperationId;
use dynamo_types::{Instant, PartitionId};

use self::lanes::Lanes;
use super::slots::SlotKey;
use super::task::Task;
use crate::long_work::LongWorkSettings;

/// A turn wakes at most this many requests. A slot spends its steps only once its row is loaded.
const WOKEN_PER_TURN_MAX: usize = 32;
/// The shortest wait for a next turn. Meanwhile the shell serves its sockets.
const REST_MIN: Duration = Duration::from_millis(1);

/// Indexing waits for the disk once the unstored index rows have taken the steps of this many turns. By default,
/// that is about 13,000 rows, which the disk's thread writes in about 50 ms.
const UNSTORED_TURNS_MAX: usize = 4;

/// A request whose commands have yet to run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiter {
    /// The first job of this slot.
    Slot(SlotKey),
    /// An operation that needs no dot of this replica: a read, a count, or a home's batch.
    Operation(OperationId),
}

/// What a request does after a trial that was too short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overflow {
    /// It becomes the task of the shell's worker.
    Delegates,
    /// It waits until [`next_waiter`](crate::Replica::next_waiter) returns it.
    Waits,
}

/// The budget for one attempt to run commands.
#[derive(Debug)]
pub struct Trial {
    pub(crate) budget: Budget,
    /// Whether it is all that a request may take on this thread.
    pub is_full: bool,
    /// Whether the shell has a worker. If not, the result counts whatever the budget says.
    may_overflow: bool,
    makes_rows: bool,
    steps: usize,
}

impl Trial {
    pub(crate) fn has_failed(&self) -> bool {
        self.may_overflow && self.budget.is_exceeded()
    }

    /// Whether work of a known size may run now.
    pub(crate) fn has_room_for(&self, steps: usize) -> bool {
        steps <= self.steps
    }
}

#[derive(Debug, Default)]
enum Worker {
    #[default]
    Idle,
    /// This waiter was woken to use it.
    Promised(Waiter),
    /// It has a task. That of an update has taken the next dot of this partition.
    Busy(Waiter, Option<PartitionId>),
    /// The update's slot was woken to mint the result.
    Done(Waiter, PartitionId, Option<Box<Task>>),
}

/// The requests that wait. Each is an open slot or was an operation, so their limits bound the lists.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// `None` if all work runs at once.
    settings: Option<LongWorkSettings>,
    /// When the current turn began, what it has spent, and how many requests it has woken.
    turn: Instant,
    spent: usize,
    woken_in_turn: usize,
    /// The steps of the index rows in the stores that have not ended. Free requests do not count: they never wait,
    /// so they could starve the others.
    unstored_steps: usize,
    worker: Worker,
    /// The task that the shell has yet to poll.
    unpolled: Option<Box<Task>>,
    for_worker: Lanes,
    for_next_turn: Lanes,
    /// The slots that need a dot of the partition whose next one the worker has.
    for_dot: VecDeque<Waiter>,
    /// Those that were woken and have not run yet. Their next trial is a full one.
    woken: BTreeSet<Waiter>,
    /// Those of them that make index rows. Each counts as a full request on its way to the disk.
    woken_for_rows: BTreeSet<Waiter>,
    /// The same as `woken` for `for_dot`. The worker waits for them, or long updates could starve them.
    released: BTreeSet<Waiter>,
}

impl Schedule {
    pub(crate) fn enable(&mut self, settings: LongWorkSettings) {
        self.settings = Some(settings);
    }

    /// The budget for a request's commands. Only a request that has waited needs to name itself.
    pub(crate) fn trial(&mut self, now: Instant, waiter: Option<Waiter>) -> Trial {
        self.trial_of(now, waiter, false)
    }

    /// Like [`trial`](Self::trial), for a request that may make index rows.
    pub(crate) fn trial_of(
        &mut self,
        now: Instant,
        waiter: Option<Waiter>,
        makes_rows: bool,
    ) -> Trial {
        self.note_time(now);
        let Some(settings) = &self.settings else {
            let budget = Budget::default();
            let steps = usize::MAX;
            return Trial { budget, is_full: true, may_overflow: false, makes_rows, steps };
        };
        let takes_rows = self.turn_takes_rows();
        let is_first = !self.for_next_turn.has_ready(takes_rows) && (takes_rows || !makes_rows);
        let is_full = is_first && self.has_room()
            || waiter.is_some_and(|waiter| self.woken.contains(&waiter));
        let steps = if is_full { settings.request_steps } else { settings.free_steps };
        Trial { budget: Budget::trial(steps), is_full, may_overflow: true, makes_rows, steps }
    }

    /// Whether some request was woken, and has not run yet.
    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Counts the steps that a budget has taken on this thread.
    pub(crate) fn spend(&mut self, now: Instant, budget: &Budget) {
        self.spend_steps(now, budget.spent());
    }

    pub(crate) fn spend_steps(&mut self, now: Instant, steps: usize) {
        self.note_time(now);
        self.spent = self.spent.saturating_add(steps);
    }

    /// Counts the steps of a store's index rows. Pass the result to [`rows_stored`](Self::rows_stored).
    pub(super) fn storing_rows(&mut self, steps: usize) -> usize {
        let is_free = self.settings.as_ref().is_none_or(|it| steps <= it.free_steps);
        let counted = if is_free { 0 } else { steps };
        self.unstored_steps += counted;
        counted
    }

    pub(super) fn rows_stored(&mut self, steps: usize) {
        self.unstored_steps -= steps;
    }

    /// Finds a place for a request whose trial has failed.
    pub(crate) fn overflow(&mut self, trial: &Trial, waiter: Waiter) -> Overflow {
        let is_its_turn = match &self.worker {
            Worker::Idle => {
                // Requests that wait for the disk hold back only those that make rows too.
                !self.for_worker.has_ready(trial.makes_rows || self.disk_takes_rows())
                    && self.for_dot.is_empty()
                    && self.released.is_empty()
            }
            Worker::Promised(promised) => *promised == waiter,
            Worker::Busy(..) | Worker::Done(..) => false,
        };
        match (trial.is_full, is_its_turn) {
            (true, true) => return Overflow::Delegates,
            (true, false) => self.for_worker.push(waiter, trial.makes_rows),
            (false, _) => self.for_next_turn.push(waiter, trial.makes_rows),
        }
        Overflow::Waits
    }

    /// Gives the worker a task. An update names its partition, whose other puts then wait.
    pub(crate) fn delegate(&mut self, waiter: Waiter, partition: Option<PartitionId>, task: Task) {
        (self.worker, self.unpolled) = (Worker::Busy(waiter, partition), Some(Box::new(task)));
    }

    #[inline]
    pub(crate) fn poll_task(&mut self) -> Option<Box<Task>> {
        self.unpolled.take()
    }

    /// Takes the worker's task back, and names its waiter. Returns the task too if it is a read.
    ///
    /// # Panics
    /// The worker has no task.
    pub(crate) fn finish(&mut self, task: Box<Task>) -> (Waiter, Option<Box<Task>>) {
        match core::mem::take(&mut self.worker) {
            Worker::Busy(waiter, None) => (waiter, Some(task)),
            Worker::Busy(waiter, Some(partition)) => {
                self.woken.insert(waiter.clone());
                self.worker = Worker::Done(waiter.clone(), partition, Some(task));
                (waiter, None)
            }
            other => panic!("long work returns to a node that has delegated none: {other:?}"),
        }
    }

    /// The finished task of this slot, if it has one.
    pub(super) fn take_finished(&mut self, key: &SlotKey) -> Option<Box<Task>> {
        match &mut self.worker {
            Worker::Done(Waiter::Slot(owner), _, task) if owner == key => task.take(),
            _ => None,
        }
    }

    /// Whether the worker has taken the next dot of this partition for another slot.
    pub(super) fn has_taken_dot(&self, partition: PartitionId, key: &SlotKey) -> bool {
        let (Worker::Busy(Waiter::Slot(owner), Some(taken))
        | Worker::Done(Waiter::Slot(owner), taken, _)) = &self.worker
        else {
            return false;
        };
        // The computed state contains its own dot, so the partition's other puts must wait.
        // Reserving the dot instead would leave a gap in every clock if the result were discarded.
        *taken == partition && owner != key
    }

    /// Lets a slot of an indexed bucket wait.
    pub(super) fn wait_for_next_turn(&mut self, key: SlotKey) {
        self.for_next_turn.push(Waiter::Slot(key), true);
    }

    /// Removes an operation that has timed out. Behind a hung disk, such operations would otherwise pile up.
    pub(super) fn cancel(&mut self, id: OperationId) {
        self.for_next_turn.cancel(id);
        self.for_worker.cancel(id);
    }

    pub(super) fn wait_for_dot(&mut self, key: SlotKey) {
        self.for_dot.push_back(Waiter::Slot(key));
    }

    /// A waiter has had its chance, or has gone. `waiter` is called only if some request was woken.
    pub(crate) fn has_run(&mut self, waiter: impl FnOnce() -> Waiter) {
        if self.woken.is_empty() && self.released.is_empty() {
            return;
        }
        let waiter = waiter();
        self.woken.remove(&waiter);
        self.woken_for_rows.remove(&waiter);
        self.released.remove(&waiter);
        if matches!(&self.worker, Worker::Promised(it) | Worker::Done(it, ..) if *it == waiter) {
            self.worker = Worker::Idle;
        }
    }

    /// The next request to wake. It must end with [`has_run`](Self::has_run).
    pub(crate) fn next(&mut self, now: Instant) -> Option<Waiter> {
        self.note_time(now);
        let is_idle = matches!(self.worker, Worker::Idle);
        if is_idle && let Some(waiter) = self.for_dot.pop_front() {
            self.released.insert(waiter.clone());
            return Some(waiter);
        }
        // Every turn wakes one, however much the free requests have spent.
        if self.woken_in_turn > 0 && !self.has_room() || self.woken_in_turn == WOKEN_PER_TURN_MAX {
            return None;
        }
        let (waiter, makes_rows) = if is_idle
            && self.released.is_empty()
            && let Some(next) = self.for_worker.pop(self.disk_takes_rows())
        {
            self.worker = Worker::Promised(next.0.clone());
            next
        } else {
            self.for_next_turn.pop(self.turn_takes_rows())?
        };
        if makes_rows {
            self.woken_for_rows.insert(waiter.clone());
        }
        self.woken_in_turn += 1;
        self.woken.insert(waiter.clone());
        Some(waiter)
    }

    /// When a new turn must begin for the requests that this one had no room for.
    #[inline]
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let is_worker_free = matches!(self.worker, Worker::Idle) && self.released.is_empty();
        let has_work = self.for_next_turn.has_ready(self.turn_takes_rows())
            || is_worker_free && self.for_worker.has_ready(self.disk_takes_rows());
        has_work.then(|| self.turn + REST_MIN)
    }

    /// Whether decoding so many bytes may take more than the free steps. A byte takes at most two.
    #[inline]
    pub(crate) fn is_large(&self, value_bytes: usize) -> bool {
        self.settings.as_ref().is_some_and(|settings| 2 * value_bytes > settings.free_steps)
    }

    /// Counts outcomes in the shell's memory. Returns false if there is no room.
    pub(crate) fn hold(&self, outcomes: &mut [Outcome]) -> bool {
        let memory = self.settings.as_ref().and_then(|settings| settings.memory.as_ref());
        memory.is_none_or(|memory| memory.hold(outcomes))
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.worker, Worker::Idle) && self.waiters().next().is_none()
    }

    /// The slots that wait to be woken.
    pub(super) fn waiting_slots(&self) -> impl Iterator<Item = &SlotKey> {
        self.waiters().filter_map(|waiter| match waiter {
            Waiter::Slot(key) => Some(key),
            Waiter::Operation(_) => None,
        })
    }

    fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        let busy = if let Worker::Busy(waiter, _) = &self.worker { Some(waiter) } else { None };
        self.for_worker.iter().chain(self.for_next_turn.iter()).chain(&self.for_dot).chain(busy)
    }

    fn has_room(&self) -> bool {
        self.settings.as_ref().is_some_and(|it| self.spent + it.request_steps <= it.turn_steps)
    }

    /// Whether rows may be made on this thread. Not if the worker's next task makes rows, because that task needs
    /// room on the disk at the moment when the worker becomes idle.
    #[inline]
    fn turn_takes_rows(&self) -> bool {
        !self.for_worker.are_rows_due() && self.disk_takes_rows()
    }

    #[inline]
    fn disk_takes_rows(&self) -> bool {
        self.settings.as_ref().is_none_or(|it| {
            let promised = self.woken_for_rows.len().saturating_mul(it.request_steps);
            self.unstored_steps.saturating_add(promised) / UNSTORED_TURNS_MAX <= it.turn_steps
        })
    }

    /// All events of a turn have the same time.
    fn note_time(&mut self, now: Instant) {
        if now != self.turn {
            (self.turn, self.spent, self.woken_in_turn) = (now, 0, 0);
        }
    }
}
