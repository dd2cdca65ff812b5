//! Pages of keys, in ring order or sorted, and optionally with their values.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_json::KeyBody;
use dynamo_messages::range::{KeyRange, Order, RangePage, RangeRequest};
use dynamo_messages::{ListPage, Options, Reply, Request};
use dynamo_types::{Bucket, Key};
use http::{Response, Uri};
use serde::Serialize;
use utoipa::ToSchema;

use super::batches::{Deadline, Reads};
use super::objects_body::{KeyedObject, ObjectsWriter};
use crate::cursor::{Kind, Scope};
use crate::openapi::parameters::{
    AfterKey, Cursor, InBucket, PageOfKeys, QuorumSizes, SortedRange, StrictQuorum, Timeout,
    WithValues,
};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json_response, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

/// Building an index takes seconds to hours, so faster retries would only add load.
pub(crate) const INDEX_RETRY_AFTER_MS: u32 = 1000;

/// List keys
///
/// Without `order`, keys are ordered by their position on the ring. Only `more` says whether the
/// listing has ended.
#[utoipa::path(
    get, path = "/v1/kv/{bucket}", operation_id = "list_keys", tag = "objects",
    params(InBucket, PageOfKeys, AfterKey, QuorumSizes, StrictQuorum, Timeout, SortedRange,
        WithValues, Cursor),
    responses(
        (status = 200, description = "A page of keys.", body = PageBody<'_>),
        (status = 413, description = "The value of the first key is too large to read."),
        (status = 501, description = "The cluster's format is too old for this listing."),
    ),
)]
pub(crate) async fn list(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(uri.path(), target::OBJECTS)?;
    let mut query = Query::parse(uri.query())?;
    let options = query.options(state.known_replication()?)?;
    let values_by = query.flag("values")?.then(|| Deadline::new(&state, options));
    let options = values_by.map_or(options, |deadline| deadline.for_listing(options));
    let (request, scope) = request_of(query, bucket.clone(), options)?;
    let (keys, next) = match state.ask(request).await? {
        Reply::Page(ListPage { keys, more }) => {
            let next = keys.last().filter(|_| more).cloned();
            (keys, next)
        }
        Reply::EmptyPage { next } => (Vec::new(), Some(next)),
        Reply::Range(RangePage { keys, next, .. }) => (keys, next),
        Reply::RangeRefused { detail, .. } => {
            return Err(Problem::retry(ProblemKind::IndexBuilding, detail, INDEX_RETRY_AFTER_MS));
        }
        other => return Err(unexpected(other)),
    };
    let Some(deadline) = values_by else {
        let body = page_body(&keys, next.as_ref(), &scope);
        return Ok(json_response(state.door.reserve_reply(body.len())?.tie_to(body).into()));
    };
    let reads = Reads::after_listing(bucket, options, deadline);
    let writer = reads.run(&state, &keys, ObjectsWriter::for_listing()).await?;
    let (handled, unread) = keys.split_at(writer.handled());
    let next = if unread.is_empty() { next.as_ref() } else { handled.last() };
    Ok(json_response(writer.finish(next.is_some(), next.map(|key| (key, &scope)))))
}

/// Consumes the parameters that select the keys.
fn request_of(
    mut query: Query,
    bucket: Bucket,
    options: Options,
) -> Result<(Request, Scope), Problem> {
    let (limit, prefix) = (query.limit()?, query.prefix()?);
    let (from, below) = (query.key("from")?, query.key("below")?);
    let (kind, order) = match query.take("order").as_deref() {
        Some(b"asc") => (Kind::Ascending, Some(Order::Ascending)),
        Some(b"desc") => (Kind::Descending, Some(Order::Descending)),
        Some(_) => return Err(target::invalid("`order` must be `asc` or `desc`".to_owned())),
        None if from.is_some() || below.is_some() => {
            let detail = "`from` and `below` need sorted keys; add `order=asc` or `order=desc`";
            return Err(target::invalid(detail.to_owned()));
        }
        None => (Kind::RingOrder, None),
    };
    // The bounds are not part of the scope, because clients compute them from the current time.
    let scope = Scope::new(kind, Some(&bucket), &prefix);
    let after = scope.take_after(&mut query, Key::new)?;
    query.finish()?;
    let Some(order) = order else {
        return Ok((Request::List { bucket, after, prefix, limit, options }, scope));
    };
    let mut range = KeyRange::new(order);
    (range.prefix, range.from, range.below, range.after) = (prefix, from, below, after);
    let mut request = RangeRequest::new(bucket, range, limit);
    request.options = options;
    Ok((Request::ListRange(request), scope))
}

#[derive(Serialize, ToSchema)]
#[schema(as = PageOfKeys)]
struct PageBody<'a> {
    keys: Vec<KeyBody<'a>>,
    more: bool,
    /// The `after` parameter of the next page, percent-encoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The `cursor` parameter of the next page, at any node. It needs no percent-encoding.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// With `values=true`: one object for each of `keys`, in the same order.
    // Only for the schema, because `ObjectsWriter` encodes the pages that have values.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<KeyedObject<'a>>>, nullable = false)]
    objects: Option<()>,
}

fn page_body(keys: &[Key], next: Option<&Key>, scope: &Scope) -> Bytes {
    let cursor = next.map(|key| scope.cursor(key.as_bytes()));
    let (keys, next) = (keys.iter().map(KeyBody::of).collect(), next.map(target::encoded));
    let body =
        serde_json::to_vec(&PageBody { keys, more: next.is_some(), next, cursor, objects: None });
    // Give spare capacity back, because a response counts by its length.
    body.expect("strings can be written").into_boxed_slice().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_shows_text_as_text_and_bytes_as_base64() {
        let key = |bytes: &'static [u8]| Key::new(bytes).unwrap();
        let keys = [key(b"a b"), key(b"\xff/")];
        let scope = Scope::new(Kind::RingOrder, None, b"");
        let expected =
            r#"{"keys":["a b",{"base64":"/y8="}],"more":true,"next":"%FF/","cursor":"C"}"#;
        let expected = expected.replace('C', &scope.cursor(b"\xff/"));
        assert_eq!(page_body(&keys, keys.last(), &scope), expected);
    }
}
