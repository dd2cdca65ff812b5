//! Orders the objects that are read ahead by their position on the ring.
//!
//! Concurrent requests for one partition share packets, syncs and, in a linearizable bucket, votes. So
//! objects start in sweeps over the ring, while new ones keep arriving. Nothing waits for the backlog
//! to fill, so a slow source only makes the order less dense.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use dynamo_types::Position;

/// The objects that have not started. Those of one key start one at a time, in the order of their arrival.
pub(crate) struct Backlog<T> {
    /// The objects that may start.
    ready: BTreeMap<Position, T>,
    /// For each key with an object that is ready or has started: the key's later objects.
    repeats: BTreeMap<Position, VecDeque<T>>,
    /// The position of the object that started last.
    sweep: Position,
    len: usize,
}

impl<T> Backlog<T> {
    pub(crate) fn new() -> Self {
        Self { ready: BTreeMap::new(), repeats: BTreeMap::new(), sweep: Position(0), len: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn push(&mut self, position: Position, object: T) {
        self.len += 1;
        match self.repeats.entry(position) {
            Entry::Occupied(mut later) => later.get_mut().push_back(object),
            Entry::Vacant(first) => {
                first.insert(VecDeque::new());
                self.ready.insert(position, object);
            }
        }
    }

    /// Takes the next object of the sweep if it `fits`. The caller must [`finish`](Self::finish) it later.
    pub(crate) fn start_if(&mut self, fits: impl FnOnce(&T) -> bool) -> Option<(Position, T)> {
        let (&position, next) = self.ready.range(self.sweep..).chain(&self.ready).next()?;
        if !fits(next) {
            return None;
        }
        (self.sweep, self.len) = (position, self.len - 1);
        self.ready.remove_entry(&position)
    }

    /// Lets the next object of the same key start.
    pub(crate) fn finish(&mut self, position: Position) {
        match self.repeats.get_mut(&position).and_then(VecDeque::pop_front) {
            Some(next) => drop(self.ready.insert(position, next)),
            None => drop(self.repeats.remove(&position)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start_all(backlog: &mut Backlog<char>) -> String {
        std::iter::from_fn(|| backlog.start_if(|_| true)).map(|(_, object)| object).collect()
    }

    #[test]
    fn objects_start_in_sweeps_and_a_repeated_key_delays_only_itself() {
        let mut backlog = Backlog::new();
        for (position, object) in [(5, 'e'), (2, 'b'), (2, 'B'), (3, 'c'), (2, 'ß')] {
            backlog.push(Position(position), object);
        }
        assert_eq!(backlog.start_if(|_| false), None);
        assert_eq!((start_all(&mut backlog).as_str(), backlog.len()), ("bce", 2));

        backlog.push(Position(1), 'a');
        backlog.push(Position(6), 'f');
        backlog.finish(Position(2));
        assert_eq!(start_all(&mut backlog), "faB");
        backlog.finish(Position(2));
        assert_eq!(start_all(&mut backlog), "ß");
        [1, 2, 3, 5, 6].into_iter().for_each(|position| backlog.finish(Position(position)));
        assert!(backlog.repeats.is_empty() && backlog.len() == 0);
    }
}
