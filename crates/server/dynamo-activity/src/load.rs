//! The part of a report that shows who causes the load.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Visibility;

/// The requests of the last 30 to 60 seconds. In each list, the row with the most requests is first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Load {
    /// The members that sent a report, but whose release does not count the load.
    pub missing_nodes: Vec<String>,
    /// For a token that is restricted to some buckets, only the requests for those buckets count.
    pub clients: Vec<LoadRow>,
    /// The requests of all clients for each bucket.
    pub buckets: Vec<LoadRow>,
    /// The requests of each client for each bucket.
    pub clients_by_bucket: Vec<LoadRow>,
}

/// The requests of one client, for one bucket, or both.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LoadRow {
    /// A principal, or the IP address of a client without credentials. Null in the list `buckets`.
    pub client: Option<String>,
    /// Null in the list `clients`.
    pub bucket: Option<String>,
    /// Includes failed and rejected requests. A batch, a listing or a page of a change feed counts once.
    pub requests_per_second: f64,
    /// Requests that the cluster refused or could not serve, or whose outcome is unknown.
    pub failed_per_second: f64,
    /// Requests that were invalid or not permitted.
    pub rejected_per_second: f64,
    /// The size of the requests.
    pub received_bytes_per_second: f64,
    /// The size of the replies.
    pub sent_bytes_per_second: f64,
}

impl Load {
    /// Adds up the rows of each client and bucket, and sorts the lists.
    pub(crate) fn merged(reports: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for report in reports {
            all.missing_nodes.extend(report.missing_nodes);
            all.clients.extend(report.clients);
            all.buckets.extend(report.buckets);
            all.clients_by_bucket.extend(report.clients_by_bucket);
        }
        for list in all.lists() {
            *list = added_up(std::mem::take(list));
        }
        all
    }

    pub(crate) fn truncate(&mut self, rows: usize) {
        self.lists().into_iter().for_each(|list| list.truncate(rows));
    }

    /// As in the request log, a caller sees a client only through its requests for visible buckets.
    pub(crate) fn restrict(&mut self, visibility: impl Fn(Option<&str>) -> Visibility) {
        let is_visible = |row: &LoadRow| visibility(row.bucket.as_deref()) != Visibility::Nothing;
        self.buckets.retain(is_visible);
        self.clients_by_bucket.retain(is_visible);
        if visibility(None) == Visibility::Nothing {
            let rows = self.clients_by_bucket.iter().cloned();
            self.clients = added_up(rows.map(|row| LoadRow { bucket: None, ..row }));
        }
    }

    fn lists(&mut self) -> [&mut Vec<LoadRow>; 3] {
        [&mut self.clients, &mut self.buckets, &mut self.clients_by_bucket]
    }
}

/// One row for each subject, the busiest first.
pub(crate) fn added_up(rows: impl IntoIterator<Item = LoadRow>) -> Vec<LoadRow> {
    let mut sums: BTreeMap<_, LoadRow> = BTreeMap::new();
    for row in rows {
        let sum = sums.entry((row.client, row.bucket)).or_default();
        sum.requests_per_second += row.requests_per_second;
        sum.failed_per_second += row.failed_per_second;
        sum.rejected_per_second += row.rejected_per_second;
        sum.received_bytes_per_second += row.received_bytes_per_second;
        sum.sent_bytes_per_second += row.sent_bytes_per_second;
    }
    let rows = sums.into_iter().map(|((client, bucket), sum)| LoadRow { client, bucket, ..sum });
    let mut rows: Vec<LoadRow> = rows.collect();
    rows.sort_by(|a, b| b.requests_per_second.total_cmp(&a.requests_per_second));
    rows
}
