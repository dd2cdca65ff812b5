//! The log of slow and failed requests that all listeners share, and the warnings about failures.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use dynamo_activity::{Activity, LoggedRequest, ReportedKey, RequestLog, Trouble, Visibility};
use dynamo_config::access::{Credential, Permission};
use dynamo_types::{Bucket, Instant, Key, Now};

use crate::metrics::{Outcome, Protocol, Route};
use crate::problem::ProblemKind;

/// Each kind of failure causes at most one warning in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Enough for a `traceparent` header (55 bytes) or a few UUIDs.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// What a listener knows about a request. It has no field for a value or a token.
#[derive(Debug)]
#[non_exhaustive]
pub struct RequestDetails<'a> {
    operation: &'static str,
    address: SocketAddr,
    credential: Option<&'a Credential>,
    /// The bucket, if the request specifies a valid one.
    pub bucket: Option<Bucket>,
    /// The key, or the first of several.
    pub key: Option<Key>,
    /// The client's own name for the request, unchecked.
    pub request_id: Option<&'a [u8]>,
}

impl<'a> RequestDetails<'a> {
    /// `credential` is `None` if the client's token is missing or unknown.
    #[must_use]
    pub fn new(
        operation: &'static str,
        address: SocketAddr,
        credential: Option<&'a Credential>,
    ) -> Self {
        Self { operation, address, credential, bucket: None, key: None, request_id: None }
    }
}

/// A node's [`RequestLog`]. A quick and successful request takes no lock.
#[derive(Debug, Default)]
pub struct SharedRequestLog {
    slow_threshold: OnceLock<Duration>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    log: RequestLog,
    slow_requests: u64,
    /// When the next warning of each kind is allowed, and the failures that no warning has counted yet.
    warnings: BTreeMap<ProblemKind, (Instant, u64)>,
}

impl SharedRequestLog {
    /// No request counts as slow before the first call. Later calls change nothing.
    pub fn set_slow_threshold(&self, threshold: Duration) {
        self.slow_threshold.get_or_init(|| threshold);
    }

    /// All entries, attributed to the node of this name.
    pub fn report(&self, node: &str) -> Activity {
        self.state().log.report(node)
    }

    /// Removes all entries. The metrics keep their counts.
    pub fn clear(&self) {
        self.state().log.clear();
    }

    pub(crate) fn slow_requests(&self) -> u64 {
        self.state().slow_requests
    }

    /// `None` if the request does not belong in the log.
    #[inline]
    pub(crate) fn trouble(
        &self,
        route: Route,
        took: Duration,
        problem: Option<ProblemKind>,
    ) -> Option<Trouble> {
        match Outcome::of(problem) {
            Outcome::Ok => (took >= *self.slow_threshold.get()? && route != Route::Health)
                .then_some(Trouble::Slow),
            Outcome::Invalid => Some(Trouble::Rejected),
            // A probe that reports "not ready" has done its job.
            Outcome::Failed | Outcome::Unknown => {
                (route != Route::Health).then_some(Trouble::Failed)
            }
        }
    }

    #[cold]
    pub(crate) fn add(
        &self,
        now: Now,
        (protocol, route): (Protocol, Route),
        (trouble, took, problem): (Trouble, Duration, Option<ProblemKind>),
        details: RequestDetails<'_>,
    ) {
        let RequestDetails { operation, address, credential, bucket, key, request_id } = details;
        let (protocol, problem) = (protocol.name(), problem.filter(|_| trouble != Trouble::Slow));
        let mut entry =
            LoggedRequest::new(now.wall, took, protocol, operation, address.to_string());
        entry.bucket = bucket.as_ref().map(Bucket::to_string);
        entry.key = key.as_ref().map(ReportedKey::copy_of);
        entry.principal = credential.map(|credential| credential.principal.clone());
        entry.error = problem.map(|kind| kind.slug().to_owned());
        entry.request_id = request_id
            .map(|id| id[..id.len().min(REQUEST_ID_BYTES_MAX)].escape_ascii().to_string());

        let mut state = self.state();
        state.log.add(trouble, entry);
        state.slow_requests += u64::from(trouble == Trouble::Slow && route.is_read_or_write());
        if let Some(kind) = problem.filter(|_| trouble == Trouble::Failed)
            && let Some(failures) = state.count_failure(now.monotonic, kind)
        {
            drop(state);
            // The process log has no access control by bucket, so it gets no key.
            let (error, bucket) = (kind.slug(), bucket.as_ref().map(Bucket::as_str));
            tracing::warn!(error, failures, protocol, operation, bucket, client = %address,
                "requests are failing; `dynamo slowlog` lists them");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// If a warning is due, returns the number of such failures since the previous warning.
    fn count_failure(&mut self, now: Instant, kind: ProblemKind) -> Option<u64> {
        let (due, failures) = self.warnings.entry(kind).or_insert((now, 0));
        *failures += 1;
        (now >= *due).then(|| {
            *due = now + WARNING_INTERVAL;
            std::mem::take(failures)
        })
    }
}

/// How much a caller may see of the activity in a bucket, or of the requests without a bucket.
#[must_use]
pub fn visibility(caller: &Credential, bucket: Option<&str>) -> Visibility {
    let may = |permission: Permission| caller.check(permission, bucket).is_ok();
    if !may(Permission::Monitor) || bucket.is_none() && caller.buckets().is_limited() {
        Visibility::Nothing
    } else if may(Permission::Read) {
        Visibility::Keys
    } else {
        Visibility::Requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_failures_warns_every_ten_seconds_and_delays_no_other_kind() {
        let mut state = State::default();
        let at = |milliseconds| Instant::ZERO + Duration::from_millis(milliseconds);
        let warnings =
            (0..25_000).filter_map(|ms| state.count_failure(at(ms), ProblemKind::Overloaded));
        assert_eq!(warnings.collect::<Vec<_>>(), [1, 10_000, 10_000]);
        assert_eq!(state.count_failure(at(25_000), ProblemKind::StorageFull), Some(1));
    }
}
