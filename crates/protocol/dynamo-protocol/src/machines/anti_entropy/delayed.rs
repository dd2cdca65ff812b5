//! The reads and stores of anti-entropy that wait for the background budget.

use alloc::collections::{BTreeMap, VecDeque};

use dynamo_repair::anti_entropy::{AntiEntropy, AntiEntropyEffect, ReadId};
use dynamo_repair::budget::Work;

use super::LeafScan;
use super::pages::PageRead;

/// At most 288 sessions run concurrently. Each of them reads 16 records and a few leaves at a time, and
/// stores up to 256 KiB of received records, which are 3,000 at most.
const TASKS_MAX: usize = 900_000;
/// A queue is searched for tasks of ended sessions only from this length on.
const TASKS_MANY: usize = 4_096;

#[derive(Debug)]
pub(super) enum Task {
    Effect(AntiEntropyEffect),
    Page(PageRead),
    /// The next scan of a large leaf.
    Leaf(LeafScan),
}

/// One queue for each kind of work.
#[derive(Debug, Default)]
pub(super) struct Delayed(BTreeMap<Work, Queue>);

#[derive(Debug, Default)]
struct Queue {
    tasks: VecDeque<Task>,
    /// How many tasks were left when those of ended sessions were last dropped.
    kept: usize,
}

impl Task {
    fn is_awaited_by(&self, machine: &AntiEntropy) -> bool {
        match self {
            Self::Effect(effect) => machine.is_awaited(effect),
            Self::Page(PageRead { read, .. }) | Self::Leaf(LeafScan { read, .. }) => {
                machine.is_read_awaited(*read)
            }
        }
    }
}

impl Delayed {
    pub(super) fn push(&mut self, work: Work, task: Task, machine: &AntiEntropy) {
        let Queue { tasks, kept } = self.0.entry(work).or_default();
        tasks.push_back(task);
        if tasks.len() >= (*kept * 2).max(TASKS_MANY) {
            tasks.retain(|task| task.is_awaited_by(machine));
            *kept = tasks.len();
        }
    }

    /// Continues a leaf before any other task, so that few leaves hold their items in memory.
    pub(super) fn resume(&mut self, leaf: LeafScan) {
        self.0.entry(leaf.work).or_default().tasks.push_front(Task::Leaf(leaf));
    }

    /// The oldest task that a session still needs.
    pub(super) fn pop(&mut self, work: Work, machine: &AntiEntropy) -> Option<Task> {
        let tasks = &mut self.0.get_mut(&work)?.tasks;
        core::iter::from_fn(|| tasks.pop_front()).find(|task| task.is_awaited_by(machine))
    }

    /// The kinds of work that have tasks.
    pub(super) fn kinds(&self) -> impl Iterator<Item = Work> {
        self.0.iter().filter(|(_, queue)| !queue.tasks.is_empty()).map(|(work, _)| *work)
    }

    pub(super) fn effects(&self) -> impl Iterator<Item = &AntiEntropyEffect> {
        self.tasks().filter_map(|task| if let Task::Effect(it) = task { Some(it) } else { None })
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = ReadId> {
        self.tasks().filter_map(|task| match task {
            Task::Page(PageRead { read, .. }) | Task::Leaf(LeafScan { read, .. }) => Some(*read),
            Task::Effect(_) => None,
        })
    }

    fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.0.values().flat_map(|queue| &queue.tasks)
    }

    pub(super) fn check_invariants(&self) {
        let is_bounded = self.0.values().all(|queue| queue.tasks.len() <= TASKS_MAX);
        assert!(is_bounded, "what the budget holds back is bounded");
    }
}
