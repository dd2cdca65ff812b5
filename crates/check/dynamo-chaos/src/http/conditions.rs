//! Requests for the objects of linearizable buckets, with their conditions and versions.

use std::net::SocketAddr;

use bytes::Bytes;
use dynamo_types::{ActorId, ObjectName};
use dynamo_versioning::Dot;
use hyper::header::ETAG;
use hyper::{Method, StatusCode};

use super::{Answer, Failure, HttpClient, RawAnswer, context_of, object_path, problem};

/// What a write demands of its key, in `If-None-Match` or `If-Match`.
#[derive(Debug, Clone, Copy)]
pub enum Precondition {
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key has exactly this version.
    Version(Dot),
}

/// A node's answer. Each version is that of the `ETag`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Versioned {
    /// What a get has found.
    Read(Option<(Bytes, Dot)>),
    /// A put has stored this version.
    Stored(Dot),
    /// A delete has succeeded.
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
    ) -> Result<Versioned, Failure> {
        Ok(versioned(&Method::GET, &self.get_path(address, &object_path(name)).await?))
    }

    /// Sends a put, or a delete if there is no value.
    pub async fn change_if(
        &self,
        address: SocketAddr,
        name: &ObjectName,
        value: Option<Bytes>,
        condition: Option<Precondition>,
    ) -> Result<Versioned, Failure> {
        let method = if value.is_some() { Method::PUT } else { Method::DELETE };
        let header = condition.map(|condition| match condition {
            Precondition::Absent => ("if-none-match", "*".to_owned()),
            Precondition::Present => ("if-match", "*".to_owned()),
            Precondition::Version(Dot { actor, counter }) => {
                ("if-match", format!("\"{counter}-{:016x}\"", actor.0))
            }
        });
        let target = (method.clone(), address, &*object_path(name));
        Ok(versioned(&method, &self.ask(target, header.as_slice(), value).await?))
    }
}

fn versioned(method: &Method, answer: &RawAnswer) -> Versioned {
    let tag = answer.headers().get(ETAG);
    let version = tag.and_then(|tag| parse_tag(tag.to_str().ok()?));
    if tag.is_some() && version.is_none() {
        return Versioned::Other(Answer::Odd(format!("a malformed ETag: {tag:?}")));
    }
    match (method, answer.status(), version) {
        (&Method::GET, StatusCode::OK, Some(version)) => {
            Versioned::Read(Some((answer.body().clone(), version)))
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
