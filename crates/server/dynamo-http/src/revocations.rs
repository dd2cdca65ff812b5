//! Revokes certificates, and lists the revoked ones.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::{RevocationsBody, RevokedBody};
use dynamo_messages::{Reply, Request as StoreRequest};
use dynamo_service::revocation_of;
use http::{Request, Response, Uri};
use serde::Deserialize;
use utoipa::ToSchema;

use crate::body;
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;

/// Bound on a request body: room for a long chain of certificates.
const BODY_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = RevokeRequest)]
#[serde(deny_unknown_fields)]
struct RevokeRequestBody {
    /// The certificate of a native client or a removed node, in PEM.
    certificate: String,
}

/// List the revoked certificates
#[utoipa::path(
    get, path = "/v1/cluster/revocations", operation_id = "list_revocations",
    responses((status = 200, description = "As the answering node knows them.", body = RevocationsBody)),
)]
pub(crate) async fn list(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Query::parse(uri.query())?.finish()?;
    match state.ask(StoreRequest::Revocations).await? {
        Reply::Revocations(revocations) => Ok(json(&RevocationsBody::new(&revocations))),
        other => Err(unexpected(other)),
    }
}

/// Revoke a certificate
///
/// This cannot be undone. Repeating it does no harm.
#[utoipa::path(
    post, path = "/v1/cluster/revocations", operation_id = "revoke_certificate",
    request_body(
        content = RevokeRequestBody,
        example = json!({"certificate": "-----BEGIN CERTIFICATE-----\n…\n-----END CERTIFICATE-----\n"}),
    ),
    responses(
        (status = 200, description = "The certificate is revoked.", body = RevokedBody),
        (status = 409, description = "It belongs to a member, or the list is full."),
    ),
)]
pub(crate) async fn revoke(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    Query::parse(request.uri().query())?.finish()?;
    let malformed = |detail: String| Problem::new(ProblemKind::InvalidChange, detail);
    let bytes = body::receive(&state, request, BODY_BYTES_MAX).await?;
    let RevokeRequestBody { certificate } = body::parse_json(&bytes).map_err(malformed)?;
    let request = revocation_of(certificate.as_bytes()).map_err(|error| {
        malformed(format!("`certificate` is not that of a node or a native client: {error}"))
    })?;
    match state.ask(request).await? {
        Reply::Revoked { revocation, unconfirmed } => {
            Ok(json(&RevokedBody::new(&revocation, unconfirmed)))
        }
        other => Err(unexpected(other)),
    }
}
