//! The kinds of problems that a request can end with. Their names are stable.
//!
//! `docs/use/errors.md` documents them, and a test compares it with [`ProblemKind::ALL`].

use dynamo_messages::datatypes::CommandError;
use dynamo_messages::feed::FeedRefusal;
use dynamo_messages::index::IndexRefusal;
use dynamo_messages::{Failure, Invalid};
use http::StatusCode;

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
    /// Not HTTP, a body that broke off, or a malformed multi-get or batch write.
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
    /// Plain HTTP at a port that serves HTTPS.
    HttpsRequired = BAD_REQUEST, "https-required", "This port serves only HTTPS";
    /// Malformed commands for a typed value.
    InvalidCommand = BAD_REQUEST, "invalid-command", "A command is malformed";
    /// A cursor that is damaged, or belongs to another bucket, listing or cluster.
    InvalidCursor = BAD_REQUEST, "invalid-cursor", "The cursor is invalid";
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
    /// A query of an index that the bucket does not have.
    NoSuchIndex = NOT_FOUND, "no-such-index", "The bucket has no such index";
    /// A method that the path does not have.
    MethodNotAllowed = METHOD_NOT_ALLOWED, "method-not-allowed", "The method is not allowed";
    /// A request that did not arrive in time.
    RequestTimeout = REQUEST_TIMEOUT, "request-timeout", "The request did not arrive in time";
    /// A key at its limit of siblings or bytes.
    TooManySiblings = CONFLICT, "too-many-siblings", "The key holds too many siblings";
    /// A renewal of a key with siblings.
    SeveralValues = CONFLICT, "several-values", "The key has several values";
    /// A command that does not fit the typed value of its key.
    CommandRefused = CONFLICT, "command-refused", "A command does not fit the value";
    /// A membership change that is not possible, or a plan made before the cluster changed.
    ChangeRefused = CONFLICT, "change-refused", "This membership change is not possible";
    /// A request for the feed of a bucket that has none.
    ChangesOff = CONFLICT, "changes-off", "The bucket has no feed of changes";
    /// An index whose name is taken by an index of other fields.
    IndexExists = CONFLICT, "index-exists", "The index exists with other fields";
    /// A cursor after which the feed may lack changes.
    ChangesLost = GONE, "changes-lost", "Changes since the cursor may be missing";
    /// A key of a linearizable bucket that is not as the request demands; nothing was applied.
    ConditionFailed = PRECONDITION_FAILED, "condition-failed", "The condition does not hold";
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
    /// Too few replicas have the complete index that a range read or a query needs.
    IndexBuilding = SERVICE_UNAVAILABLE, "index-building", "The index is still being built";
    /// The client's deadline passed before the request could start; this attempt was not applied.
    DeadlinePassed = SERVICE_UNAVAILABLE, "deadline-passed", "The deadline has passed";
    /// It is not known whether the put takes effect.
    OutcomeUnknown = GATEWAY_TIMEOUT, "outcome-unknown", "The outcome is unknown";
    /// A disk, or the space for hints, is full; nothing was applied.
    StorageFull = INSUFFICIENT_STORAGE, "storage-full", "The storage is full";
}

impl ProblemKind {
    /// The kind of a failure that the state machine reports.
    #[must_use]
    pub fn of_failure(failure: &Failure) -> Self {
        match failure {
            Failure::Invalid { reason, .. } => kind_of_invalid(*reason),
            Failure::NotEnoughReplicas { .. } => Self::NotEnoughReplicas,
            Failure::OutcomeUnknown { .. } => Self::OutcomeUnknown,
            Failure::Overloaded { .. } => Self::Overloaded,
            Failure::StorageFull => Self::StorageFull,
            Failure::StorageFailed => Self::StorageFailed,
        }
    }

    /// The kind of a refusal that concerns a secondary index.
    #[must_use]
    pub fn of_index_refusal(reason: IndexRefusal) -> Self {
        match reason {
            IndexRefusal::Unknown => Self::NoSuchIndex,
            IndexRefusal::Conflict => Self::IndexExists,
            IndexRefusal::Cursor => Self::InvalidCursor,
            _ => Self::IndexBuilding,
        }
    }

    /// The kind of a feed's refusal.
    #[must_use]
    pub fn of_feed_refusal(reason: FeedRefusal) -> Self {
        match reason {
            FeedRefusal::InvalidCursor => Self::InvalidCursor,
            FeedRefusal::Off => Self::ChangesOff,
            // Beginning again is the safe answer to any other reason.
            _ => Self::ChangesLost,
        }
    }

    /// The kind for a request that the node did not answer. `mutates` says that the request may
    /// have changed something, so that its outcome may be unknown.
    #[must_use]
    pub fn of_ask(error: AskError, mutates: bool) -> Self {
        match error {
            AskError::Overloaded | AskError::Removed => Self::Overloaded,
            AskError::Copy | AskError::Starting => Self::NotReady,
            AskError::Abandoned if mutates => Self::OutcomeUnknown,
            AskError::Stopping | AskError::Abandoned => Self::Stopping,
        }
    }
}

/// Explains a failure to people, with what became of the request.
#[must_use]
pub fn describe(failure: &Failure) -> String {
    match failure {
        Failure::Invalid { detail, .. } => detail.clone(),
        Failure::NotEnoughReplicas { reached, needed } => {
            format!("reached {reached} of {needed} replicas; nothing was applied")
        }
        Failure::OutcomeUnknown { reached, needed } => {
            format!("{reached} of {needed} copies were confirmed; the change may take effect")
        }
        Failure::Overloaded { .. } => {
            "the node did not apply this request: it has reached limits.requests_max or \
             limits.bytes_in_flight_max, has too much work for timing.request_timeout, is waiting for \
             slow disks, or is starting or leaving; try again"
                .to_owned()
        }
        Failure::StorageFull => {
            "a disk, or the space for hints, is full; nothing was applied".to_owned()
        }
        Failure::StorageFailed => "the node cannot use its disk; nothing was applied".to_owned(),
    }
}

/// Why a command has failed, with the setting that it has met.
#[must_use]
pub fn describe_command(error: CommandError) -> String {
    match error {
        CommandError::TooLarge => format!(
            "{error}, or raise limits.value_bytes_max for strings or limits.collection_bytes_max for \
             collections"
        ),
        other => other.to_string(),
    }
}

/// Like [`describe`], for a request that names one key of a linearizable bucket.
#[must_use]
pub fn describe_linearizable(failure: &Failure) -> String {
    match failure {
        Failure::NotEnoughReplicas { reached, needed } => format!(
            "a linearizable bucket needs a majority of the key's replicas, and this request reached \
             {reached} of the {needed} needed; nothing was applied; try again, or ask another node"
        ),
        Failure::OutcomeUnknown { .. } => "a linearizable bucket needs a majority of the key's \
             replicas, and no majority confirmed this change in time, or the key or its bucket's expiry \
             has changed since an attempt; it may still take effect, so repeat it only with a condition"
            .to_owned(),
        _ => describe(failure),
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
}
