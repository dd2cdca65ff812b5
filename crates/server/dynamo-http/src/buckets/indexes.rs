//! Creates, lists and drops the secondary indexes of a bucket.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::IndexBody;
use dynamo_messages::index::{Index, IndexRefusal, QueryRequest, Search};
use dynamo_messages::{Reply, Request as StoreRequest};
use dynamo_terms::Definition;
use dynamo_types::Bucket;
use http::{Request, Response, Uri};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::SETTINGS_BYTES_MAX;
use crate::body;
use crate::objects::listing::INDEX_RETRY_AFTER_MS;
use crate::openapi::parameters::{InBucket, InPlainBucket, OfIndex};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"fields": ["city", "age"]}"#)]
struct IndexDefinition {
    /// Dotted paths such as `address.city`. One may end in `[]`, which indexes each element of an array.
    #[schema(min_items = 1, max_items = 3)]
    fields: Vec<String>,
}

/// The indexes of a bucket, sorted by name.
#[derive(Serialize, ToSchema)]
struct Indexes {
    indexes: Vec<IndexBody>,
}

/// List the indexes of a bucket
#[utoipa::path(
    get, path = "/v1/buckets/{bucket}/indexes", operation_id = "list_indexes", tag = "indexes",
    params(InBucket),
    responses((status = 200, description = "The indexes that this node knows.", body = Indexes)),
)]
pub(crate) async fn list(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let path = uri.path().strip_suffix("/indexes").unwrap_or_default();
    let bucket = target::bucket(path, "/v1/buckets/")?;
    Query::parse(uri.query())?.finish()?;
    respond(&state, StoreRequest::ListIndexes { bucket: Some(bucket) }).await
}

/// Whether queries of an index work.
#[derive(Serialize, ToSchema)]
struct IndexState {
    /// False while too many replicas are building the index.
    ready: bool,
}

/// Check whether an index is ready
///
/// It contacts most nodes, as a query does.
#[utoipa::path(
    get, path = "/v1/buckets/{bucket}/indexes/{index}", operation_id = "check_index", tag = "indexes",
    params(InPlainBucket, OfIndex),
    responses(
        (status = 200, description = "The index exists.", body = IndexState),
        (status = 404, description = "The bucket has no such index."),
    ),
)]
pub(crate) async fn check(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let (bucket, name) = target::index(uri.path(), "/v1/buckets/", "/indexes/")?;
    Query::parse(uri.query())?.finish()?;
    let probe = QueryRequest::new(bucket, Search::new(name, bytes::Bytes::new()), 0);
    Ok(json(&IndexState { ready: !ask(&state, StoreRequest::Query(probe)).await?.is_empty() }))
}

/// Create an index
///
/// The nodes then index the existing values, and queries fail with `index-building` until they are done.
/// Repeating the request does no harm.
#[utoipa::path(
    put, path = "/v1/buckets/{bucket}/indexes/{index}", operation_id = "create_index", tag = "indexes",
    params(InPlainBucket, OfIndex),
    request_body(content = IndexDefinition, example = json!({"fields": ["city", "age"]})),
    responses(
        (status = 200, description = "A majority has stored the definition.", body = Indexes),
        (status = 409, description = "The index exists with other fields."),
    ),
)]
pub(crate) async fn create(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let (bucket, name) = target::index(request.uri().path(), "/v1/buckets/", "/indexes/")?;
    Query::parse(request.uri().query())?.finish()?;
    let bytes = body::receive(&state, request, SETTINGS_BYTES_MAX).await?;
    let invalid = |detail: String| Problem::new(ProblemKind::InvalidSettings, detail);
    let IndexDefinition { fields } = body::parse_json(&bytes).map_err(invalid)?;
    Definition::new(&fields).map_err(|error| invalid(error.to_string()))?;
    respond(&state, StoreRequest::PutIndex(Index::new(bucket, name, fields))).await
}

/// Drop an index
///
/// The request also succeeds if there is no such index.
#[utoipa::path(
    delete, path = "/v1/buckets/{bucket}/indexes/{index}", operation_id = "drop_index", tag = "indexes",
    params(InBucket, OfIndex),
    responses((status = 200, description = "A majority has stored the drop.", body = Indexes)),
)]
pub(crate) async fn drop(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let (bucket, name) = target::index(uri.path(), "/v1/buckets/", "/indexes/")?;
    Query::parse(uri.query())?.finish()?;
    respond(&state, StoreRequest::DropIndex { bucket, name }).await
}

async fn respond(state: &HttpState, request: StoreRequest) -> Result<Response<Body>, Problem> {
    let indexes = ask(state, request).await?.into_iter().map(IndexBody::from).collect();
    Ok(json(&Indexes { indexes }))
}

/// The indexes of one bucket, or of all.
pub(super) async fn of(state: &HttpState, bucket: Option<&Bucket>) -> Result<Vec<Index>, Problem> {
    if !state.node.standing().lists_indexes() {
        return Ok(Vec::new());
    }
    ask(state, StoreRequest::ListIndexes { bucket: bucket.cloned() }).await
}

async fn ask(state: &HttpState, request: StoreRequest) -> Result<Vec<Index>, Problem> {
    match state.ask(request).await? {
        Reply::Indexes(indexes) => Ok(indexes),
        Reply::IndexRefused { reason, detail } => Err(refusal(reason, detail)),
        other => Err(unexpected(other)),
    }
}

pub(crate) fn refusal(reason: IndexRefusal, detail: String) -> Problem {
    match ProblemKind::of_index_refusal(reason) {
        kind @ ProblemKind::IndexBuilding => Problem::retry(kind, detail, INDEX_RETRY_AFTER_MS),
        kind => Problem::new(kind, detail),
    }
}
