//! Looks up the settings of a bucket and a page of its keys.

use bytes::Bytes;
use dynamo_messages::range::{KeyRange, Order, RangePage, RangeRequest};
use dynamo_messages::{Reply, Request};
use dynamo_overview::words::exact_duration;
use dynamo_page::FoundBucket;
use dynamo_types::{Bucket, Key};
use serde_json::Value;

use super::SEARCH_TIMEOUT_MS;
use crate::problem::Problem;
use crate::router::unexpected;
use crate::state::HttpState;
use crate::target::Query;

/// About one screen of keys.
const KEYS_MAX: u32 = 25;

/// Takes the parameters `prefix` and `after` from the query.
pub(super) async fn find(
    state: &HttpState,
    bucket: Bucket,
    query: &mut Query,
) -> Result<FoundBucket, Problem> {
    let (prefix, after) = (query.prefix()?, query.after(Key::new)?);
    let settings = settings(state, &bucket).await?;
    let keys = keys(state, bucket.clone(), prefix.clone(), after).await;
    Ok(FoundBucket::new(bucket, settings, prefix, keys))
}

/// The settings that have a value, with the names that the HTTP interface uses. Times carry their own unit.
async fn settings(state: &HttpState, bucket: &Bucket) -> Result<Vec<(String, String)>, Problem> {
    let request = Request::GetBucket { bucket: bucket.clone() };
    let reply = state.ask(request.for_replication(Some(state.replication()))).await?;
    let (body, sla) = match reply.into_parts() {
        (Reply::Bucket { settings, version, .. }, extras) => {
            let body = dynamo_json::BucketBody::new(bucket, settings, extras.policy(0), version);
            (body.with_retention(extras.retention(0)), extras.policy(0).sla)
        }
        (other, _) => return Err(unexpected(other)),
    };
    let body = serde_json::to_value(body).expect("settings are plain data");
    let fields = body.as_object().into_iter().flatten();
    let mut fields: Vec<_> =
        fields.filter(|(name, value)| *name != "bucket" && !value.is_null()).collect();
    fields.sort_by_key(|(name, _)| !matches!(name.as_str(), "profile" | "r" | "w"));
    let row = |(name, value): (&String, &Value)| match name.strip_suffix("_ms").zip(value.as_u64())
    {
        Some((name, milliseconds)) => (name.to_owned(), exact_duration(milliseconds)),
        None if let Some(sla) = sla.filter(|_| name == "sla") => (name.clone(), sla.to_string()),
        None => (name.clone(), value.as_str().map_or_else(|| value.to_string(), String::from)),
    };
    Ok(fields.into_iter().map(row).collect())
}

/// The error is a reason for people.
async fn keys(
    state: &HttpState,
    bucket: Bucket,
    prefix: Bytes,
    after: Option<Key>,
) -> Result<RangePage, String> {
    let mut range = KeyRange::new(Order::Ascending);
    (range.prefix, range.after) = (prefix, after);
    let mut request = RangeRequest::new(bucket, range, KEYS_MAX);
    request.options.timeout_ms = Some(SEARCH_TIMEOUT_MS);
    match state.ask(Request::ListRange(request)).await.map_err(|problem| problem.detail)? {
        Reply::Range(page) => Ok(page),
        Reply::RangeRefused { detail, .. } => Err(detail),
        other => Err(unexpected(other).detail),
    }
}
