//! `POST /v1/query/{bucket}/{index}`, which finds objects by the fields of a secondary index.
//!
//! The node lists candidates, and this handler checks each one with a get.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_messages::index::{Candidates, QueryRequest, Search};
use dynamo_messages::range::Order;
use dynamo_messages::{Options, Reply, Request as StoreRequest};
use dynamo_terms::{Definition, Scalar, Verifier};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Key};
use http::{Request, Response};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa::openapi::schema::SchemaType;
use utoipa::openapi::{ArrayBuilder, ObjectBuilder, Type};

use super::batches::{Deadline, Reads};
use super::objects_body::{KeyedObject, ObjectsWriter};
use crate::body;
use crate::buckets::indexes::refusal;
use crate::cursor::{Kind, Scope};
use crate::openapi::parameters::{InPlainBucket, OfIndex, QuorumSizes, StrictQuorum, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json_response, unexpected};
use crate::state::HttpState;
use crate::target::{self, LIST_LIMIT_DEFAULT, Query};

/// Enough for the longest strings with an escape for each byte, and the longest cursor.
const BODY_BYTES_MAX: usize = 16 << 10;

/// After candidates without a result, the next round takes this many times as many.
const WIDENING: u32 = 8;

/// The conditions of a query. The bounds apply to the first field that `equal` leaves open, and match only their
/// own type.
// Scalars keep their text, so that they are read exactly like the fields of a value.
#[derive(Deserialize, ToSchema)]
#[schema(as = Query)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"equal": ["Oslo"], "from": 18}"#)]
struct QueryBody {
    #[serde(default)]
    #[schema(schema_with = leading_fields)]
    equal: Vec<Box<RawValue>>,
    #[schema(schema_with = lower_bound)]
    from: Option<Box<RawValue>>,
    #[schema(schema_with = upper_bound)]
    below: Option<Box<RawValue>>,
    /// Only strings that begin with it.
    #[schema(value_type = Option<String>)]
    prefix: Option<Box<RawValue>>,
    #[schema(inline)]
    order: Option<OrderName>,
    /// The most results of a page; 100 by default.
    #[schema(minimum = 1, maximum = 1000)]
    limit: Option<u32>,
    /// The `cursor` of the previous page. Repeat the other fields.
    cursor: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum OrderName {
    Asc,
    Desc,
}

fn scalar(other: Option<Type>) -> ObjectBuilder {
    let types = [Type::Boolean, Type::Number, Type::String].into_iter().chain(other);
    ObjectBuilder::new().schema_type(SchemaType::from_iter(types))
}

fn leading_fields() -> ArrayBuilder {
    let about = "The values of the index's leading fields.";
    ArrayBuilder::new().items(scalar(None)).max_items(Some(3)).description(Some(about))
}

fn lower_bound() -> ObjectBuilder {
    scalar(Some(Type::Null)).description(Some("The inclusive lower bound, in both orders."))
}

fn upper_bound() -> ObjectBuilder {
    scalar(Some(Type::Null)).description(Some("The exclusive upper bound, in both orders."))
}

/// A page of results, ordered by `term` and then by key. It may be short or empty, even before the end.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the JSON that `ObjectsWriter` writes")]
struct PageOfResults<'a> {
    objects: Vec<KeyedObject<'a>>,
    more: bool,
    /// The `cursor` of the next page, at any node.
    #[schema(nullable = false)]
    cursor: Option<String>,
}

/// Find objects by an index
///
/// Each result has a current value with the matching fields. An object appears once for each matching term, with
/// all its siblings. Only `more` says whether the results have ended.
#[utoipa::path(
    post, path = "/v1/query/{bucket}/{index}", operation_id = "query_index", tag = "indexes",
    params(InPlainBucket, OfIndex, QuorumSizes, StrictQuorum, Timeout),
    request_body(content = QueryBody, example = json!({"equal": ["Oslo"], "from": 18})),
    responses(
        (status = 200, description = "A page of results.", body = PageOfResults<'_>),
        (status = 404, description = "The bucket has no such index."),
    ),
)]
pub(crate) async fn query(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let (bucket, name) = target::index(request.uri().path(), target::QUERY, "/")?;
    let mut parameters = Query::parse(request.uri().query())?;
    let options = parameters.options(state.known_replication()?)?;
    parameters.finish()?;
    let bytes = body::receive(&state, request, BODY_BYTES_MAX).await?;
    let body: QueryBody = body::parse_raw_json(&bytes)
        .map_err(|detail| Problem::new(ProblemKind::MalformedRequest, detail))?;
    let conditions = body.conditions()?;
    let (mut request, scope) = body.request(bucket.clone(), name, &conditions)?;
    let reads = Reads::after_listing(bucket, options, Deadline::new(&state, options));
    let limit = request.limit;
    let (mut writer, mut next) =
        page(&state, &reads, (&request, options), &conditions, limit).await?;
    // Expired values may fill many pages, and each costs a round through most nodes. So look further at once.
    while writer.is_empty() && next.is_some() && reads.deadline.has_time_for_listing(&state) {
        request.search.after.clone_from(&next);
        request.limit = LIST_LIMIT_MAX.min(request.limit * WIDENING);
        match page(&state, &reads, (&request, options), &conditions, limit).await {
            Ok(further) => (writer, next) = further,
            // The client's next request begins here, and reports a lasting failure.
            Err(_) => break,
        }
    }
    Ok(json_response(writer.finish_query(next.map(|cursor| scope.cursor(&cursor)))))
}

/// Checks one page of candidates. Returns at most `limit` results, and the cursor after them.
async fn page(
    state: &HttpState,
    reads: &Reads,
    (request, options): (&QueryRequest, Options),
    conditions: &dynamo_terms::Query,
    limit: u32,
) -> Result<(ObjectsWriter, Option<Bytes>), Problem> {
    let mut request = request.clone();
    request.options = reads.deadline.for_listing(options);
    let page = match state.ask(StoreRequest::Query(request)).await? {
        Reply::Candidates(page) => page,
        Reply::IndexRefused { reason, detail } => return Err(refusal(reason, detail)),
        other => return Err(unexpected(other)),
    };
    let internal = || Problem::new(ProblemKind::Internal, "the candidates do not fit the query");
    let (verifier, keys) = keys_of(&page, conditions).ok_or_else(internal)?;
    let _memory = state.door.reserve_request(page.rows.iter().map(Bytes::len).sum())?;
    let writer = ObjectsWriter::for_query(verifier, page.rows.clone(), limit);
    let writer = reads.run(state, &keys, writer).await?;
    let (handled, unread) = page.rows.split_at(writer.handled());
    let next = if unread.is_empty() { page.next.as_ref() } else { handled.last() };
    Ok((writer, next.map(|row| page.cursor(row))))
}

impl QueryBody {
    fn conditions(&self) -> Result<dynamo_terms::Query, Problem> {
        let scalar = |name: &str, json: &RawValue| {
            let rule = "takes booleans, strings, and numbers within the range of a double";
            Scalar::from_json(json.get()).ok_or_else(|| target::invalid(format!("`{name}` {rule}")))
        };
        let optional = |name, json: &Option<Box<RawValue>>| {
            json.as_deref().map(|json| scalar(name, json)).transpose()
        };
        Ok(dynamo_terms::Query {
            equal: self.equal.iter().map(|json| scalar("equal", json)).collect::<Result<_, _>>()?,
            from: optional("from", &self.from)?,
            below: optional("below", &self.below)?,
            prefix: match self.prefix.as_deref().map(|json| Scalar::from_json(json.get())) {
                Some(Some(Scalar::String(prefix))) => Some(prefix),
                Some(_) => return Err(target::invalid("`prefix` must be a string".to_owned())),
                None => None,
            },
        })
    }

    fn request(
        &self,
        bucket: Bucket,
        name: String,
        conditions: &dynamo_terms::Query,
    ) -> Result<(QueryRequest, Scope), Problem> {
        let encode =
            |it: &dynamo_terms::Query| it.encode().map_err(|why| target::invalid(why.to_string()));
        let limit = self.limit.unwrap_or(LIST_LIMIT_DEFAULT);
        if !(1..=LIST_LIMIT_MAX).contains(&limit) {
            return Err(target::invalid(format!("`limit` must be from 1 to {LIST_LIMIT_MAX}")));
        }
        let (kind, order) = match self.order {
            Some(OrderName::Desc) => (Kind::DescendingQuery, Order::Descending),
            Some(OrderName::Asc) | None => (Kind::AscendingQuery, Order::Ascending),
        };
        // The bounds are not part of the scope, because clients compute them from the current time.
        let fixed = dynamo_terms::Query { from: None, below: None, ..conditions.clone() };
        let scope =
            Scope::new(kind, Some(&bucket), &[name.as_bytes(), b"/", &encode(&fixed)?].concat());
        let mut search = Search::new(name, encode(conditions)?.into());
        search.order = order;
        search.after = self.cursor.as_ref().map(|it| scope.position(it.as_bytes())).transpose()?;
        Ok((QueryRequest::new(bucket, search, limit), scope))
    }
}

/// The key of each candidate, and the verifier for them.
fn keys_of(page: &Candidates, conditions: &dynamo_terms::Query) -> Option<(Verifier, Vec<Key>)> {
    let verifier = Verifier::new(Definition::new(&page.fields).ok()?, conditions).ok()?;
    let key = |row: &Bytes| Key::new(row.slice_ref(verifier.candidate(row)?.key)).ok();
    let keys = page.rows.iter().map(key).collect::<Option<_>>()?;
    Some((verifier, keys))
}
