//! Requests for the objects of linearizable buckets, with their conditions and versions.

use std::net::SocketAddr;

use bytes::Bytes;
use dynamo_types::{ActorId, ObjectName};
use dynamo_versioning::Dot;
use http_body_util::Full;
use hyper::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use hyper::{Method, Request, StatusCode};

use super::{Answer, HttpClient, NoAnswer, RawAnswer, context_of, object_path, problem};

/// What a write demands of its key, in `If-None-Match` or `If-Match`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Precondition {
    Absent,
    Present,
    Version(Dot),
}

/// A node's answer. Each version is that of the `ETag`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Versioned {
    /// What a get has found.
    Read(Option<(Bytes, Dot)>),
    Stored(Dot),
    Deleted,
    /// The condition was false. The key has this version, or no value.
    ConditionFailed(Option<Dot>),
    /// A problem, or an odd answer.
    Other(Answer),
}

impl HttpClient {
    pub(crate) async fn get_versioned(
        &self,
        address: SocketAddr,
        name: &ObjectName,
    ) -> Result<Versioned, NoAnswer> {
        Ok(versioned(&Method::GET, &self.get_path(address, &object_path(name)).await?))
    }

    /// Sends a put, or a delete if there is no value.
    pub(crate) async fn change_if(
        &self,
        address: SocketAddr,
        name: &ObjectName,
        value: Option<Bytes>,
        condition: Option<Precondition>,
    ) -> Result<Versioned, NoAnswer> {
        let method = if value.is_some() { Method::PUT } else { Method::DELETE };
        let uri = format!("http://{address}{}", object_path(name));
        let request = Request::builder().method(&method).uri(uri);
        let request = match condition {
            None => request,
            Some(Precondition::Absent) => request.header(IF_NONE_MATCH, "*"),
            Some(Precondition::Present) => request.header(IF_MATCH, "*"),
            Some(Precondition::Version(Dot { actor, counter })) => {
                request.header(IF_MATCH, format!("\"{counter}-{:016x}\"", actor.0))
            }
        };
        let request = request.body(Full::new(value.unwrap_or_default()));
        Ok(versioned(&method, &self.ask(request.expect("the paths of a run are sound")).await?))
    }
}

fn versioned(method: &Method, answer: &RawAnswer) -> Versioned {
    let tag = answer.headers.get(ETAG);
    let version = tag.and_then(|tag| parse_tag(tag.to_str().ok()?));
    if tag.is_some() && version.is_none() {
        return Versioned::Other(Answer::Odd(format!("a malformed ETag: {tag:?}")));
    }
    match (method, answer.status, version) {
        (&Method::GET, StatusCode::OK, Some(version)) => {
            Versioned::Read(Some((answer.body.clone(), version)))
        }
        (&Method::GET, StatusCode::NOT_FOUND, None) if context_of(answer).is_some() => {
            Versioned::Read(None)
        }
        (&Method::PUT, StatusCode::NO_CONTENT, Some(version)) => Versioned::Stored(version),
        (&Method::DELETE, StatusCode::NO_CONTENT, None) => Versioned::Deleted,
        (&Method::PUT | &Method::DELETE, StatusCode::PRECONDITION_FAILED, _) => {
            Versioned::ConditionFailed(version)
        }
        _ => Versioned::Other(problem(answer)),
    }
}

fn parse_tag(text: &str) -> Option<Dot> {
    let (counter, actor) = text.strip_prefix('"')?.strip_suffix('"')?.split_once('-')?;
    Some(Dot { actor: actor.parse::<ActorId>().ok()?, counter: counter.parse().ok()? })
}
