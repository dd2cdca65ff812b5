//! Decides which HTTP requests get a line in the audit log.
//!
//! Every 401 and 403 does, and every response that carries a [`Note`]. The routes that need the
//! permission `admin` get their note from [`noting`], so their handlers need to do nothing for it.

use std::cell::RefCell;
use std::net::SocketAddr;

use axum::body::Body;
use dynamo_messages::Request;
use dynamo_service::audit::{self, Entry, Occasion};
use http::{Method, Response, StatusCode};

use crate::access::Client;
use crate::problem::ProblemKind;
use crate::state::HttpState;
use crate::{routes, target};

tokio::task_local! {
    /// What the current administrative request has asked the node to change.
    static DETAILS: RefCell<Vec<String>>;
}

/// Asks for a line in the audit log. It travels as an extension of the response.
#[derive(Debug, Clone)]
pub(crate) struct Note {
    occasion: Occasion,
    /// For the page, whose readers send no `Authorization`.
    principal: Option<String>,
    details: Option<String>,
}

impl Note {
    /// A note about a reader of the page.
    pub(crate) fn of_reader(occasion: Occasion, principal: Option<&str>) -> Self {
        Self { occasion, principal: principal.map(str::to_owned), details: None }
    }
}

/// Runs the handler of an administrative route, and notes what it asks of the node.
pub(crate) async fn noting(handler: impl Future<Output = Response<Body>>) -> Response<Body> {
    let noted = async {
        let mut response = handler.await;
        let details = Some(DETAILS.with(RefCell::take).join("; ")).filter(|text| !text.is_empty());
        let note = Note { occasion: Occasion::Administration, principal: None, details };
        response.extensions_mut().insert(note);
        response
    };
    DETAILS.scope(RefCell::default(), noted).await
}

/// Adds a request to the details of the line that [`noting`] prepares.
pub(crate) fn note(request: &Request) {
    // Other routes have no line, and so no details.
    let _outside = DETAILS.try_with(|details| details.borrow_mut().extend(audit::details(request)));
}

/// Writes the line of a request, if it needs one.
pub(crate) fn record(
    state: &HttpState,
    client: &Client,
    address: SocketAddr,
    (method, path): (&Method, &str),
    response: &Response<Body>,
) {
    let note = response.extensions().get::<Note>();
    let occasion = match (response.status(), note) {
        (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Occasion::Refusal,
        (_, Some(note)) => note.occasion,
        (_, None) => return,
    };
    // The page refuses with HTML, and so without a problem.
    let refusal = (occasion == Occasion::Refusal).then_some(ProblemKind::Forbidden);
    state.door.audit(&Entry {
        occasion,
        principal: note.and_then(|note| note.principal.as_deref()).or(client.principal()),
        address,
        operation: &format!("{method} {}", without_key(path)),
        details: note.and_then(|note| note.details.as_deref()),
        problem: response.extensions().get::<ProblemKind>().copied().or(refusal),
    });
}

/// A path up to its bucket, because keys such as session ids are secrets. A mistyped path may hold a
/// key anywhere, so none of it shows.
fn without_key(path: &str) -> String {
    if !target::BEFORE_BUCKET.iter().any(|prefix| path.starts_with(prefix)) {
        return if routes::exists(path) { path } else { "{unknown}" }.to_owned();
    }
    if let Some((bucket, _)) =
        path.strip_prefix("/v1/buckets/").and_then(|it| it.split_once("/indexes"))
        && !bucket.contains(['/', '%'])
    {
        return format!("/v1/buckets/{bucket}/indexes");
    }
    let path = path.replace("%2F", "/").replace("%2f", "/");
    match path.match_indices('/').nth(3) {
        Some((end, _)) => format!("{}/{{key}}", &path[..end]),
        None => path,
    }
}

#[cfg(test)]
mod tests {
    use super::without_key;

    #[test]
    fn no_path_shows_a_key() {
        for (path, shown) in [
            ("/v1/kv/carts/secret/more", "/v1/kv/carts/{key}"),
            ("/v1/explain/carts%2Fsecret", "/v1/explain/carts/{key}"),
            ("/v1/changes/carts", "/v1/changes/carts"),
            ("/v1/get/carts", "/v1/get/carts"),
            ("/v1/write/carts", "/v1/write/carts"),
            ("/v1/commit/:+bank/secret", "/v1/commit/:+bank/{key}"),
            ("/kv/carts/secret", "{unknown}"),
            ("/v1/buckets/carts", "/v1/buckets/carts"),
            ("/v1/buckets/carts/indexes/by-city", "/v1/buckets/carts/indexes"),
            ("/v1/cluster/plan", "/v1/cluster/plan"),
        ] {
            assert_eq!(without_key(path), shown);
        }
    }
}
