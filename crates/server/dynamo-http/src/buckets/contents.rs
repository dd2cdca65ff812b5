//! What buckets hold: the list of all buckets with their sizes, and the deletion of a bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use dynamo_config::access::BucketScope;
use dynamo_json::{DeletionBody, SizeBody};
use dynamo_messages::{BucketSize, Options, Reply, Request};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Key, Profile};
use http::{Response, Uri};

use super::{BucketBody, BucketsBody, ListedBucketBody};
use crate::openapi::parameters::{AfterKey, InBucket, QuorumSizes, StrictQuorum, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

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

/// `GET /v1/buckets?all=true`.
pub(super) async fn list_all(
    state: &HttpState,
    scope: &BucketScope,
    mut query: Query,
) -> Result<Response<Body>, Problem> {
    let after = query.after(Bucket::parse)?;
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
    let (buckets, next) = (buckets.into_values().collect(), next.as_ref().map(Bucket::as_str));
    Ok(json(&BucketsBody { buckets, more: Some(next.is_some()), next }))
}

/// Delete a bucket
///
/// One call deletes a page of keys. After the last page, it also removes the settings.
#[utoipa::path(
    delete, path = "/v1/buckets/{bucket}", operation_id = "delete_bucket",
    params(InBucket, AfterKey, QuorumSizes, StrictQuorum, Timeout),
    tag = "buckets",
    responses((status = 200, description = "Call again while `more` is true.", body = DeletionBody<'_>)),
)]
pub(crate) async fn delete(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let bucket = target::bucket(uri.path(), "/v1/buckets/")?;
    let mut query = Query::parse(uri.query())?;
    let after = query.after(Key::new)?;
    let options = query.options(state.known_replication()?)?;
    query.finish()?;
    let reply = state.ask(Request::DeleteKeys { bucket: bucket.clone(), after, options }).await?;
    let Reply::KeysDeleted { deleted, next } = reply else { return Err(unexpected(reply)) };
    if next.is_none() {
        let removal = state.ask(Request::RemoveBucket { bucket: bucket.clone() }).await;
        match removal.map(|reply| reply.into_parts().0) {
            Ok(Reply::Bucket { .. }) => {}
            other => {
                let mut problem = other.map_or_else(|problem| problem, unexpected);
                // `deadline-passed` would promise that nothing was applied.
                if problem.kind == ProblemKind::DeadlinePassed {
                    problem = Problem::new(ProblemKind::OutcomeUnknown, "the deadline has passed");
                }
                problem
                    .detail
                    .insert_str(0, "the objects are deleted, but the settings may remain: ");
                return Err(problem);
            }
        }
    }
    Ok(json(&DeletionBody::new(&bucket, deleted.into(), next.as_ref().map(target::encoded))))
}
