//! The names of all checkpoints that were taken on a disk.

use alloc::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dynamo_types::{ActorId, CheckpointName, Format};

const VERSION: u8 = 1;

/// Processes that a disk remembers, at 16 bytes each. If another member knows this node by a
/// checkpoint of an older process, the two have not met for half as many restarts. The disk then counts
/// as rolled back, which costs a refill and loses nothing.
const PROCESSES_MAX: usize = 1024;

/// The format from which checkpoint numbers carry the generation of their disk. An older program would
/// number its checkpoints in generation 0 again.
pub const GENERATIONS_FROM: Format = Format(5);

/// The bits of a checkpoint's number that count within a generation: a thousand checkpoints a second for
/// 34 years.
const COUNT_BITS: u32 = 40;
/// The last generation. A disk that reaches it goes on with the names that its copies adopt.
const GENERATION_MAX: u64 = u64::MAX >> COUNT_BITS;

/// The generation in which a checkpoint was taken. It rises whenever its node has recovered from the loss
/// of a disk (protocol rule 14).
pub(crate) fn generation_of(name: CheckpointName) -> u64 {
    name.number >> COUNT_BITS
}

/// The least generation that a disk with witnesses begins after so many reconfigurations in its cluster. Half of all generations
/// stay free for later losses.
pub(crate) fn least_generation(reconfigurations: u64) -> u64 {
    1 + reconfigurations.min(GENERATION_MAX / 2)
}

/// How many checkpoints each process took on a disk, oldest process first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointNames {
    processes: VecDeque<(ActorId, u64)>,
}

impl CheckpointNames {
    /// The names of a disk that no earlier process has used.
    #[must_use]
    pub fn of_process(process: ActorId) -> Self {
        Self { processes: VecDeque::from([(process, 0)]) }
    }

    /// Adds the names that earlier processes took, and continues their generation. Beyond the bound, the
    /// oldest processes are forgotten.
    #[must_use]
    pub fn after(mut self, earlier: Self) -> Self {
        self.begin_generation(earlier.generation());
        for process in earlier.processes.into_iter().rev() {
            if self.processes.len() < PROCESSES_MAX {
                self.processes.push_front(process);
            }
        }
        self
    }

    /// The disk's present generation.
    pub(crate) fn generation(&self) -> u64 {
        self.processes.back().map_or(0, |(_, number)| number >> COUNT_BITS)
    }

    /// Numbers further checkpoints in this generation, unless the present one is later.
    pub(crate) fn begin_generation(&mut self, generation: u64) {
        let (_, number) = self.processes.back_mut().expect("there is always this process");
        *number = (generation.min(GENERATION_MAX) << COUNT_BITS).max(*number);
    }

    /// Checkpoint 0 of this process in a generation. Every row that lists the process in that generation
    /// contains it.
    pub(crate) fn first_of(&self, generation: u64) -> CheckpointName {
        let (process, _) = self.processes.back().expect("there is always this process");
        CheckpointName { process: *process, number: generation << COUNT_BITS }
    }

    /// Whether the disk has gone half of the way to forgetting this checkpoint's process.
    pub(crate) fn is_fading(&self, name: CheckpointName) -> bool {
        let mut older = self.processes.iter().rev().skip(PROCESSES_MAX / 2);
        older.any(|(process, _)| *process == name.process)
    }

    /// Whether no earlier process has left its name on this disk.
    pub(crate) fn is_of_one_process(&self) -> bool {
        self.processes.len() == 1
    }

    /// The name of the next checkpoint of this process.
    pub fn take(&mut self) -> CheckpointName {
        let (process, number) = self.processes.back_mut().expect("there is always this process");
        *number += 1;
        CheckpointName { process: *process, number: *number }
    }

    /// Whether this checkpoint was taken on this disk.
    #[must_use]
    pub fn contains(&self, name: CheckpointName) -> bool {
        let taken = |(process, number): &(ActorId, u64)| {
            CheckpointName { process: *process, number: *number }.includes(name)
        };
        self.processes.iter().any(taken)
    }

    /// Encodes the row.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut row = BytesMut::with_capacity(1 + self.processes.len() * 16);
        row.put_u8(VERSION);
        for (process, number) in &self.processes {
            row.put_u64(process.0);
            row.put_u64(*number);
        }
        row.freeze()
    }

    /// What [`CheckpointNames::encode`] wrote; `None` if the row is not one of this version.
    #[must_use]
    pub fn decode(row: &[u8]) -> Option<Self> {
        let mut rest = row;
        if rest.try_get_u8().ok()? != VERSION || !rest.len().is_multiple_of(16) {
            return None;
        }
        let mut processes = VecDeque::with_capacity(rest.len() / 16);
        while rest.has_remaining() {
            processes.push_back((ActorId(rest.get_u64()), rest.get_u64()));
        }
        (1..=PROCESSES_MAX).contains(&processes.len()).then_some(Self { processes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_knows_what_its_processes_took_and_nothing_else() {
        let mut first = CheckpointNames::of_process(ActorId(1));
        let image = first.clone();
        let (one, two) = (first.take(), first.take());
        assert!(first.contains(one) && first.contains(two));
        let first = CheckpointNames::decode(&first.encode()).unwrap();
        let mut second = CheckpointNames::of_process(ActorId(2)).after(first);
        let three = second.take();
        assert!(second.contains(one) && second.contains(two) && second.contains(three));
        assert!(!second.contains(CheckpointName { process: ActorId(1), number: 3 }));
        let back = CheckpointNames::of_process(ActorId(3)).after(image);
        assert!(!back.contains(one) && !back.contains(three), "it was set back");
    }

    #[test]
    fn a_generation_outlasts_its_process_and_never_goes_back() {
        let mut first = CheckpointNames::of_process(ActorId(1));
        let (early, stored) = (first.take(), first.clone());
        first.begin_generation(3);
        first.begin_generation(2);
        let late = first.take();
        assert_eq!([early, late].map(generation_of), [0, 3]);
        assert!(
            first.contains(early) && stored.contains(first.first_of(0)) && !stored.contains(late)
        );
        let first = CheckpointNames::decode(&first.encode()).unwrap();
        let mut second = CheckpointNames::of_process(ActorId(2)).after(first);
        assert_eq!(generation_of(second.take()), 3);
        second.begin_generation(u64::MAX);
        assert_eq!(generation_of(second.take()), GENERATION_MAX);
    }

    #[test]
    fn the_oldest_processes_are_forgotten_and_torn_rows_refused() {
        let mut names = CheckpointNames::of_process(ActorId(0));
        let oldest = names.take();
        for process in 1..=PROCESSES_MAX as u64 {
            names = CheckpointNames::of_process(ActorId(process)).after(names);
            names.take();
            let is_in_older_half = (PROCESSES_MAX / 2..PROCESSES_MAX).contains(&(process as usize));
            assert_eq!(names.is_fading(oldest), is_in_older_half, "after {process} restarts");
        }
        assert!(!names.contains(oldest));
        assert!(names.contains(CheckpointName { process: ActorId(1), number: 1 }));
        let row = names.encode();
        assert_eq!(CheckpointNames::decode(&row), Some(names));
        assert_eq!(CheckpointNames::decode(&row[..row.len() - 1]), None);
        assert_eq!(CheckpointNames::decode(&[]), None);
        assert_eq!(CheckpointNames::decode(&[VERSION]), None);
    }
}
