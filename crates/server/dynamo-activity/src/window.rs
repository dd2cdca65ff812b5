//! A bounded table of recent figures by key.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_types::{Instant, ObjectName};

/// What a [`Window`] keeps figures for.
pub(crate) trait Name: Ord {
    /// A copy that keeps no request's buffer alive.
    fn to_stored(&self) -> Self;
}

impl Name for ObjectName {
    fn to_stored(&self) -> Self {
        self.detached()
    }
}

/// Holds the current period and the previous one, so a figure stays for one to two periods.
#[derive(Debug)]
pub(crate) struct Window<T, K = ObjectName> {
    period: Duration,
    /// The most keys in one period.
    capacity: usize,
    /// A full table drops the half with the lowest ranks.
    rank: fn(&T) -> u64,
    /// The number of the current period, counted from the clock's zero.
    number: u64,
    /// The highest rank that the current period has dropped.
    floor: u64,
    current: BTreeMap<K, T>,
    previous: BTreeMap<K, T>,
}

impl<T: Default, K: Name> Window<T, K> {
    pub(crate) fn new(period: Duration, capacity: usize, rank: fn(&T) -> u64) -> Self {
        let (current, previous) = Default::default();
        Self { period, capacity, rank, number: 0, floor: 0, current, previous }
    }

    /// Whether [`advance`](Self::advance) would begin a new period.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now.saturating_since(Instant::ZERO).as_secs() / self.period.as_secs() > self.number
    }

    /// Begins a new period if one is due. Returns the time that the table then covers.
    pub(crate) fn advance(&mut self, now: Instant) -> Duration {
        let elapsed = now.saturating_since(Instant::ZERO);
        let number = elapsed.as_secs() / self.period.as_secs();
        if number > self.number {
            self.previous = std::mem::take(&mut self.current);
            if number > self.number + 1 {
                self.previous.clear();
            }
            (self.number, self.floor) = (number, 0);
        }
        elapsed
            .saturating_sub(Duration::from_secs(number.saturating_sub(1) * self.period.as_secs()))
    }

    /// Whether a key of this rank could still be among the highest of the period.
    pub(crate) fn admits(&self, rank: u64) -> bool {
        rank > self.floor
    }

    pub(crate) fn update(&mut self, name: &K, change: impl FnOnce(&mut T)) {
        if let Some(figure) = self.current.get_mut(name) {
            return change(figure);
        }
        if self.current.len() == self.capacity {
            self.drop_lower_half();
        }
        change(self.current.entry(name.to_stored()).or_default());
    }

    /// The figure of the current period, if the key has one.
    pub(crate) fn get_mut(&mut self, name: &K) -> Option<&mut T> {
        self.current.get_mut(name)
    }

    fn drop_lower_half(&mut self) {
        let (rank, half) = (self.rank, self.capacity / 2);
        let mut ranks: Vec<u64> = self.current.values().map(rank).collect();
        let (_, &mut median, higher) = ranks.select_nth_unstable(half - 1);
        let mut kept_ties = higher.iter().filter(|other| **other == median);
        self.current
            .retain(|_, it| rank(it) > median || rank(it) == median && kept_ties.next().is_some());
        self.floor = median;
    }

    /// A key appears once for each period in which it has a figure.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &T)> {
        self.previous.iter().chain(&self.current)
    }
}
