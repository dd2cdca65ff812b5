//! The page that `/metrics` shows, in the Prometheus text format.
//!
//! To add a metric, declare it with a doc comment, which becomes its help text:
//!
//! - A counter goes into a `counters!` list, such as that of [`Counters`]. Increment it where the
//!   event happens. Counters may grow in any release; the other types of the offered crates may not,
//!   so a new figure of a library needs a method of its own (`docs/operate/upgrade.md`).
//! - A gauge goes into `metrics/status.rs`. The compiler then asks for its value in the event loop.
//!
//! Metrics with labels are written by `render` below. Describe a metric that operators need in
//! `docs/use/http.md`.

mod histogram;
mod process;
mod requests;
pub(crate) mod status;
mod text;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use dynamo_messages::{Mutation, Request};
use dynamo_protocol::{AntiEntropyCounters, Counters, HintCount};
use dynamo_storage::{Backlog, StorageEngine};
use dynamo_versioning::Content;
use http::{Method, StatusCode};

use crate::disk_watch::DiskReport;
use crate::links::LinkCounters;
pub use histogram::Histogram;
pub(crate) use requests::Protocol;
pub use requests::{Outcome, RequestMetrics, Series};
use status::NodeStatus;
use text::TextFormat;

/// The kinds of requests that metrics distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    Get,
    Put,
    Delete,
    List,
    Buckets,
    Cluster,
    Explain,
    Health,
    Other,
}

impl Route {
    pub(crate) fn of(method: &Method, path: &str) -> Self {
        if let Some(rest) = path.strip_prefix("/v1/kv/") {
            return match *method {
                Method::PUT => Self::Put,
                Method::DELETE => Self::Delete,
                _ if rest.contains('/') => Self::Get,
                _ => Self::List,
            };
        }
        if path.starts_with("/v1/buckets") {
            return Self::Buckets;
        }
        if path.starts_with("/v1/explain/") {
            return Self::Explain;
        }
        match path {
            "/v1/cluster" | "/v1/ring" | "/v1/transfers" | "/v1/overview" => Self::Cluster,
            _ if path.starts_with("/v1/cluster/") => Self::Cluster,
            "/healthz" | "/readyz" | "/metrics" => Self::Health,
            _ => Self::Other,
        }
    }

    /// Of native requests, metrics distinguish only those that read or write objects.
    pub(crate) fn of_native(request: &Request) -> Self {
        match request {
            Request::Get { .. } => Self::Get,
            Request::Mutate(Mutation { content: Content::Tombstone, .. }) => Self::Delete,
            Request::Mutate(_) => Self::Put,
            Request::List { .. } => Self::List,
            _ => Self::Other,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Buckets => "buckets",
            Self::Cluster => "cluster",
            Self::Explain => "explain",
            Self::Health => "health",
            Self::Other => "other",
        }
    }
}

/// What the HTTP server counts.
#[derive(Debug, Default)]
pub struct HttpMetrics {
    counts: Mutex<HttpCounts>,
}

#[derive(Debug, Default)]
struct HttpCounts {
    requests: BTreeMap<(Route, u16), u64>,
    latencies: BTreeMap<Route, Histogram>,
    problems: BTreeMap<&'static str, u64>,
    connection_errors: BTreeMap<&'static str, u64>,
}

impl HttpMetrics {
    pub(crate) fn record(
        &self,
        route: Route,
        status: StatusCode,
        took: Duration,
        problem: Option<&'static str>,
    ) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(problem) = problem {
            *counts.problems.entry(problem).or_default() += 1;
        }
        *counts.requests.entry((route, status.as_u16())).or_default() += 1;
        counts.latencies.entry(route).or_default().record(took);
    }

    pub(crate) fn connection_error(&self, error: &hyper::Error, timed_out: bool) {
        let kind = if timed_out || error.is_timeout() {
            "timeout"
        } else if error.is_parse_too_large() {
            "head_too_large"
        } else if error.is_parse() {
            "malformed"
        } else if error.is_incomplete_message() {
            "incomplete"
        } else {
            "broken"
        };
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.connection_errors.entry(kind).or_default() += 1;
    }
}

/// Returns the transport's counters, by name.
pub type TransportCounters = Box<dyn Fn() -> Vec<(&'static str, u64)> + Send + Sync>;

/// The sources of the figures of the database and the transport.
pub struct NodeSources {
    /// The database, if there is one.
    pub engine: Option<Arc<dyn StorageEngine>>,
    /// The transport, if there is one.
    pub transport: Option<TransportCounters>,
}

impl fmt::Debug for NodeSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeSources").finish_non_exhaustive()
    }
}

/// The current figures for one page.
pub(crate) struct Figures<'a> {
    /// The figures of the event loop and the state machine.
    pub(crate) status: &'a NodeStatus,
    /// Hints that this node keeps, by the name of the member that they are for.
    pub(crate) hints: Vec<(String, HintCount)>,
    /// Bytes that all hints may take.
    pub(crate) hint_bytes_max: u64,
    /// Free disk space below which the node refuses writes.
    pub(crate) free_bytes_min: u64,
    /// Reads and writes of all clients.
    pub(crate) requests: &'a RequestMetrics,
    /// HTTP requests being served.
    pub(crate) http_in_flight: usize,
}

/// Writes the whole page.
#[must_use]
pub(crate) fn render(http: &HttpMetrics, sources: &NodeSources, figures: &Figures<'_>) -> String {
    let status = figures.status;
    let mut page = TextFormat::default();
    for (name, value) in &status.counters {
        let help = Counters::help(name).or_else(|| LinkCounters::help(name));
        page.counter(&format!("dynamo_{name}"), help.unwrap_or(name), *value);
    }
    for (name, value) in &status.anti_entropy {
        let help = AntiEntropyCounters::help(name).unwrap_or(name);
        page.counter(&format!("dynamo_anti_entropy_{name}"), help, *value);
    }
    status::render(&mut page, status);
    let help = "Members without a connection to this node.";
    page.gauge("dynamo_members_unreachable", help, status.unreachable.len());
    let help = "Members by liveness, as the members together judge it.";
    page.family("dynamo_members", "gauge", help, "liveness", &status.members_by_liveness);
    if let Some(offset) = status.clock_offset {
        let help =
            "Seconds by which this node's clock is ahead of the median of all members' clocks.";
        page.gauge("dynamo_clock_offset_seconds", help, offset);
    }
    let in_flight = figures.http_in_flight;
    page.gauge("dynamo_http_requests_in_flight", "HTTP requests being served.", in_flight);
    let awaited = status.format_wait.as_ref().map_or(0, |wait| wait.awaited.len());
    let help = "Members that keep the cluster from using the next format: they cannot be reached or \
                run an older release.";
    page.gauge("dynamo_format_awaited_members", help, awaited);
    render_hints(&mut page, figures);
    render_disk(&mut page, &status.disk);
    if let Some(transport) = &sources.transport {
        for (name, value) in transport() {
            let help = dynamo_transport::Counters::help(name).unwrap_or(name);
            page.counter(&format!("dynamo_transport_{name}"), help, value);
        }
    }
    if let Some(engine) = &sources.engine {
        render_storage(&mut page, engine.as_ref());
        render_backlog(&mut page, &engine.backlog());
    }
    let help = "Free bytes on the disk below which the node refuses writes.";
    page.gauge("dynamo_storage_free_bytes_min", help, figures.free_bytes_min);
    figures.requests.render(&mut page);
    render_http(&mut page, http);
    process::render(&mut page);
    page.into_text()
}

fn render_hints(page: &mut TextFormat, figures: &Figures<'_>) {
    let hints = || figures.hints.iter();
    let help = "Hints that this node keeps for a member, one for each key.";
    page.family("dynamo_hints", "gauge", help, "node", hints().map(|(to, n)| (to, n.rows)));
    let help = "Bytes of the hints that this node keeps for a member.";
    page.family("dynamo_hint_bytes", "gauge", help, "node", hints().map(|(to, n)| (to, n.bytes)));
    let help = "Bytes of all hints on this node.";
    page.gauge("dynamo_hint_space_bytes", help, figures.status.hint_bytes);
    let help = "Hint space: beyond these bytes the node refuses hints.";
    page.gauge("dynamo_hint_space_bytes_max", help, figures.hint_bytes_max);
}

fn render_disk(page: &mut TextFormat, disk: &DiskReport) {
    let help = "Bytes of the writes that wait for the disk or are being written.";
    page.gauge("dynamo_commit_queue_bytes", help, disk.queued_bytes);
    let help = "Seconds that a new write waits for the disk: 0 below 0.1, and 60 during a stall.";
    page.gauge("dynamo_commit_delay_seconds", help, disk.delay.as_secs_f64());
    let help = "Stores for which the commit queue had no room.";
    page.counter("dynamo_commit_queue_refusals", help, disk.queue_refusals);
    let help = "Puts and deletes refused before any work because disks were too slow.";
    page.counter("dynamo_puts_refused_slow_disk", help, disk.puts_refused);
}

fn render_storage(page: &mut TextFormat, engine: &dyn StorageEngine) {
    let statistics = match engine.statistics() {
        Ok(statistics) => statistics,
        Err(error) => {
            tracing::warn!(%error, "cannot read the statistics of the database");
            return;
        }
    };
    let help = "Rows in each column of the database, estimated.";
    let rows = statistics.columns.iter().map(|column| (column.name, column.rows));
    page.family("dynamo_storage_rows", "gauge", help, "column", rows);
    let help = "Bytes on disk of each column of the database, estimated.";
    let bytes = statistics.columns.iter().map(|column| (column.name, column.bytes));
    page.family("dynamo_storage_bytes", "gauge", help, "column", bytes);
    page.gauge(
        "dynamo_storage_pending_compaction_bytes",
        "Bytes that RocksDB still has to merge.",
        statistics.pending_compaction_bytes,
    );
    if let Some(free) = statistics.free_bytes {
        page.gauge("dynamo_storage_free_bytes", "Bytes free on the disk.", free);
    }
    let stopped = u64::from(statistics.stopped);
    page.gauge(
        "dynamo_storage_stopped",
        "1 if a write or sync failed, so that the node writes nothing more until a restart.",
        stopped,
    );
}

fn render_backlog(page: &mut TextFormat, backlog: &Backlog) {
    let help = "1 while the database delays writes, so that compaction catches up.";
    page.gauge("dynamo_storage_slowed", help, u8::from(backlog.is_slowed));
    let help = "1 while writes wait until compaction has caught up.";
    page.gauge("dynamo_storage_stalled", help, u8::from(backlog.is_stalled));
    for (state, time) in [("slowed", backlog.slowed), ("stalled", backlog.stalled)] {
        let help = format!("Seconds for which the database {state} writes.");
        page.counter(&format!("dynamo_storage_{state}_seconds"), &help, time.as_secs_f64());
    }
    let help = "Ranges of rows that were deleted.";
    page.counter("dynamo_storage_range_deletes", help, backlog.range_deletes);
    let help = "Deleted ranges that overlapped the previous one of their column.";
    let overlapping = backlog.range_deletes_overlapping;
    page.counter("dynamo_storage_range_deletes_overlapping", help, overlapping);
}

fn render_http(page: &mut TextFormat, http: &HttpMetrics) {
    let counts = http.counts.lock().unwrap_or_else(PoisonError::into_inner);
    let name = "dynamo_http_requests_total";
    page.head(name, "counter", "HTTP requests answered.");
    for ((route, status), count) in &counts.requests {
        let status = status.to_string();
        page.sample(name, &[("route", route.name()), ("status", &status)], *count);
    }
    let name = "dynamo_http_problems_total";
    let help = "HTTP requests answered with a problem document, by kind.";
    page.family(name, "counter", help, "kind", &counts.problems);
    let name = "dynamo_http_connection_errors_total";
    let help = "HTTP connections that ended with an error, by kind.";
    page.family(name, "counter", help, "kind", &counts.connection_errors);
    let name = "dynamo_http_request_seconds";
    page.head(name, "histogram", "Seconds from the end of a request's head to its response.");
    for (route, histogram) in &counts.latencies {
        histogram.render(page, name, &[("route", route.name())]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_membership::ClockOffset;

    #[test]
    fn the_page_has_one_head_a_metric_and_a_value_on_every_line() {
        let http = HttpMetrics::default();
        http.record(Route::Get, StatusCode::OK, Duration::from_micros(300), None);
        let problem = Some("no-such-object");
        http.record(Route::Get, StatusCode::NOT_FOUND, Duration::from_secs(100), problem);
        let engine: Arc<dyn StorageEngine> = Arc::new(dynamo_storage::MemoryEngine::new(
            &crate::database::columns(dynamo_types::Format::NEWEST),
        ));
        let sources = NodeSources {
            engine: Some(engine),
            transport: Some(Box::new(|| vec![("frames_sent", 7)])),
        };
        let status = NodeStatus {
            counters: vec![("puts_stored", 3)],
            anti_entropy: vec![("exchanges", 6)],
            background_share: 50,
            hint_bytes: 700,
            format: 2,
            unsettled_partitions: 5,
            members_by_liveness: [("up", 2), ("down", 1)].into(),
            clock_offset: Some(ClockOffset(-3_600_000_000)),
            ..NodeStatus::default()
        };
        let hints = vec![
            ("node-2".to_owned(), HintCount { rows: 4, bytes: 640 }),
            ("the \"old\" one".to_owned(), HintCount { rows: 1, bytes: 60 }),
        ];
        let figures = Figures {
            status: &status,
            hints,
            hint_bytes_max: 1 << 30,
            free_bytes_min: 0,
            requests: &RequestMetrics::default(),
            http_in_flight: 1,
        };
        let page = render(&http, &sources, &figures);
        for expected in [
            "# HELP dynamo_puts_stored_total Puts that reached their quorum.",
            "dynamo_puts_stored_total 3",
            "dynamo_anti_entropy_exchanges_total 6",
            "dynamo_background_share 50",
            "# HELP dynamo_client_links Connections of native clients.",
            "dynamo_members{liveness=\"up\"} 2",
            "dynamo_members{liveness=\"down\"} 1",
            "dynamo_local_health 0",
            "dynamo_clock_offset_seconds -3600.000",
            "dynamo_transport_frames_sent_total 7",
            "dynamo_http_requests_total{route=\"get\",status=\"404\"} 1",
            "dynamo_http_problems_total{kind=\"no-such-object\"} 1",
            "dynamo_http_request_seconds_count{route=\"get\"} 2",
            "dynamo_http_request_seconds_bucket{route=\"get\",le=\"0.0005\"} 1",
            "dynamo_http_request_seconds_bucket{route=\"get\",le=\"+Inf\"} 2",
            "dynamo_storage_rows{column=\"objects\"} 0",
            "dynamo_storage_stalled 0",
            "dynamo_storage_stalled_seconds_total 0",
            "dynamo_storage_range_deletes_total 0",
            "dynamo_storage_range_deletes_overlapping_total 0",
            "dynamo_hints{node=\"node-2\"} 4",
            "dynamo_hint_bytes{node=\"the \\\"old\\\" one\"} 60",
            "dynamo_hint_space_bytes 700",
            "dynamo_incomplete_partitions 0",
            "dynamo_deleted_records 0",
            "dynamo_unsettled_partitions 5",
            "dynamo_leftover_partitions 0",
            "dynamo_format 2",
            "dynamo_format_awaited_members 0",
            "dynamo_hint_space_bytes_max 1073741824",
        ] {
            assert!(page.lines().any(|line| line == expected), "{expected} is not in\n{page}");
        }
        assert!(page.contains("\nprocess_cpu_seconds_total "));
        assert!(page.contains("\nprocess_resident_memory_bytes "));
        let mut heads: Vec<_> = page.lines().filter(|line| line.starts_with("# TYPE")).collect();
        let count = heads.len();
        heads.sort_unstable();
        heads.dedup();
        assert_eq!(heads.len(), count, "a metric has two heads");
        let samples = page.lines().filter(|line| !line.starts_with('#'));
        for line in samples {
            let value = line.rsplit_once(' ').map(|(_, value)| value.parse::<f64>());
            assert!(matches!(value, Some(Ok(_))), "{line}");
        }
    }
}
