//! What buckets hold: the list of all buckets with their sizes, and the deletion of a bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_json::{DeletionBody, SizeBody};
use dynamo_messages::{BucketSize, Options, Reply, Request};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Key, Profile};
use http::{Response, Uri};
use serde::Serialize;

use super::BucketBody;
use crate::problem::Problem;
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

#[derive(Serialize)]
struct AllBucketsBody<'a> {
    buckets: Vec<SizedBucketBody<'a>>,
    more: bool,
    /// The `after` parameter of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<&'a str>,
}

#[derive(Serialize)]
struct SizedBucketBody<'a> {
    #[serde(flatten)]
    bucket: BucketBody<'a>,
    #[serde(flatten)]
    size: SizeBody,
}

/// A page of the buckets that hold values, and the bucket after which the next page begins.
pub(crate) async fn sizes(
    state: &HttpState,
    after: Option<Bucket>,
    options: Options,
) -> Result<(Vec<BucketSize>, Option<Bucket>), Problem> {
    match state.ask(Request::BucketSizes { after, options }).await? {
        Reply::BucketSizes { sizes, next } => Ok((sizes, next)),
        other => Err(unexpected(other)),
    }
}

/// `GET /v1/buckets?all=true`.
pub(super) async fn list_all(
    state: &HttpState,
    mut query: Query,
) -> Result<Response<Body>, Problem> {
    let after = query.after(Bucket::new)?;
    let options = query.options(state.facts.replication)?;
    query.finish()?;
    let (sizes, next) = sizes(state, after.clone(), options).await?;
    let (reply, extras) = state.ask(Request::ListBuckets).await?.into_parts();
    let Reply::Buckets(with_settings) = reply else { return Err(unexpected(reply)) };

    let defaults = BucketSettings::of_profile(Profile::default(), state.facts.replication);
    let mut buckets = BTreeMap::new();
    for (index, (bucket, settings, version)) in with_settings.iter().enumerate() {
        if Some(bucket) > after.as_ref() && next.as_ref().is_none_or(|last| bucket <= last) {
            let body =
                BucketBody::new(&state.facts, bucket, settings, extras.policy(index), *version);
            buckets.insert(bucket, SizedBucketBody { bucket: body, size: SizeBody::EMPTY });
        }
    }
    for BucketSize { bucket, keys, bytes, is_exact } in &sizes {
        let plain = || SizedBucketBody {
            bucket: BucketBody::new(&state.facts, bucket, &defaults, BucketPolicy::default(), 0),
            size: SizeBody::EMPTY,
        };
        let size = SizeBody { keys: *keys, bytes: *bytes, exact: *is_exact };
        buckets.entry(bucket).or_insert_with(plain).size = size;
    }
    let (buckets, next) = (buckets.into_values().collect(), next.as_ref().map(Bucket::as_str));
    Ok(json(&AllBucketsBody { buckets, more: next.is_some(), next }))
}

/// `DELETE /v1/buckets/{bucket}`: deletes a page of keys, and after the last page the settings.
pub(crate) async fn delete(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(uri.path(), "/v1/buckets/")?;
    let mut query = Query::parse(uri.query())?;
    let after = query.after(Key::new)?;
    let options = query.options(state.facts.replication)?;
    query.finish()?;
    let reply = state.ask(Request::DeleteKeys { bucket: bucket.clone(), after, options }).await?;
    let Reply::KeysDeleted { deleted, next } = reply else { return Err(unexpected(reply)) };
    if next.is_none() {
        match state.ask(Request::RemoveBucket { bucket: bucket.clone() }).await?.into_parts().0 {
            Reply::Bucket { .. } => {}
            other => {
                let mut problem = unexpected(other);
                problem
                    .detail
                    .insert_str(0, "the objects are deleted, but the settings may remain: ");
                return Err(problem);
            }
        }
    }
    Ok(json(&DeletionBody::new(&bucket, deleted.into(), next.as_ref().map(target::encoded))))
}
