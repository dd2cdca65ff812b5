//! The page that `/metrics` shows, in the Prometheus text format.
//!
//! To add a metric, declare it with a doc comment, which becomes its help text:
//!
//! - A counter goes into a `counters!` list, such as that of [`Counters`]. Increment it where the
//!   event happens. Counters may grow in any release; the other types of the offered crates may not,
//!   so a new figure of a library needs a method of its own (`docs/internals/changing-formats.md`).
//! - A gauge goes into `metrics/status.rs`. The compiler then asks for its value in the event loop.
//!
//! Metrics with labels are written by [`render`]. Describe a metric that operators need in
//! `docs/operate/monitoring.md`.

mod disk;
mod health;
mod histogram;
mod links;
mod process;
mod requests;
pub(crate) mod status;
mod text;
mod zones;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use dynamo_config::expiry::Expiries;
use dynamo_messages::{Mutation, Request};
use dynamo_protocol::{AntiEntropyCounters, Counters, HintCount};
use dynamo_storage::{Backlog, StorageEngine};
use dynamo_versioning::Content;

pub use disk::DiskReport;
pub use histogram::Histogram;
pub use links::LinkCounters;
pub use process::{process_cpu, resident_bytes, thread_cpu};
pub use requests::{ListenerMetrics, Outcome, Protocol, RequestMetrics, Series};
use status::NodeStatus;
pub use text::TextFormat;

/// The kinds of requests that metrics distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "each variant is the value of a label")]
pub enum Route {
    Get,
    Put,
    Delete,
    List,
    Changes,
    Buckets,
    Cluster,
    Explain,
    Health,
    Other,
    MultiGet,
    BatchWrite,
    Query,
}

impl Route {
    /// Of native requests, metrics distinguish only reads and writes.
    pub fn of_native(request: &Request) -> Self {
        match request.plain() {
            Request::Get { .. } | Request::Snapshot(_) => Self::Get,
            Request::Mutate(Mutation { content: Content::Tombstone, .. }) => Self::Delete,
            Request::Mutate(_) | Request::Renew { .. } | Request::Commit(_) => Self::Put,
            Request::Update(update) if update.is_read() => Self::Get,
            Request::Update(_) => Self::Put,
            Request::List { .. }
            | Request::ListFrom { .. }
            | Request::ListObjects { .. }
            | Request::ListRange(_) => Self::List,
            Request::Query(_) => Self::Query,
            Request::Changes(_) => Self::Changes,
            _ => Self::Other,
        }
    }

    /// The value of the label `route` or `operation`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Changes => "changes",
            Self::Buckets => "buckets",
            Self::Cluster => "cluster",
            Self::Explain => "explain",
            Self::Health => "health",
            Self::Other => "other",
            Self::MultiGet => "multi_get",
            Self::BatchWrite => "batch_write",
            Self::Query => "query",
        }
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
#[derive(Debug)]
pub struct Figures<'a> {
    /// The figures of the event loop and the state machine.
    pub status: &'a NodeStatus,
    /// Hints that this node keeps, by the name of the member that they are for.
    pub hints: Vec<(String, HintCount)>,
    /// Bytes that all hints may take.
    pub hint_bytes_max: u64,
    /// Free disk space below which the node refuses writes.
    pub free_bytes_min: u64,
    /// Reads and writes of all clients.
    pub requests: &'a RequestMetrics,
}

/// Writes the metrics of the node. The listener that serves the page appends its own.
#[must_use]
pub fn render(sources: &NodeSources, figures: &Figures<'_>) -> TextFormat {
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
    health::render(&mut page, status.findings.as_deref());
    let help = "Members without a connection to this node.";
    page.gauge("dynamo_members_unreachable", help, status.unreachable.len());
    let help = "Members by liveness, as the members together judge it.";
    page.family("dynamo_members", "gauge", help, "liveness", &status.members_by_liveness);
    if let Some(offset) = status.clock_offset {
        let help =
            "Seconds by which this node's clock is ahead of the median of all members' clocks.";
        page.gauge("dynamo_clock_offset_seconds", help, offset);
    }
    let awaited = status.format_wait.as_ref().map_or(0, |wait| wait.awaited.len());
    let help = "Members that keep the cluster from using the next format: they cannot be reached or \
                run an older release.";
    page.gauge("dynamo_format_awaited_members", help, awaited);
    render_expiries(&mut page, status.expiries);
    render_hints(&mut page, figures);
    zones::render(&mut page, &status.zones);
    disk::render(&mut page, &status.disk);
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
    process::render(&mut page, status.thread_cpu, status.started_at);
    page
}

fn render_expiries(page: &mut TextFormat, expiries: Option<Expiries>) {
    let seconds = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let each = || expiries.into_iter().flat_map(Expiries::each);
    let help = "When a certificate in use expires, in seconds since 1970.";
    let ends = each().map(|(name, expiry)| (name, seconds(expiry.at)));
    page.family("dynamo_certificate_expiry_timestamp_seconds", "gauge", help, "certificate", ends);
    let help = "When a certificate in use is due for renewal, in seconds since 1970.";
    let due = each().map(|(name, expiry)| (name, seconds(expiry.due_at)));
    page.family("dynamo_certificate_renewal_timestamp_seconds", "gauge", help, "certificate", due);
}

fn render_hints(page: &mut TextFormat, figures: &Figures<'_>) {
    // A removed member and its successor may have one name, and Prometheus refuses a repeated series.
    let mut by_name: BTreeMap<&String, HintCount> = BTreeMap::new();
    for (name, count) in &figures.hints {
        let sum = by_name.entry(name).or_default();
        sum.rows += count.rows;
        sum.bytes += count.bytes;
    }
    let hints = || by_name.iter();
    let help = "Hints that this node keeps for a member, one for each key.";
    page.family("dynamo_hints", "gauge", help, "node", hints().map(|(to, n)| (to, n.rows)));
    let help = "Bytes of the hints that this node keeps for a member.";
    page.family("dynamo_hint_bytes", "gauge", help, "node", hints().map(|(to, n)| (to, n.bytes)));
    let help = "Bytes of all hints on this node.";
    page.gauge("dynamo_hint_space_bytes", help, figures.status.hint_bytes);
    let help = "Hint space: beyond these bytes the node refuses hints.";
    page.gauge("dynamo_hint_space_bytes_max", help, figures.hint_bytes_max);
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
    let help = "1 while compaction waits until the disk has room for it.";
    page.gauge("dynamo_storage_compaction_paused", help, u8::from(backlog.is_compaction_paused));
    let help = "1 while the disk is so full that the node refuses deletes too.";
    page.gauge("dynamo_storage_refuses_deletes", help, u8::from(backlog.refuses_deletes));
    let help = "1 once the node has found a corrupt database file. Only a rebuild repairs it.";
    page.gauge("dynamo_storage_files_damaged", help, u8::from(backlog.has_damaged_files));
    let help = "Flushes and compactions that failed, usually for lack of space.";
    page.counter("dynamo_storage_background_failures", help, backlog.background_failures);
    let help = "Times that the node reopened its database after a lack of space.";
    page.counter("dynamo_storage_reopenings", help, backlog.reopenings);
    let help = "Ranges of rows that were deleted.";
    page.counter("dynamo_storage_range_deletes", help, backlog.range_deletes);
    let help = "Deleted ranges that overlapped the previous one of their column.";
    let overlapping = backlog.range_deletes_overlapping;
    page.counter("dynamo_storage_range_deletes_overlapping", help, overlapping);
}
