//! A queue whose entries each wait only until a time of their own.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_types::Instant;

/// Entries in the order of their arrival. The owner bounds their number.
#[derive(Debug)]
pub(crate) struct Waitlist<T> {
    entries: BTreeMap<u64, (Instant, T)>,
    deadlines: BTreeSet<(Instant, u64)>,
    arrivals: u64,
}

impl<T> Default for Waitlist<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), deadlines: BTreeSet::new(), arrivals: 0 }
    }
}

impl<T> Waitlist<T> {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn push(&mut self, entry: T, late_at: Instant) {
        self.arrivals += 1;
        self.entries.insert(self.arrivals, (late_at, entry));
        self.deadlines.insert((late_at, self.arrivals));
    }

    pub(crate) fn first(&self) -> Option<&T> {
        self.entries.values().next().map(|(_, entry)| entry)
    }

    pub(crate) fn pop_first(&mut self) -> Option<T> {
        self.remove(*self.entries.keys().next()?)
    }

    /// When the next entry is late.
    pub(crate) fn late_at(&self) -> Option<Instant> {
        self.deadlines.first().map(|(late_at, _)| *late_at)
    }

    /// Takes an entry that is late, wherever it stands.
    pub(crate) fn pop_late(&mut self, now: Instant) -> Option<T> {
        let (_, arrival) = *self.deadlines.first().filter(|(late_at, _)| *late_at <= now)?;
        self.remove(arrival)
    }

    /// Takes the chosen entries, in their order.
    pub(crate) fn extract(&mut self, is_chosen: impl Fn(&T) -> bool) -> Vec<T> {
        let chosen = self.entries.iter().filter(|(_, (_, entry))| is_chosen(entry));
        let arrivals: Vec<u64> = chosen.map(|(arrival, _)| *arrival).collect();
        arrivals.into_iter().filter_map(|arrival| self.remove(arrival)).collect()
    }

    fn remove(&mut self, arrival: u64) -> Option<T> {
        let (late_at, entry) = self.entries.remove(&arrival)?;
        self.deadlines.remove(&(late_at, arrival));
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_wait_behind_a_long_one_ends_on_time() {
        let mut list = Waitlist::default();
        for (name, at) in [('a', 9), ('b', 2), ('c', 5), ('d', 1)] {
            list.push(name, Instant(at));
        }
        assert_eq!(list.extract(|name| *name == 'd'), ['d']);
        assert_eq!((list.late_at(), list.pop_late(Instant(1))), (Some(Instant(2)), None));
        assert_eq!(list.pop_late(Instant(2)), Some('b'));
        assert_eq!([(); 3].map(|()| list.pop_first()), [Some('a'), Some('c'), None]);
        assert_eq!(list.late_at(), None);
    }
}
