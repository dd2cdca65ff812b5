//! The opaque `cursor` with which a client continues a paged request.
//!
//! A cursor is unpadded base64url, which URL libraries leave unchanged, of these bytes:
//!
//! | bytes | content |
//! |---|---|
//! | 1 | [`VERSION`] |
//! | 1 | the [`Kind`] |
//! | 4 | a digest of the bucket's name |
//! | 4 | a digest of the prefix, or of a query's index and fixed conditions |
//! | any | the position, which only the route interprets |
//! | 4 | a digest of all of the above |
//!
//! The digests detect mistakes, not forgeries: a client may start anywhere with `after`. They use no
//! secret, so a cursor is valid at every node and never expires. Change feeds have their own cursors.

use std::fmt::Display;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use dynamo_types::Bucket;

use crate::problem::{Problem, ProblemKind};
use crate::target::{self, Query};

/// Changes with the layout. The first and the last field keep their places in every version.
const VERSION: u8 = 1;

type Digest = [u8; 4];

/// What a client pages through. Clients store cursors, so the numbers never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    RingOrder = 1,
    Ascending = 2,
    Descending = 3,
    Buckets = 4,
    Deletion = 5,
    AscendingQuery = 6,
    DescendingQuery = 7,
}

impl Kind {
    const ALL: [Self; 7] = [
        Self::RingOrder,
        Self::Ascending,
        Self::Descending,
        Self::Buckets,
        Self::Deletion,
        Self::AscendingQuery,
        Self::DescendingQuery,
    ];

    fn description(self) -> &'static str {
        match self {
            Self::RingOrder => "a listing without `order`",
            Self::Ascending => "a listing with `order=asc`",
            Self::Descending => "a listing with `order=desc`",
            Self::Buckets => "the list of buckets",
            Self::Deletion => "a bucket deletion",
            Self::AscendingQuery => "a query in ascending order",
            Self::DescendingQuery => "a query in descending order",
        }
    }
}

/// What all pages of a request have in common. It accepts only the cursors of an equal scope.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope {
    kind: Kind,
    bucket: Digest,
    prefix: Digest,
}

impl Scope {
    pub(crate) fn new(kind: Kind, bucket: Option<&Bucket>, prefix: &[u8]) -> Self {
        let bucket = digest(bucket.map_or("", Bucket::as_str).as_bytes());
        Self { kind, bucket, prefix: digest(prefix) }
    }

    /// The cursor of the page that follows this position.
    pub(crate) fn cursor(&self, position: &[u8]) -> String {
        let mut bytes =
            [&[VERSION, self.kind as u8][..], &self.bucket, &self.prefix, position].concat();
        bytes.extend(digest(&bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Takes `cursor` or `after`, for a route whose position is a value of `after`.
    pub(crate) fn take_after<T, E: Display>(
        &self,
        query: &mut Query,
        check: fn(Bytes) -> Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        match self.take_position(query)? {
            Some(position) => check(position).map(Some).map_err(|_| damaged()),
            None => query.after(check),
        }
    }

    /// Takes `cursor`, and returns its position.
    pub(crate) fn take_position(&self, query: &mut Query) -> Result<Option<Bytes>, Problem> {
        let Some(cursor) = query.take("cursor") else { return Ok(None) };
        if query.take("after").is_some() {
            return Err(target::invalid("give either `cursor` or `after`, not both".to_owned()));
        }
        self.position(&cursor).map(Some)
    }

    /// The position in a cursor of this scope.
    pub(crate) fn position(&self, cursor: &[u8]) -> Result<Bytes, Problem> {
        let bytes = URL_SAFE_NO_PAD.decode(cursor).map_err(|_| damaged())?;
        let checked = bytes.split_last_chunk().filter(|(content, sum)| digest(content) == **sum);
        let (content, _) = checked.ok_or_else(damaged)?;
        let unknown = || refusal("comes from another release; retry at an upgraded node");
        let [VERSION, kind, rest @ ..] = content else { return Err(unknown()) };
        let kind = Kind::ALL.into_iter().find(|it| *it as u8 == *kind).ok_or_else(unknown)?;
        let (bucket, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
        let (prefix, position) = rest.split_first_chunk().ok_or_else(damaged)?;
        let other = if kind != self.kind {
            format!("{}, but this request is for {}", kind.description(), self.kind.description())
        } else if *bucket != self.bucket {
            "another bucket".to_owned()
        } else if *prefix != self.prefix {
            let is_query = matches!(kind, Kind::AscendingQuery | Kind::DescendingQuery);
            if is_query { "another index, `equal` or `prefix`" } else { "another `prefix`" }
                .to_owned()
        } else {
            return Ok(Bytes::copy_from_slice(position));
        };
        Err(refusal(&format!(
            "belongs to {other}; repeat the request that returned it, or start without a cursor"
        )))
    }
}

/// The problem for a text that is not a cursor, or whose position the route cannot interpret.
pub(crate) fn damaged() -> Problem {
    refusal("is damaged, or does not come from this route; send the last page's `cursor` unchanged")
}

fn refusal(reason: &str) -> Problem {
    Problem::new(ProblemKind::InvalidCursor, format!("the cursor {reason}"))
}

fn digest(bytes: &[u8]) -> Digest {
    *blake3::hash(bytes).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(kind: Kind, bucket: &str, prefix: &str) -> Scope {
        Scope::new(kind, Some(&Bucket::parse(bucket.to_owned()).unwrap()), prefix.as_bytes())
    }

    #[test]
    fn the_format_is_stable() {
        let (scope, cursor) = (scope(Kind::Descending, "b", "a/"), "AQMQ5c89b7-JSWEv_9oDdN0");
        assert_eq!(scope.cursor(b"a/\xff"), cursor);
        assert_eq!(scope.position(cursor.as_bytes()).unwrap(), &b"a/\xff"[..]);
    }

    #[test]
    fn a_truncated_or_changed_cursor_is_refused() {
        let scope = scope(Kind::RingOrder, "b", "");
        let cursor = scope.cursor(b"some key").into_bytes();
        for index in 0..cursor.len() {
            let mut changed = cursor.clone();
            changed[index] = if cursor[index] == b'A' { b'B' } else { b'A' };
            assert_eq!(scope.position(&changed), Err(damaged()));
            assert_eq!(scope.position(&cursor[..index]), Err(damaged()));
        }
    }

    #[test]
    fn a_cursor_of_another_scope_is_refused_with_the_difference() {
        let cursor = scope(Kind::Ascending, "b", "p").cursor(b"k");
        for (other, expected) in [
            (scope(Kind::Descending, "b", "p"), "`order=asc`, but this request is for a listing"),
            (scope(Kind::Deletion, "b", "p"), "for a bucket deletion"),
            (scope(Kind::Ascending, "@b", "p"), "another bucket"),
            (scope(Kind::Ascending, "b", ""), "another `prefix`"),
        ] {
            let Problem { kind, detail, .. } = other.position(cursor.as_bytes()).unwrap_err();
            assert!(kind == ProblemKind::InvalidCursor && detail.contains(expected), "{detail}");
        }
    }

    #[test]
    fn a_later_version_or_kind_is_not_taken_for_damage() {
        for start in [[VERSION + 1, 1], [VERSION, 200]] {
            let cursor = URL_SAFE_NO_PAD.encode([&start[..], &digest(&start)].concat());
            let refused = scope(Kind::RingOrder, "b", "").position(cursor.as_bytes()).unwrap_err();
            assert!(refused.detail.contains("another release"), "{}", refused.detail);
        }
    }
}
