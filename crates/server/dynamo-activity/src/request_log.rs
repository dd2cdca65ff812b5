//! The most recent slow, failed and rejected requests of one node.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_json::KeyBody;
use dynamo_types::WallTime;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Activity, ReportedKey, Timestamp};

/// The entries of each kind, as many as Redis keeps. With the longest keys, all kinds take about 600 KiB.
pub(crate) const REQUESTS_MAX: usize = 128;

/// Why a request is logged. Each kind has its own list, so that a flood of one kind hides no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// It succeeded, but slowly.
    Slow,
    /// The cluster could not serve it, or its outcome is unknown.
    Failed,
    /// The client made a mistake, or lacked a permission.
    Rejected,
}

/// One slow, failed or rejected request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LoggedRequest {
    /// The node that the client asked.
    pub node: String,
    /// Counts the node's entries, from 0 at each start.
    pub id: u64,
    /// When the request ended, by that node's clock.
    #[schema(value_type = String, format = DateTime)]
    pub time: Timestamp,
    /// Microseconds from the request's arrival to its answer, without the `wait_ms` of a change feed.
    pub duration_us: u64,
    /// `http`, `native` or `redis`.
    pub protocol: String,
    /// For example `get`, `put` or `list`, or the name of a Redis command.
    pub operation: String,
    /// Null unless the request specified a valid bucket.
    pub bucket: Option<String>,
    /// Null if the request had no valid key, or if the caller may not read the bucket.
    #[schema(value_type = Option<KeyBody<'static>>)]
    pub key: Option<ReportedKey>,
    /// The client's address and port.
    pub client: String,
    /// The name of the client's token or certificate. Null if the token was missing or unknown.
    pub principal: Option<String>,
    /// The error code, such as `not-enough-replicas`. Null if the request succeeded.
    pub error: Option<String>,
    /// The `X-Request-Id` header of an HTTP request, or else its `traceparent`.
    pub request_id: Option<String>,
}

impl LoggedRequest {
    /// An entry without the optional fields. The log sets `id`, and its report sets `node`.
    #[must_use]
    pub fn new(
        time: WallTime,
        took: Duration,
        protocol: &str,
        operation: &str,
        client: String,
    ) -> Self {
        Self {
            node: String::new(),
            id: 0,
            time: Timestamp(time),
            duration_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            protocol: protocol.to_owned(),
            operation: operation.to_owned(),
            bucket: None,
            key: None,
            client,
            principal: None,
            error: None,
            request_id: None,
        }
    }

    /// Whether the entries differ only in their times and the client's port.
    fn repeats(&self, earlier: &Self) -> bool {
        fn facts(it: &LoggedRequest) -> impl PartialEq {
            let host = it.client.rsplit_once(':').map(|(host, _)| host);
            let request = (&it.bucket, &it.operation, &it.protocol, &it.error, &it.request_id);
            (request, &it.principal, host)
        }
        facts(self) == facts(earlier)
    }
}

/// Keeps the newest 128 entries of each kind.
#[derive(Debug, Default)]
pub struct RequestLog {
    /// Indexed by [`Trouble`], each with the newest entry first.
    lists: [VecDeque<LoggedRequest>; 3],
    next_id: u64,
}

impl RequestLog {
    /// Adds an entry, and drops the oldest one of its kind if the list is full.
    ///
    /// An entry without a bucket replaces an earlier one that says the same. Monitoring tools repeat such
    /// requests for ever, and would otherwise displace those of applications.
    pub fn add(&mut self, trouble: Trouble, request: LoggedRequest) {
        let list = &mut self.lists[trouble as usize];
        if request.bucket.is_none()
            && let Some(place) = list.iter().position(|earlier| request.repeats(earlier))
        {
            list.remove(place);
        }
        list.truncate(REQUESTS_MAX - 1);
        list.push_front(LoggedRequest { id: self.next_id, ..request });
        self.next_id += 1;
    }

    /// Removes all entries. Their ids are not used again.
    pub fn clear(&mut self) {
        self.lists = Default::default();
    }

    /// A report with all entries, attributed to the node of this name.
    #[must_use]
    pub fn report(&self, node: &str) -> Activity {
        let named =
            |entry: &LoggedRequest| LoggedRequest { node: node.to_owned(), ..entry.clone() };
        let [slow, failed, rejected] =
            self.lists.each_ref().map(|list| list.iter().map(named).collect());
        Activity { slow, failed, rejected, ..Activity::default() }
    }
}
