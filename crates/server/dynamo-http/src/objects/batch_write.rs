//! `POST /v1/write/{bucket}`, which puts and deletes many keys in one request.
//!
//! The whole batch is checked, and the memory for its results is reserved, before its first
//! operation starts. From then on, the response is 200. `window` runs the operations, and
//! `results` encodes their results.

mod results;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::operations::{OperationBody, OperationsBody};
use dynamo_messages::{Options, RequestExtras};
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Key, ObjectName};
use dynamo_versioning::Content;
use http::{Request, Response};

use super::batches::Deadline;
use super::typed::{SHORT_TEXT_BYTES_MAX, count_outside_strings};
use super::{
    CONTEXT, MutationTarget, attempt, derive_request_id, idempotency_key, may_be_retry,
    random_request_id, split_contexts,
};
use crate::body;
use crate::openapi::parameters::{InBucket, ObjectQuorum, QuorumSizes, Retries, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;
use crate::target::{self, Query};
use crate::write_headers::cannot_honour;
pub(crate) use results::WorstFailure;
use results::{RESULT_BYTES_MAX, Results, ResultsBody};

/// A client can pass on a whole page of a listing or a change feed.
const OPERATIONS_MAX: usize = LIST_LIMIT_MAX as usize;
/// Enough for [`OPERATIONS_MAX`] values of 10 KiB. Larger values gain little from a batch.
const BODY_BYTES_MAX: usize = 16 << 20;
/// The commas and opening brackets of a body. A valid operation has at most ten.
const SEPARATORS_MAX: usize = 12 * OPERATIONS_MAX;

/// Put and delete many objects
///
/// The batch is not atomic: each operation succeeds or fails like a single request, so check the
/// `status` of each result. With a status other than 200, no operation was started.
#[utoipa::path(
    post, path = "/v1/write/{bucket}", operation_id = "write_objects", tag = "objects",
    params(InBucket, QuorumSizes, ObjectQuorum, Timeout, Retries),
    request_body(content = OperationsBody, example = json!({"operations": [
        {"op": "put", "key": "alice", "value": "bWlsaw=="}, {"op": "delete", "key": "bob"}]})),
    responses((status = 200, description = "One result for each operation.", body = ResultsBody<'_>)),
)]
pub(crate) async fn write(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let may_be_retry = may_be_retry(request.headers());
    let written = write_objects(&state, request).await;
    if may_be_retry { written.map_err(Problem::of_retry) } else { written }
}

async fn write_objects(
    state: &Arc<HttpState>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let batch = Batch::of(state, &request)?;
    let (options, is_retry) = (batch.options, batch.is_retry);
    let mut writes = receive(state, batch, request).await?;
    crate::deadline::check(state)?;
    let bytes = writes.iter().map(|write| write.bytes() + RESULT_BYTES_MAX).sum();
    let mut memory = state.door.reserve_batch(bytes)?;
    writes.iter_mut().for_each(|write| write.hold_value(&mut memory));
    let mut results = Results::new(writes.len(), is_retry);
    window::run(state, writes, Deadline::new(state, options), &mut results).await;
    Ok(results.into_response(&state.door, memory))
}

/// What the path, the query and the headers specify for all operations.
struct Batch {
    bucket: Bucket,
    options: Options,
    extras: RequestExtras,
    /// Random if the client sent none.
    idempotency_key: Vec<u8>,
    is_retry: bool,
}

/// A checked operation.
struct Write {
    target: MutationTarget,
    content: Content,
}

impl Batch {
    fn of(state: &HttpState, request: &Request<Body>) -> Result<Self, Problem> {
        let (uri, headers) = (request.uri(), request.headers());
        let bucket = target::bucket(uri.path(), target::BATCH_WRITE)?;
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

    fn parse(&self, state: &HttpState, bytes: &[u8]) -> Result<Vec<Write>, Problem> {
        let wrong_count =
            || target::invalid(format!("`operations` must list 1 to {OPERATIONS_MAX} operations"));
        // Counted before parsing, because a parsed element takes many times the memory of its text.
        let separators = dynamo_text::decode(bytes).map(|it| count_outside_strings(&it, b",[{"));
        if separators.is_ok_and(|count| count > SEPARATORS_MAX) {
            return Err(wrong_count());
        }
        let OperationsBody { operations } = body::parse_json(bytes).map_err(malformed)?;
        if !(1..=OPERATIONS_MAX).contains(&operations.len()) {
            return Err(wrong_count());
        }
        let mut positions = BTreeMap::new();
        let check = |(index, operation)| {
            let write = self.check(state, operation).map_err(|problem| Problem {
                detail: format!("operations[{index}]: {}", problem.detail),
                ..problem
            })?;
            match positions.insert(write.target.name.key.clone(), index) {
                None => Ok(write),
                Some(first) => Err(target::invalid(format!(
                    "operations[{index}] repeats the key of operations[{first}]; send each key once"
                ))),
            }
        };
        operations.into_iter().enumerate().map(check).collect()
    }

    fn check(&self, state: &HttpState, operation: OperationBody) -> Result<Write, Problem> {
        let operation = operation.decode().map_err(malformed)?;
        let key = Key::new(operation.key)
            .map_err(|error| Problem::new(ProblemKind::InvalidKey, error.to_string()))?;
        let contexts = split_contexts([operation.contexts.as_bytes()])?;
        let unsuitable = |detail: &str| Err(target::invalid(detail.to_owned()));
        if operation.condition.is_some() && !self.bucket.is_linearizable() {
            return unsuitable("a condition needs a linearizable bucket, such as `:locks`");
        }
        if self.bucket.is_typed() && operation.content != Content::Tombstone {
            return unsuitable("a typed bucket accepts only `delete`; POST commands to each key");
        }
        if self.bucket.is_typed() && !contexts.is_empty() {
            return unsuitable("typed values have no context; leave out `context`");
        }
        let name = ObjectName { bucket: self.bucket.clone(), key };
        let request = derive_request_id(state, &name, &self.idempotency_key);
        let (options, retry, mut extras) = (self.options, self.is_retry, self.extras);
        (extras.expiry, extras.condition) = (operation.expiry, operation.condition);
        let target = MutationTarget { name, contexts, request, retry, options, extras };
        Ok(Write { target, content: operation.content })
    }
}

impl Write {
    fn value_bytes(&self) -> usize {
        match &self.content {
            Content::Value { bytes, .. } => bytes.len(),
            Content::Tombstone => 0,
        }
    }

    /// The memory of the parts that can be long.
    fn bytes(&self) -> usize {
        let contexts: usize = self.target.contexts.iter().map(String::len).sum();
        self.target.name.key.as_bytes().len() + contexts + self.value_bytes()
    }

    /// A large value may outlive its batch while it waits for a slow replica, so it gets its own share.
    fn hold_value(&mut self, memory: &mut Share) {
        if let Content::Value { bytes, .. } = &mut self.content
            && bytes.len() > SMALL_BYTES_MAX
        {
            *bytes = memory.split_off(bytes.len()).tie_to(std::mem::take(bytes));
        }
    }
}

async fn receive(
    state: &Arc<HttpState>,
    batch: Batch,
    request: Request<Body>,
) -> Result<Vec<Write>, Problem> {
    // The largest value must fit, in base64.
    let bytes_max = BODY_BYTES_MAX.max(2 * state.facts.limits.value_bytes_max);
    let _memory = state.door.reserve_batch(body::expected_bytes(request.body(), bytes_max))?;
    let bytes = body::receive(state, request, bytes_max).await?;
    if bytes.len() <= SHORT_TEXT_BYTES_MAX {
        return batch.parse(state, &bytes);
    }
    let own_state = Arc::clone(state);
    state.door.build(move || batch.parse(&own_state, &bytes)).await
}

fn malformed(detail: String) -> Problem {
    Problem::new(ProblemKind::MalformedRequest, detail)
}
