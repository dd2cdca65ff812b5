//! Objects: get, put, renew, and delete. `typed` serves typed buckets.
//!
//! `listing`, `query` and `multi_get` serve many keys. They read values with `batches`, and encode them with
//! `objects_body`. `batch_write` puts and deletes many keys. `commit` and `snapshot` write and read several
//! keys of one group atomically. `operations` parses batch writes and commits.

pub(crate) mod batch_write;
mod batches;
pub(crate) mod commit;
pub(crate) mod listing;
pub(crate) mod multi_get;
mod objects_body;
mod operations;
pub(crate) mod query;
mod snapshot;
pub(crate) mod typed;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_json::timestamp;
use dynamo_messages::{
    Mutation, ObjectReply, Receipt, Reply, ReplyExtras, Request as StoreRequest, RequestExtras,
};
use dynamo_service::problem::describe_linearizable;
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};
use dynamo_types::limits::{CONTENT_TYPE_BYTES_MAX, CONTEXT_TEXT_BYTES_MAX, CONTEXTS_PER_PUT_MAX};
use dynamo_types::{Bucket, ObjectName, QuorumMet, RequestId, WallTime};
use dynamo_versioning::Content;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri};

use crate::openapi::parameters::{
    Expiry, InBucket, InPlainBucket, ObjectQuorum, OfKey, QuorumSizes, ReadConditions, Replaces,
    Retries, Timeout, WriteConditions,
};
use crate::openapi::schemas::Binary;
use crate::problem::{Problem, ProblemKind};
use crate::router::{json_response, unexpected};
use crate::siblings::{Siblings, SiblingsBody};
use crate::state::HttpState;
use crate::target::{self, Query};
use crate::{body, browsers, conditions};

const CONTEXT: HeaderName = HeaderName::from_static("dynamo-context");
const SIBLINGS: HeaderName = HeaderName::from_static("dynamo-siblings");
const RECEIPT: HeaderName = HeaderName::from_static("dynamo-receipt");
const EXPIRES_AT: HeaderName = HeaderName::from_static("dynamo-expires-at");
const QUORUM: HeaderName = HeaderName::from_static("dynamo-quorum");
const ATTEMPT: HeaderName = HeaderName::from_static("dynamo-attempt");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// A longer idempotency key is a mistake: a UUID has 36 characters.
pub(crate) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

const ONE: HeaderValue = HeaderValue::from_static("1");
const DEFAULT_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Get an object
///
/// In a typed bucket, the body is JSON with `type`, `value` and `expires_at`, and there is no context.
#[utoipa::path(
    get, path = "/v1/kv/{bucket}/{key}", operation_id = "get_object",
    params(InBucket, OfKey, QuorumSizes, ObjectQuorum, Timeout, ReadConditions),
    responses(
        (status = 200, description = "The value, with the content type of its put.",
            // Code generators use the first content type, and need its schema.
            content((inline(Binary) = "application/octet-stream"), ("*/*")),
            headers(
                ("Dynamo-Context" = String, description = "Send it with the next write."),
                ("Dynamo-Siblings" = u32, description = "The number of values."),
                ("Dynamo-Expires-At" = String, description = "When the value expires, if it does."),
                ("Dynamo-Quorum" = String, description = "`local` or `degraded`, if it was."),
            )),
        (status = 300, description = "Several values that did not see each other.", body = Siblings,
            headers(("Dynamo-Context" = String, description = "Send it with the next write."))),
        (status = 304, description = "The value has a version that If-None-Match lists."),
        (status = 404, description = "The key has no value.",
            headers(("Dynamo-Context" = String, description = "Send it with the next write."))),
    ),
)]
pub(crate) async fn get(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let name = target::object(uri.path(), target::OBJECTS)?;
    let mut query = Query::parse(uri.query())?;
    let mut extras = RequestExtras::default();
    extras.quorum = query.scope();
    let options = query.options(state.known_replication()?)?;
    query.finish()?;
    if name.bucket.is_typed() {
        return Box::pin(typed::get(&state, name, options, extras, &headers)).await;
    }
    let (reply, extras) = ask(&state, StoreRequest::Get { name, options }.with(extras)).await?;
    let Reply::Object(object) = reply else { return Err(unexpected(reply)) };
    let mut response = object_response(&state, object)?;
    if extras.quorum != QuorumMet::Regular {
        response.headers_mut().insert(QUORUM, HeaderValue::from_static(extras.quorum.name()));
    }
    conditions::name_version(response.headers_mut(), extras.version);
    conditions::apply_to_read(&headers, extras.version, response)
}

/// Asks the node about one key. The refusals of a linearizable bucket become problems here.
async fn ask(state: &HttpState, request: StoreRequest) -> Result<(Reply, ReplyExtras), Problem> {
    let is_linearizable = request.linearizable_bucket().is_some();
    split_reply(state.ask(request).await?, is_linearizable)
}

fn split_reply(reply: Reply, is_linearizable: bool) -> Result<(Reply, ReplyExtras), Problem> {
    match reply.into_parts() {
        (Reply::ConditionFailed { current }, _) => Err(conditions::failed(current)),
        (Reply::Failed(failure), _) if is_linearizable => {
            Err(Problem { detail: describe_linearizable(&failure), ..Problem::of_failure(failure) })
        }
        answer => Ok(answer),
    }
}

fn object_response(state: &HttpState, mut object: ObjectReply) -> Result<Response<Body>, Problem> {
    let count = object.siblings.len();
    let mut response = match count {
        0 => no_such_object().into_response(),
        1 => {
            let sibling = object.siblings.remove(0);
            let content_type = HeaderValue::from_maybe_shared(sibling.content_type).ok();
            let content_type = content_type.filter(|value| !value.is_empty());
            let memory = state.door.reserve_reply(sibling.value.len())?;
            let mut response = Response::new(Body::from(memory.tie_to(sibling.value)));
            let content_type = content_type.unwrap_or(DEFAULT_CONTENT_TYPE);
            response.headers_mut().insert(CONTENT_TYPE, content_type);
            response.headers_mut().extend(sibling.expires_at.map(expiry_header));
            response
        }
        _ => {
            let body = SiblingsBody::new(&object, &state.door)?;
            let mut response = json_response(Body::new(body));
            *response.status_mut() = StatusCode::MULTIPLE_CHOICES;
            response
        }
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, browsers::VALUE_POLICY);
    headers.insert(SIBLINGS, if count == 1 { ONE } else { HeaderValue::from(count) });
    // Send the context even without a value: a put after a delete must cover the tombstone.
    headers.insert(CONTEXT, context_value(object.context)?);
    Ok(response)
}

fn no_such_object() -> Problem {
    Problem::new(ProblemKind::NoSuchObject, "the key was never written, was deleted or has expired")
}

fn expiry_header(moment: WallTime) -> (HeaderName, HeaderValue) {
    (EXPIRES_AT, HeaderValue::try_from(timestamp(moment)).expect("a time is ASCII"))
}

fn context_value(context: String) -> Result<HeaderValue, Problem> {
    HeaderValue::try_from(context)
        .map_err(|_| Problem::new(ProblemKind::Internal, "the context is not a valid header value"))
}

/// Put an object
///
/// The value replaces the versions that the context covers. All others stay as siblings. In a
/// linearizable bucket, the value replaces the only version, and a context acts as a condition.
#[utoipa::path(
    put, path = "/v1/kv/{bucket}/{key}", operation_id = "put_object",
    params(InPlainBucket, OfKey, QuorumSizes, ObjectQuorum, Timeout, Expiry, Replaces, Retries,
        WriteConditions),
    request_body(content((inline(Binary) = "application/octet-stream")),
        description = "Any bytes, or none. Any other Content-Type is accepted too, and is stored."),
    responses(
        (status = 204, description = "The value is stored.",
            headers(
                ("Dynamo-Context" = String, description = "Send it with the next write."),
                ("Dynamo-Receipt" = String, description = "What was stored where."),
            )),
        (status = 405, description = "The bucket is typed."),
        (status = 409, description = "The key holds too many siblings."),
        (status = 422, description = "The Idempotency-Key was used for another write."),
    ),
)]
pub(crate) async fn put(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let may_be_retry = may_be_retry(request.headers());
    let stored = put_object(&state, request).await;
    if may_be_retry { stored.map_err(Problem::of_retry) } else { stored }
}

async fn put_object(state: &HttpState, request: Request<Body>) -> Result<Response<Body>, Problem> {
    let target = MutationTarget::of(state, request.uri(), request.headers())?;
    if target.name.bucket.is_typed() {
        return Err(typed::put_refused());
    }
    let content_type = request.headers().get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    if content_type.len() > CONTENT_TYPE_BYTES_MAX {
        let detail = format!("Content-Type exceeds {CONTENT_TYPE_BYTES_MAX} bytes");
        return Err(Problem::new(ProblemKind::InvalidHeader, detail));
    }
    let content_type = Bytes::copy_from_slice(content_type);
    let bytes_max = state.facts.limits.value_bytes_max;
    let memory = state.door.reserve_request(body::expected_bytes(request.body(), bytes_max))?;
    let bytes = body::receive(state, request, bytes_max).await?;
    // A large value may outlive its request: it may wait for its turn, or for a slow replica.
    let bytes = if bytes.len() > SMALL_BYTES_MAX { memory.tie_to(bytes) } else { bytes };
    mutate(state, target, Content::Value { bytes, content_type }).await
}

/// Renew the expiry of an object
///
/// The request needs `expiry_ms` or `expires_at`. In a linearizable bucket, a context acts as a
/// condition.
#[utoipa::path(
    patch, path = "/v1/kv/{bucket}/{key}", operation_id = "renew_object",
    params(InBucket, OfKey, QuorumSizes, ObjectQuorum, Timeout, Expiry, Replaces, Retries,
        WriteConditions),
    responses(
        (status = 204, description = "The new expiry is stored.",
            headers(
                ("Dynamo-Expires-At" = String, description = "When the value expires, if it does."),
                ("Dynamo-Receipt" = String, description = "What was stored where."),
            )),
        (status = 404, description = "The key has no value."),
        (status = 409, description = "The key has several values."),
        (status = 422, description = "The Idempotency-Key was used for another write."),
    ),
)]
pub(crate) async fn renew(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let renewed = renew_object(&state, &uri, &headers).await;
    if may_be_retry(&headers) { renewed.map_err(Problem::of_retry) } else { renewed }
}

async fn renew_object(
    state: &HttpState,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<Response<Body>, Problem> {
    let mut target = MutationTarget::of(state, uri, headers)?;
    let expiry = target.extras.expiry.take().ok_or_else(|| {
        target::invalid("a PATCH renews the expiry; give `expiry_ms` or `expires_at`".to_owned())
    })?;
    if target.name.bucket.is_typed() {
        return typed::renew(state, target, expiry).await;
    }
    let MutationTarget { name, contexts, request, retry, options, mut extras } = target;
    // Only in a linearizable bucket does a renewal make a version that a condition can tell from the last.
    let renewal = if name.bucket.is_linearizable() {
        extras.expiry = Some(expiry);
        let first = Mutation::new(name, Content::Tombstone, request);
        StoreRequest::Mutate(Mutation { contexts, retry, options, ..first })
    } else {
        StoreRequest::Renew { name, expiry, options }
    };
    let (reply, extras) = ask(state, renewal.with(extras)).await?;
    match reply {
        Reply::Renewed { expires_at, receipt, .. } => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response.headers_mut().extend(expires_at.map(expiry_header));
            response.headers_mut().insert(RECEIPT, receipt_value(receipt, extras.quorum));
            conditions::name_version(response.headers_mut(), extras.version);
            Ok(response)
        }
        Reply::NotRenewed { values: 0 } => Err(no_such_object()),
        Reply::NotRenewed { values } => Err(Problem::new(
            ProblemKind::SeveralValues,
            format!("the key has {values} values; get them, and put one with the new expiry"),
        )),
        other if state.settings.distinct_zones => Err(unexpected(other).counted_by_zone()),
        other => Err(unexpected(other)),
    }
}

/// Delete an object
///
/// Without a context, the node first reads the key, and deletes what it finds.
#[utoipa::path(
    delete, path = "/v1/kv/{bucket}/{key}", operation_id = "delete_object",
    params(InBucket, OfKey, QuorumSizes, ObjectQuorum, Timeout, Replaces, Retries, WriteConditions),
    responses(
        (status = 204, description = "The delete is stored, whether or not there was a value.",
            headers(
                ("Dynamo-Context" = String, description = "Send it with the next write."),
                ("Dynamo-Receipt" = String, description = "What was stored where."),
            )),
        (status = 409, description = "The key holds too many siblings."),
        (status = 422, description = "The Idempotency-Key was used for another write."),
    ),
)]
pub(crate) async fn delete(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let deleted = match MutationTarget::of(&state, &uri, &headers) {
        Ok(target) if target.name.bucket.is_typed() => typed::delete(&state, target).await,
        // The node would take this for a renewal.
        Ok(target) if target.name.bucket.is_linearizable() && target.extras.expiry.is_some() => {
            Err(target::invalid("an expiry for one object applies only to a put".to_owned()))
        }
        Ok(target) => mutate(&state, target, Content::Tombstone).await,
        Err(problem) => Err(problem),
    };
    let may_be_retry = may_be_retry(&headers);
    if may_be_retry { deleted.map_err(Problem::of_retry) } else { deleted }
}

/// What all writes have in common.
struct MutationTarget {
    name: ObjectName,
    contexts: Vec<String>,
    request: RequestId,
    retry: bool,
    options: dynamo_messages::Options,
    extras: RequestExtras,
}

impl MutationTarget {
    fn of(state: &HttpState, uri: &Uri, headers: &HeaderMap) -> Result<Self, Problem> {
        let name = target::object(uri.path(), target::OBJECTS)?;
        let mut query = Query::parse(uri.query())?;
        let mut extras = RequestExtras::default();
        (extras.expiry, extras.quorum) = (query.expiry()?, query.scope());
        let options = query.options(state.known_replication()?)?;
        query.finish()?;
        extras.condition = conditions::of_write(headers)?;
        let contexts = contexts(headers)?;
        attempt(headers)?;
        let (request, retry) = (request_id(state, &name, headers)?, may_be_retry(headers));
        Ok(Self { name, contexts, request, retry, options, extras })
    }

    fn into_mutation(self, content: Content) -> StoreRequest {
        let Self { name, contexts, request, retry, options, extras } = self;
        let first = Mutation::new(name, content, request);
        StoreRequest::Mutate(Mutation { contexts, retry, options, ..first }).with(extras)
    }
}

/// A put or delete that has succeeded.
struct Written {
    /// Typed values have no context.
    context: Option<String>,
    /// `None` if a delete of a typed value had nothing to store.
    receipt: Option<Receipt>,
    extras: ReplyExtras,
}

impl Written {
    fn of_mutation(state: &HttpState, reply: Reply, extras: ReplyExtras) -> Result<Self, Problem> {
        match reply {
            Reply::Stored { context, receipt } => {
                Ok(Self { context: Some(context), receipt: Some(receipt), extras })
            }
            other if state.settings.distinct_zones => Err(unexpected(other).counted_by_zone()),
            other => Err(unexpected(other)),
        }
    }
}

async fn mutate(
    state: &HttpState,
    target: MutationTarget,
    content: Content,
) -> Result<Response<Body>, Problem> {
    let (reply, extras) = ask(state, target.into_mutation(content)).await?;
    let Written { context, receipt, extras } = Written::of_mutation(state, reply, extras)?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    if let Some((context, receipt)) = context.zip(receipt) {
        headers.insert(CONTEXT, context_value(context)?);
        headers.insert(RECEIPT, receipt_value(receipt, extras.quorum));
    }
    conditions::name_version(headers, extras.version);
    Ok(response)
}

/// A large value may outlive its request while it waits for a slow replica, so it takes its own part of `memory`.
fn hold_value(content: &mut Content, memory: &mut Share) {
    if let Content::Value { bytes, .. } = content
        && bytes.len() > SMALL_BYTES_MAX
    {
        *bytes = memory.split_off(bytes.len()).tie_to(std::mem::take(bytes));
    }
}

fn receipt_value(receipt: Receipt, quorum: QuorumMet) -> HeaderValue {
    let Receipt { copies, synced, nodes, zones, hints } = receipt;
    let mut text =
        format!("copies={copies};synced={synced};nodes={nodes};zones={zones};hints={hints}");
    if quorum != QuorumMet::Regular {
        text += ";quorum=";
        text += quorum.name();
    }
    HeaderValue::try_from(text).expect("letters, digits and `=;`")
}

/// All contexts of a request. The header may repeat, and each header may hold several contexts,
/// separated by commas.
fn contexts(headers: &HeaderMap) -> Result<Vec<String>, Problem> {
    split_contexts(headers.get_all(CONTEXT).iter().map(HeaderValue::as_bytes))
}

fn split_contexts<'a>(lists: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<String>, Problem> {
    let refused = |detail: String| Problem::new(ProblemKind::InvalidContext, detail);
    let mut contexts = Vec::new();
    for list in lists {
        let text = str::from_utf8(list).ok().filter(|text| text.is_ascii());
        let text = text.ok_or_else(|| refused("a context is not ASCII text".to_owned()))?;
        for context in text.split(',').map(str::trim).filter(|context| !context.is_empty()) {
            if context.len() > CONTEXT_TEXT_BYTES_MAX {
                let detail = format!("a context exceeds {CONTEXT_TEXT_BYTES_MAX} bytes");
                return Err(refused(detail));
            }
            if contexts.len() == CONTEXTS_PER_PUT_MAX {
                return Err(refused(format!(
                    "a put takes at most {CONTEXTS_PER_PUT_MAX} contexts"
                )));
            }
            contexts.push(context.to_owned());
        }
    }
    Ok(contexts)
}

/// Whether an earlier attempt at the request may exist. No node knows which requests the other nodes
/// have received, so only the client can rule that out for a request with an idempotency key.
fn may_be_retry(headers: &HeaderMap) -> bool {
    headers.contains_key(IDEMPOTENCY_KEY) && !matches!(attempt(headers), Ok(Some(1)))
}

/// The number of this attempt at the request, counted from 1, if the client names it.
fn attempt(headers: &HeaderMap) -> Result<Option<u32>, Problem> {
    let mut given = headers.get_all(ATTEMPT).iter();
    let Some(value) = given.next() else { return Ok(None) };
    let digits = value.to_str().ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|text| text.parse().ok()) {
        Some(number @ 1..) if given.next().is_none() => Ok(Some(number)),
        _ => {
            let detail =
                "send one Dynamo-Attempt: 1 for the first attempt, 2 for the next, and so on";
            Err(Problem::new(ProblemKind::InvalidHeader, detail))
        }
    }
}

/// The request's id: the same for all attempts with one idempotency key, else a random one.
fn request_id(
    state: &HttpState,
    name: &ObjectName,
    headers: &HeaderMap,
) -> Result<RequestId, Problem> {
    match idempotency_key(headers)? {
        Some(key) => Ok(derive_request_id(state, &name.bucket, name.key.as_bytes(), key)),
        None => random_request_id(),
    }
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<&[u8]>, Problem> {
    let mut given = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(key) = given.next() else { return Ok(None) };
    let key = key.as_bytes();
    if given.next().is_some() || !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        let detail = format!("send one Idempotency-Key of 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes");
        return Err(Problem::new(ProblemKind::InvalidHeader, detail));
    }
    Ok(Some(key))
}

/// `subject` is the key of a single write, or the group of a commit.
fn derive_request_id(state: &HttpState, bucket: &Bucket, subject: &[u8], key: &[u8]) -> RequestId {
    // The hash is keyed with the cluster's secret, so that nobody can guess the id of another
    // client's put. The length stands before each part, so that two different triples never hash
    // the same bytes.
    let mut hasher = blake3::Hasher::new_keyed(&state.facts.secret.0);
    hasher.update(b"idempotency key");
    for part in [&bucket.as_bytes()[..], subject, key] {
        hasher.update(&u64::try_from(part.len()).expect("short").to_be_bytes());
        hasher.update(part);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    RequestId(u128::from_be_bytes(id))
}

fn random_request_id() -> Result<RequestId, Problem> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|error| {
        Problem::new(ProblemKind::Internal, format!("cannot generate a request id: {error}"))
    })?;
    Ok(RequestId(u128::from_be_bytes(id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_attempt_header_of_1_rules_out_an_earlier_attempt() {
        for (values, is_valid, is_first) in [
            (&[][..], true, false),
            (&["1"], true, true),
            (&["2"], true, false),
            (&["0"], false, false),
            (&["+1"], false, false),
            (&[""], false, false),
            (&["1, 2"], false, false),
            (&["1", "1"], false, false),
        ] {
            let mut headers = HeaderMap::from_iter([(IDEMPOTENCY_KEY, HeaderValue::from(7))]);
            for value in values {
                headers.append(ATTEMPT, HeaderValue::from_static(value));
            }
            let found = (attempt(&headers).is_ok(), !may_be_retry(&headers));
            assert_eq!(found, (is_valid, is_first), "{values:?}");
        }
    }

    #[test]
    fn contexts_may_repeat_or_share_a_header() {
        let mut headers = HeaderMap::new();
        assert_eq!(contexts(&headers).unwrap(), Vec::<String>::new());
        headers.append(CONTEXT, HeaderValue::from_static("a, b"));
        headers.append(CONTEXT, HeaderValue::from_static("c"));
        assert_eq!(contexts(&headers).unwrap(), ["a", "b", "c"]);
        headers.append(CONTEXT, HeaderValue::try_from("x,".repeat(14)).unwrap());
        assert_eq!(contexts(&headers).unwrap_err().kind, ProblemKind::InvalidContext);
    }
}
