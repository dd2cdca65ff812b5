//! The times in which processes were entitled to a lock, and the search for two at once.

use std::time::{Duration, Instant};

/// A lock expires by the cluster's time, which may be a little ahead of this program's clock.
const CLOCK_SLACK: Duration = Duration::from_millis(250);

/// A time in which a process certainly had the right to a lock.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Holding {
    /// The node that the holder prefers.
    pub(super) node: u16,
    pub(super) asked: Instant,
    pub(super) from: Instant,
    pub(super) until: Instant,
}

impl Holding {
    /// The right begins with the answer. It ends when the release begins, or when the lock may have
    /// expired, which counts from the request. Returns `None` if the answer came later than that.
    pub(super) fn new(
        node: u16,
        [asked, granted, released]: [Instant; 3],
        lifetime: Duration,
    ) -> Option<Self> {
        let until = released.min(asked + lifetime.saturating_sub(CLOCK_SLACK));
        (granted < until).then_some(Self { node, asked, from: granted, until })
    }
}

/// The first two holdings of one lock that share a moment.
pub(super) fn overlap(holdings: &[Holding]) -> Option<(Holding, Holding)> {
    let mut sorted = holdings.to_vec();
    sorted.sort_by_key(|holding| holding.from);
    sorted.windows(2).map(|pair| (pair[0], pair[1])).find(|(first, next)| next.from < first.until)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Holding, overlap};
    use crate::clock;

    /// Each row has the milliseconds of a request, its answer and the release. Locks last two seconds.
    fn has_overlap(rows: &[[u64; 3]]) -> bool {
        let start = clock::now();
        let holding = |row: &[u64; 3]| {
            Holding::new(1, row.map(|ms| start + Duration::from_millis(ms)), Duration::from_secs(2))
        };
        overlap(&rows.iter().filter_map(holding).collect::<Vec<_>>()).is_some()
    }

    #[test]
    fn a_grant_before_the_release_is_an_overlap() {
        assert!(has_overlap(&[[0, 90, 200], [300, 310, 400], [0, 10, 100]]));
        assert!(!has_overlap(&[[0, 110, 200], [300, 310, 400], [0, 10, 100]]));
    }

    #[test]
    fn a_lock_that_may_have_expired_has_no_holder() {
        assert!(has_overlap(&[[0, 1000, 5000], [0, 1500, 1600]]));
        assert!(!has_overlap(&[[0, 1000, 5000], [2000, 2100, 2200]]));
        assert!(!has_overlap(&[[0, 2150, 2300], [2000, 2100, 2200]]), "the answer came too late");
    }
}
