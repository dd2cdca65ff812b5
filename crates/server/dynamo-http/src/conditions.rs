//! Entity tags and conditional requests (RFC 9110, section 13) in linearizable buckets.
//!
//! The key's home checks the condition of a write, and knows only three forms. The node refuses
//! all others. The conditions of a read apply to its answer, so they may have any form.

use axum::body::Body;
use dynamo_json::{parse_version, version_text};
use dynamo_messages::Precondition;
use dynamo_versioning::Dot;
use http::header::{CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

use crate::problem::{Problem, ProblemKind};
use crate::write_headers::cannot_honour;

const FENCING_TOKEN: HeaderName = HeaderName::from_static("dynamo-fencing-token");
const WEAK: &[u8] = b"W/";

/// The condition of a write. `write_headers` has already refused it outside linearizable buckets.
pub(crate) fn of_write(headers: &HeaderMap) -> Result<Option<Precondition>, Problem> {
    let mut given = headers.iter().filter(|(name, _)| matches!(**name, IF_MATCH | IF_NONE_MATCH));
    let Some((name, value)) = given.next() else { return Ok(None) };
    let value = value.as_bytes();
    // A weak or foreign tag can never match. After a 412, a compare-and-set loop would try for ever.
    let condition = if given.next().is_some() || value.contains(&b',') {
        Err("a write takes one condition; send one If-Match with one ETag, or If-None-Match: *")
    } else if value == b"*" {
        Ok(if name == IF_MATCH { Precondition::Present } else { Precondition::Absent })
    } else if name == IF_NONE_MATCH {
        Err("a write takes only `*` here; to replace one version, send its ETag in If-Match")
    } else if value.starts_with(WEAK) {
        Err("a weak tag never matches; remove the `W/`, which a compressing proxy may have added")
    } else {
        let reason = "this is not an ETag of Dynamo; send one as you received it, with its quotes";
        parse_tag(value).map(Precondition::Version).ok_or(reason)
    };
    condition.map(Some).map_err(|reason| cannot_honour(name, reason))
}

/// Applies the conditions of a GET or HEAD to its response. Without a version they do not apply: the
/// key has no value, or its bucket is not linearizable.
pub(crate) fn apply_to_read(
    request: &HeaderMap,
    version: Option<Dot>,
    mut response: Response<Body>,
) -> Result<Response<Body>, Problem> {
    let Some(version) = version else { return Ok(response) };
    if request.contains_key(IF_MATCH) && !lists(request, &IF_MATCH, version) {
        return Err(failed(Some(version)));
    }
    if lists(request, &IF_NONE_MATCH, version) {
        // The server sends no body with this status.
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response.headers_mut().remove(CONTENT_TYPE);
    }
    Ok(response)
}

/// Adds the headers that name the version of a value, if there is one.
pub(crate) fn name_version(headers: &mut HeaderMap, version: Option<Dot>) {
    if let Some(version) = version {
        headers.insert(ETAG, tag(version));
        headers.insert(FENCING_TOKEN, version.counter.into());
    }
}

/// The 412. It has no fencing token, because the current one belongs to another client.
pub(crate) fn failed(current: Option<Dot>) -> Problem {
    let found = current.map_or("no value".into(), |dot| format!("version {}", version_text(dot)));
    let detail = format!("the key has {found}; this request changed nothing");
    let mut problem = Problem::new(ProblemKind::ConditionFailed, detail);
    problem.headers.extend(current.map(|version| (ETAG, tag(version))));
    problem
}

/// Whether a header matches the version. Weak tags count only in `If-None-Match`.
fn lists(request: &HeaderMap, name: &HeaderName, version: Dot) -> bool {
    let matches = |listed: &[u8]| {
        let listed = listed.trim_ascii();
        let strong = listed.strip_prefix(WEAK).filter(|_| name == IF_NONE_MATCH);
        parse_tag(strong.unwrap_or(listed)) == Some(version)
    };
    let mut lines = request.get_all(name).iter().map(HeaderValue::as_bytes);
    lines.any(|line| line == b"*" || line.split(|byte| *byte == b',').any(matches))
}

pub(crate) fn tag(version: Dot) -> HeaderValue {
    HeaderValue::try_from(format!("\"{}\"", version_text(version))).expect("a version is ASCII")
}

fn parse_tag(tag: &[u8]) -> Option<Dot> {
    parse_version(str::from_utf8(tag).ok()?.strip_prefix('"')?.strip_suffix('"')?)
}
