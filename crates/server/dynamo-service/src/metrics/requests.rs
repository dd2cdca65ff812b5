//! Latency and outcome of requests, over every protocol.
//!
//! A request counts once, at the node that its client asked. Refused requests count too.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::text::TextFormat;
use super::{Histogram, Route};
use crate::load::SharedLoad;
use crate::problem::ProblemKind;
use crate::request_log::SharedRequestLog;
use crate::sla::Meters;

/// The routes that read or write stored data. A batch write counts as its puts and deletes.
const OPERATIONS: [Route; 7] = [
    Route::Get,
    Route::Put,
    Route::Delete,
    Route::List,
    Route::MultiGet,
    Route::Changes,
    Route::Query,
];

impl Route {
    pub(crate) fn is_read_or_write(self) -> bool {
        OPERATIONS.contains(&self) || self == Self::BatchWrite
    }
}

/// How a client reaches the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// HTTP/1.1.
    Http,
    /// Frames over QUIC.
    Native,
    /// RESP2 or RESP3.
    Redis,
}

impl Protocol {
    const ALL: [Self; 3] = [Self::Http, Self::Native, Self::Redis];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Native => "native",
            Self::Redis => "redis",
        }
    }
}

/// How a request ended, in the order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The request succeeded. This includes a get of a key without a value, and a failed condition.
    Ok,
    /// The client made a mistake.
    Invalid,
    /// The cluster could not serve the request.
    Failed,
    /// A write may or may not take effect.
    Unknown,
}

impl Outcome {
    /// The outcome of a request that ended with this problem, or without one.
    #[must_use]
    pub fn of(problem: Option<ProblemKind>) -> Self {
        match problem {
            None | Some(ProblemKind::NoSuchObject | ProblemKind::ConditionFailed) => Self::Ok,
            Some(ProblemKind::OutcomeUnknown) => Self::Unknown,
            // Its HTTP status is 501, but the request is at fault, and the cluster may be healthy.
            Some(ProblemKind::Unsupported) => Self::Invalid,
            Some(kind) if kind.status().is_client_error() => Self::Invalid,
            Some(_) => Self::Failed,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Invalid => "invalid",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// The requests that one histogram counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Series {
    /// The [name of the route](Route::name).
    pub operation: &'static str,
    /// `http`, `native` or `redis`.
    pub protocol: &'static str,
    /// The class of `problem`.
    pub outcome: Outcome,
    /// `None` for requests that succeeded.
    pub problem: Option<ProblemKind>,
}

impl Series {
    /// Whether the latencies matter. Other requests, such as a survey of all members, may be slow by design.
    #[must_use]
    pub fn is_read_or_write(&self) -> bool {
        OPERATIONS.iter().any(|route| route.name() == self.operation)
    }
}

type Histograms = BTreeMap<(Route, Protocol, Option<ProblemKind>), Histogram>;

/// The metrics that only one listener has.
pub trait ListenerMetrics: Debug + Send + Sync {
    /// Appends them to the page.
    fn render(&self, page: &mut TextFormat);
}

/// All requests since the start of the process. Clones share the figures.
#[derive(Debug, Clone, Default)]
pub struct RequestMetrics {
    histograms: Arc<Mutex<Histograms>>,
    listeners: Arc<Mutex<Vec<Arc<dyn ListenerMetrics>>>>,
    slas: Meters,
    request_log: Arc<SharedRequestLog>,
    load: Arc<SharedLoad>,
}

impl RequestMetrics {
    /// Shows a listener's own metrics on the page, which another listener serves.
    pub fn add_listener(&self, metrics: Arc<dyn ListenerMetrics>) {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner).push(metrics);
    }

    /// The meters of the buckets with an SLA.
    #[must_use]
    pub fn slas(&self) -> &Meters {
        &self.slas
    }

    /// The most recent slow and failed requests.
    #[must_use]
    pub fn request_log(&self) -> &SharedRequestLog {
        &self.request_log
    }

    /// The recent requests of each client and bucket.
    #[inline]
    #[must_use]
    pub fn load(&self) -> &SharedLoad {
        &self.load
    }

    /// Counts an answered request, unless it is a health check.
    pub(crate) fn record(
        &self,
        route: Route,
        protocol: Protocol,
        problem: Option<ProblemKind>,
        took: Duration,
    ) {
        if route != Route::Health {
            let problem = problem.filter(|_| match Outcome::of(problem) {
                Outcome::Ok => false,
                // Clients probe for paths and commands that do not exist.
                Outcome::Invalid => route.is_read_or_write(),
                Outcome::Failed | Outcome::Unknown => true,
            });
            let mut histograms = self.histograms.lock().unwrap_or_else(PoisonError::into_inner);
            histograms.entry((route, protocol, problem)).or_default().record(took);
        }
    }

    /// A snapshot of every series that has counted a request.
    pub fn each(&self) -> impl Iterator<Item = (Series, Histogram)> {
        let histograms = self.histograms.lock().unwrap_or_else(PoisonError::into_inner).clone();
        histograms.into_iter().map(|((route, protocol, problem), histogram)| {
            let (operation, protocol) = (route.name(), protocol.name());
            (Series { operation, protocol, outcome: Outcome::of(problem), problem }, histogram)
        })
    }

    pub(super) fn render(&self, page: &mut TextFormat) {
        // Every series starts at zero. Otherwise `rate()` would miss the first failures.
        let mut by_outcome = BTreeMap::new();
        for route in OPERATIONS {
            let unknown = matches!(route, Route::Put | Route::Delete).then_some(Outcome::Unknown);
            for outcome in
                [Outcome::Ok, Outcome::Invalid, Outcome::Failed].into_iter().chain(unknown)
            {
                let serves = |it: &Protocol| match it {
                    Protocol::Http => true,
                    Protocol::Native => route != Route::MultiGet,
                    Protocol::Redis => !matches!(route, Route::MultiGet | Route::Changes),
                };
                for protocol in Protocol::ALL.into_iter().filter(serves) {
                    by_outcome
                        .insert((route.name(), protocol.name(), outcome), Histogram::default());
                }
            }
        }
        let name = "dynamo_request_problems_total";
        page.head(name, "counter", "Requests that did not succeed, by kind of problem.");
        for (series, histogram) in self.each() {
            let Series { operation, protocol, outcome, problem } = series;
            if series.is_read_or_write() {
                by_outcome.entry((operation, protocol, outcome)).or_default().add(&histogram);
            }
            if let Some(kind) = problem {
                let labels =
                    [("operation", operation), ("protocol", protocol), ("kind", kind.slug())];
                page.sample(name, &labels, histogram.count());
            }
        }
        let name = "dynamo_request_seconds";
        page.head(name, "histogram", "Seconds from the arrival of a read or write to its answer.");
        for ((operation, protocol, outcome), histogram) in by_outcome {
            let labels =
                [("operation", operation), ("protocol", protocol), ("outcome", outcome.name())];
            histogram.render(page, name, &labels);
        }
        let help = "Reads and writes that succeeded, but took at least log.slow_threshold.";
        page.counter("dynamo_slow_requests", help, self.request_log.slow_requests());
        let listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.iter().for_each(|listener| listener.render(page));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_add_up_by_outcome_and_a_missing_key_is_a_success() {
        let metrics = RequestMetrics::default();
        for (route, kind, milliseconds) in [
            (Route::Get, ProblemKind::NoSuchObject, 1),
            (Route::Put, ProblemKind::Overloaded, 1),
            (Route::Put, ProblemKind::StorageFull, 4),
            (Route::Put, ProblemKind::OutcomeUnknown, 1),
            (Route::Put, ProblemKind::InvalidKey, 1),
            (Route::Get, ProblemKind::Unsupported, 1),
            (Route::Health, ProblemKind::NotReady, 1),
            (Route::Changes, ProblemKind::Overloaded, 1),
            (Route::Buckets, ProblemKind::NotEnoughReplicas, 1),
            (Route::Other, ProblemKind::NotFound, 1),
        ] {
            metrics.record(route, Protocol::Http, Some(kind), Duration::from_millis(milliseconds));
        }
        let mut page = TextFormat::default();
        metrics.render(&mut page);
        let page = page.into_text();
        for expected in [
            r#"count{operation="get",protocol="http",outcome="ok"} 1"#,
            r#"count{operation="get",protocol="http",outcome="invalid"} 1"#,
            r#"count{operation="get",protocol="native",outcome="failed"} 0"#,
            r#"count{operation="put",protocol="http",outcome="unknown"} 1"#,
            r#"count{operation="put",protocol="http",outcome="invalid"} 1"#,
            r#"bucket{operation="put",protocol="http",outcome="failed",le="0.001"} 1"#,
            r#"bucket{operation="put",protocol="http",outcome="failed",le="0.005"} 2"#,
            r#"problems_total{operation="put",protocol="http",kind="storage-full"} 1"#,
            r#"count{operation="changes",protocol="http",outcome="failed"} 1"#,
            r#"problems_total{operation="buckets",protocol="http",kind="not-enough-replicas"} 1"#,
        ] {
            assert!(page.lines().any(|line| line.ends_with(expected)), "{expected}");
        }
        assert!(!page.contains("not-ready") && !page.contains("no-such-object"));
        assert!(!page.contains("not-found") && !page.contains(r#"count{operation="buckets""#));
    }
}
