//! A sorted list that finds a rank without counting single elements.

use alloc::vec::Vec;

/// A change moves at most this many elements, and a rank adds up one length for each chunk.
const CHUNK_MAX: usize = if cfg!(test) { 8 } else { 256 };

/// Distinct elements in order. No chunk is empty, and none of several is below a quarter of the most.
#[derive(Debug, Clone)]
pub(crate) struct Ranked<T> {
    chunks: Vec<Vec<T>>,
    len: usize,
}

impl<T: Ord> Ranked<T> {
    pub(crate) fn of_sorted(elements: Vec<T>) -> Self {
        let (len, mut elements, mut chunks) = (elements.len(), elements.into_iter(), Vec::new());
        while elements.len() > 0 {
            let count = if elements.len() <= CHUNK_MAX { CHUNK_MAX } else { CHUNK_MAX / 2 };
            chunks.push(elements.by_ref().take(count).collect());
        }
        Self { chunks, len }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// How many elements meet a condition that holds for all elements up to some rank.
    pub(crate) fn count_while(&self, holds: impl Fn(&T) -> bool) -> usize {
        let (before, rest) = self.chunks.split_at(self.chunks_while(&holds));
        let within = rest.first().map_or(0, |chunk| chunk.partition_point(holds));
        before.iter().map(Vec::len).sum::<usize>() + within
    }

    /// The elements from this rank on.
    pub(crate) fn from(&self, mut rank: usize) -> impl Iterator<Item = &T> {
        self.chunks.iter().flat_map(move |chunk| {
            let skipped = rank.min(chunk.len());
            rank -= skipped;
            &chunk[skipped..]
        })
    }

    pub(crate) fn insert(&mut self, element: T) {
        self.len += 1;
        let Some(last) = self.chunks.len().checked_sub(1) else {
            return self.chunks.push(Vec::from([element]));
        };
        let place = self.chunks_while(|other| *other < element).min(last);
        let chunk = &mut self.chunks[place];
        chunk.insert(chunk.partition_point(|other| *other < element), element);
        self.split_if_full(place);
    }

    pub(crate) fn remove(&mut self, element: &T) {
        let place = self.chunks_while(|other| other < element);
        let chunk = self.chunks.get_mut(place).expect("only a present element is removed");
        chunk.remove(chunk.binary_search(element).expect("only a present element is removed"));
        self.len -= 1;
        if self.len == 0 {
            self.chunks.clear();
        } else if chunk.len() < CHUNK_MAX / 4 && self.chunks.len() > 1 {
            let first = place.saturating_sub(1);
            let second = self.chunks.remove(first + 1);
            self.chunks[first].extend(second);
            self.split_if_full(first);
        }
    }

    fn chunks_while(&self, holds: impl Fn(&T) -> bool) -> usize {
        self.chunks.partition_point(|chunk| chunk.last().is_some_and(&holds))
    }

    fn split_if_full(&mut self, place: usize) {
        let chunk = &mut self.chunks[place];
        if chunk.len() > CHUNK_MAX {
            let second = chunk.split_off(chunk.len() / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(place + 1, second);
        }
    }
}

impl<T: Ord> PartialEq for Ranked<T> {
    fn eq(&self, other: &Self) -> bool {
        self.from(0).eq(other.from(0))
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_agrees_with_a_set_and_keeps_its_chunks_filled(
            mut set in prop::collection::btree_set(0..60u8, 0..60),
            toggled in prop::collection::vec(0..60u8, 0..200),
        ) {
            let mut ranked = Ranked::of_sorted(set.iter().copied().collect());
            for element in toggled {
                if BTreeSet::remove(&mut set, &element) {
                    ranked.remove(&element);
                } else {
                    set.insert(element);
                    ranked.insert(element);
                }
                let rank = ranked.count_while(|other| *other < element);
                prop_assert_eq!((rank, ranked.len()), (set.range(..element).count(), set.len()));
                prop_assert!(ranked.from(rank).eq(set.range(element..)));
                let least = if ranked.chunks.len() > 1 { CHUNK_MAX / 4 } else { 1 };
                prop_assert!(ranked.chunks.iter().all(|it| (least..=CHUNK_MAX).contains(&it.len())));
            }
        }
    }
}
