//! `POST /v1/get/{bucket}?snapshot=true`, which reads several keys of one group at one instant.

use axum::body::Body;
use dynamo_messages::{ObjectReply, Options, Reply, ReplyExtras, Request, RequestExtras, Snapshot};
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_types::{Bucket, Key, ObjectName};
use http::Response;

use super::ask;
use super::objects_body::{self, Found, Value};
use crate::problem::Problem;
use crate::router::{json_response, unexpected};
use crate::state::HttpState;

/// Responds with all objects, or fails. A part of a snapshot would be of no use.
pub(super) async fn get(
    state: &HttpState,
    bucket: &Bucket,
    keys: Vec<Key>,
    (options, extras): (Options, RequestExtras),
) -> Result<Response<Body>, Problem> {
    let names = keys.iter().map(|key| ObjectName { bucket: bucket.clone(), key: key.clone() });
    let mut snapshot = Snapshot::new(names.collect());
    snapshot.options = options;
    snapshot.check().map_err(Problem::of_failure)?;
    let objects = match ask(state, Request::Snapshot(snapshot).with(extras)).await? {
        (Reply::Snapshot(objects), _) if objects.len() == keys.len() => objects,
        (other, _) => return Err(unexpected(other)),
    };
    let found: Vec<Found> = keys.into_iter().zip(objects).map(found).collect();
    let bytes = found.iter().map(|found| found.bytes).sum();
    if bytes <= SMALL_BYTES_MAX {
        return Ok(json_response(objects_body::whole(&state.door, &found)?));
    }
    // Another thread encodes large values, which count as a reply while they wait for it.
    let (door, queued) = (state.door.clone(), state.door.reserve_reply(bytes)?);
    let encode = move || {
        drop(queued);
        objects_body::whole(&door, &found)
    };
    Ok(json_response(state.door.build(encode).await?))
}

fn found((key, object): (Key, ObjectReply)) -> Found {
    let extras = ReplyExtras::of_version(object.siblings.first().map(|value| value.dot));
    Found::new(key, Value::Plain(object), &extras)
}
