//! `POST /v1/commit/{bucket}`, which writes several keys of one group atomically.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::operations::{COMMIT_BODY_BYTES_MAX, CommittedBody, OperationBody};
use dynamo_json::version_text;
use dynamo_messages::{Commit, CommitOperation, Reply, Request as StoreRequest, RequestExtras};
use dynamo_types::Bucket;
use dynamo_types::limits::TRANSACTION_KEYS_MAX;
use http::{Request, Response};
use serde::Deserialize;
use utoipa::ToSchema;

use super::operations::{self, Head};
use super::typed::SHORT_TEXT_BYTES_MAX;
use super::{RECEIPT, ask, derive_request_id, hold_value, may_be_retry, receipt_value};
use crate::openapi::parameters::{InTransactionBucket, ObjectQuorum, Retries, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::{activity, body, target};

/// Puts, deletes and checks of different keys in one group.
#[derive(Deserialize, ToSchema)]
#[schema(as = CommitOperations)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "it only describes the JSON that `operations::parse` reads")]
struct CommitBody {
    /// All keys must be equal up to their first `/`. The values may have 1 MiB together.
    #[schema(min_items = 1, max_items = 32)]
    operations: Vec<OperationBody>,
}

/// Commit several keys atomically
///
/// If all conditions hold, all writes are applied at one instant. Otherwise none is applied.
#[utoipa::path(
    post, path = "/v1/commit/{bucket}", operation_id = "commit_objects", tag = "objects",
    params(InTransactionBucket, ObjectQuorum, Timeout, Retries),
    request_body(content = CommitBody, example = json!({"operations": [
        {"op": "put", "key": "acme/ada", "value": "OTA="},
        {"op": "check", "key": "acme/frozen", "only_if": "absent"}]})),
    responses(
        (status = 200, description = "All writes are stored.", body = CommittedBody,
            headers(("Dynamo-Receipt" = String, description = "What was stored where, if anything."))),
        (status = 412, description = "The conditions of the operations in `failed` do not hold."),
        (status = 422, description = "The Idempotency-Key was used for another write."),
    ),
)]
pub(crate) async fn commit(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let may_be_retry = may_be_retry(request.headers());
    let explain = |problem: Problem| if may_be_retry { problem.of_retry() } else { problem };
    let (commit, extras) = prepare(&state, request).await.map_err(explain)?;
    let first = commit.operations[0].name.key.clone();
    Ok(activity::with_key(run(&state, commit, extras).await.map_err(explain), first))
}

/// Returns a checked commit, which has at least one operation.
async fn prepare(
    state: &HttpState,
    request: Request<Body>,
) -> Result<(Commit, RequestExtras), Problem> {
    let head = Head::of(state, &request, target::COMMIT)?;
    let operations = receive(state, head.bucket.clone(), request).await?;
    // With the id of its first key, a retry in another order would pass for a new commit.
    let group = operations[0].name.key.group();
    let id = derive_request_id(state, &head.bucket, group, &head.idempotency_key);
    let mut commit = Commit::new(operations, id);
    (commit.retry, commit.options) = (head.is_retry, head.options);
    commit.check().map_err(Problem::of_failure)?;
    Ok((commit, head.extras))
}

async fn receive(
    state: &HttpState,
    bucket: Bucket,
    request: Request<Body>,
) -> Result<Vec<CommitOperation>, Problem> {
    let expected = body::expected_bytes(request.body(), COMMIT_BODY_BYTES_MAX);
    let _memory = state.door.reserve_request(expected)?;
    let bytes = body::receive(state, request, COMMIT_BODY_BYTES_MAX).await?;
    let is_short = bytes.len() <= SHORT_TEXT_BYTES_MAX;
    let parse = move || operations::parse(&bucket, &bytes, TRANSACTION_KEYS_MAX);
    if is_short { parse() } else { state.door.build(parse).await }
}

async fn run(
    state: &HttpState,
    mut commit: Commit,
    extras: RequestExtras,
) -> Result<Response<Body>, Problem> {
    let contexts = commit.operations.iter().flat_map(|it| &it.contexts);
    let bytes = commit.value_bytes() + contexts.map(String::len).sum::<usize>();
    let mut memory = state.door.reserve_request(bytes)?;
    for content in commit.operations.iter_mut().filter_map(|it| it.content.as_mut()) {
        hold_value(content, &mut memory);
    }
    match ask(state, StoreRequest::Commit(commit).with(extras)).await? {
        (Reply::Committed(committed), extras) => {
            let versions = committed.versions.into_iter().map(version_text);
            let mut response = json(&CommittedBody::new(versions));
            let receipt = committed.receipt.map(|it| (RECEIPT, receipt_value(it, extras.quorum)));
            response.headers_mut().extend(receipt);
            Ok(response)
        }
        (Reply::CommitRejected { failed }, _) => {
            let detail = format!(
                "the conditions of operations{failed:?} do not hold; this request changed nothing"
            );
            Err(Problem { failed, ..Problem::new(ProblemKind::ConditionFailed, detail) })
        }
        (other, _) => Err(unexpected(other)),
    }
}
