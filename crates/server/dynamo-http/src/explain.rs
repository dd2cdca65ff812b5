//! Explains an object: what each of its replicas holds.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::ExplanationBody;
use dynamo_messages::{Reply, Request as StoreRequest};
use http::{Response, Uri};

use crate::openapi::parameters::{InBucket, OfKey, Timeout};
use crate::problem::Problem;
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

/// Explain a key
///
/// Shows what each replica holds, and repairs nothing.
#[utoipa::path(
    get, path = "/v1/explain/{bucket}/{key}", operation_id = "explain_key",
    params(InBucket, OfKey, Timeout),
    responses((status = 200, description = "The versions, without their values.", body = ExplanationBody<'_>)),
)]
pub(crate) async fn explain(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let name = target::object(uri.path(), target::EXPLAIN)?;
    let mut query = Query::parse(uri.query())?;
    let timeout_ms = query.timeout_ms()?;
    query.finish()?;
    let asked = StoreRequest::Explain { name: name.clone(), timeout_ms };
    let (reply, extras) = state.ask(asked).await?.into_parts();
    let Reply::Explanation(explanation) = reply else { return Err(unexpected(reply)) };
    let (name_of, now) = (|id| state.name_of(id), state.clock.now().wall);
    Ok(json(&dynamo_json::explanation(&name, &explanation, &extras.typed, name_of, now)))
}
