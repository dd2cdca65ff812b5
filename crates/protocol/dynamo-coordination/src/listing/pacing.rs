//! The timing of a listing: how long a replica may scan, when it is overdue, and when to retry.

use alloc::collections::BTreeSet;
use core::time::Duration;

use dynamo_types::{Instant, NodeId};

/// The first pause before a retry: a new configuration usually reaches all nodes within this time.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// A replica that keeps refusing gets about six questions a second.
const PAUSE_MAX: Duration = Duration::from_millis(160);
/// The first time limit of a question with r = 1. The replica scans for half of it.
const PROGRESS_REPORT_TIME: Duration = Duration::from_millis(100);
/// In a linearizable bucket, each replica may wait about 600 ms for a failed leader's publications.
/// A spare must start its own wait early enough for the page to take less than a second.
const LINEARIZABLE_WORK_MAX: Duration = Duration::from_millis(250);
/// The time limit of a question to a replica that has already waited for the writes before the
/// listing. It then waits for a quarter of this time at most.
const FOLLOW_UP_TIME: Duration = Duration::from_millis(400);

/// The time limits of one listing's questions.
#[derive(Debug)]
pub struct Pace {
    began: Instant,
    is_linearizable: bool,
    /// Whether r is 1 and spares exist. No second replica then shows how long the scan should take.
    needs_progress_reports: bool,
    /// The longest time that a node has taken without being overdue.
    slowest_answer: Option<Duration>,
    /// The nodes that have completed a scan.
    scanned: BTreeSet<NodeId>,
}

impl Pace {
    /// A listing needs progress reports if its r is 1 and spare replicas exist.
    pub fn new(began: Instant, is_linearizable: bool, needs_progress_reports: bool) -> Self {
        Self {
            began,
            is_linearizable,
            needs_progress_reports,
            slowest_answer: None,
            scanned: BTreeSet::new(),
        }
    }

    /// The time limit to send with a question. The replica reports its progress after half of it.
    pub fn time_limit(&self, node: NodeId, now: Instant, deadline: Instant) -> Duration {
        let limit = match (self.is_linearizable, self.needs_progress_reports) {
            (true, _) if self.scanned.contains(&node) => FOLLOW_UP_TIME,
            // Each scan is as long as all earlier ones together, so there are few questions.
            (false, true) => PROGRESS_REPORT_TIME.max(now.saturating_since(self.began) * 2),
            (true, _) | (false, false) => Duration::MAX,
        };
        limit.min(deadline.saturating_since(now))
    }

    /// Records an answer that was not a complete refusal.
    pub fn note_scan(&mut self, node: NodeId) {
        self.scanned.insert(node);
    }

    /// Records the duration of an answer that was not overdue.
    pub fn note_timely_answer(&mut self, took: Duration) {
        self.slowest_answer = self.slowest_answer.max(Some(took));
    }

    /// How long a healthy node may work on a question. `is_last` means that all others have answered.
    pub fn work_allowed(&self, time_limit: Duration, is_last: bool) -> Duration {
        let compared = self.slowest_answer.filter(|_| is_last && !self.needs_progress_reports);
        let limits =
            [compared.map(|took| took * 2), self.is_linearizable.then_some(LINEARIZABLE_WORK_MAX)];
        // A replica stops after half of its time limit, but finishes its current read first.
        limits.into_iter().flatten().fold(time_limit * 3 / 4, Duration::min)
    }
}

/// A retry timer with exponential backoff.
#[derive(Debug, Default)]
pub struct Backoff {
    pause: Duration,
    due_at: Option<Instant>,
}

impl Backoff {
    /// Starts the next pause, unless one is in progress.
    pub fn schedule(&mut self, now: Instant) {
        if self.due_at.is_none() {
            self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
            self.due_at = Some(now + self.pause);
        }
    }

    /// `None` unless a pause is in progress.
    pub fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Returns true once for each pause that has ended.
    pub fn take_due(&mut self, now: Instant) -> bool {
        self.due_at.take_if(|at| *at <= now).is_some()
    }
}
