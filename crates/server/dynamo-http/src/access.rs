//! Who makes a request, and whether its token allows the route.

use std::sync::Arc;

use dynamo_config::access::{Credential, Permission};
use dynamo_service::connections::Slot;
use dynamo_service::tenants::Tenant;
use http::HeaderMap;
use http::header::AUTHORIZATION;

use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;

/// The sender of a request, as its token shows. Handlers take it as an `Extension`.
#[derive(Debug, Clone)]
pub(crate) struct Client(Option<Arc<Credential>>);

impl Client {
    pub(crate) fn of(state: &HttpState, headers: &HeaderMap) -> Self {
        let token = headers.get(AUTHORIZATION).and_then(|header| bearer_token(header.as_bytes()));
        Self(state.access.identify(token))
    }

    /// The tenant for which the connection in this slot serves the client's request.
    pub(crate) fn tenant(&self, state: &HttpState, slot: &Slot) -> Tenant {
        slot.identify(self.0.as_ref(), || state.clock.monotonic())
    }

    /// The name of the token; `None` if the client is unknown.
    pub(crate) fn principal(&self) -> Option<&str> {
        self.0.as_ref().map(|credential| credential.principal.as_str())
    }

    /// `None` if the client is unknown.
    pub(crate) fn identity(&self) -> Option<&Credential> {
        self.0.as_deref()
    }

    /// Fails with 401 if the client is unknown.
    pub(crate) fn credential(&self) -> Result<&Credential, Problem> {
        self.0.as_deref().ok_or_else(|| {
            let detail = "the token is missing or unknown; send `Authorization: Bearer TOKEN`";
            Problem::new(ProblemKind::Unauthorized, detail)
        })
    }

    /// Fails with 401 or 403 unless the client has the permission, and may use the bucket.
    pub(crate) fn require(&self, needed: Permission, bucket: Option<&str>) -> Result<(), Problem> {
        let credential = self.credential()?;
        credential.check(needed, bucket).map_err(|forbidden| {
            let detail = format!("`{}` {forbidden}; use another token", credential.principal);
            Problem::new(ProblemKind::Forbidden, detail)
        })
    }
}

/// What one route demands of its clients.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rule {
    needs: Option<Permission>,
    /// The segment of the path that names a bucket.
    bucket_at: Option<usize>,
}

impl Rule {
    /// The rule of the route with this path, such as `/v1/kv/{bucket}`.
    pub(crate) fn new(needs: Option<Permission>, path: &str) -> Self {
        Self { needs, bucket_at: path.split('/').position(|segment| segment == "{bucket}") }
    }

    /// Checks a request whose path matches this route.
    pub(crate) fn check(self, client: &Client, path: &str) -> Result<(), Problem> {
        let Some(needed) = self.needs else { return Ok(()) };
        // The handler decodes the same segment, and refuses it unless it is a valid name.
        let bucket = self.bucket_at.map(|at| {
            let segment = path.split('/').nth(at).unwrap_or_default();
            percent_encoding::percent_decode_str(segment).decode_utf8_lossy()
        });
        client.require(needed, bucket.as_deref())
    }
}

/// The token of `Bearer TOKEN`; the scheme's case does not matter.
fn bearer_token(header: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = header.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}
