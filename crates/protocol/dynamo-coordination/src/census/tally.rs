//! Counts a large grouped bucket. Its keys cluster on the ring, so no place is a sample of the others.
//!
//! The tally reads the bucket's index rows in ring order, and loads a few records of each page to learn
//! their sizes and the share of tombstones. If its time ends first, the result omits the rest.

use alloc::vec::Vec;

use dynamo_types::{Instant, Position};

/// The first pages are short and sampled densely, so that a bucket of some thousand keys has a good sample.
const SHORT_PAGES: u32 = 32;
/// The rows of a page, and the records that it loads.
const SHORT_PAGE: (u32, usize) = (128, 32);
/// A load costs far more than an index row, so the later pages load few records.
const LONG_PAGE: (u32, usize) = (1024, 16);

/// The progress through one bucket's index.
#[derive(Debug)]
pub struct Tally {
    /// Where the next page begins; `None` at the end of the bucket.
    next: Option<Position>,
    pages: u32,
    until: Instant,
}

impl Tally {
    /// A tally that begins no page from `until` on, except its first.
    #[must_use]
    pub fn new(until: Instant) -> Self {
        Self { next: Some(Position(0)), pages: 0, until }
    }

    /// The first position and the number of rows to read; `None` if the tally is over.
    #[must_use]
    pub fn next_page(&self, now: Instant) -> Option<(Position, u32)> {
        Some((self.next.filter(|_| self.pages == 0 || now < self.until)?, self.page().0))
    }

    /// Takes a page, which ended at `stopped_at` unless it was the last. Returns the rows to load. They
    /// are spread over the page, because neighbours belong to one group and are often deleted together.
    pub fn page_read<T>(&mut self, rows: Vec<T>, stopped_at: Option<Position>) -> Vec<T> {
        let step = rows.len().div_ceil(self.page().1).max(1);
        self.next = stopped_at.and_then(|last| last.0.checked_add(1)).map(Position);
        self.pages = self.pages.saturating_add(1);
        rows.into_iter().step_by(step).collect()
    }

    /// Whether all rows of the bucket were read.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    fn page(&self) -> (u32, usize) {
        if self.pages < SHORT_PAGES { SHORT_PAGE } else { LONG_PAGE }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_loaded_record_of_the_first_four_thousand_stands_for_more_than_four() {
        let (mut tally, mut read) = (Tally::new(Instant(1)), 0);
        while let Some((_, rows)) = tally.next_page(Instant(0)).filter(|_| read < 4_000) {
            read += rows;
            let loaded = tally.page_read((0..rows).collect(), Some(Position(read.into())));
            assert!(loaded.len() * 4 >= rows as usize);
        }
        assert!(read >= 4_000);
    }

    #[test]
    fn a_tally_samples_whole_pages_and_is_incomplete_if_its_time_ends() {
        let (early, late) = (Instant(9), Instant(10));
        let mut tally = Tally::new(late);
        assert_eq!(tally.next_page(late), Some((Position(0), 128)));
        let loaded = tally.page_read((0..128).collect(), Some(Position(7)));
        assert_eq!((loaded.len(), loaded.last()), (32, Some(&124)));
        assert_eq!(tally.next_page(early), Some((Position(8), 128)));
        assert!(tally.next_page(late).is_none() && !tally.is_complete());
        assert!(tally.page_read(Vec::<u8>::new(), None).is_empty());
        assert!(tally.next_page(early).is_none() && tally.is_complete());
    }
}
