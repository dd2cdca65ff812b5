//! Parses the requests that list operations on different keys: batch writes and commits.

use axum::body::Body;
use dynamo_json::operations::{OperationBody, OperationsBody};
use dynamo_messages::{CommitOperation, Options, RequestExtras};
use dynamo_types::{Bucket, Key, ObjectName};
use http::Request;

use super::typed::count_outside_strings;
use super::{CONTEXT, attempt, idempotency_key, may_be_retry, random_request_id, split_contexts};
use crate::body;
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;
use crate::target::{self, Query};
use crate::write_headers::cannot_honour;

/// The commas and opening brackets that a body may have for each operation. A valid one has at most ten.
const SEPARATORS_PER_OPERATION_MAX: usize = 12;

/// What the path, the query and the headers specify for all operations.
pub(super) struct Head {
    pub(super) bucket: Bucket,
    pub(super) options: Options,
    pub(super) extras: RequestExtras,
    /// Random if the client sent none.
    pub(super) idempotency_key: Vec<u8>,
    pub(super) is_retry: bool,
}

impl Head {
    /// `prefix` is the part of the path before the bucket.
    pub(super) fn of(
        state: &HttpState,
        request: &Request<Body>,
        prefix: &str,
    ) -> Result<Self, Problem> {
        let (uri, headers) = (request.uri(), request.headers());
        let bucket = target::bucket(uri.path(), prefix)?;
        let mut query = Query::parse(uri.query())?;
        let mut extras = RequestExtras::default();
        extras.quorum = query.scope();
        let options = query.options(state.known_replication()?)?;
        query.finish()?;
        if headers.contains_key(CONTEXT) {
            return Err(cannot_honour(&CONTEXT, "give each operation its own `context`"));
        }
        attempt(headers)?;
        let idempotency_key = match idempotency_key(headers)? {
            Some(key) => key.to_vec(),
            None => random_request_id()?.0.to_be_bytes().to_vec(),
        };
        Ok(Self { bucket, options, extras, idempotency_key, is_retry: may_be_retry(headers) })
    }
}

/// Parses a body with 1 to `count_max` operations. Their keys may repeat.
pub(super) fn parse(
    bucket: &Bucket,
    bytes: &[u8],
    count_max: usize,
) -> Result<Vec<CommitOperation>, Problem> {
    let wrong_count =
        || target::invalid(format!("`operations` must list 1 to {count_max} operations"));
    // Counted before parsing, because a parsed element takes many times the memory of its text.
    let separators = dynamo_text::decode(bytes).map(|it| count_outside_strings(&it, b",[{"));
    if separators.is_ok_and(|count| count > SEPARATORS_PER_OPERATION_MAX * count_max) {
        return Err(wrong_count());
    }
    let OperationsBody { operations } = body::parse_json(bytes).map_err(malformed)?;
    if !(1..=count_max).contains(&operations.len()) {
        return Err(wrong_count());
    }
    let decode = |(index, operation)| decode(bucket, operation).map_err(|it| at(index, it));
    operations.into_iter().enumerate().map(decode).collect()
}

/// Adds the position of the operation that has caused a problem.
pub(super) fn at(index: usize, problem: Problem) -> Problem {
    Problem { detail: format!("operations[{index}]: {}", problem.detail), ..problem }
}

fn decode(bucket: &Bucket, operation: OperationBody) -> Result<CommitOperation, Problem> {
    let operation = operation.decode().map_err(malformed)?;
    let key = Key::new(operation.key)
        .map_err(|error| Problem::new(ProblemKind::InvalidKey, error.to_string()))?;
    let name = ObjectName { bucket: bucket.clone(), key };
    let mut decoded = CommitOperation::new(name, operation.content);
    decoded.contexts = split_contexts([operation.contexts.as_bytes()])?;
    (decoded.expiry, decoded.condition) = (operation.expiry, operation.condition);
    Ok(decoded)
}

fn malformed(detail: String) -> Problem {
    Problem::new(ProblemKind::MalformedRequest, detail)
}
