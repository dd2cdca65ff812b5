//! The metrics that only HTTP has. `dynamo_service::metrics` has the rest of `/metrics`.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use dynamo_service::metrics::{Histogram, Route, TextFormat};
use http::{Method, StatusCode, Uri};

use crate::objects::multi_get::is_snapshot;
use crate::target;

/// The route under which the metrics count a request.
pub(crate) fn route_of(method: &Method, uri: &Uri) -> Route {
    let path = uri.path();
    if let Some(rest) = path.strip_prefix("/v1/kv/") {
        return match *method {
            Method::PUT | Method::PATCH | Method::POST => Route::Put,
            Method::DELETE => Route::Delete,
            _ if rest.contains('/') => Route::Get,
            _ => Route::List,
        };
    }
    // A snapshot or a commit takes one Paxos round, so it counts like a get or a put, as for native clients.
    if path.starts_with(target::MULTI_GET) {
        return if is_snapshot(uri) { Route::Get } else { Route::MultiGet };
    }
    if path.starts_with(target::QUERY) {
        return Route::Query;
    }
    if path.starts_with(target::COMMIT) {
        return Route::Put;
    }
    if path.starts_with(target::BATCH_WRITE) {
        return Route::BatchWrite;
    }
    if path.starts_with("/v1/buckets") {
        return Route::Buckets;
    }
    if path.starts_with("/v1/explain/") {
        return Route::Explain;
    }
    if path.starts_with(target::CHANGES) {
        return Route::Changes;
    }
    match path {
        "/v1/cluster" | "/v1/ring" | "/v1/transfers" | "/v1/overview" | "/v1/activity" => {
            Route::Cluster
        }
        _ if path.starts_with("/v1/cluster/") => Route::Cluster,
        "/healthz" | "/readyz" | "/metrics" => Route::Health,
        _ => Route::Other,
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
        // A follower chooses how long it waits, so its time says nothing about the node.
        if route != Route::Changes {
            counts.latencies.entry(route).or_default().record(took);
        }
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
        self.count_connection_error(kind);
    }

    pub(crate) fn count_connection_error(&self, kind: &'static str) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.connection_errors.entry(kind).or_default() += 1;
    }

    pub(crate) fn render(&self, page: &mut TextFormat, in_flight: usize) {
        page.gauge("dynamo_http_requests_in_flight", "HTTP requests being served.", in_flight);
        let counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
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
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamo_membership::ClockOffset;
    use dynamo_protocol::HintCount;
    use dynamo_service::input::NodeStatus;
    use dynamo_service::metrics::{Figures, NodeSources, RequestMetrics, render};
    use dynamo_storage::{ColumnSpec, MemoryEngine, Purpose};

    use super::*;

    #[test]
    fn the_page_has_one_head_a_metric_and_a_value_on_every_line() {
        let http = HttpMetrics::default();
        http.record(Route::Get, StatusCode::OK, Duration::from_micros(300), None);
        let problem = Some("no-such-object");
        http.record(Route::Get, StatusCode::NOT_FOUND, Duration::from_secs(100), problem);
        let objects = ColumnSpec { name: "objects", purpose: Purpose::Objects };
        let sources = NodeSources {
            engine: Some(Arc::new(MemoryEngine::new(&[objects]))),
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
            // A removed member and its successor make one series.
            ("node-2".to_owned(), HintCount { rows: 1, bytes: 40 }),
            ("node-2".to_owned(), HintCount { rows: 3, bytes: 600 }),
            ("the \"old\" one".to_owned(), HintCount { rows: 1, bytes: 60 }),
        ];
        let figures = Figures {
            status: &status,
            hints,
            hint_bytes_max: 1 << 30,
            free_bytes_min: 0,
            requests: &RequestMetrics::default(),
        };
        let mut page = render(&sources, &figures);
        http.render(&mut page, 1);
        let page = page.into_text();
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
            "dynamo_settled_age_seconds 0",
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
