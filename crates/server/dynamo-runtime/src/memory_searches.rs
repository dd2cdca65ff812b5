//! Decides whether the event loop looks for a row in the database's memory before a read thread loads it.
//!
//! A failed search costs about half as much as the load, and the load repeats it. So while most searches fail, the
//! event loop makes only a few, to notice when they succeed again.

/// The searches stop after 17 failures in a row, and resume after at most 16 successes.
const MISSES_MAX: u8 = 32;
/// While most searches fail, this many reads skip the search for each read that makes it.
const SKIPPED_MAX: u8 = 15;

#[derive(Debug, Default)]
pub(crate) struct MemorySearches {
    /// Rises with each failed search, and falls with each successful one.
    misses: u8,
    skipped: u8,
}

impl MemorySearches {
    /// Whether the next read should skip the search.
    pub(crate) fn skips_next(&mut self) -> bool {
        let skips = self.misses > MISSES_MAX / 2 && self.skipped < SKIPPED_MAX;
        self.skipped = if skips { self.skipped + 1 } else { 0 };
        skips
    }

    pub(crate) fn note(&mut self, has_failed: bool) {
        self.misses = if has_failed {
            (self.misses + 1).min(MISSES_MAX)
        } else {
            self.misses.saturating_sub(1)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_become_rare_while_most_fail_and_resume_afterwards() {
        let mut searches = MemorySearches::default();
        let mut searches_of_1000_reads = |failures_in_ten: usize| {
            let mut count = 0;
            for _ in 0..1000 {
                if !searches.skips_next() {
                    searches.note(count % 10 < failures_in_ten);
                    count += 1;
                }
            }
            count
        };
        assert_eq!(searches_of_1000_reads(4), 1000);
        assert!(searches_of_1000_reads(8) < 100);
        assert!(searches_of_1000_reads(0) > 700);
    }
}
