//! How many requests of clients fail during a round of restarts.

use std::fmt;

/// The failed share may be twice that of plain restarts, plus this margin. Chance stays far below
/// the margin, and one incompatible node in five would far exceed it.
const MARGIN_PERCENT: u64 = 5;

/// How requests ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Requests {
    answered: u64,
    /// Those that failed, and those with an unknown outcome.
    failed: u64,
}

impl Requests {
    /// From the numbers of successful, failed and unknown requests.
    pub(super) fn of_counts([answered, failed, unknown]: [u64; 3]) -> Self {
        Self { answered, failed: failed + unknown }
    }

    /// Those that came after an earlier count.
    pub(super) fn since(self, before: Self) -> Self {
        Self { answered: self.answered - before.answered, failed: self.failed - before.failed }
    }

    /// Whether a greater share failed than restarts alone explain.
    pub(super) fn fail_more_than(self, restarts: Self) -> bool {
        self.failed_per_cent() > 2 * restarts.failed_per_cent() + MARGIN_PERCENT
    }

    fn failed_per_cent(self) -> u64 {
        100 * self.failed / (self.answered + self.failed).max(1)
    }
}

impl fmt::Display for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { answered, failed } = self;
        write!(f, "{answered} requests answered, {failed} not ({} %)", self.failed_per_cent())
    }
}

#[cfg(test)]
mod tests {
    use super::Requests;

    #[test]
    fn failures_beyond_those_of_restarts_are_noticed() {
        let restarts = Requests::of_counts([980, 15, 5]);
        assert_eq!(restarts.to_string(), "980 requests answered, 20 not (2 %)");
        for (counts, is_more) in [([95, 4, 1], false), ([91, 9, 0], false), ([80, 10, 10], true)] {
            let later = Requests::of_counts(counts);
            assert_eq!(later.fail_more_than(restarts), is_more, "{later}");
        }
        assert!(!Requests::of_counts([0, 0, 0]).fail_more_than(restarts));
    }

    #[test]
    fn earlier_requests_do_not_count() {
        let (before, now) = ([10, 2, 1], [30, 3, 4]);
        let since = Requests::of_counts(now).since(Requests::of_counts(before));
        assert_eq!(since, Requests::of_counts([20, 4, 0]));
    }
}
