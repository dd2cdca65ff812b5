//! Refuses headers that change the meaning of a write in a way that the node cannot honour.
//!
//! If the node ignored them, it would acknowledge a write that the client did not ask for.

use dynamo_types::Bucket;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE,
    RANGE, TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::problem::{Problem, ProblemKind};
use crate::target;

/// Checks the headers of a PUT, PATCH, DELETE or POST.
pub(crate) fn check(path: &str, headers: &HeaderMap) -> Result<(), Problem> {
    for (name, value) in headers {
        let reason = match *name {
            // RFC 9110, 14.5.
            CONTENT_RANGE | RANGE => {
                "a write replaces the whole value; send all of it, without this header"
            }
            IF_MATCH | IF_NONE_MATCH
                if path.starts_with(target::BATCH_WRITE) || path.starts_with(target::COMMIT) =>
            {
                "give each operation its own `if_match` or `only_if`"
            }
            // The status is not 412, which would claim that the condition was checked and is false.
            IF_MATCH | IF_NONE_MATCH if !takes_conditions(path) => {
                "only a key of a linearizable bucket, such as `:locks` or `@:locks`, can guarantee a \
                 condition; use one, or send the Dynamo-Context of your last read, so that \
                 concurrent values survive as siblings"
            }
            IF_UNMODIFIED_SINCE => {
                "a time does not identify a version; send If-Match to a linearizable bucket, such as \
                 `:locks`"
            }
            TRANSFER_ENCODING if !lists_only(value, b"chunked") => {
                "the node decodes only `chunked`; send the body uncompressed"
            }
            CONTENT_ENCODING if !lists_only(value, b"identity") => {
                return Err(unsupported_encoding());
            }
            _ => continue,
        };
        return Err(cannot_honour(name, reason));
    }
    Ok(())
}

pub(crate) fn cannot_honour(name: &HeaderName, reason: &str) -> Problem {
    Problem::new(ProblemKind::InvalidHeader, format!("cannot honour the header `{name}`: {reason}"))
}

/// Whether the path leads to a key of a linearizable bucket. The handler checks the key itself.
fn takes_conditions(path: &str) -> bool {
    let bucket = Bucket::parse(target::bucket_of_object(path).into_owned());
    path.starts_with(target::OBJECTS) && bucket.is_ok_and(|bucket| bucket.is_linearizable())
}

fn lists_only(value: &HeaderValue, coding: &[u8]) -> bool {
    let mut listed = value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    listed.all(|listed| listed.is_empty() || listed.eq_ignore_ascii_case(coding))
}

fn unsupported_encoding() -> Problem {
    let detail = "the node neither decodes nor stores `content-encoding`; send the body \
                  uncompressed, or name its format in Content-Type, such as application/gzip";
    Problem::new(ProblemKind::UnsupportedEncoding, detail)
        .with_header(ACCEPT_ENCODING, HeaderValue::from_static("identity"))
}
