//! Membership changes (plan, commit, cancel and force), and the progress of transfers.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_json::{CancelledBody, PlanBody, TransfersBody, fields};
use dynamo_messages::{CHANGES_MAX, ClusterChange, Failure, Reply, Request as StoreRequest};
use dynamo_types::{Bucket, BucketSettings, Replication};
use http::{Request, Response, Uri};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;

use crate::body;
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;

/// Bound on a request body: room for [`CHANGES_MAX`] changes with the longest names.
const CHANGES_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = Change)]
#[serde(rename_all = "lowercase")]
enum ChangeBody {
    Join(String),
    Leave(String),
    Remove(String),
    Reweight(ReweightBody),
    Rezone(RezoneBody),
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = Reweight)]
#[serde(deny_unknown_fields)]
struct ReweightBody {
    #[serde(deserialize_with = "fields::node")]
    node: String,
    #[serde(deserialize_with = "fields::weight")]
    weight: u32,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = Rezone)]
#[serde(deny_unknown_fields)]
struct RezoneBody {
    #[serde(deserialize_with = "fields::node")]
    node: String,
    #[serde(deserialize_with = "fields::zone")]
    zone: String,
}

impl From<ChangeBody> for ClusterChange {
    fn from(change: ChangeBody) -> Self {
        match change {
            ChangeBody::Join(node) => Self::Join { node },
            ChangeBody::Leave(node) => Self::Leave { node },
            ChangeBody::Remove(node) => Self::Remove { node },
            ChangeBody::Reweight(ReweightBody { node, weight }) => Self::Reweight { node, weight },
            ChangeBody::Rezone(RezoneBody { node, zone }) => Self::Rezone { node, zone },
        }
    }
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = PlanRequest)]
#[serde(deny_unknown_fields)]
struct PlanRequestBody {
    #[schema(max_items = 256)]
    changes: Vec<ChangeBody>,
    /// The new number of copies of each key. Without it, N stays.
    #[serde(default, deserialize_with = "fields::replication")]
    #[schema(minimum = 1, maximum = 7)]
    replication: Option<u8>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = CommitRequest)]
#[serde(deny_unknown_fields)]
struct CommitRequestBody {
    #[schema(max_items = 256)]
    changes: Vec<ChangeBody>,
    #[serde(deserialize_with = "fields::plan")]
    #[schema(pattern = "^[0-9a-fA-F]{32}$")]
    plan: String,
    /// The new number of copies of each key. Without it, N stays.
    #[serde(default, deserialize_with = "fields::replication")]
    #[schema(minimum = 1, maximum = 7)]
    replication: Option<u8>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = ForceRequest)]
#[serde(deny_unknown_fields)]
struct ForceRequestBody {
    #[serde(deserialize_with = "fields::given_up")]
    #[schema(max_items = 256)]
    given_up: Vec<String>,
    /// If false, the node only answers with the plan and changes nothing.
    #[serde(default, deserialize_with = "fields::commit")]
    commit: bool,
    /// The new number of copies of each key. Without it, N stays.
    #[serde(default, deserialize_with = "fields::replication")]
    #[schema(minimum = 1, maximum = 7)]
    replication: Option<u8>,
}

/// A request to cancel has no fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CancelRequestBody {}

/// Plan a membership change
///
/// Nothing changes.
#[utoipa::path(
    post, path = "/v1/cluster/plan", operation_id = "plan_change",
    request_body(content = PlanRequestBody, example = json!({"changes": []})),
    responses(
        (status = 200, description = "The effects of the change.", body = PlanBody),
        (status = 409, description = "The change is not possible, or the plan is outdated."),
    ),
)]
pub(crate) async fn plan(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bytes = receive(&state, request).await?;
    let PlanRequestBody { changes, replication } = parse(&bytes)?;
    let changes = convert(changes)?;
    ask_for_plan(&state, StoreRequest::PlanChange { changes }, replication).await
}

/// Commit a planned change
#[utoipa::path(
    post, path = "/v1/cluster/commit", operation_id = "commit_change",
    request_body(
        content = CommitRequestBody,
        example = json!({"changes": [{"join": "d"}], "plan": "6feebf8d2d953b2f7028dbad44511b69"}),
    ),
    responses(
        (status = 200, description = "The change is decided, and its transfers follow.", body = PlanBody),
        (status = 409, description = "The change is not possible, or the plan is outdated."),
    ),
)]
pub(crate) async fn commit(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bytes = receive(&state, request).await?;
    let CommitRequestBody { changes, plan, replication } = parse(&bytes)?;
    let changes = convert(changes)?;
    let plan = parse_plan(&plan)?;
    ask_for_plan(&state, StoreRequest::CommitChange { changes, plan }, replication).await
}

/// Cancel the undecided transfers
#[utoipa::path(
    post, path = "/v1/cluster/cancel", operation_id = "cancel_transfers",
    responses(
        (status = 200, description = "The transfers are cancelled.", body = CancelledBody),
        (status = 409, description = "The change is not possible, or the plan is outdated."),
    ),
)]
pub(crate) async fn cancel(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bytes = receive(&state, request).await?;
    if !bytes.trim_ascii().is_empty() {
        let CancelRequestBody {} = parse(&bytes)?;
    }
    match state.ask(StoreRequest::CancelMoves).await? {
        Reply::Cancelled { moves } => Ok(json(&dynamo_json::cancelled(moves))),
        other => Err(unexpected(other)),
    }
}

/// Give up nodes
///
/// With `commit`, this can lose acknowledged writes.
#[utoipa::path(
    post, path = "/v1/cluster/force", operation_id = "force_change",
    request_body(content = ForceRequestBody, example = json!({"given_up": []})),
    responses(
        (status = 200, description = "The effects.", body = PlanBody),
        (status = 409, description = "The change is not possible, or the plan is outdated."),
    ),
)]
pub(crate) async fn force(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bytes = receive(&state, request).await?;
    let ForceRequestBody { given_up, commit, replication } = parse(&bytes)?;
    if given_up.len() > CHANGES_MAX {
        return Err(malformed(format!("`given_up` may name at most {CHANGES_MAX} nodes")));
    }
    ask_for_plan(&state, StoreRequest::ForceMoves { given_up, commit }, replication).await
}

/// List the transfers in progress
#[utoipa::path(
    get, path = "/v1/transfers", operation_id = "list_transfers",
    responses((status = 200, description = "As the answering node sees them.", body = TransfersBody)),
)]
pub(crate) async fn transfers(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Query::parse(uri.query())?.finish()?;
    match state.ask(StoreRequest::Transfers).await? {
        Reply::Transfers(view) => Ok(json(&dynamo_json::transfers(&view))),
        other => Err(unexpected(other)),
    }
}

async fn receive(state: &HttpState, request: Request<Body>) -> Result<Bytes, Problem> {
    Query::parse(request.uri().query())?.finish()?;
    body::receive(state, request, CHANGES_BYTES_MAX).await
}

/// Asks for a plan or its commit. If it names an N, the answer also shows how r and w change.
async fn ask_for_plan(
    state: &HttpState,
    request: StoreRequest,
    replication: Option<u8>,
) -> Result<Response<Body>, Problem> {
    let to = replication.map(Replication::new).transpose();
    let to = to.map_err(|error| malformed(format!("`replication` is wrong: {error}")))?;
    let mut resize = None;
    if let Some(to) = to {
        let from = state.replication();
        let (before, after) = (settings_for(state, from).await?, settings_for(state, to).await?);
        resize = Some(dynamo_json::resize((from, &before), (to, &after)));
    }
    match state.ask(request.for_replication(to)).await? {
        Reply::Plan(view) => Ok(json(&dynamo_json::plan(&view).with_resize(resize))),
        Reply::Failed(Failure::NotEnoughReplicas { .. }) => Err(Problem::new(
            ProblemKind::NotEnoughReplicas,
            "this node has no complete copy to plan from, and changed nothing; ask another member",
        )),
        other => Err(unexpected(other)),
    }
}

async fn settings_for(
    state: &HttpState,
    n: Replication,
) -> Result<Vec<(Bucket, BucketSettings)>, Problem> {
    match state.ask(StoreRequest::ListBuckets.for_replication(Some(n))).await?.into_parts().0 {
        Reply::Buckets(all) => {
            Ok(all.into_iter().map(|(name, settings, _)| (name, settings)).collect())
        }
        // The node has lost the settings with its disk. It refuses all plans except `force`, which must work.
        Reply::Failed(Failure::NotEnoughReplicas { .. }) => Ok(Vec::new()),
        other => Err(unexpected(other)),
    }
}

fn malformed(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::InvalidChange, detail)
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    body::parse_json(bytes).map_err(malformed)
}

fn convert(changes: Vec<ChangeBody>) -> Result<Vec<ClusterChange>, Problem> {
    if changes.len() > CHANGES_MAX {
        return Err(malformed(format!("at most {CHANGES_MAX} changes can be made at once")));
    }
    Ok(changes.into_iter().map(ClusterChange::from).collect())
}

fn parse_plan(text: &str) -> Result<u128, Problem> {
    dynamo_json::parse_plan_id(text)
        .ok_or_else(|| malformed("`plan` must have 32 hexadecimal digits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_understood() {
        let body = br#"{"changes":[{"join":"node-6"},{"leave":"node-2"},{"remove":"node-3"},
            {"reweight":{"node":"node-1","weight":2}},{"rezone":{"node":"node-1","zone":"b"}}]}"#;
        let PlanRequestBody { changes, .. } = parse(body).unwrap();
        let node = || "node-1".to_owned();
        assert_eq!(
            convert(changes).unwrap(),
            [
                ClusterChange::Join { node: "node-6".into() },
                ClusterChange::Leave { node: "node-2".into() },
                ClusterChange::Remove { node: "node-3".into() },
                ClusterChange::Reweight { node: node(), weight: 2 },
                ClusterChange::Rezone { node: node(), zone: "b".into() },
            ]
        );
    }

    #[test]
    fn a_malformed_change_is_refused_with_the_reason() {
        for (body, expected) in [
            ("", "EOF"),
            ("{}", "missing field `changes`"),
            (r#"{"changes":[{"rename":"a"}]}"#, "unknown variant `rename`"),
            (r#"{"changes":[{"join":"a","leave":"b"}]}"#, "expected"),
            (r#"{"changes":[{"reweight":{"node":"a"}}]}"#, "missing field `weight`"),
            (r#"{"changes":[{"reweight":{"node":"a","weight":-1}}]}"#, "`weight` must be a whole"),
            (r#"{"changes":[{"rezone":{"node":"a","zone":"b","x":1}}]}"#, "unknown field `x`"),
            (r#"{"changes":[],"plan":"0"}"#, "unknown field `plan`"),
        ] {
            let refused = parse::<PlanRequestBody>(body.as_bytes()).unwrap_err();
            assert_eq!(refused.kind, ProblemKind::InvalidChange);
            assert!(refused.detail.contains(expected), "{body}: {}", refused.detail);
        }
        let many = (0..=CHANGES_MAX).map(|_| ChangeBody::Join("a".into())).collect();
        assert!(convert(many).unwrap_err().detail.contains("at most 256"));
    }

    #[test]
    fn a_plan_is_thirty_two_hexadecimal_digits() {
        assert_eq!(parse_plan(&format!("{:032x}", 0xbeef)), Ok(0xbeef));
        for text in ["", "beef", "+0000000000000000000000000000bee", &"g".repeat(32)] {
            assert!(parse_plan(text).is_err(), "{text}");
        }
    }
}
