//! Times the visits of the drills `sites` and `advise`.
//!
//! A visit gets a key, puts a new value, and gets the key again. No request is retried, so every failure
//! shows. A failed request ends its visit.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::Result;
use dynamo_chaos::clock;
use tokio::time::Instant;

use super::machine::{Span, milliseconds};
use super::{percentile, say};

/// The requests of a visit, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    FirstGet,
    Put,
    SecondGet,
}

pub(super) const REQUESTS: &[Request] = &[Request::FirstGet, Request::Put, Request::SecondGet];
pub(super) const GETS: &[Request] = &[Request::FirstGet, Request::SecondGet];
pub(super) const PUTS: &[Request] = &[Request::Put];

/// The requests to one bucket during one load.
pub(super) struct Timings {
    began: Instant,
    /// Each span lasts from the moment when the request was due until its answer.
    spans: RefCell<Vec<(Request, Span)>>,
    /// When each failed request was due, since the load began.
    failures: RefCell<Vec<Duration>>,
    /// How many second gets lacked the put of their own visit.
    pub(super) stale: Cell<usize>,
}

impl Timings {
    pub(super) fn start() -> Self {
        let (spans, failures, stale) = Default::default();
        Self { began: clock::now(), spans, failures, stale }
    }

    /// Runs a request, and records its latency. A failure is counted, and the first one is printed.
    pub(super) async fn time<T>(
        &self,
        request: Request,
        due: Instant,
        answer: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        let answer = answer.await;
        self.spans.borrow_mut().push((request, due..clock::now()));
        if let Err(error) = &answer {
            if self.failed() == 0 {
                say!("the first failure, due after {:.1?}: {error:#}", due - self.began);
            }
            self.failures.borrow_mut().push(due - self.began);
        }
        answer.ok()
    }

    pub(super) fn spans(&self, kinds: &[Request]) -> Vec<Span> {
        let spans = self.spans.borrow();
        let chosen = spans.iter().filter(|(request, _)| kinds.contains(request));
        chosen.map(|(_, span)| span.clone()).collect()
    }

    /// The latency within which this share of the requests ended.
    pub(super) fn milliseconds(&self, kinds: &[Request], share: f64) -> f64 {
        percentile(self.spans(kinds).iter().map(milliseconds), share)
    }

    /// The median latency; zero without requests.
    pub(super) fn usual(&self, kinds: &[Request]) -> Duration {
        Duration::from_secs_f64(self.milliseconds(kinds, 0.5).max(0.0) / 1000.0)
    }

    /// The requests that took at least `bound_ms`, in the order in which they were due.
    pub(super) fn slow(&self, kinds: &[Request], bound_ms: f64) -> Vec<Span> {
        let mut slow = self.spans(kinds);
        slow.retain(|span| milliseconds(span) >= bound_ms);
        slow.sort_by_key(|span| span.start);
        slow
    }

    pub(super) fn count(&self) -> usize {
        self.spans.borrow().len()
    }

    pub(super) fn failed(&self) -> usize {
        self.failures.borrow().len()
    }

    /// How many failed requests were due at this time of the load or later.
    pub(super) fn failed_from(&self, time: Duration) -> usize {
        self.failures.borrow().iter().filter(|due| **due >= time).count()
    }
}
