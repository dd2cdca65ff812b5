//! The list of all buckets with their sizes.

use std::collections::BTreeMap;

use axum::body::Body;
use bytes::Bytes;
use dynamo_config::access::BucketScope;
use dynamo_json::SizeBody;
use dynamo_messages::{BucketSize, Options, Reply, Request};
use dynamo_types::{Bucket, BucketError, BucketPolicy, BucketSettings, Profile};
use http::Response;

use super::{BucketBody, BucketsBody, ListedBucketBody};
use crate::cursor::{Kind, Scope};
use crate::problem::Problem;
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;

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

/// Like [`sizes`], but only with the buckets of the scope. The page's end must not name another
/// bucket either, so a page that would be empty goes on to the next.
async fn sizes_within(
    state: &HttpState,
    scope: &BucketScope,
    mut after: Option<Bucket>,
    options: Options,
) -> Result<(Vec<BucketSize>, Option<Bucket>), Problem> {
    loop {
        let (mut sizes, next) = sizes(state, after, options).await?;
        sizes.retain(|size| scope.contains(size.bucket.as_str()));
        if next.as_ref().is_none_or(|next| scope.contains(next.as_str())) {
            return Ok((sizes, next));
        }
        if let Some(last) = sizes.iter().map(|size| &size.bucket).max().cloned() {
            return Ok((sizes, Some(last)));
        }
        after = next;
    }
}

/// `next` is not percent-encoded, so the `+` of a grouped bucket may come back as a space.
fn parse_after(name: Bytes) -> Result<Bucket, BucketError> {
    Bucket::parse(Vec::from_iter(name.iter().map(|byte| if *byte == b' ' { b'+' } else { *byte })))
}

/// `GET /v1/buckets?all=true`.
pub(super) async fn list_all(
    state: &HttpState,
    scope: &BucketScope,
    mut query: Query,
) -> Result<Response<Body>, Problem> {
    let pages = Scope::new(Kind::Buckets, None, b"");
    let after = pages.take_after(&mut query, parse_after)?;
    let options = query.options(state.known_replication()?)?;
    query.finish()?;
    let (sizes, next) = sizes_within(state, scope, after.clone(), options).await?;
    let facts = state.present_facts()?;
    let request = Request::ListBuckets.for_replication(Some(facts.replication));
    let (reply, extras) = state.ask(request).await?.into_parts();
    let Reply::Buckets(with_settings) = reply else { return Err(unexpected(reply)) };

    let defaults = BucketSettings::of_profile(Profile::default(), facts.replication);
    let mut buckets = BTreeMap::new();
    for (index, (bucket, settings, version)) in with_settings.iter().enumerate() {
        let is_on_page =
            Some(bucket) > after.as_ref() && next.as_ref().is_none_or(|last| bucket <= last);
        if is_on_page && scope.contains(bucket.as_str()) {
            let body = BucketBody::new(&facts, bucket, settings, extras.policy(index), *version)
                .with_retention(extras.retention(index));
            buckets.insert(bucket, ListedBucketBody { bucket: body, size: Some(SizeBody::EMPTY) });
        }
    }
    for BucketSize { bucket, keys, bytes, is_exact } in &sizes {
        let plain = || ListedBucketBody {
            bucket: BucketBody::new(
                &facts,
                bucket,
                &defaults,
                BucketPolicy::default_for(bucket),
                0,
            ),
            size: None,
        };
        let size = SizeBody { keys: *keys, bytes: *bytes, exact: *is_exact };
        buckets.entry(bucket).or_insert_with(plain).size = Some(size);
    }
    let indexes = super::indexes::of(state, None).await?;
    let with_indexes = |(name, ListedBucketBody { bucket, size })| ListedBucketBody {
        bucket: bucket.with_indexes(name, &indexes),
        size,
    };
    let (buckets, next) =
        (buckets.into_iter().map(with_indexes).collect(), next.as_ref().map(Bucket::as_str));
    let cursor = next.map(|name| pages.cursor(name.as_bytes()));
    Ok(json(&BucketsBody { buckets, more: Some(next.is_some()), next, cursor }))
}
