//! Deletes a bucket, one page of keys in each request.
//!
//! The client says where each page begins, so a wrong `after` can skip keys. Keys may also have been
//! written between two requests. A deletion of several pages therefore makes two passes over the
//! bucket, and only the final pass can end it. That pass begins at the start of the ring, and
//! continues only with cursors, which cannot skip a key.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_json::{DeletionBody, unavailable_members};
use dynamo_messages::{Reply, Request};
use dynamo_types::{Bucket, Key};
use http::{Response, Uri};

use crate::cursor::{self, Kind, Scope};
use crate::openapi::parameters::{AfterKey, Cursor, InBucket, QuorumSizes, StrictQuorum, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

/// Delete a bucket
///
/// One call deletes a page of keys. After the last page, it also removes the settings.
#[utoipa::path(
    delete, path = "/v1/buckets/{bucket}", operation_id = "delete_bucket",
    params(InBucket, AfterKey, QuorumSizes, StrictQuorum, Timeout, Cursor),
    tag = "buckets",
    responses((status = 200, description = "Call again while `more` is true.", body = DeletionBody<'_>)),
)]
pub(crate) async fn delete(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(uri.path(), "/v1/buckets/")?;
    let mut query = Query::parse(uri.query())?;
    let scope = Scope::new(Kind::Deletion, Some(&bucket), b"");
    let Position { is_final_pass, after } = Position::take(&mut query, &scope)?;
    let options = query.options(state.known_replication()?)?;
    query.finish()?;
    let is_first_page = after.is_none();
    // This comes first, so that its failure leaves the page untouched.
    let unavailable = match state.ask(Request::Cluster).await? {
        Reply::Cluster(cluster) => unavailable_members(&cluster),
        other => return Err(unexpected(other)),
    };
    let reply = state.ask(Request::DeleteKeys { bucket: bucket.clone(), after, options }).await?;
    let Reply::KeysDeleted { deleted, next } = reply else { return Err(unexpected(reply)) };
    let page =
        |next| DeletionBody::new(&bucket, deleted.into(), next).with_unavailable(unavailable);
    if next.is_none() && (is_final_pass || is_first_page) {
        remove_settings(&state, bucket.clone()).await?;
        return Ok(json(&page(None)));
    }
    let position = Position { is_final_pass: is_final_pass || next.is_none(), after: next };
    let cursor = scope.cursor(&position.to_bytes());
    // A key cannot say which pass it belongs to, so `next` repeats the cursor in the final pass.
    // In the first pass it stays a key, which nodes of older releases understand.
    let key = position.after.as_ref().filter(|_| !position.is_final_pass);
    let next = key.map_or_else(|| cursor.clone(), target::encoded);
    Ok(json(&page(Some(next)).with_cursor(cursor)))
}

/// Where a page begins.
struct Position {
    is_final_pass: bool,
    after: Option<Key>,
}

impl Position {
    /// Takes `cursor` or `after`.
    fn take(query: &mut Query, scope: &Scope) -> Result<Self, Problem> {
        if let Some(bytes) = scope.take_position(query)? {
            return Self::from_bytes(&bytes).ok_or_else(cursor::damaged);
        }
        let parse =
            |text: Bytes| match scope.position(&text).ok().and_then(|it| Self::from_bytes(&it)) {
                Some(position) => Ok(position),
                None => Key::new(text).map(|key| Self { is_final_pass: false, after: Some(key) }),
            };
        Ok(query.after(parse)?.unwrap_or(Self { is_final_pass: false, after: None }))
    }

    fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let (pass @ (0 | 1), key) = bytes.split_first()? else { return None };
        let after = if key.is_empty() { None } else { Some(Key::new(bytes.slice(1..)).ok()?) };
        Some(Self { is_final_pass: *pass == 1, after })
    }

    fn to_bytes(&self) -> Vec<u8> {
        let key = self.after.as_ref().map_or(&[][..], |key| key.as_bytes());
        [&[u8::from(self.is_final_pass)], key].concat()
    }
}

async fn remove_settings(state: &HttpState, bucket: Bucket) -> Result<(), Problem> {
    let removal = state.ask(Request::RemoveBucket { bucket }).await;
    let mut problem = match removal.map(|reply| reply.into_parts().0) {
        Ok(Reply::Bucket { .. }) => return Ok(()),
        Ok(other) => unexpected(other),
        Err(problem) => problem,
    };
    // `deadline-passed` would promise that nothing was applied.
    if problem.kind == ProblemKind::DeadlinePassed {
        problem = Problem::new(ProblemKind::OutcomeUnknown, "the deadline has passed");
    }
    problem.detail.insert_str(0, "the objects are deleted, but the settings may remain: ");
    Err(problem)
}
