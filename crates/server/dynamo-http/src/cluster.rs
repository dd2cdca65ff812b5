//! The members and the partition table.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_messages::{Reply, Request as StoreRequest};
use http::{Response, Uri};
use serde::Serialize;

use crate::problem::Problem;
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;

#[derive(Serialize)]
struct ClusterBody<T> {
    #[serde(flatten)]
    cluster: T,
    /// The format that this node stores and sends.
    format: u16,
    /// Absent if this release knows no newer format.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_format: Option<NextFormatBody>,
}

/// The format that the cluster will use next, and what it waits for.
#[derive(Serialize)]
struct NextFormatBody {
    format: u16,
    /// Members that cannot be reached or run an older release.
    awaited: Vec<String>,
    /// How long this node still waits once no member is awaited.
    seconds: u64,
}

/// `GET /v1/cluster`.
pub(crate) async fn members(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    ask(&state, &uri, StoreRequest::Cluster).await
}

/// `GET /v1/ring`.
pub(crate) async fn ring(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    ask(&state, &uri, StoreRequest::Ring).await
}

async fn ask(
    state: &HttpState,
    uri: &Uri,
    question: StoreRequest,
) -> Result<Response<Body>, Problem> {
    Query::parse(uri.query())?.finish()?;
    match state.ask(question).await? {
        Reply::Cluster(view) => {
            let status = state.status().await?;
            Ok(json(&ClusterBody {
                cluster: dynamo_json::cluster(&view),
                format: status.format,
                next_format: status.format_wait.map(|wait| NextFormatBody {
                    format: wait.next.0,
                    awaited: wait.awaited.iter().map(|node| state.name_of(*node)).collect(),
                    seconds: wait.remaining.as_secs(),
                }),
            }))
        }
        Reply::Ring(view) => Ok(json(&dynamo_json::ring(&view))),
        other => Err(unexpected(other)),
    }
}
