//! A bounded table of recent figures by key.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_types::{Instant, ObjectName};

/// Holds the current period and the previous one, so a figure stays for one to two periods.
#[derive(Debug)]
pub(crate) struct Window<T> {
    period: Duration,
    /// The most keys in one period.
    capacity: usize,
    /// A full table drops the half with the lowest ranks.
    rank: fn(&T) -> u64,
    /// The number of the current period, counted from the clock's zero.
    number: u64,
    /// The highest rank that the current period has dropped.
    floor: u64,
    current: BTreeMap<ObjectName, T>,
    previous: BTreeMap<ObjectName, T>,
}

impl<T: Default> Window<T> {
    pub(crate) fn new(period: Duration, capacity: usize, rank: fn(&T) -> u64) -> Self {
        let (current, previous) = Default::default();
        Self { period, capacity, rank, number: 0, floor: 0, current, previous }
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

    pub(crate) fn update(&mut self, name: &ObjectName, change: impl FnOnce(&mut T)) {
        if let Some(figure) = self.current.get_mut(name) {
            return change(figure);
        }
        if self.current.len() == self.capacity {
            self.drop_lower_half();
        }
        change(self.current.entry(name.detached()).or_default());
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
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ObjectName, &T)> {
        self.previous.iter().chain(&self.current)
    }
}
