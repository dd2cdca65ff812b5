//! `POST /v1/get/{bucket}`, which reads many keys in one request.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::typed::BytesBody;
use dynamo_messages::RequestExtras;
use dynamo_types::Key;
use dynamo_types::limits::LIST_LIMIT_MAX;
use http::{Request, Response, Uri};
use serde::Deserialize;
use utoipa::ToSchema;

use super::batches::{Deadline, Reads};
use super::objects_body::{Objects, ObjectsWriter};
use super::snapshot;
use super::typed::{SHORT_TEXT_BYTES_MAX, count_outside_strings};
use crate::openapi::parameters::{AtOneInstant, InBucket, ObjectQuorum, QuorumSizes, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::router::json_response;
use crate::state::HttpState;
use crate::target::{self, Query};
use crate::{activity, body};

/// A client can pass on a whole page of a listing or a change feed.
const KEYS_MAX: usize = LIST_LIMIT_MAX as usize;
/// Enough for [`KEYS_MAX`] of the longest keys in base64.
const BODY_BYTES_MAX: usize = 2 << 20;
const SNAPSHOT: &str = "snapshot";

/// The keys to read.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"keys": ["alice", "bob"]}"#)]
struct WantedKeys {
    /// Each key has 1 to 1,024 bytes, and is not percent-encoded.
    #[schema(min_items = 1, max_items = 1000)]
    keys: Vec<BytesBody>,
}

/// Get many objects
///
/// Without `snapshot`, each key is read separately. If `more` is true, the objects
/// cover only the first keys; send another request for the remaining keys.
#[utoipa::path(
    post, path = "/v1/get/{bucket}", operation_id = "get_objects", tag = "objects",
    params(InBucket, QuorumSizes, ObjectQuorum, Timeout, AtOneInstant),
    request_body(content = WantedKeys, example = json!({"keys": ["alice", "bob"]})),
    responses((status = 200, description = "At least the first object.", body = Objects<'_>)),
)]
pub(crate) async fn get(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(request.uri().path(), target::MULTI_GET)?;
    let mut query = Query::parse(request.uri().query())?;
    let mut extras = RequestExtras::default();
    extras.quorum = query.scope();
    let options = query.options(state.known_replication()?)?;
    let is_snapshot = query.flag(SNAPSHOT)?;
    query.finish()?;
    let keys = receive_keys(&state, request).await?;
    crate::deadline::check(&state)?;
    if is_snapshot {
        let first = keys[0].clone();
        let response = snapshot::get(&state, &bucket, keys, (options, extras)).await;
        return Ok(activity::with_key(response, first));
    }
    let reads = Reads { bucket, options, extras, deadline: Deadline::new(&state, options) };
    let writer = reads.run(&state, &keys, ObjectsWriter::default()).await?;
    let more = writer.handled() < keys.len();
    Ok(json_response(writer.finish(more, None)))
}

/// Whether the query of a multi-get asks for a snapshot.
pub(crate) fn is_snapshot(uri: &Uri) -> bool {
    Query::parse(uri.query()).and_then(|mut query| query.flag(SNAPSHOT)) == Ok(true)
}

/// Returns at least one key.
async fn receive_keys(state: &HttpState, request: Request<Body>) -> Result<Vec<Key>, Problem> {
    let expected = body::expected_bytes(request.body(), BODY_BYTES_MAX);
    let _memory = state.door.reserve_request(expected)?;
    let bytes = body::receive(state, request, BODY_BYTES_MAX).await?;
    match bytes.len() <= SHORT_TEXT_BYTES_MAX {
        true => parse_keys(&bytes),
        false => state.door.build(move || parse_keys(&bytes)).await,
    }
}

fn parse_keys(bytes: &[u8]) -> Result<Vec<Key>, Problem> {
    let wrong_count = || target::invalid(format!("`keys` must list 1 to {KEYS_MAX} keys"));
    // Counted before parsing, because a parsed element takes many times the memory of its text.
    if dynamo_text::decode(bytes).is_ok_and(|text| count_outside_strings(&text, b",") >= KEYS_MAX) {
        return Err(wrong_count());
    }
    let WantedKeys { keys } = body::parse_json(bytes)
        .map_err(|detail| Problem::new(ProblemKind::MalformedRequest, detail))?;
    if keys.is_empty() {
        return Err(wrong_count());
    }
    let decode = |(index, key): (usize, BytesBody)| {
        let key = key.decode().and_then(|bytes| Key::new(bytes).map_err(|why| why.to_string()));
        key.map_err(|why| Problem::new(ProblemKind::InvalidKey, format!("keys[{index}]: {why}")))
    };
    keys.into_iter().enumerate().map(decode).collect()
}
