//! Sends the requests of the checker's bank workload over HTTP, and translates their responses back.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dynamo_messages::{
    CommitOperation, Committed, ObjectReply, Precondition, Reply, Request, SiblingReply,
};
use dynamo_types::{Expiry, ObjectName, WallTime};
use dynamo_versioning::{Content, Dot};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::operations::{parse_tag, tag};
use super::{ATTEMPT, HttpClient, IDEMPOTENCY_KEY, RawAnswer, problem};
use crate::calls::Failure;

impl HttpClient {
    /// Sends one attempt, numbered from 1. A get goes as a multi-get, and a put or delete as a commit of one key.
    pub(crate) async fn send(
        &self,
        address: SocketAddr,
        request: &Request,
        attempt: u32,
    ) -> Result<Reply, Failure> {
        let read = |names: &[ObjectName], query| {
            let keys = Vec::from_iter(names.iter().map(|name| name.key.to_string()));
            (format!("/v1/get/{}{query}", names[0].bucket), json!({ "keys": keys }), None)
        };
        let write = |all: &[CommitOperation], id| {
            let body = json!({ "operations": Vec::from_iter(all.iter().map(to_json)) });
            (format!("/v1/commit/{}", all[0].name.bucket), body, Some(id))
        };
        let (path, body, id) = match request.clone().into_parts() {
            (Request::Snapshot(snapshot), _) => read(&snapshot.names, "?snapshot=true"),
            (Request::Get { name, .. }, _) => read(&[name], ""),
            (Request::Commit(commit), _) => write(&commit.operations, commit.request),
            (Request::Mutate(mutation), extras) => {
                let mut operation = CommitOperation::new(mutation.name, Some(mutation.content));
                (operation.condition, operation.expiry) = (extras.condition, extras.expiry);
                write(&[operation], mutation.request)
            }
            (other, _) => unreachable!("the workload has no {other:?}"),
        };
        let mut headers = Vec::from_iter(id.map(|id| (IDEMPOTENCY_KEY, format!("{:x}", id.0))));
        headers.extend(id.map(|_| (ATTEMPT, attempt.to_string())));
        let body = Some(body.to_string().into());
        let answer = self.ask((Method::POST, address, &path), &headers, body).await?;
        to_reply(request, &answer).ok_or_else(|| problem(&answer).into_failure())
    }
}

fn to_json(operation: &CommitOperation) -> Value {
    let mut json = match &operation.content {
        Some(Content::Value { bytes, .. }) => json!({"op": "put", "value": STANDARD.encode(bytes)}),
        Some(Content::Tombstone) => json!({"op": "delete"}),
        None => json!({"op": "check"}),
    };
    json["key"] = operation.name.key.to_string().into();
    if let Some(Expiry::After(lifetime)) = operation.expiry {
        json["expiry_ms"] = json!(lifetime.as_millis());
    }
    match operation.condition {
        None => {}
        Some(Precondition::Version(dot)) => json["if_match"] = tag(dot).into(),
        Some(Precondition::Absent) => json["only_if"] = "absent".into(),
        Some(_) => json["only_if"] = "present".into(),
    }
    json
}

/// `None` if the response is an error or is malformed.
fn to_reply(request: &Request, answer: &RawAnswer) -> Option<Reply> {
    let body: Value = serde_json::from_slice(answer.body()).ok()?;
    Some(match (request.plain(), answer.status()) {
        (Request::Snapshot(_), StatusCode::OK) => Reply::Snapshot(each(&body["objects"], object)?),
        (Request::Get { .. }, StatusCode::OK) => Reply::Object(object(&body["objects"][0])?),
        (_, StatusCode::OK) => {
            Reply::Committed(Committed::new(each(&body["etags"], version)?, None))
        }
        (_, StatusCode::PRECONDITION_FAILED) => {
            Reply::CommitRejected { failed: serde_json::from_value(body["failed"].clone()).ok()? }
        }
        _ => return None,
    })
}

fn each<T>(list: &Value, parse: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    list.as_array()?.iter().map(parse).collect()
}

fn version(tag: &Value) -> Option<Dot> {
    parse_tag(tag.as_str()?)
}

/// Keeps only what the checker reads: the values and the version.
fn object(object: &Value) -> Option<ObjectReply> {
    let siblings = each(&object["siblings"], |sibling| {
        let value = STANDARD.decode(sibling["value"].as_str()?).ok()?.into();
        let (dot, written_at) = (version(&object["etag"])?, WallTime(0));
        Some(SiblingReply { value, content_type: Bytes::new(), dot, written_at, expires_at: None })
    })?;
    Some(ObjectReply { siblings, context: String::new() })
}
