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
use dynamo_json::operations::OperationsBody;
use dynamo_messages::CommitOperation;
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_versioning::Content;
use http::{Request, Response};

use super::batches::Deadline;
use super::operations::{self, Head};
use super::typed::SHORT_TEXT_BYTES_MAX;
use super::{MutationTarget, derive_request_id, hold_value, may_be_retry};
use crate::openapi::parameters::{InBucket, ObjectQuorum, QuorumSizes, Retries, Timeout};
use crate::problem::Problem;
use crate::state::HttpState;
use crate::{body, target};
pub(crate) use results::WorstFailure;
use results::{RESULT_BYTES_MAX, Results, ResultsBody};

/// A client can pass on a whole page of a listing or a change feed.
const OPERATIONS_MAX: usize = LIST_LIMIT_MAX as usize;
/// Enough for [`OPERATIONS_MAX`] values of 10 KiB. Larger values gain little from a batch.
const BODY_BYTES_MAX: usize = 16 << 20;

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
    let head = Head::of(state, &request, target::BATCH_WRITE)?;
    let (options, is_retry) = (head.options, head.is_retry);
    let mut writes = receive(state, head, request).await?;
    crate::deadline::check(state)?;
    let bytes = writes.iter().map(|write| write.bytes() + RESULT_BYTES_MAX).sum();
    let mut memory = state.door.reserve_batch(bytes)?;
    writes.iter_mut().for_each(|write| hold_value(&mut write.content, &mut memory));
    let mut results = Results::new(writes.len(), is_retry);
    window::run(state, writes, Deadline::new(state, options), &mut results).await;
    Ok(results.into_response(&state.door, memory))
}

/// A checked operation.
struct Write {
    target: MutationTarget,
    content: Content,
}

fn parse(state: &HttpState, head: &Head, bytes: &[u8]) -> Result<Vec<Write>, Problem> {
    let mut positions = BTreeMap::new();
    let check = |(index, operation)| {
        let write = check(state, head, operation).map_err(|it| operations::at(index, it))?;
        match positions.insert(write.target.name.key.clone(), index) {
            None => Ok(write),
            Some(first) => Err(target::invalid(format!(
                "operations[{index}] repeats the key of operations[{first}]; send each key once"
            ))),
        }
    };
    let operations = operations::parse(&head.bucket, bytes, OPERATIONS_MAX)?;
    operations.into_iter().enumerate().map(check).collect()
}

fn check(state: &HttpState, head: &Head, operation: CommitOperation) -> Result<Write, Problem> {
    let CommitOperation { name, content, expiry, condition, contexts, .. } = operation;
    let unsuitable = |detail: &str| Err(target::invalid(detail.to_owned()));
    let Some(content) = content else {
        return unsuitable(
            "a batch write is not atomic, so it has no `check`; POST the operations to \
             /v1/commit/{bucket}",
        );
    };
    if condition.is_some() && !name.bucket.is_linearizable() {
        return unsuitable("a condition needs a linearizable bucket, such as `:locks`");
    }
    if name.bucket.is_typed() && content != Content::Tombstone {
        return unsuitable("a typed bucket accepts only `delete`; POST commands to each key");
    }
    if name.bucket.is_typed() && !contexts.is_empty() {
        return unsuitable("typed values have no context; leave out `context`");
    }
    let request =
        derive_request_id(state, &name.bucket, name.key.as_bytes(), &head.idempotency_key);
    let (options, retry, mut extras) = (head.options, head.is_retry, head.extras);
    (extras.expiry, extras.condition) = (expiry, condition);
    Ok(Write {
        target: MutationTarget { name, contexts, request, retry, options, extras },
        content,
    })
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
}

async fn receive(
    state: &Arc<HttpState>,
    head: Head,
    request: Request<Body>,
) -> Result<Vec<Write>, Problem> {
    // The largest value must fit, in base64.
    let bytes_max = BODY_BYTES_MAX.max(2 * state.facts.limits.value_bytes_max);
    let _memory = state.door.reserve_batch(body::expected_bytes(request.body(), bytes_max))?;
    let bytes = body::receive(state, request, bytes_max).await?;
    if bytes.len() <= SHORT_TEXT_BYTES_MAX {
        return parse(state, &head, &bytes);
    }
    let own_state = Arc::clone(state);
    state.door.build(move || parse(&own_state, &head, &bytes)).await
}
