//! Liveness, readiness and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use dynamo_membership::MemberStatus;
use dynamo_service::metrics::{self, DiskReport};
use dynamo_types::NodeId;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, Uri};
use serde::Serialize;
use utoipa::ToSchema;

use crate::access::Client;
use crate::problem::{Problem, ProblemKind};
use crate::router::json;
use crate::state::HttpState;

/// When to ask again whether the node is ready, in milliseconds: members take seconds to connect,
/// or to be judged down.
const READY_RETRY_MS: u32 = 1_000;

#[derive(Serialize, ToSchema)]
#[schema(as = Liveness)]
struct AliveBody {
    status: &'static str,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Readiness)]
struct ReadyBody {
    status: &'static str,
    /// This node's membership status.
    state: Option<&'static str>,
    /// Members without a connection. A node that has been ready stays ready without them.
    unreachable: Vec<String>,
    /// `ok`, `behind`, `full` or `failed`. The node stays ready in each case: it serves gets, and
    /// other replicas store its clients' puts.
    disk: &'static str,
}

/// Ask whether the process is alive
#[utoipa::path(
    get, path = "/healthz", operation_id = "get_liveness",
    responses((status = 200, description = "The process serves HTTP.", body = AliveBody)),
)]
pub(crate) async fn alive() -> Response<Body> {
    std::future::ready(json(&AliveBody { status: "alive" })).await
}

/// Ask whether clients should use the node
///
/// The answer is 503 until every other member has been connected or judged down, and when this node
/// is stopping or has left the cluster.
#[utoipa::path(
    get, path = "/readyz", operation_id = "get_readiness",
    params((
        "settled" = Option<bool>, Query,
        description = "Also wait until the node has caught up with the replicas that it reaches, \
                       once since its start. `?settled` alone means `true`.",
    )),
    responses((status = 200, description = "The node is ready.", body = ReadyBody)),
)]
pub(crate) async fn ready(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let must_have_settled = asks_for_settled(uri.query().unwrap_or(""))?;
    let ready = readiness(&state).await?;
    if must_have_settled && !state.has_settled.load(Ordering::Relaxed) {
        let detail = "this node has not caught up with the other replicas since its start; \
                      `dynamo cluster health` shows what it waits for";
        return Err(Problem::retry(ProblemKind::NotReady, detail, READY_RETRY_MS));
    }
    Ok(ready)
}

/// Other parameters are ignored, since load balancers add their own.
fn asks_for_settled(query: &str) -> Result<bool, Problem> {
    let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    match pairs.find(|(name, _)| *name == "settled") {
        None | Some((_, "false")) => Ok(false),
        Some((_, "" | "true")) => Ok(true),
        Some(_) => {
            Err(Problem::new(ProblemKind::InvalidParameter, "`settled` can be `true` or `false`"))
        }
    }
}

pub(crate) async fn readiness(state: &HttpState) -> Result<Response<Body>, Problem> {
    if state.is_stopping() {
        return Err(Problem::new(ProblemKind::NotReady, "the node is stopping"));
    }
    state.node.check_original().map_err(|error| Problem::of_ask(error, false))?;
    let status = state.status().await?;
    if status.own_status == Some(MemberStatus::Removed) {
        let detail = "this node was removed from the cluster and can be stopped for good";
        return Err(Problem::new(ProblemKind::NotReady, detail));
    }
    if status.is_retiring {
        let detail = "this node has handed over everything and leaves the cluster: ask other nodes";
        return Err(Problem::new(ProblemKind::NotReady, detail));
    }
    if let Some((node, reason)) = &status.shut_out {
        let detail = format!(
            "this node reaches no member, and cannot connect to {}: {reason}; compare the clocks, \
             certificates, releases and genesis files of both nodes",
            state.name_of(*node)
        );
        return Err(Problem::retry(ProblemKind::NotReady, detail, READY_RETRY_MS));
    }
    if let Some(detail) = status.why_unknown {
        return Err(Problem::retry(ProblemKind::NotReady, detail, READY_RETRY_MS));
    }
    let names = |nodes: &[NodeId]| -> Vec<String> {
        nodes.iter().map(|node| state.name_of(*node)).collect()
    };
    if status.awaited.is_empty() && !status.is_starting {
        state.was_ready.store(true, Ordering::Relaxed);
    }
    if state.was_ready.load(Ordering::Relaxed) {
        state.has_settled.fetch_or(status.has_caught_up, Ordering::Relaxed);
        let unreachable = names(&status.unreachable);
        let disk = disk_state(state, &status.disk);
        let state = status.own_status.map(MemberStatus::name);
        return Ok(json(&ReadyBody { status: "ready", state, unreachable, disk }));
    }
    let detail = if status.awaited.is_empty() {
        "this node has just started, and still compares its state with the other members'"
            .to_owned()
    } else {
        format!("no connection yet to {}", names(&status.awaited).join(", "))
    };
    Err(Problem::retry(ProblemKind::NotReady, detail, READY_RETRY_MS))
}

fn disk_state(state: &HttpState, report: &DiskReport) -> &'static str {
    let statistics = state.sources.engine.as_ref().and_then(|engine| {
        let warn = |error: &_| tracing::warn!(%error, "cannot read the statistics of the database");
        engine.statistics().inspect_err(warn).ok()
    });
    let (free_bytes, stopped) = statistics.map_or((None, false), |s| (s.free_bytes, s.stopped));
    let engine = state.sources.engine.as_ref();
    let refuses_deletes = engine.is_some_and(|engine| engine.backlog().refuses_deletes);
    if stopped {
        "failed"
    } else if refuses_deletes || report.is_full(free_bytes, free_bytes_min(state)) {
        "full"
    } else if report.is_behind {
        "behind"
    } else {
        "ok"
    }
}

/// Get the metrics
///
/// For a token that is limited to some buckets, they name no others.
#[utoipa::path(
    get, path = "/metrics", operation_id = "get_metrics",
    responses((status = 200, description = "The text format of Prometheus.", body = String)),
)]
pub(crate) async fn metrics(
    State(state): State<Arc<HttpState>>,
    Extension(client): Extension<Client>,
) -> Result<Response<Body>, Problem> {
    let scope = client.credential()?.buckets();
    let status = state.status().await?;
    let hints = status.hints.iter().map(|(node, count)| (state.name_of(*node), *count));
    let figures = metrics::Figures {
        hints: hints.collect(),
        status: &status,
        hint_bytes_max: state.settings.hint_bytes_max,
        free_bytes_min: free_bytes_min(&state),
        requests: state.door.metrics(),
    };
    let mut page = metrics::render(&state.sources, &figures);
    figures.requests.slas().render(&mut page, |bucket| scope.contains(bucket));
    state.metrics.render(&mut page, state.places.taken());
    let mut response = Response::new(Body::from(page.into_text()));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    Ok(response)
}

/// The free space below which the node refuses puts. The database may keep more than the setting.
fn free_bytes_min(state: &HttpState) -> u64 {
    let engine = state.sources.engine.as_ref();
    engine.map_or(state.settings.free_bytes_min, |engine| engine.reserved_bytes())
}
