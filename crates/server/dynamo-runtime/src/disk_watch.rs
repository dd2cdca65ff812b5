//! Measures how far the disk has fallen behind, and remembers what was refused because of it.
//!
//! The *delay* is how long a new write would wait: as long as the oldest queued write has waited,
//! or as long as the queue takes at the disk's latest pace, whichever is more.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_service::metrics::DiskReport;
use dynamo_types::Instant;
use dynamo_types::limits::TIMEOUT_MS_MAX;

/// How often the delay is reviewed while writes are queued. A shorter delay counts as none:
/// a healthy disk has such pauses.
const REVIEW: Duration = Duration::from_millis(100);

/// The delay that no put can wait for.
const ENDLESS: Duration = Duration::from_millis(TIMEOUT_MS_MAX as u64);

/// A group counts as at least this large. The time of a smaller one is mostly that of its sync, and
/// says little about the pace of a long queue.
const PACE_BYTES_MIN: usize = 1 << 20;

/// How long trouble stays in the report, so that an operator sees trouble that comes and goes.
const REMEMBERED: Duration = Duration::from_secs(10);

/// A commit is slow if it takes this long, plus [`COMMIT_TIME_PER_MIB`]. Even a hard disk syncs in a
/// fraction of this time.
const SLOW_COMMIT: Duration = Duration::from_millis(250);
const COMMIT_TIME_PER_MIB: Duration = Duration::from_millis(20);

/// A slow commit adds this much to the disk's score, and a fast one subtracts 1. Commits without a sync
/// are fast even on a bad disk, so they must not reset the score.
const SLOW_COMMIT_SCORE: u32 = 10;

/// The score at which the disk is reported. It takes five slow commits, which no single stall causes.
const SLOW_SCORE_MAX: u32 = 5 * SLOW_COMMIT_SCORE;

/// Follows the commit queue from the event loop, without a lock or a clock of its own.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    queue_bytes_max: usize,
    default_timeout: Duration,
    /// When each batch in the commit queue was submitted, and its bytes. That queue bounds this one.
    queued: VecDeque<(Instant, usize)>,
    queued_bytes: usize,
    last_group: Option<Group>,
    slow_score: u32,
    delay: Duration,
    review_at: Option<Instant>,
    behind_at: Option<Instant>,
    full_at: Option<Instant>,
    refused_at: Option<Instant>,
    puts_refused: u64,
    queue_refusals: u64,
}

#[derive(Debug, Clone, Copy)]
struct Group {
    ended: Instant,
    took: Duration,
    bytes: usize,
}

impl DiskWatch {
    pub(crate) fn new(queue_bytes_max: usize, default_timeout: Duration) -> Self {
        Self { queue_bytes_max, default_timeout, ..Self::default() }
    }

    pub(crate) fn submitted(&mut self, now: Instant, bytes: usize) {
        self.queued.push_back((now, bytes));
        self.queued_bytes += bytes;
        self.review_at.get_or_insert(now + REVIEW);
    }

    /// The oldest `batches` were written or refused together.
    pub(crate) fn group_ended(&mut self, now: Instant, batches: usize) {
        let Some(&(submitted, _)) = self.queued.front() else { return };
        let began = self.last_group.map_or(submitted, |last| last.ended.max(submitted));
        let bytes: usize = self.queued.drain(..batches).map(|(_, bytes)| bytes).sum();
        self.queued_bytes -= bytes;
        let group = Group { ended: now, took: now.saturating_since(began), bytes };
        self.last_group = Some(group);
        self.score(group);
        if !self.delay.is_zero() && self.queued.is_empty() {
            // The disk has caught up, so accept puts again at once.
            self.review_at = Some(now);
        }
    }

    pub(crate) fn found_disk_full(&mut self, now: Instant) {
        self.full_at = Some(now);
    }

    pub(crate) fn found_queue_full(&mut self) {
        self.queue_refusals += 1;
    }

    pub(crate) fn refused_put(&mut self, now: Instant) {
        self.puts_refused += 1;
        self.refused_at = Some(now);
    }

    /// When [`review`](Self::review) is due.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.review_at
    }

    /// The delay, if it is time to report it: at every review while there is one, and zero
    /// once at its end.
    pub(crate) fn review(
        &mut self,
        now: Instant,
        is_stalled: impl FnOnce() -> bool,
    ) -> Option<Duration> {
        self.review_at.take_if(|at| now >= *at)?;
        self.review_at = (!self.queued.is_empty()).then(|| now + REVIEW);
        let delay = self.estimate(now, is_stalled);
        let before = std::mem::replace(&mut self.delay, delay);
        if delay >= self.default_timeout / 2 {
            self.behind_at = Some(now);
        }
        (!delay.is_zero() || !before.is_zero()).then_some(delay)
    }

    pub(crate) fn report(&self, now: Instant) -> DiskReport {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + REMEMBERED);
        DiskReport {
            delay: self.delay,
            queued_bytes: self.queued_bytes,
            is_behind: is_recent(self.behind_at),
            was_full: is_recent(self.full_at),
            refuses_puts: is_recent(self.refused_at),
            puts_refused: self.puts_refused,
            queue_refusals: self.queue_refusals,
        }
    }

    /// Detects a disk that is persistently slow, although no write comes close to its timeout.
    fn score(&mut self, group: Group) {
        let mebibytes = u32::try_from(group.bytes >> 20).unwrap_or(u32::MAX);
        self.slow_score = if group.took >= SLOW_COMMIT + COMMIT_TIME_PER_MIB * mebibytes {
            SLOW_SCORE_MAX.min(self.slow_score + SLOW_COMMIT_SCORE)
        } else {
            self.slow_score.saturating_sub(1)
        };
        if self.slow_score == SLOW_SCORE_MAX {
            self.behind_at = Some(group.ended);
        }
    }

    fn estimate(&self, now: Instant, is_stalled: impl FnOnce() -> bool) -> Duration {
        let Some(&(oldest, _)) = self.queued.front() else { return Duration::ZERO };
        let waited = now.saturating_since(oldest);
        // Nobody knows when a stall ends. The last quarter of the queue is for the copies of puts
        // that have begun already.
        let is_crowded = self.queued_bytes > self.queue_bytes_max / 4 * 3;
        if waited >= REVIEW && (is_crowded || is_stalled()) {
            return ENDLESS;
        }
        let expected = self.last_group.map_or(Duration::ZERO, |last| {
            last.took.mul_f64(self.queued_bytes as f64 / last.bytes.max(PACE_BYTES_MIN) as f64)
        });
        let delay = waited.max(expected).min(ENDLESS);
        if delay < REVIEW { Duration::ZERO } else { delay }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn watch() -> DiskWatch {
        DiskWatch::new(64 << 20, Duration::from_secs(2))
    }

    #[test]
    fn the_delay_grows_with_the_oldest_write_and_its_end_is_told_once() {
        let mut watch = watch();
        watch.submitted(at(0), 1000);
        assert_eq!(watch.review(at(99), || true), None);
        assert_eq!(watch.review(at(300), || false), Some(Duration::from_millis(300)));
        assert!(!watch.report(at(300)).is_behind);
        assert_eq!(watch.review(at(400), || true), Some(ENDLESS));
        watch.group_ended(at(410), 1);
        assert_eq!(watch.review(at(410), || true), Some(Duration::ZERO));
        assert_eq!(watch.wake_at(), None);
        assert!(watch.report(at(10_399)).is_behind && !watch.report(at(10_400)).is_behind);
    }

    /// Whether the disk is reported at any time while it commits groups that take these milliseconds.
    fn is_reported(bytes: usize, commits: &[u64]) -> bool {
        let (mut watch, mut now) = (watch(), 0);
        commits.iter().any(|took| {
            watch.submitted(at(now), bytes);
            now += took;
            watch.review(at(now), || false);
            watch.group_ended(at(now), 1);
            watch.report(at(now)).is_behind
        })
    }

    #[test]
    fn persistently_slow_syncs_are_reported() {
        assert!(is_reported(100, &[300; 5]));
        assert!(is_reported(100, &[400, 0, 0, 0].repeat(8)), "some commits need no sync");
    }

    #[test]
    fn occasional_stalls_and_large_commits_are_not_reported() {
        assert!(!is_reported(100, &[&[900, 400][..], &[5; 50]].concat().repeat(20)));
        assert!(!is_reported(16 << 20, &[400; 20]));
    }

    #[test]
    fn a_long_queue_counts_at_the_latest_pace_before_it_has_waited() {
        let mut watch = watch();
        watch.submitted(at(0), 2 << 20);
        watch.group_ended(at(500), 1);
        watch.submitted(at(500), 8 << 20);
        assert_eq!(watch.review(at(500), || false), Some(Duration::from_secs(2)));
        watch.submitted(at(500), 41 << 20);
        assert_eq!(watch.review(at(600), || false), Some(ENDLESS));
    }

    #[test]
    fn the_sync_of_a_small_write_does_not_make_a_large_one_look_slow() {
        let mut watch = watch();
        watch.submitted(at(0), 100);
        watch.group_ended(at(5), 1);
        watch.submitted(at(99), 8 << 20);
        assert_eq!(watch.review(at(100), || false), None);
    }
}
