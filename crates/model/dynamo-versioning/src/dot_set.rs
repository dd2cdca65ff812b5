//! Sets of dots, as intervals per actor.
//!
//! One type serves as a record's context, as a replica's dot clock and as its horizon. Most sets
//! are tiny: one to three actors with one interval each. Such a set needs no allocation. The
//! intervals are sorted, so the operations on two sets are single passes.

mod encoding;
mod intervals;

use core::fmt;

use dynamo_types::ActorId;

pub use encoding::DecodeDotSetError;

use crate::dot::Dot;
use intervals::{Interval, Intervals, List};

/// A set of dots.
///
/// Kept as half-open intervals `(lo, hi]`, sorted, disjoint and never adjacent, so that equal sets
/// are equal values and have equal bytes.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct DotSet {
    intervals: Intervals,
}

impl DotSet {
    /// The empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether no dot is in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.intervals.chunks()[0].is_empty()
    }

    /// Whether the dot is in it. O(log n).
    #[must_use]
    pub fn contains(&self, dot: Dot) -> bool {
        let candidate = self.intervals.first_ending_at_or_above((dot.actor, dot.counter));
        candidate.is_some_and(|i| i.actor == dot.actor && i.lo < dot.counter)
    }

    /// Adds one dot. A counter of 0 names no version and adds nothing.
    pub fn insert(&mut self, dot: Dot) {
        if let Some(lo) = dot.counter.checked_sub(1) {
            self.insert_interval(dot.actor, lo, dot.counter);
        }
    }

    /// Adds the dots `lo + 1 ..= hi` of an actor; nothing where `lo >= hi`.
    pub fn insert_interval(&mut self, actor: ActorId, lo: u64, hi: u64) {
        if lo < hi {
            self.intervals.insert(Interval { actor, lo, hi });
        }
    }

    /// Removes one dot, and splits its interval if necessary.
    pub fn remove(&mut self, dot: Dot) {
        if self.contains(dot) {
            self.subtract(&Self::from_iter([dot]));
        }
    }

    /// Adds all dots of the other set.
    pub fn union_with(&mut self, other: &Self) {
        // To add a few intervals to many, searching for each is faster than copying the many.
        let added = other.interval_count();
        if added <= 2 || added <= self.interval_count() / 16 {
            return other.intervals.iter().for_each(|new| self.intervals.insert(new));
        }
        if self.is_empty() {
            *self = other.clone();
            return;
        }
        let (left, right) = (self.intervals.flat(), other.intervals.flat());
        let mut joined = List::with_capacity(left.len().max(right.len()));
        let mut left = left.iter().copied().peekable();
        let mut right = right.iter().copied().peekable();
        loop {
            let next = match (left.peek(), right.peek()) {
                (Some(l), Some(r)) if (l.actor, l.lo) <= (r.actor, r.lo) => left.next(),
                (_, Some(_)) => right.next(),
                (_, None) => left.next(),
            };
            let Some(next) = next else { break };
            match joined.last_mut() {
                Some(last) if last.actor == next.actor && next.lo <= last.hi => {
                    last.hi = last.hi.max(next.hi);
                }
                _ => joined.push(next),
            }
        }
        self.intervals = Intervals::Flat(joined);
    }

    /// The dots that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let (mut lefts, mut rights) = (self.intervals.iter(), other.intervals.iter());
        let (mut next_left, mut next_right) = (lefts.next(), rights.next());
        let mut common = List::new();
        while let (Some(left), Some(right)) = (next_left, next_right) {
            let (lo, hi) = (left.lo.max(right.lo), left.hi.min(right.hi));
            if left.actor == right.actor && lo < hi {
                common.push(Interval { actor: left.actor, lo, hi });
            }
            if left.end() <= right.end() {
                next_left = lefts.next();
            } else {
                next_right = rights.next();
            }
        }
        Self { intervals: Intervals::Flat(common) }
    }

    /// Removes all dots of the other set from this one.
    pub fn subtract(&mut self, other: &Self) {
        let mut rest = List::with_capacity(self.intervals.len());
        for whole in self.intervals.iter() {
            let mut lo = whole.lo;
            // Searching keeps this quick if the other set is a whole dot clock.
            while lo < whole.hi
                && let Some(right) = other.intervals.first_beyond((whole.actor, lo))
                && right.start() < whole.end()
            {
                if lo < right.lo {
                    rest.push(Interval { lo, hi: right.lo, ..whole });
                }
                lo = right.hi;
            }
            if lo < whole.hi {
                rest.push(Interval { lo, ..whole });
            }
        }
        self.intervals = Intervals::Flat(rest);
    }

    /// Whether every dot of this set is in the other. The time follows the shorter set:
    /// a horizon may have very many, and a clock has few.
    #[must_use]
    pub fn is_subset_of(&self, other: &Self) -> bool {
        let mut next = self.intervals.chunks()[0].first();
        while let Some(i) = next {
            let covering = other.intervals.first_ending_at_or_above(i.end());
            let Some(o) = covering.filter(|o| o.start() <= i.start()) else { return false };
            // Skip all intervals that the same one covers.
            next = self.intervals.first_beyond(o.end());
        }
        true
    }

    /// All intervals `(actor, lo, hi)`, by actor, then counter.
    pub fn intervals(&self) -> impl Iterator<Item = (ActorId, u64, u64)> {
        self.intervals.iter().map(|i| (i.actor, i.lo, i.hi))
    }

    /// The last interval `(lo, hi)` of an actor.
    #[must_use]
    pub fn last_interval(&self, actor: ActorId) -> Option<(u64, u64)> {
        self.intervals.last_of(actor).map(|last| (last.lo, last.hi))
    }

    /// How many intervals the set has; its size in memory and in bytes follows this number.
    #[must_use]
    pub fn interval_count(&self) -> usize {
        self.intervals.len()
    }
}

impl FromIterator<Dot> for DotSet {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        let mut set = Self::new();
        for dot in dots {
            set.insert(dot);
        }
        set
    }
}

impl fmt::Debug for DotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (place, i) in self.intervals.iter().enumerate() {
            let comma = if place == 0 { "" } else { ", " };
            write!(f, "{comma}{}:({}, {}]", i.actor, i.lo, i.hi)?;
        }
        f.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    const A: ActorId = ActorId(1);
    const B: ActorId = ActorId(2);

    fn set(intervals: &[(ActorId, u64, u64)]) -> DotSet {
        let mut set = DotSet::new();
        for &(actor, lo, hi) in intervals {
            set.insert_interval(actor, lo, hi);
        }
        set
    }

    #[test]
    fn intervals_that_touch_become_one() {
        let mut dots = set(&[(A, 0, 1), (A, 2, 3), (B, 0, 1)]);
        assert_eq!(dots.interval_count(), 3);
        dots.insert(Dot::new(A, 2));
        assert_eq!(dots, set(&[(A, 0, 3), (B, 0, 1)]));
    }

    #[test]
    fn a_long_interval_swallows_all_that_lie_within() {
        let mut dots = set(&[(A, 1, 2), (A, 4, 5), (A, 7, 9), (B, 3, 4)]);
        dots.insert_interval(A, 1, 8);
        assert_eq!(dots, set(&[(A, 1, 9), (B, 3, 4)]));
    }

    fn expanded(set: &DotSet) -> BTreeSet<Dot> {
        set.intervals().flat_map(dots_of).collect()
    }

    fn dots_of((actor, lo, hi): (ActorId, u64, u64)) -> impl Iterator<Item = Dot> {
        (lo + 1..=hi).map(move |counter| Dot::new(actor, counter))
    }

    fn any_intervals() -> impl Strategy<Value = Vec<(ActorId, u64, u64)>> {
        let length = prop_oneof![12 => 1..3u64, 1 => 1..60u64];
        let one = (1..4u64, 0..100u64, length).prop_map(|(id, lo, n)| (ActorId(id), lo, lo + n));
        prop::collection::vec(one, 0..90)
    }

    proptest! {
        #[test]
        fn chunked_sets_behave_like_sets_of_dots(a in any_intervals(), b in any_intervals()) {
            let [dots_a, dots_b] =
                [&a, &b].map(|all| all.iter().copied().flat_map(dots_of).collect::<BTreeSet<_>>());
            let (left, right) = (set(&a), set(&b));
            prop_assert_eq!(&expanded(&left), &dots_a);
            prop_assert_eq!(left.interval_count(), left.intervals().count());
            prop_assert!(left.intervals.chunks().iter().all(|chunk| chunk.len() <= 4));
            prop_assert!(dots_b.iter().all(|dot| left.contains(*dot) == dots_a.contains(dot)));
            for actor in (0..5).map(ActorId) {
                let last = left.intervals().filter(|it| it.0 == actor).last();
                prop_assert_eq!(left.last_interval(actor), last.map(|it| (it.1, it.2)));
            }

            // The decoder rejects intervals that touch, and returns a flat set.
            let mut bytes = Vec::new();
            left.encode(&mut bytes);
            prop_assert_eq!(DotSet::decode(&bytes), Ok((set(&a), left.encoded_len())));

            let (mut union, mut difference) = (set(&a), set(&a));
            union.union_with(&right);
            difference.subtract(&right);
            prop_assert_eq!(&union, &set(&[a, b].concat()));
            prop_assert_eq!(expanded(&difference), &dots_a - &dots_b);
            prop_assert_eq!(expanded(&left.intersection(&right)), &dots_a & &dots_b);
            prop_assert_eq!(left.is_subset_of(&right), dots_a.is_subset(&dots_b));
            prop_assert!(left.is_subset_of(&union) && difference.is_subset_of(&left));
        }
    }

    #[test]
    fn a_dot_in_the_middle_splits_its_interval_when_it_leaves() {
        let mut dots = set(&[(A, 0, 3)]);
        dots.remove(Dot::new(A, 2));
        assert_eq!(dots.intervals().collect::<Vec<_>>(), vec![(A, 0, 1), (A, 2, 3)]);
        dots.remove(Dot::new(A, 2));
        dots.remove(Dot::new(A, 1));
        dots.remove(Dot::new(A, 3));
        assert!(dots.is_empty());
    }

    #[test]
    fn the_last_interval_is_the_actors_own() {
        let dots = set(&[(A, 0, 1), (A, 5, 7), (B, 1, 2)]);
        assert_eq!(dots.last_interval(A), Some((5, 7)));
        assert_eq!(dots.last_interval(B), Some((1, 2)));
        assert_eq!(dots.last_interval(ActorId(0)), None);
        assert_eq!(dots.last_interval(ActorId(9)), None);
    }

    #[test]
    fn a_counter_of_zero_is_no_dot() {
        let mut dots = DotSet::new();
        dots.insert(Dot::new(A, 0));
        assert!(dots.is_empty());
        assert!(!set(&[(A, 0, 3)]).contains(Dot::new(A, 0)));
    }
}
