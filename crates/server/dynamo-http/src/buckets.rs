//! Shows, lists and changes the settings of buckets.

pub(crate) mod contents;
pub(crate) mod deletion;
pub(crate) mod indexes;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use dynamo_json::measurements::Measurements;
use dynamo_json::{IndexBody, SizeBody, SlaBody, fields};
use dynamo_messages::feed::FeedSetting;
use dynamo_messages::index::Index;
use dynamo_messages::{Reply, Request as StoreRequest, RequestExtras};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Quorum, QuorumScope, Retention, Sla};
use http::{Request, Response, Uri};
use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema as _, ToSchema};

use crate::access::Client;
use crate::body;
use crate::openapi::parameters::{
    AllBuckets, Cursor, InBucket, QuorumSizes, StrictQuorum, Timeout,
};
use crate::openapi::schemas::{QuorumSize, optional_retention, optional_u64};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, json_response, unexpected};
use crate::state::{HttpFacts, HttpState};
use crate::target::{self, Query};

/// Bound on the body of a change: far more than all settings take.
const SETTINGS_BYTES_MAX: usize = 16 << 10;

#[derive(Serialize, ToSchema)]
#[schema(as = Bucket)]
struct BucketBody<'a> {
    #[serde(flatten)]
    bucket: dynamo_json::BucketBody<'a>,
    n: u8,
    limits: LimitsBody,
    /// The secondary indexes, if there are any. A change of the settings keeps them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    indexes: Vec<IndexBody>,
    /// Only in the answer to a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = Limits)]
#[serde(deny_unknown_fields)]
struct LimitsBody {
    value_bytes_max: usize,
    siblings_max: usize,
}

impl<'a> BucketBody<'a> {
    fn new(
        facts: &HttpFacts,
        bucket: &'a Bucket,
        settings: &BucketSettings,
        policy: BucketPolicy,
        version: u64,
    ) -> Self {
        Self {
            bucket: dynamo_json::BucketBody::new(bucket, *settings, policy, version),
            warning: None,
            indexes: Vec::new(),
            n: facts.replication.get(),
            limits: LimitsBody {
                value_bytes_max: facts.limits.value_bytes_max,
                siblings_max: facts.limits.siblings_max,
            },
        }
    }

    /// Takes those of these indexes that belong to the bucket.
    fn with_indexes(self, bucket: &Bucket, all: &[Index]) -> Self {
        let own = all.iter().filter(|index| index.bucket == *bucket);
        Self { indexes: own.cloned().map(IndexBody::from).collect(), ..self }
    }

    fn with_retention(self, retention: Option<Retention>) -> Self {
        Self { bucket: self.bucket.with_retention(retention), ..self }
    }
}

/// A list of buckets. It has pages only with `all=true`.
#[derive(Serialize, ToSchema)]
#[schema(as = Buckets)]
struct BucketsBody<'a> {
    buckets: Vec<ListedBucketBody<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more: Option<bool>,
    /// The `after` parameter of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<&'a str>,
    /// The `cursor` parameter of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
}

/// A bucket in a list. It has a size only with `all=true`.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedBucket)]
struct ListedBucketBody<'a> {
    #[serde(flatten)]
    bucket: BucketBody<'a>,
    #[serde(flatten)]
    #[schema(schema_with = optional_size)]
    size: Option<SizeBody>,
}

fn optional_size() -> RefOr<Schema> {
    let mut size = SizeBody::schema();
    if let RefOr::T(Schema::Object(fields)) = &mut size {
        fields.required.clear();
    }
    size
}

/// The body of a change. Missing fields take the defaults of the profile, except `sla` and `changes_ms`.
#[derive(Deserialize, ToSchema)]
#[schema(as = NewBucketSettings)]
#[serde(deny_unknown_fields, expecting = "an object with bucket settings")]
struct ChangeBody {
    #[serde(default, deserialize_with = "fields::profile")]
    #[schema(value_type = Option<fields::ProfileName>)]
    profile: Option<String>,
    #[serde(default, deserialize_with = "fields::reconciliation")]
    #[schema(value_type = Option<fields::ReconciliationName>)]
    reconciliation: Option<String>,
    #[serde(default, deserialize_with = "fields::r")]
    #[schema(value_type = Option<QuorumSize>)]
    r: Option<u8>,
    #[serde(default, deserialize_with = "fields::w")]
    #[schema(value_type = Option<QuorumSize>)]
    w: Option<u8>,
    #[serde(default, deserialize_with = "fields::durability")]
    #[schema(value_type = Option<fields::DurabilityName>)]
    durability: Option<String>,
    #[serde(default, deserialize_with = "fields::expiry_ms")]
    #[schema(schema_with = optional_u64::<1>)]
    expiry_ms: Option<u64>,
    #[serde(default, deserialize_with = "fields::quorum")]
    #[schema(value_type = Option<fields::QuorumName>)]
    quorum: Option<String>,
    #[serde(default, deserialize_with = "fields::degraded")]
    #[schema(value_type = Option<fields::DegradedName>)]
    degraded: Option<String>,
    /// Without this field the bucket keeps its SLA; null removes it.
    #[serde(default, deserialize_with = "SlaChange::given")]
    #[schema(value_type = Option<SlaBody>)]
    sla: SlaChange,
    #[serde(default, deserialize_with = "given_feed")]
    #[schema(schema_with = optional_retention)]
    changes_ms: Option<FeedSetting>,
    // A client may send back the body of an answer, which also has the fields below.
    #[serde(default, deserialize_with = "fields::bucket")]
    #[schema(read_only)]
    bucket: Option<String>,
    /// If given, it must equal the cluster's N.
    #[serde(default, deserialize_with = "fields::n")]
    #[schema(value_type = Option<QuorumSize>)]
    n: Option<u8>,
    /// If given, they must equal the node's limits.
    #[serde(default, deserialize_with = "fields::limits")]
    limits: Option<LimitsBody>,
    /// The cluster numbers the versions, so that saved settings can be restored at any time.
    #[serde(rename = "version", default, deserialize_with = "fields::version")]
    #[schema(schema_with = optional_u64::<0>)]
    _version: Option<u64>,
    #[serde(rename = "warning")]
    #[schema(value_type = Option<Value>)]
    _warning: Option<serde::de::IgnoredAny>,
    /// Ignored, because indexes have their own routes.
    #[serde(rename = "indexes")]
    #[schema(value_type = Option<Value>)]
    _indexes: Option<serde::de::IgnoredAny>,
}

/// An SLA is the goal of the other settings, and programs that know nothing of it must not drop it.
#[derive(Debug, Default, PartialEq)]
enum SlaChange {
    #[default]
    Keep,
    Set(Option<Sla>),
}

impl SlaChange {
    fn given<'de, D: serde::Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        Ok(Self::Set(Option::<SlaBody>::deserialize(json)?.map(|sla| sla.0)))
    }
}

/// Reads a `changes_ms` that is present: null turns the feed off.
fn given_feed<'de, D: serde::Deserializer<'de>>(json: D) -> Result<Option<FeedSetting>, D::Error> {
    let milliseconds: Option<u64> = fields::changes_ms(json)?;
    let retention = milliseconds.map(Retention::of_milliseconds).transpose().map_err(|error| {
        serde::de::Error::custom(format!("`changes_ms`: {error}; null turns the feed off"))
    })?;
    Ok(Some(FeedSetting::new(retention)))
}

impl ChangeBody {
    /// Refuses a body that differs in a field which a PUT cannot change.
    fn check_fixed_fields(&self, bucket: &Bucket, facts: &HttpFacts) -> Result<(), String> {
        fn check<T: PartialEq + Display>(
            field: &str,
            given: Option<T>,
            fixed: T,
        ) -> Result<(), String> {
            given.filter(|given| *given != fixed).map_or(Ok(()), |given| {
                Err(format!("cannot change `{field}` from {fixed} to {given}; correct or omit it"))
            })
        }
        check("bucket", self.bucket.as_deref(), bucket.as_str())?;
        check("n", self.n, facts.replication.get())?;
        let Some(limits) = &self.limits else { return Ok(()) };
        check(
            "limits.value_bytes_max",
            Some(limits.value_bytes_max),
            facts.limits.value_bytes_max,
        )?;
        check("limits.siblings_max", Some(limits.siblings_max), facts.limits.siblings_max)
    }
}

/// Get the settings of a bucket
#[utoipa::path(
    get, path = "/v1/buckets/{bucket}", operation_id = "get_bucket",
    params(InBucket),
    responses((status = 200, description = "The defaults, until some are put.", body = BucketBody<'_>)),
)]
pub(crate) async fn get(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(uri.path(), "/v1/buckets/")?;
    Query::parse(uri.query())?.finish()?;
    let facts = state.present_facts()?;
    let indexes = indexes::of(&state, Some(&bucket)).await?;
    let request = StoreRequest::GetBucket { bucket }.for_replication(Some(facts.replication));
    bucket_response(&facts, state.ask(request).await?, &indexes, None)
}

/// Get what the nodes have measured of a bucket
///
/// Nodes measure only buckets with an SLA. The overview has the verdict on these figures.
#[utoipa::path(
    get, path = "/v1/buckets/{bucket}/measurements", operation_id = "get_measurements",
    params(InBucket),
    responses((status = 200, description = "A report of each member.", body = Measurements)),
)]
pub(crate) async fn measurements(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let path = uri.path().strip_suffix("/measurements").unwrap_or_default();
    let bucket = target::bucket(path, "/v1/buckets/")?;
    Query::parse(uri.query())?.finish()?;
    match state.ask(StoreRequest::Measurements { bucket }).await? {
        Reply::Measurements(json) => Ok(json_response(json.into())),
        other => Err(unexpected(other)),
    }
}

/// Replace the settings of a bucket
#[utoipa::path(
    put, path = "/v1/buckets/{bucket}", operation_id = "put_bucket",
    params(InBucket),
    request_body(content = ChangeBody, example = json!({"profile": "timestamp"})),
    responses((status = 200, description = "A majority has stored the settings.", body = BucketBody<'_>)),
)]
pub(crate) async fn put(
    State(state): State<Arc<HttpState>>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(request.uri().path(), "/v1/buckets/")?;
    Query::parse(request.uri().query())?.finish()?;
    let bytes = body::receive(&state, request, SETTINGS_BYTES_MAX).await?;
    let facts = state.present_facts()?;
    let (settings, mut policy, feed, sla) = parse_settings(&bytes, &bucket, &facts)
        .map_err(|detail| Problem::new(ProblemKind::InvalidSettings, detail))?;
    policy.sla = match sla {
        SlaChange::Keep => current_sla(&state, bucket.clone()).await?,
        SlaChange::Set(sla) => sla,
    };
    let mut warning = None;
    if policy.quorum == QuorumScope::Local {
        warning = match state.ask(StoreRequest::Cluster).await? {
            Reply::Cluster(cluster) => dynamo_json::policy_warning(policy, &cluster),
            other => return Err(unexpected(other)),
        };
    }
    let mut extras = RequestExtras::default();
    (extras.policy, extras.replication) = (Some(policy), Some(facts.replication));
    extras.feed = feed;
    let indexes = indexes::of(&state, Some(&bucket)).await?;
    let change = StoreRequest::PutBucket { bucket, settings }.with(extras);
    bucket_response(&facts, state.ask(change).await?, &indexes, warning)
}

async fn current_sla(state: &HttpState, bucket: Bucket) -> Result<Option<Sla>, Problem> {
    match state.ask(StoreRequest::GetBucket { bucket }).await?.into_parts() {
        (Reply::Bucket { .. }, extras) => Ok(extras.policy(0).sla),
        (other, _) => Err(unexpected(other)),
    }
}

fn parse_settings(
    bytes: &[u8],
    bucket: &Bucket,
    facts: &HttpFacts,
) -> Result<(BucketSettings, BucketPolicy, Option<FeedSetting>, SlaChange), String> {
    let body: ChangeBody = body::parse_json(bytes)?;
    body.check_fixed_fields(bucket, facts)?;
    let profile = match body.profile.as_deref() {
        Some(fields::LINEARIZABLE) if bucket.is_linearizable() => None,
        Some(fields::LINEARIZABLE) => {
            return Err("a bucket is linearizable only if its name begins with `:` or `@:`".into());
        }
        name => name.map(|name| fields::PROFILE.find(name)).transpose()?,
    };
    let mut settings = BucketSettings::of_profile(profile.unwrap_or_default(), facts.replication);
    if let Some(name) = body.reconciliation {
        settings.reconciliation = fields::RECONCILIATION.find(&name)?;
    }
    if let Some(name) = body.durability {
        settings.durability = fields::DURABILITY.find(&name)?;
    }
    let (r, w) = (body.r.unwrap_or(settings.r), body.w.unwrap_or(settings.w));
    let quorum = Quorum::new(facts.replication, r, w).map_err(|error| error.to_string())?;
    (settings.r, settings.w) = (quorum.r(), quorum.w());
    if body.expiry_ms == Some(0) {
        return Err("expiry_ms must be at least 1, or null".to_owned());
    }
    settings.expiry = body.expiry_ms.map(Duration::from_millis);
    let (quorum, degraded) = (body.quorum.as_deref(), body.degraded.as_deref());
    let policy = fields::policy(BucketPolicy::default_for(bucket), quorum, degraded)?;
    Ok((settings, policy, body.changes_ms, body.sla))
}

fn bucket_response(
    facts: &HttpFacts,
    reply: Reply,
    indexes: &[Index],
    warning: Option<&'static str>,
) -> Result<Response<Body>, Problem> {
    let (reply, extras) = reply.into_parts();
    match reply {
        Reply::Bucket { bucket, settings, version } => {
            let body = BucketBody::new(facts, &bucket, &settings, extras.policy(0), version);
            let body = body.with_indexes(&bucket, indexes);
            Ok(json(&BucketBody { warning, ..body.with_retention(extras.retention(0)) }))
        }
        other => Err(unexpected(other)),
    }
}

/// List buckets
///
/// A token that is limited to some buckets gets only those.
#[utoipa::path(
    get, path = "/v1/buckets", operation_id = "list_buckets",
    params(AllBuckets, QuorumSizes, StrictQuorum, Timeout, Cursor),
    responses((status = 200, description = "The buckets, sorted by name.", body = BucketsBody<'_>)),
)]
pub(crate) async fn list(
    State(state): State<Arc<HttpState>>,
    Extension(client): Extension<Client>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let scope = client.credential()?.buckets();
    let mut query = Query::parse(uri.query())?;
    if query.flag("all")? {
        return contents::list_all(&state, scope, query).await;
    }
    query.finish()?;
    let facts = state.present_facts()?;
    let request = StoreRequest::ListBuckets.for_replication(Some(facts.replication));
    let indexes = indexes::of(&state, None).await?;
    let (reply, extras) = state.ask(request).await?.into_parts();
    match reply {
        Reply::Buckets(buckets) => {
            let known = buckets.iter().enumerate().filter(|(_, b)| scope.contains(b.0.as_str()));
            let bodies = known.map(|(index, (bucket, settings, version))| {
                let policy = extras.policy(index);
                let body = BucketBody::new(&facts, bucket, settings, policy, *version);
                ListedBucketBody {
                    bucket: body
                        .with_retention(extras.retention(index))
                        .with_indexes(bucket, &indexes),
                    size: None,
                }
            });
            Ok(json(&BucketsBody {
                buckets: bodies.collect(),
                more: None,
                next: None,
                cursor: None,
            }))
        }
        other => Err(unexpected(other)),
    }
}

#[cfg(test)]
mod tests {
    use dynamo_config::identity_files::ClusterSecret;
    use dynamo_service::MemberNames;
    use dynamo_types::{Durability, Limits, NodeId, Profile, Replication};

    use super::*;

    fn bucket() -> Bucket {
        Bucket::new("b").unwrap()
    }

    fn facts() -> HttpFacts {
        HttpFacts {
            node: NodeId(1),
            names: MemberNames::default(),
            replication: Replication::new(3).unwrap(),
            limits: Limits::default(),
            secret: ClusterSecret([0; 32]),
        }
    }

    #[test]
    fn a_linearizable_bucket_shows_and_takes_its_kind_as_its_profile() {
        let (users, facts) = (Bucket::parse(":users").unwrap(), facts());
        let settings = BucketSettings::of_profile(Profile::default(), facts.replication);
        let body = BucketBody::new(&facts, &users, &settings, BucketPolicy::default_for(&users), 0);
        let body = serde_json::to_string(&body).unwrap();
        assert!(body.contains(r#""profile":"linearizable""#), "{body}");
        assert_eq!(parse_settings(body.as_bytes(), &users, &facts).unwrap().0, settings);
        assert!(parse_settings(br#"{"profile":"linearizable"}"#, &bucket(), &facts).is_err());
    }

    #[test]
    fn omitted_settings_take_the_profiles_defaults() {
        let (settings, ..) =
            parse_settings(br#"{"profile":"read-engine"}"#, &bucket(), &facts()).unwrap();
        assert_eq!((settings.r, settings.w), (1, 3));
        let (settings, ..) = parse_settings(
            br#"{"w":1.0,"expiry_ms":5,"durability":"buffered"}"#,
            &bucket(),
            &facts(),
        )
        .unwrap();
        assert_eq!((settings.profile, settings.r, settings.w), (Profile::BusinessLogic, 2, 1));
        assert_eq!(settings.expiry, Some(Duration::from_millis(5)));
        assert_eq!(settings.durability, Durability::Buffered);
    }

    #[test]
    fn an_sla_stays_until_a_body_changes_or_removes_it() {
        for (body, expected) in [
            (r#"{"profile":"timestamp"}"#, SlaChange::Keep),
            (r#"{"sla":null}"#, SlaChange::Set(None)),
            (
                r#"{"sla":{"percentile":99.9,"within_ms":0.5}}"#,
                SlaChange::Set(Sla::new(99.9, 0.5).ok()),
            ),
        ] {
            let (.., sla) = parse_settings(body.as_bytes(), &bucket(), &facts()).unwrap();
            assert_eq!(sla, expected, "{body}");
        }
    }

    #[test]
    fn invalid_settings_are_refused_with_the_reason() {
        for (body, expected) in [
            ("", "EOF"),
            ("[]", "send a JSON object"),
            (r#"{"n":5}"#, "cannot change `n` from 3 to 5"),
            (r#"{"bucket":"c"}"#, "cannot change `bucket` from b to c"),
            (r#"{"limits":{"value_bytes_max":1,"siblings_max":100}}"#, "`limits.value_bytes_max`"),
            (r#"{"limits":{"value_bytes_max":1048576,"siblings_max":1}}"#, "`limits.siblings_max`"),
            (r#"{"expiry":1}"#, "unknown field `expiry`"),
            (r#"{"r":0}"#, "r is from 1 to n=3"),
            (r#"{"w":4}"#, "w is from 1 to n=3"),
            (r#"{"w":-1}"#, "`w` must be a whole number from 1 to n, not -1"),
            (r#"{"r":"2"}"#, r#"`r` must be a whole number from 1 to n, not "2""#),
            (r#"{"r":1.5}"#, "`r` must be a whole number from 1 to n, not 1.5"),
            (r#"{"r":300}"#, "`r` must be a whole number from 1 to n, not 300"),
            (r#"{"expiry_ms":"1h"}"#, "`expiry_ms` must be a whole number of milliseconds"),
            (r#"{"limits":{}}"#, "`limits` must be the cluster's `value_bytes_max` and"),
            (r#"{"profile":"fast"}"#, "`fast`; use one of business-logic, timestamp, read-engine"),
            (r#"{"profile":[1]}"#, "`profile` must be one of business-logic, timestamp"),
            (r#"{"reconciliation":"lww"}"#, "`lww`; use one of siblings, last-write-wins"),
            (r#"{"durability":"maybe"}"#, "no durability `maybe`; use one of synced, buffered"),
            (r#"{"quorum":"strict"}"#, "no quorum `strict`; use one of any, local"),
            (r#"{"degraded":true}"#, "`degraded` must be one of refuse, serve"),
            (r#"{"expiry_ms":0}"#, "expiry_ms must be at least 1, or null"),
            (r#"{"changes_ms":0}"#, "`changes_ms`: changes are kept for at least one second"),
            (r#"{"changes_ms":2592000001}"#, "at most 30 days"),
            (
                r#"{"changes_ms":"1h"}"#,
                "`changes_ms` must be a whole number of milliseconds from 1000",
            ),
            (r#"{"sla":300}"#, "`sla` must be an object such as"),
            (r#"{"sla":{"percentile":99}}"#, "`sla` needs a number as `within_ms`"),
            (r#"{"sla":{"percentile":"99","within_ms":1}}"#, "needs a number as `percentile`"),
            (r#"{"sla":{"percentile":99,"within":1}}"#, "`sla` has no field `within`"),
            (r#"{"sla":{"percentile":100,"within_ms":1}}"#, "from 0.0001 to 99.9999"),
            (r#"{"sla":{"percentile":99,"within_ms":0}}"#, "from 0.001 to 3600000 ms"),
            (r#"{"r":1} x"#, "trailing characters"),
        ] {
            let refused = parse_settings(body.as_bytes(), &bucket(), &facts()).unwrap_err();
            assert!(refused.contains(expected), "{body}: {refused}");
        }
    }
}
