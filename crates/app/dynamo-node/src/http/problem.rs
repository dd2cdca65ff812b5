//! Every error of the HTTP interface, with its stable name.
//!
//! `docs/use/errors.md` documents them, and a test compares it with [`ProblemKind::ALL`].

use axum::body::Body;
use dynamo_messages::{Failure, Invalid};
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde::Serialize;

use crate::input::AskError;

macro_rules! problems {
    ($($(#[$doc:meta])* $kind:ident = $status:ident, $slug:literal, $title:literal;)*) => {
        /// The kind of a problem, with a stable name, a status and a title.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind { $($(#[$doc])* $kind,)* }

        impl ProblemKind {
            /// All kinds, in the order of `docs/use/errors.md`.
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// The last part of the problem's `type`; it never changes.
            #[must_use]
            pub fn slug(self) -> &'static str {
                match self { $(Self::$kind => $slug,)* }
            }

            /// The HTTP status of the response.
            #[must_use]
            pub fn status(self) -> StatusCode {
                match self { $(Self::$kind => StatusCode::$status,)* }
            }

            /// The problem's `title`, the same for all problems of this kind.
            #[must_use]
            pub fn title(self) -> &'static str {
                match self { $(Self::$kind => $title,)* }
            }
        }
    };
}

problems! {
    /// Not HTTP, or a body that broke off.
    MalformedRequest = BAD_REQUEST, "malformed-request", "The request is malformed";
    /// A bucket name outside its alphabet or length.
    InvalidBucket = BAD_REQUEST, "invalid-bucket", "The bucket name is invalid";
    /// An empty or overlong key, or a broken percent-encoding.
    InvalidKey = BAD_REQUEST, "invalid-key", "The key is invalid";
    /// A query parameter that is unknown, doubled, malformed or out of range.
    InvalidParameter = BAD_REQUEST, "invalid-parameter", "A parameter is invalid";
    /// A header that is malformed, or that the node cannot honour.
    InvalidHeader = BAD_REQUEST, "invalid-header", "A header is invalid";
    /// A context that is garbled, foreign or for another key.
    InvalidContext = BAD_REQUEST, "invalid-context", "The context is invalid";
    /// Bucket settings that are malformed or impossible.
    InvalidSettings = BAD_REQUEST, "invalid-settings", "The bucket settings are invalid";
    /// A malformed membership change.
    InvalidChange = BAD_REQUEST, "invalid-change", "The membership change is malformed";
    /// No credential, or an unknown one.
    Unauthorized = UNAUTHORIZED, "unauthorized", "A valid credential is needed";
    /// A credential that does not allow this.
    Forbidden = FORBIDDEN, "forbidden", "The credential does not allow this";
    /// A request from a web page of another origin.
    ForeignOrigin = FORBIDDEN, "foreign-origin", "Requests from other web sites are not allowed";
    /// A host name that a node without tokens does not answer to.
    UnknownHost = FORBIDDEN, "unknown-host", "The node does not answer to this host name";
    /// A path that does not exist.
    NotFound = NOT_FOUND, "not-found", "There is no such path";
    /// A key without a value.
    NoSuchObject = NOT_FOUND, "no-such-object", "The key has no value";
    /// A method that the path does not have.
    MethodNotAllowed = METHOD_NOT_ALLOWED, "method-not-allowed", "The method is not allowed";
    /// A request that did not arrive in time.
    RequestTimeout = REQUEST_TIMEOUT, "request-timeout", "The request did not arrive in time";
    /// A key at its limit of siblings or bytes.
    TooManySiblings = CONFLICT, "too-many-siblings", "The key holds too many siblings";
    /// A membership change that is not possible, or a plan made before the cluster changed.
    ChangeRefused = CONFLICT, "change-refused", "This membership change is not possible";
    /// A value over the limit.
    ValueTooLarge = PAYLOAD_TOO_LARGE, "value-too-large", "The value is too large";
    /// A request line over the limit.
    UriTooLong = URI_TOO_LONG, "uri-too-long", "The path and query are too long";
    /// A body with a `Content-Encoding`.
    UnsupportedEncoding = UNSUPPORTED_MEDIA_TYPE, "unsupported-encoding",
        "The content encoding is not supported";
    /// An idempotency key that was used for another put.
    RequestIdReused = UNPROCESSABLE_ENTITY, "request-id-reused",
        "The idempotency key was used for another put";
    /// A head over the limit.
    HeadersTooLarge = REQUEST_HEADER_FIELDS_TOO_LARGE, "headers-too-large",
        "The headers are too large";
    /// A bug in the node.
    Internal = INTERNAL_SERVER_ERROR, "internal", "The node had an internal error";
    /// Something that this build cannot do.
    Unsupported = NOT_IMPLEMENTED, "unsupported", "This release lacks the feature";
    /// Too few replicas; nothing was applied.
    NotEnoughReplicas = SERVICE_UNAVAILABLE, "not-enough-replicas",
        "Too few replicas can be reached";
    /// The node is overloaded; this request was not applied.
    Overloaded = SERVICE_UNAVAILABLE, "overloaded", "The node is overloaded";
    /// The disk cannot be used; nothing was applied.
    StorageFailed = SERVICE_UNAVAILABLE, "storage-failed", "The node cannot use its disk";
    /// The node is not ready yet, or is stopping or has left the cluster.
    NotReady = SERVICE_UNAVAILABLE, "not-ready", "The node is not ready";
    /// The node is stopping; this request was not applied.
    Stopping = SERVICE_UNAVAILABLE, "stopping", "The node is stopping";
    /// It is not known whether the put takes effect.
    OutcomeUnknown = GATEWAY_TIMEOUT, "outcome-unknown", "The outcome is unknown";
    /// A disk, or the space for hints, is full; nothing was applied.
    StorageFull = INSUFFICIENT_STORAGE, "storage-full", "The storage is full";
}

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
    /// Further headers of the response.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

#[derive(Serialize)]
struct ProblemBody<'a> {
    r#type: String,
    title: &'a str,
    status: u16,
    detail: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reached: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    needed: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u32>,
}

impl Problem {
    /// A problem without counts, further headers or a time to retry.
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        let (reached, needed, retry_after_ms) = (None, None, None);
        Self { kind, detail, reached, needed, retry_after_ms, headers: Vec::new() }
    }

    /// A temporary problem: the client may try again after this time.
    pub fn retry(kind: ProblemKind, detail: impl Into<String>, retry_after_ms: u32) -> Self {
        Self { retry_after_ms: Some(retry_after_ms), ..Self::new(kind, detail) }
    }

    /// The problem for a failure that the state machine reports.
    #[must_use]
    pub fn of_failure(failure: Failure) -> Self {
        match failure {
            Failure::Invalid { reason, detail } => Self::new(kind_of_invalid(reason), detail),
            Failure::NotEnoughReplicas { reached, needed } => {
                let detail = format!("reached {reached} of {needed} replicas; nothing was applied");
                Self::new(ProblemKind::NotEnoughReplicas, detail).counts(reached, needed)
            }
            Failure::OutcomeUnknown { reached, needed } => {
                let detail = format!(
                    "{reached} of {needed} copies were confirmed; the change may take effect"
                );
                Self::new(ProblemKind::OutcomeUnknown, detail).counts(reached, needed)
            }
            Failure::Overloaded { retry_after_ms } => {
                let detail =
                    "the node is busy or leaving and did not apply this request; try again";
                Self::retry(ProblemKind::Overloaded, detail, retry_after_ms)
            }
            Failure::StorageFull => Self::new(
                ProblemKind::StorageFull,
                "a disk, or the space for hints, is full; nothing was applied",
            ),
            Failure::StorageFailed => Self::new(
                ProblemKind::StorageFailed,
                "the node cannot use its disk; nothing was applied",
            ),
        }
    }

    /// The problem for a request that the node did not answer. `mutates` says that the request may
    /// have changed something, so that its outcome may be unknown.
    #[must_use]
    pub fn of_ask(error: AskError, mutates: bool) -> Self {
        match error {
            AskError::Overloaded => Self::retry(ProblemKind::Overloaded, error.to_string(), 50),
            AskError::Abandoned if mutates => {
                Self::new(ProblemKind::OutcomeUnknown, error.to_string())
            }
            AskError::Stopping | AskError::Abandoned => {
                Self::retry(ProblemKind::Stopping, "the node is stopping; ask another one", 0)
            }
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

    /// The same problem for a write that may be a retry. A node that is overloaded or stopping has
    /// not looked for earlier attempts, so it says that its answer leaves their outcome open
    /// (history 41).
    #[must_use]
    pub fn of_retry(mut self) -> Self {
        if matches!(self.kind, ProblemKind::Overloaded | ProblemKind::Stopping) {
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

    /// The JSON body of the response.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        let body = ProblemBody {
            r#type: format!("urn:dynamo:problem:{}", self.kind.slug()),
            title: self.kind.title(),
            status: self.kind.status().as_u16(),
            detail: &self.detail,
            reached: self.reached,
            needed: self.needed,
            retry_after_ms: self.retry_after_ms,
        };
        serde_json::to_vec(&body).expect("strings and numbers can be written")
    }

    /// The value of `Retry-After`, which takes whole seconds only.
    pub(super) fn retry_after_seconds(&self) -> Option<u32> {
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

fn kind_of_invalid(reason: Invalid) -> ProblemKind {
    match reason {
        Invalid::Option => ProblemKind::InvalidParameter,
        Invalid::Context => ProblemKind::InvalidContext,
        Invalid::ValueTooLarge => ProblemKind::ValueTooLarge,
        Invalid::RequestIdReused => ProblemKind::RequestIdReused,
        Invalid::TooManySiblings => ProblemKind::TooManySiblings,
        Invalid::Settings => ProblemKind::InvalidSettings,
        Invalid::Unsupported => ProblemKind::Unsupported,
        // The plan was made for another state of the cluster, or this state does not allow the
        // change. The request itself is sound: a new plan may succeed.
        Invalid::Change => ProblemKind::ChangeRefused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_lists_exactly_the_problems_there_are() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/use/errors.md");
        let page = std::fs::read_to_string(path).unwrap();
        let listed: Vec<_> = page
            .lines()
            .filter_map(|line| line.strip_prefix("| `"))
            .filter_map(|row| row.split_once("` | "))
            .filter_map(|(slug, rest)| Some((slug, rest.split_once(" | ")?.0)))
            .collect();
        let written: Vec<_> = ProblemKind::ALL
            .iter()
            .map(|kind| (kind.slug(), kind.status().as_str().to_owned()))
            .collect();
        let written: Vec<_> =
            written.iter().map(|(slug, status)| (*slug, status.as_str())).collect();
        assert_eq!(listed, written, "docs/use/errors.md and ProblemKind differ");
    }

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
