//! Parses the path and query of a request.
//!
//! A path is split first, then decoded once. The key is everything after the bucket, and an
//! encoded slash in it equals a plain one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::Options;
use dynamo_messages::feed::FEED_WAIT_MS_MAX;
use dynamo_types::limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX, TIMEOUT_MS_MAX};
use dynamo_types::{Bucket, Expiry, Key, ObjectName, QuorumScope, Replication};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

use crate::problem::{Problem, ProblemKind};

/// Keys in a page if the request sets no `limit`.
pub(crate) const LIST_LIMIT_DEFAULT: u32 = 100;

const BROKEN_ESCAPE: &str = "`%` needs two hexadecimal digits; write a percent sign as `%25`";

/// The bytes that a query cannot contain (RFC 3986 §3.4), and `&`, `+` and `;`, to which parsers and
/// proxies give a meaning. A key without these bytes survives a client that encodes it again.
const ESCAPED_IN_QUERY: &AsciiSet = &{
    let (mut escaped, mut literal) = (NON_ALPHANUMERIC.remove(b'-'), b"._~!$'()*,=:@/?".as_slice());
    while let [byte, rest @ ..] = literal {
        (escaped, literal) = (escaped.remove(*byte), rest);
    }
    escaped
};

/// Path prefix of objects.
pub(crate) const OBJECTS: &str = "/v1/kv/";
/// Path prefix of multi-gets.
pub(crate) const MULTI_GET: &str = "/v1/get/";
/// Path prefix of batch writes.
pub(crate) const BATCH_WRITE: &str = "/v1/write/";
/// Path prefix of queries.
pub(crate) const QUERY: &str = "/v1/query/";
/// Path prefix of commits.
pub(crate) const COMMIT: &str = "/v1/commit/";
/// Path prefix of explanations, which show what each replica of an object holds.
pub(crate) const EXPLAIN: &str = "/v1/explain/";
/// Path prefix of the feeds of changed keys.
pub(crate) const CHANGES: &str = "/v1/changes/";

/// The prefixes that are followed by a bucket.
pub(crate) const BEFORE_BUCKET: [&str; 8] =
    [OBJECTS, MULTI_GET, QUERY, BATCH_WRITE, COMMIT, EXPLAIN, CHANGES, "/v1/buckets/"];

/// The object that a path names after the prefix.
pub(crate) fn object(path: &str, prefix: &str) -> Result<ObjectName, Problem> {
    let rest = path.strip_prefix(prefix).unwrap_or("");
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    let bucket = parse_bucket(bucket)?;
    let key = percent_decode(key, false)
        .ok_or_else(|| Problem::new(ProblemKind::InvalidKey, BROKEN_ESCAPE))?;
    let key =
        Key::new(key).map_err(|error| Problem::new(ProblemKind::InvalidKey, error.to_string()))?;
    Ok(ObjectName { bucket, key })
}

/// The name of the bucket in the path of a request that reads or writes objects, unchecked.
pub(crate) fn bucket_of_object(path: &str) -> Cow<'_, [u8]> {
    let rest =
        [OBJECTS, MULTI_GET, BATCH_WRITE, COMMIT].iter().find_map(|it| path.strip_prefix(it));
    let rest = rest.unwrap_or_default().as_bytes();
    percent_encoding::percent_decode(rest.split(|byte| *byte == b'/').next().unwrap_or_default())
        .into()
}

/// The bucket that a path names right after the prefix.
pub(crate) fn bucket(path: &str, prefix: &str) -> Result<Bucket, Problem> {
    parse_bucket(path.strip_prefix(prefix).unwrap_or(""))
}

/// The bucket and the index that a path names after the prefix, with a separator between them.
pub(crate) fn index(
    path: &str,
    prefix: &str,
    separator: &str,
) -> Result<(Bucket, String), Problem> {
    let rest = path.strip_prefix(prefix).unwrap_or("");
    let (bucket, name) = rest.rsplit_once(separator).unwrap_or((rest, ""));
    let bucket = parse_bucket(bucket)?;
    let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned();
    dynamo_terms::check_name(&name).map_err(|error| invalid(error.to_string()))?;
    Ok((bucket, name))
}

fn parse_bucket(encoded: &str) -> Result<Bucket, Problem> {
    let name = percent_decode(encoded, false)
        .ok_or_else(|| Problem::new(ProblemKind::InvalidBucket, BROKEN_ESCAPE))?;
    Bucket::parse(name).map_err(|error| Problem::new(ProblemKind::InvalidBucket, error.to_string()))
}

/// Undoes percent-encoding; `None` for a `%` without two hexadecimal digits after it.
fn percent_decode(text: &str, plus_is_space: bool) -> Option<Bytes> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => {
                let high = char::from(bytes.next()?).to_digit(16)?;
                let low = char::from(bytes.next()?).to_digit(16)?;
                u8::try_from(high * 16 + low).expect("two hexadecimal digits")
            }
            b'+' if plus_is_space => b' ',
            other => other,
        });
    }
    Some(Bytes::from(decoded))
}

/// The parameters of a query. Each may occur once, and the handler must take all of them.
pub(crate) struct Query {
    parameters: BTreeMap<String, Bytes>,
}

impl Query {
    /// Splits and decodes a query.
    pub(crate) fn parse(query: Option<&str>) -> Result<Self, Problem> {
        let mut parameters = BTreeMap::new();
        for pair in query.unwrap_or("").split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decoded = percent_decode(name, true).zip(percent_decode(value, true));
            let (name, value) =
                decoded.ok_or_else(|| invalid(format!("`{pair}` is not percent-encoded")))?;
            let name = String::from_utf8_lossy(&name).into_owned();
            if parameters.insert(name.clone(), value).is_some() {
                return Err(invalid(format!("`{name}` is given twice")));
            }
        }
        Ok(Self { parameters })
    }

    /// Removes a parameter and returns its bytes.
    pub(crate) fn take(&mut self, name: &str) -> Option<Bytes> {
        self.parameters.remove(name)
    }

    fn number<N>(&mut self, name: &str, from: N, to: N) -> Result<Option<N>, Problem>
    where
        N: Copy + Display + FromStr + PartialOrd,
    {
        let Some(value) = self.take(name) else { return Ok(None) };
        let digits = str::from_utf8(&value).ok();
        let digits =
            digits.filter(|text| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()));
        let number = digits.and_then(|text| text.parse().ok());
        match number {
            Some(number) if (from..=to).contains(&number) => Ok(Some(number)),
            _ => Err(invalid(format!("`{name}` must be a whole number from {from} to {to}"))),
        }
    }

    /// Takes the options that all requests for objects share: `r`, `w`, `quorum` and `timeout_ms`.
    pub(crate) fn options(&mut self, n: Replication) -> Result<Options, Problem> {
        let n = u32::from(n.get());
        let small = |number: Option<u32>| number.map(|v| u8::try_from(v).expect("at most n"));
        let r = small(self.number("r", 1, n)?);
        let w = small(self.number("w", 1, n)?);
        let strict = match self.take("quorum").as_deref() {
            None => false,
            Some(b"strict") => true,
            Some(_) => {
                let detail =
                    "`quorum` can be `strict`, and for a single object also `local` or `any`";
                return Err(invalid(detail.to_owned()));
            }
        };
        let timeout_ms = self.timeout_ms()?;
        Ok(Options { r, w, strict, timeout_ms })
    }

    /// Takes `quorum` if it is `local` or `any`. Call this before [`options`](Self::options).
    pub(crate) fn scope(&mut self) -> Option<QuorumScope> {
        let scope = QuorumScope::from_name(str::from_utf8(self.parameters.get("quorum")?).ok()?)?;
        self.take("quorum");
        Some(scope)
    }

    /// Takes a put's own expiry: `expiry_ms`, or `expires_at` with a time or `never`.
    pub(crate) fn expiry(&mut self) -> Result<Option<Expiry>, Problem> {
        let duration = self.number("expiry_ms", 1, u64::MAX)?.map(Duration::from_millis);
        let Some(moment) = self.take("expires_at") else { return Ok(duration.map(Expiry::After)) };
        if duration.is_some() {
            return Err(invalid("give either `expiry_ms` or `expires_at`, not both".to_owned()));
        }
        let expiry = dynamo_json::parse_expires_at(&String::from_utf8_lossy(&moment));
        expiry.map(Some).map_err(|expected| invalid(format!("`expires_at` {expected}")))
    }

    /// How long the client waits.
    pub(crate) fn timeout_ms(&mut self) -> Result<Option<u32>, Problem> {
        self.number("timeout_ms", 1, TIMEOUT_MS_MAX)
    }

    /// The bytes with which listed keys must begin.
    pub(crate) fn prefix(&mut self) -> Result<Bytes, Problem> {
        let prefix = self.take("prefix").unwrap_or_default();
        if prefix.len() > KEY_BYTES_MAX {
            return Err(invalid(format!(
                "`prefix` exceeds {KEY_BYTES_MAX} bytes, the longest key"
            )));
        }
        Ok(prefix)
    }

    /// A parameter whose value is a key.
    pub(crate) fn key(&mut self, name: &str) -> Result<Option<Key>, Problem> {
        self.take(name).map(Key::new).transpose().map_err(|why| invalid(format!("`{name}`: {why}")))
    }

    /// How long a follower waits for a first key.
    pub(crate) fn wait_ms(&mut self) -> Result<u32, Problem> {
        Ok(self.number("wait_ms", 0, FEED_WAIT_MS_MAX)?.unwrap_or(0))
    }

    /// A parameter that is `true` or `false`, and false if it is missing.
    pub(crate) fn flag(&mut self, name: &str) -> Result<bool, Problem> {
        match self.take(name).as_deref() {
            Some(b"true") => Ok(true),
            Some(b"false") | None => Ok(false),
            Some(_) => Err(invalid(format!("`{name}` must be `true` or `false`"))),
        }
    }

    /// The key or the bucket after which a page begins.
    pub(crate) fn after<T, E: Display>(
        &mut self,
        check: impl FnOnce(Bytes) -> Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        self.take("after").map(check).transpose().map_err(|why| invalid(format!("`after`: {why}")))
    }

    /// How many keys a page may have.
    pub(crate) fn limit(&mut self) -> Result<u32, Problem> {
        Ok(self.number("limit", 1, LIST_LIMIT_MAX)?.unwrap_or(LIST_LIMIT_DEFAULT))
    }

    /// Refuses the query if the handler did not take all parameters.
    pub(crate) fn finish(self) -> Result<(), Problem> {
        match self.parameters.into_keys().next() {
            None => Ok(()),
            Some(name) => Err(invalid(format!("this route has no parameter `{name}`"))),
        }
    }
}

/// A key as the value of a parameter.
pub(crate) fn encoded(key: &Key) -> String {
    percent_encoding::percent_encode(key.as_bytes(), ESCAPED_IN_QUERY).to_string()
}

pub(crate) fn invalid(detail: String) -> Problem {
    Problem::new(ProblemKind::InvalidParameter, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_everything_behind_the_bucket_decoded_once() {
        for (path, expected) in [
            ("/v1/kv/b/k", &b"k"[..]),
            ("/v1/kv/b/a/b", b"a/b"),
            ("/v1/kv/b/a%2Fb", b"a/b"),
            ("/v1/kv/b//", b"/"),
            ("/v1/kv/b/%252F", b"%2F"),
            ("/v1/kv/b/%00%ff", b"\0\xff"),
            ("/v1/kv/b/a+b", b"a+b"),
            ("/v1/kv/b/..", b".."),
        ] {
            assert_eq!(&object(path, OBJECTS).unwrap().key.as_bytes()[..], expected, "{path}");
        }
    }

    #[test]
    fn an_encoded_key_has_few_escapes_and_fits_a_query_and_a_json_string() {
        let key = Key::new("alice/2027-01-05T10:00:00Z_a.b@c=d").unwrap();
        assert_eq!(encoded(&key).as_bytes(), &key.as_bytes()[..]);
        let key = Key::new(Vec::from_iter(0..=u8::MAX)).unwrap();
        let text = encoded(&key);
        let uri: http::Uri = format!("/?after={text}").parse().unwrap();
        assert_eq!(Query::parse(uri.query()).unwrap().key("after"), Ok(Some(key)));
        assert_eq!(serde_json::to_string(&text).unwrap(), format!("\"{text}\""));
    }

    #[test]
    fn invalid_names_are_refused() {
        for (path, kind) in [
            ("/v1/kv/b/", ProblemKind::InvalidKey),
            ("/v1/kv/b/%f", ProblemKind::InvalidKey),
            ("/v1/kv/b/%+1", ProblemKind::InvalidKey),
            ("/v1/kv//k", ProblemKind::InvalidBucket),
            ("/v1/kv/b%2Fc/k", ProblemKind::InvalidBucket),
            ("/v1/kv/b%/k", ProblemKind::InvalidBucket),
        ] {
            assert_eq!(object(path, OBJECTS).unwrap_err().kind, kind, "{path}");
        }
        let long = format!("/v1/kv/b/{}", "k".repeat(1025));
        assert_eq!(object(&long, OBJECTS).unwrap_err().kind, ProblemKind::InvalidKey);
    }

    #[test]
    fn an_expiry_is_a_duration_a_moment_or_never() {
        let expiry = |query| Query::parse(Some(query)).unwrap().expiry().ok();
        assert_eq!(expiry(""), Some(None));
        let year = Expiry::After(Duration::from_secs(365 * 24 * 3600));
        assert_eq!(expiry("expiry_ms=31536000000"), Some(Some(year)));
        let moment = Expiry::At(dynamo_types::WallTime(1_000_002));
        assert_eq!(expiry("expires_at=1970-01-01T00:00:01.000002Z"), Some(Some(moment)));
        assert_eq!(expiry("expires_at=1970-01-01T02:00:01.000002%2B02:00"), Some(Some(moment)));
        assert_eq!(expiry("expires_at=never"), Some(Some(Expiry::Never)));
        for query in [
            "expiry_ms=0",
            "expiry_ms=-1",
            "expiry_ms=1s",
            "expiry_ms=18446744073709551616",
            "expires_at=",
            "expires_at=1700000000",
            "expires_at=2030-01-01T00:00:00",
            "expires_at=2030-01-01T00:00:00%2B2",
            "expires_at=2030-01-01T00:00:0%C3%A9Z",
            "expiry_ms=1&expires_at=never",
        ] {
            assert_eq!(expiry(query), None, "{query}");
        }
    }

    #[test]
    fn a_query_is_taken_whole_or_refused() {
        let n = Replication::new(3).unwrap();
        let options = |query: &str| {
            let mut query = Query::parse(Some(query))?;
            let options = query.options(n)?;
            query.finish().map(|()| options)
        };
        let all = options("r=1&w=3&quorum=strict&timeout_ms=60000").unwrap();
        let expected = Options { r: Some(1), w: Some(3), strict: true, timeout_ms: Some(60_000) };
        assert_eq!(all, expected);
        for query in [
            "r=0",
            "r=4",
            "r=",
            "r",
            "r=+1",
            "r=1.0",
            "r=1&r=1",
            "quorum=loose",
            "quorum=",
            "timeout_ms=0",
            "timeout_ms=60001",
            "timeout_ms=99999999999",
            "x=1",
            "r=%zz",
            "%ff=1",
        ] {
            let refused = options(query).unwrap_err();
            assert_eq!(refused.kind, ProblemKind::InvalidParameter, "{query}");
        }
    }
}
