//! An error of the HTTP interface, and the response that reports it.

use std::borrow::Cow;

use axum::body::Body;
use dynamo_messages::Failure;
use dynamo_service::input::AskError;
use dynamo_service::problem::describe;
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Response};
use serde::Serialize;
use utoipa::ToSchema;

pub use dynamo_service::problem::ProblemKind;

/// The length of a `detail`, with room for a percent-encoded key. Error responses count in no memory
/// budget, so they must be small whatever they quote.
const DETAIL_BYTES_MAX: usize = 4096;

/// An error, ready to become a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind, which also decides the status of the response.
    pub kind: ProblemKind,
    /// What happened in this case, for people.
    pub detail: String,
    /// Replicas that were reached.
    pub reached: Option<u8>,
    /// Replicas that the quorum needs.
    pub needed: Option<u8>,
    /// How long the client should wait before it tries again.
    pub retry_after_ms: Option<u32>,
    /// The positions of a commit's operations whose conditions failed.
    pub failed: Vec<u32>,
    /// Further headers of the response.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

/// An error (RFC 9457).
#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
pub(crate) struct ProblemBody<'a> {
    /// `urn:dynamo:problem:` and a name that never changes.
    r#type: String,
    title: &'a str,
    status: u16,
    detail: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reached: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    needed: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u32>,
    /// For a commit: the positions of the operations whose conditions failed, counted from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    failed: Option<Vec<u32>>,
}

impl Problem {
    /// A problem without counts, further headers or a time to retry.
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        let (reached, needed, retry_after_ms) = (None, None, None);
        Self {
            kind,
            detail,
            reached,
            needed,
            retry_after_ms,
            failed: Vec::new(),
            headers: Vec::new(),
        }
    }

    /// A temporary problem: the client may try again after this time.
    pub fn retry(kind: ProblemKind, detail: impl Into<String>, retry_after_ms: u32) -> Self {
        Self { retry_after_ms: Some(retry_after_ms), ..Self::new(kind, detail) }
    }

    /// The problem for a failure that the state machine reports.
    #[must_use]
    pub fn of_failure(failure: Failure) -> Self {
        let (kind, detail) = (ProblemKind::of_failure(&failure), describe(&failure));
        match failure {
            Failure::NotEnoughReplicas { reached, needed }
            | Failure::OutcomeUnknown { reached, needed } => {
                Self::new(kind, detail).counts(reached, needed)
            }
            Failure::Overloaded { retry_after_ms } => Self::retry(kind, detail, retry_after_ms),
            Failure::Invalid { .. } | Failure::StorageFull | Failure::StorageFailed => {
                Self::new(kind, detail)
            }
        }
    }

    /// The problem for a request that the node did not answer. `mutates` says that the request may
    /// have changed something, so that its outcome may be unknown.
    #[must_use]
    pub fn of_ask(error: AskError, mutates: bool) -> Self {
        match ProblemKind::of_ask(error, mutates) {
            kind @ ProblemKind::Overloaded => Self::retry(kind, error.to_string(), 50),
            kind @ ProblemKind::Stopping => {
                Self::retry(kind, "the node is stopping; ask another one", 0)
            }
            kind if error == AskError::Starting => Self::retry(kind, error.to_string(), 200),
            kind => Self::new(kind, error.to_string()),
        }
    }

    /// Says that copies count by zone, if the problem is that there are too few.
    #[must_use]
    pub fn counted_by_zone(mut self) -> Self {
        if self.needed.is_some() {
            self.detail.push_str("; copies in one zone count once (writes.distinct_zones)");
        }
        self
    }

    /// The same problem for a write that may be a retry. A node that is overloaded, starting or stopping has
    /// not looked for earlier attempts, so it says that its answer leaves their outcome open
    /// (history 41). A condition may fail because of an earlier attempt that no replica remembers.
    #[must_use]
    pub fn of_retry(mut self) -> Self {
        use ProblemKind::{ConditionFailed, DeadlinePassed, NotReady, Overloaded, Stopping};
        if matches!(self.kind, ConditionFailed | DeadlinePassed | NotReady | Overloaded | Stopping)
        {
            self.detail += "; an earlier attempt with this Idempotency-Key may have been applied";
        } else if self.kind == ProblemKind::OutcomeUnknown && self.reached == Some(0) {
            self.detail += "; if this repeats, the key may have too many siblings or bytes (get it, \
                and put with its context), a disk may be full, or too few nodes may be reachable";
        }
        self
    }

    fn counts(mut self, reached: u8, needed: u8) -> Self {
        self.reached = Some(reached);
        self.needed = Some(needed);
        self
    }

    /// Adds a header to the response.
    #[must_use]
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// The JSON body of the response. A `detail` above 4 KiB, including its escapes, loses its middle.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        serde_json::to_vec(&self.document()).expect("strings and numbers can be written")
    }

    /// The content of [`body`](Self::body).
    pub(crate) fn document(&self) -> ProblemBody<'_> {
        let mut detail = dynamo_text::shortened(&self.detail, DETAIL_BYTES_MAX);
        let quoted = serde_json::to_string(&detail).expect("a string can be written");
        if quoted.len() > DETAIL_BYTES_MAX + 2 {
            // The longest escape, such as `\u0001`, takes six bytes.
            detail = dynamo_text::shortened(&self.detail, DETAIL_BYTES_MAX / 6);
        }
        ProblemBody {
            r#type: format!("urn:dynamo:problem:{}", self.kind.slug()),
            title: self.kind.title(),
            status: self.kind.status().as_u16(),
            detail,
            reached: self.reached,
            needed: self.needed,
            retry_after_ms: self.retry_after_ms,
            failed: (!self.failed.is_empty()).then(|| self.failed.clone()),
        }
    }

    /// The value of `Retry-After`, which takes whole seconds only.
    pub(crate) fn retry_after_seconds(&self) -> Option<u32> {
        self.retry_after_ms.map(|milliseconds| milliseconds.div_ceil(1000).max(1))
    }

    /// The complete response: status, headers and body.
    #[must_use]
    pub fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Body::from(self.body()));
        *response.status_mut() = self.kind.status();
        // For the metrics. Extensions are never sent.
        response.extensions_mut().insert(self.kind);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if let Some(seconds) = self.retry_after_seconds() {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.kind == ProblemKind::Unauthorized {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        for (name, value) in self.headers {
            headers.insert(name, value);
        }
        response
    }

    /// A 405 with the methods that the path has, in `Allow`.
    #[must_use]
    pub fn method_not_allowed(method: &http::Method, allowed: &'static str) -> Self {
        Self::new(ProblemKind::MethodNotAllowed, format!("{method} is not one of {allowed}"))
            .with_header(ALLOW, HeaderValue::from_static(allowed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_carries_what_the_failure_knows() {
        let problem = Problem::of_failure(Failure::OutcomeUnknown { reached: 1, needed: 2 });
        let body: serde_json::Value = serde_json::from_slice(&problem.body()).unwrap();
        assert_eq!(body["type"], "urn:dynamo:problem:outcome-unknown");
        assert_eq!((&body["reached"], &body["needed"]), (&1.into(), &2.into()));
        assert_eq!(body["status"], 504);
        assert!(body.get("retry_after_ms").is_none());
    }

    #[test]
    fn a_missed_quorum_names_zones_where_copies_count_by_zone() {
        let missed = Failure::NotEnoughReplicas { reached: 1, needed: 2 };
        let detail = |failure| Problem::of_failure(failure).counted_by_zone().detail;
        assert!(detail(missed).contains("copies in one zone count once"));
        assert!(!detail(Failure::StorageFull).contains("zone"));
    }
}
