//! Operations on objects over HTTP, with the conditions and versions of linearizable buckets.

use std::net::SocketAddr;

use dynamo_types::{ActorId, ObjectName};
use dynamo_versioning::Dot;
use hyper::header::ETAG;
use hyper::{Method, StatusCode};

use super::{
    Answer, CONTEXT, HttpClient, IDEMPOTENCY_KEY, Query, RECEIPT, RawAnswer, context_of,
    object_answer, object_path, problem, stored_answer,
};
use crate::calls::{Failure, Operation, Outcome, Precondition, Reply};

/// What a request sends in addition to its operation. A get sends only the query.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Overrides of the bucket's settings. Only gets send `r`, and only writes `w`.
    pub query: Query,
    /// The context of the versions that a write replaces.
    pub context: Option<String>,
    /// Sent without `Dynamo-Attempt`, as a reverse proxy does.
    pub idempotency_key: Option<String>,
}

impl HttpClient {
    /// Sends a get, put or delete once.
    pub async fn perform(
        &self,
        address: SocketAddr,
        name: &ObjectName,
        operation: Operation,
        options: &Options,
    ) -> Outcome {
        let (method, condition) = match operation {
            Operation::Get => (Method::GET, None),
            Operation::Put(_) => (Method::PUT, None),
            Operation::PutIf(_, condition) => (Method::PUT, Some(condition)),
            Operation::Delete => (Method::DELETE, None),
            Operation::DeleteIf(condition) => (Method::DELETE, Some(condition)),
            other => unreachable!("objects have no {other:?}"),
        };
        let mut headers = Vec::from_iter(condition.map(header));
        let mut query = Query { w: None, ..options.query };
        if operation.is_write() {
            query = Query { r: None, ..options.query };
            headers.extend(options.context.clone().map(|context| (CONTEXT, context)));
            headers.extend(options.idempotency_key.clone().map(|key| (IDEMPOTENCY_KEY, key)));
        }
        let path = format!("{}{}", object_path(name), query.text());
        let body = operation.value().map(|value| value.to_string().into());
        let answer = self.ask((method.clone(), address, &path), &headers, body).await?;
        let interpret = if name.bucket.is_linearizable() { versioned } else { plain };
        let quorums = ["dynamo-quorum", RECEIPT].map(|name| answer.headers().get(name));
        let is_degraded = quorums.iter().flatten().any(|it| it.as_bytes().ends_with(b"degraded"));
        Ok(Reply { is_degraded, ..interpret(&method, &answer)? })
    }
}

fn header(condition: Precondition) -> (&'static str, String) {
    match condition {
        Precondition::Absent => ("if-none-match", "*".to_owned()),
        Precondition::Present => ("if-match", "*".to_owned()),
        Precondition::Version(dot) => ("if-match", tag(dot)),
    }
}

pub(super) fn tag(Dot { actor, counter }: Dot) -> String {
    format!("\"{counter}-{:016x}\"", actor.0)
}

fn plain(method: &Method, answer: &RawAnswer) -> Outcome {
    match if method == Method::GET { object_answer(answer) } else { stored_answer(answer) } {
        Answer::Object(values, context) => {
            let reply = Reply::parse(values.iter().map(|value| &value.bytes))?;
            Ok(Reply { context: Some(context), ..reply })
        }
        Answer::Stored(_, receipt) => {
            Ok(Reply { copies: Some(receipt.copies), ..Reply::applied(true) })
        }
        other => Err(other.into_failure()),
    }
}

/// An answer must have an `ETag` exactly if the key has a value afterwards.
fn versioned(method: &Method, answer: &RawAnswer) -> Outcome {
    let tag = answer.headers().get(ETAG);
    let version = tag.and_then(|tag| parse_tag(tag.to_str().ok()?));
    if tag.is_some() && version.is_none() {
        return Err(Failure::Odd(format!("a malformed ETag: {tag:?}")));
    }
    let reply = match (method, answer.status(), version) {
        (&Method::GET, StatusCode::OK, Some(_)) => Reply::parse([answer.body()])?,
        (&Method::GET, StatusCode::NOT_FOUND, None) if context_of(answer).is_some() => {
            Reply::showing([])
        }
        (&Method::PUT, StatusCode::NO_CONTENT, Some(_))
        | (&Method::DELETE, StatusCode::NO_CONTENT, None) => Reply::applied(true),
        (&Method::PUT | &Method::DELETE, StatusCode::PRECONDITION_FAILED, _) => {
            Reply::applied(false)
        }
        _ => return Err(problem(answer).into_failure()),
    };
    Ok(Reply { version, ..reply })
}

pub(super) fn parse_tag(text: &str) -> Option<Dot> {
    let (counter, actor) = text.strip_prefix('"')?.strip_suffix('"')?.split_once('-')?;
    Some(Dot { actor: actor.parse::<ActorId>().ok()?, counter: counter.parse().ok()? })
}
