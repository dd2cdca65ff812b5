//! The report of one node, or of the whole cluster.
//!
//! The fields travel as JSON between releases: add new ones, and never change the meaning of one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dynamo_json::KeyBody;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::request_log::REQUESTS_MAX;
use crate::{Load, LoggedRequest, ReportedKey};

/// The rows in each list of keys: more than fit on a screen.
pub(crate) const KEYS_MAX: usize = 50;

/// Recent slow and failed requests, the busiest clients and buckets, and the most notable keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Activity {
    /// The members whose requests are not included, because they did not answer or run an older release.
    pub missing_nodes: Vec<String>,
    /// Requests that succeeded, but took at least `log.slow_threshold`. The newest is first.
    pub slow: Vec<LoggedRequest>,
    /// Requests that the cluster could not serve, or whose outcome is unknown. The newest is first.
    pub failed: Vec<LoggedRequest>,
    /// Requests that were invalid or not permitted. The newest is first.
    pub rejected: Vec<LoggedRequest>,
    /// The keys with the most requests in the last 30 to 60 seconds.
    pub hottest: Vec<HotKey>,
    /// The largest values that clients read or wrote in the last 5 to 10 minutes.
    pub largest: Vec<LargeValue>,
    /// The keys with the most siblings in the last 5 to 10 minutes. Those that rejected puts are first.
    pub most_siblings: Vec<ConflictedKey>,
    /// Null in the report of release 0.1.5.
    pub load: Option<Load>,
}

/// A key with its estimated request rates.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names describe the fields")]
pub struct HotKey {
    pub bucket: String,
    #[schema(value_type = KeyBody<'static>)]
    pub key: ReportedKey,
    pub reads_per_second: f64,
    pub writes_per_second: f64,
}

/// A key with a large value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names describe the fields")]
pub struct LargeValue {
    pub bucket: String,
    #[schema(value_type = KeyBody<'static>)]
    pub key: ReportedKey,
    /// The most that one request or typed command read or wrote. A get counts all siblings.
    pub bytes: u64,
}

/// A key with concurrent versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names describe the fields")]
pub struct ConflictedKey {
    pub bucket: String,
    #[schema(value_type = KeyBody<'static>)]
    pub key: ReportedKey,
    /// The most siblings that a get returned. Null if no client has read them.
    pub siblings: Option<u64>,
    /// Puts that failed with `too-many-siblings`.
    pub rejected_puts: u64,
}

/// How much a caller may see of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Visibility {
    /// Not even its name.
    Nothing,
    /// Its requests, without their keys.
    Requests,
    /// Its requests and its keys.
    Keys,
}

impl Activity {
    /// Adds up the figures of each key, sorts all lists, and shortens them to their bounds.
    #[must_use]
    pub fn merged(reports: Vec<Self>) -> Self {
        let (mut all, mut loads) = (Self::default(), Vec::new());
        for report in reports {
            all.missing_nodes.extend(report.missing_nodes);
            all.slow.extend(report.slow);
            all.failed.extend(report.failed);
            all.rejected.extend(report.rejected);
            all.hottest.extend(report.hottest);
            all.largest.extend(report.largest);
            all.most_siblings.extend(report.most_siblings);
            loads.extend(report.load);
        }
        all.load = (!loads.is_empty()).then(|| Load::merged(loads));
        for list in all.request_lists() {
            list.sort_by_key(|request| Reverse(request.time));
        }
        combine(
            &mut all.hottest,
            |it| (&it.bucket, &it.key),
            |sum, other| {
                sum.reads_per_second += other.reads_per_second;
                sum.writes_per_second += other.writes_per_second;
            },
        );
        combine(
            &mut all.largest,
            |it| (&it.bucket, &it.key),
            |sum, other| {
                sum.bytes = sum.bytes.max(other.bytes);
            },
        );
        combine(
            &mut all.most_siblings,
            |it| (&it.bucket, &it.key),
            |sum, other| {
                sum.siblings = sum.siblings.max(other.siblings);
                sum.rejected_puts += other.rejected_puts;
            },
        );
        let rate = |key: &HotKey| key.reads_per_second + key.writes_per_second;
        all.hottest.sort_by(|a, b| rate(b).total_cmp(&rate(a)));
        all.largest.sort_by_key(|value| Reverse(value.bytes));
        all.most_siblings.sort_by_key(|key| Reverse((key.rejected_puts, key.siblings)));
        all.truncate(REQUESTS_MAX);
        all
    }

    /// Keeps at most this many rows of each list.
    pub fn truncate(&mut self, rows: usize) {
        self.request_lists().into_iter().for_each(|list| list.truncate(rows));
        self.hottest.truncate(rows.min(KEYS_MAX));
        self.largest.truncate(rows.min(KEYS_MAX));
        self.most_siblings.truncate(rows.min(KEYS_MAX));
        self.load.iter_mut().for_each(|load| load.truncate(rows));
    }

    /// Removes what a caller may not see. `visibility` gets `None` for a request without a bucket.
    pub fn restrict(&mut self, visibility: impl Fn(Option<&str>) -> Visibility) {
        for list in self.request_lists() {
            list.retain_mut(|request| {
                let visible = visibility(request.bucket.as_deref());
                request.key.take_if(|_| visible != Visibility::Keys);
                visible != Visibility::Nothing
            });
        }
        let shows_keys = |bucket: &str| visibility(Some(bucket)) == Visibility::Keys;
        self.hottest.retain(|row| shows_keys(&row.bucket));
        self.largest.retain(|row| shows_keys(&row.bucket));
        self.most_siblings.retain(|row| shows_keys(&row.bucket));
        self.load.iter_mut().for_each(|load| load.restrict(&visibility));
    }

    /// Encodes the report, and halves its lists until it fits. The first row of each list always stays, and
    /// these rows take at most 52 KiB.
    #[must_use]
    pub fn into_json(mut self, bytes_max: usize) -> String {
        let mut rows = REQUESTS_MAX;
        loop {
            let json = serde_json::to_string(&self).expect("a report is plain data");
            if json.len() <= bytes_max || rows == 1 {
                return json;
            }
            rows /= 2;
            self.truncate(rows);
        }
    }

    /// Decodes a report, and ignores the fields of later releases.
    ///
    /// # Errors
    /// The text is not a report.
    pub fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }

    fn request_lists(&mut self) -> [&mut Vec<LoggedRequest>; 3] {
        [&mut self.slow, &mut self.failed, &mut self.rejected]
    }
}

/// Leaves one row for each key.
fn combine<T>(rows: &mut Vec<T>, name: fn(&T) -> (&String, &ReportedKey), add: fn(&mut T, &T)) {
    let mut places: BTreeMap<(String, ReportedKey), usize> = BTreeMap::new();
    for row in std::mem::take(rows) {
        let (bucket, key) = name(&row);
        let place = *places.entry((bucket.clone(), key.clone())).or_insert(rows.len());
        match rows.get_mut(place) {
            Some(sum) => add(sum, &row),
            None => rows.push(row),
        }
    }
}
