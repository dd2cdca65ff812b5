//! The members and the partition table.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_messages::{Reply, Request as StoreRequest};
use http::{Response, Uri};
use serde::Serialize;
use utoipa::ToSchema;

use crate::problem::Problem;
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;

#[derive(Serialize, ToSchema)]
#[schema(as = Cluster)]
struct ClusterBody {
    #[serde(flatten)]
    cluster: dynamo_json::ClusterBody,
    /// The format that this node stores and sends.
    format: u16,
    /// Absent if this release knows no newer format.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_format: Option<NextFormatBody>,
}

/// The format that the cluster will use next, and what it waits for.
#[derive(Serialize, ToSchema)]
#[schema(as = NextFormat)]
struct NextFormatBody {
    format: u16,
    /// Members that cannot be reached or run an older release.
    awaited: Vec<String>,
    /// How long this node still waits once no member is awaited.
    seconds: u64,
}

/// List the members
#[utoipa::path(
    get, path = "/v1/cluster", operation_id = "get_cluster",
    responses((status = 200, description = "As the answering node sees them.", body = ClusterBody)),
)]
pub(crate) async fn members(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    ask(&state, &uri, StoreRequest::Cluster).await
}

/// Get the partition table
#[utoipa::path(
    get, path = "/v1/ring", operation_id = "get_ring",
    responses((status = 200, description = "The replicas of each partition.", body = dynamo_json::RingBody)),
)]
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
