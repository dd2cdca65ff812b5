//! The name of an object: a bucket and a key.

use alloc::format;
use alloc::string::String;
use core::fmt;

use bytes::Bytes;
use thiserror::Error;

use crate::limits::{
    BUCKET_BYTES_MAX, KEY_BYTES_MAX, LINEARIZABLE_REDIS_DATABASES_FROM, REDIS_DATABASES,
};

const TYPED_PREFIX: &[u8] = b"@";
const LINEARIZABLE_PREFIX: &[u8] = b":";
const GROUPED_PREFIX: &[u8] = b"+";
const REDIS_PREFIX: &str = "@redis-";
const LINEARIZABLE_REDIS_PREFIX: &str = "@:redis-";
/// The second colon keeps this name apart from all that users can choose.
const LEDGERS: &[u8] = b"::ledgers";

/// A bucket's name: 1 to 64 bytes of `[A-Za-z0-9._-]`. The name of a typed bucket, which holds
/// values that merge, has an `@` in front. That of a linearizable bucket has a `:` there, or `@:` if
/// it is typed too. A `+` after these prefixes makes the bucket [grouped](Bucket::is_grouped).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bucket(Bytes);

/// What a bucket holds, and who orders its writes.
///
/// **Internal:** a release may add a kind. The workspace matches it without a wildcard, so that the
/// compiler lists the decisions that a new kind needs.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BucketKind {
    /// `carts`: always writable, with siblings or a last write that wins.
    Plain,
    /// `@carts`: always writable, with values that merge.
    Typed,
    /// `:locks`: a majority decides each request.
    Linearizable,
    /// `@:locks`: a majority decides each request for a typed value.
    LinearizableTyped,
    /// The hidden bucket of [`Bucket::ledgers`].
    Ledgers,
}

/// Why a text cannot name a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BucketError {
    /// The text is empty.
    #[error("a bucket name needs at least one character")]
    Empty,
    /// The text is longer than [`BUCKET_BYTES_MAX`].
    #[error("a bucket name has at most {BUCKET_BYTES_MAX} characters, not {0}")]
    TooLong(usize),
    /// A byte is outside the alphabet.
    #[error(
        "a bucket name has only letters, digits, `.`, `_` and `-`, not byte {byte:#04x} at {at}{}",
        if b"@:+".contains(byte) && *at > 0 { "; its prefixes come first, in the order `@:+`" } else { "" }
    )]
    Alphabet {
        /// The first such byte.
        byte: u8,
        /// Its place in the text, from 0.
        at: usize,
    },
}

impl Bucket {
    /// Checks the name of a plain bucket.
    ///
    /// # Errors
    /// Names the first rule that the name breaks.
    pub fn new(name: impl Into<Bytes>) -> Result<Self, BucketError> {
        Self::checked(name.into(), 0)
    }

    /// Checks the name of a plain bucket, or of a typed one.
    ///
    /// # Errors
    /// Names the first rule that the name breaks.
    pub fn plain_or_typed(name: impl Into<Bytes>) -> Result<Self, BucketError> {
        let name = name.into();
        let prefix = usize::from(name.starts_with(TYPED_PREFIX));
        Self::checked(name, prefix)
    }

    /// Checks the name of a bucket of any sort: `carts`, `@carts`, `:locks` or `@:locks`, or one of
    /// their grouped forms `+carts`, `@+carts`, `:+locks` and `@:+locks`.
    ///
    /// # Errors
    /// Names the first rule that the name breaks.
    pub fn parse(name: impl Into<Bytes>) -> Result<Self, BucketError> {
        let name = name.into();
        let typed = usize::from(name.starts_with(TYPED_PREFIX));
        let kind = typed + usize::from(name[typed..].starts_with(LINEARIZABLE_PREFIX));
        let prefix = kind + usize::from(name[kind..].starts_with(GROUPED_PREFIX));
        Self::checked(name, prefix)
    }

    /// Like [`parse`](Self::parse), for a name in a row or a message, which may be that of
    /// [`ledgers`](Self::ledgers).
    ///
    /// # Errors
    /// Names the first rule that the name breaks.
    pub fn decode(name: Bytes) -> Result<Self, BucketError> {
        if name == LEDGERS { Ok(Self::ledgers()) } else { Self::parse(name) }
    }

    /// The hidden bucket in which replicas keep their votes on linearizable writes. Nodes refuse
    /// requests for it.
    #[must_use]
    pub fn ledgers() -> Self {
        Self(Bytes::from_static(LEDGERS))
    }

    /// The kind that the name's first characters give the bucket.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn kind(&self) -> BucketKind {
        match self.0[..] {
            [b':', b':', ..] => BucketKind::Ledgers,
            [b':', ..] => BucketKind::Linearizable,
            [b'@', b':', ..] => BucketKind::LinearizableTyped,
            [b'@', ..] => BucketKind::Typed,
            _ => BucketKind::Plain,
        }
    }

    /// Whether this is the bucket of [`ledgers`](Self::ledgers).
    #[must_use]
    #[inline]
    pub fn holds_ledgers(&self) -> bool {
        self.kind() == BucketKind::Ledgers
    }

    /// Whether a majority of the replicas decides on each request of the bucket. The bucket of
    /// [`ledgers`](Self::ledgers) counts as linearizable too.
    #[must_use]
    #[inline]
    pub fn is_linearizable(&self) -> bool {
        match self.kind() {
            BucketKind::Linearizable | BucketKind::LinearizableTyped | BucketKind::Ledgers => true,
            BucketKind::Plain | BucketKind::Typed => false,
        }
    }

    /// Whether all keys of one [group](Key::group) lie in the same partition.
    #[must_use]
    #[inline]
    pub fn is_grouped(&self) -> bool {
        matches!(self.0[..], [b'+', ..] | [b'@' | b':', b'+', ..] | [b'@', b':', b'+', ..])
    }

    /// The bucket that Redis clients choose with `SELECT`: `@redis-0` to `@redis-15` for the databases
    /// 0 to 15, and `@:redis-0` to `@:redis-15` for 100 to 115. `None` for any other number.
    #[must_use]
    pub fn of_redis_database(database: u32) -> Option<Self> {
        let (prefix, number) = match database.checked_sub(LINEARIZABLE_REDIS_DATABASES_FROM) {
            None => (REDIS_PREFIX, database),
            Some(number) => (LINEARIZABLE_REDIS_PREFIX, number),
        };
        (number < REDIS_DATABASES).then(|| Self(format!("{prefix}{number}").into()))
    }

    /// The always-writable bucket that Redis clients choose with `SELECT`.
    #[must_use]
    pub fn redis(database: u32) -> Self {
        Self(format!("{REDIS_PREFIX}{database}").into())
    }

    /// Whether the bucket holds typed values, which take commands in place of gets and puts.
    #[must_use]
    #[inline]
    pub fn is_typed(&self) -> bool {
        match self.kind() {
            BucketKind::Typed | BucketKind::LinearizableTyped => true,
            BucketKind::Plain | BucketKind::Linearizable | BucketKind::Ledgers => false,
        }
    }

    /// Whether this is an always-writable bucket that Redis clients could choose.
    #[must_use]
    pub fn is_redis(&self) -> bool {
        let database = self.0.strip_prefix(REDIS_PREFIX.as_bytes());
        database.is_some_and(|digits| !digits.is_empty() && digits.iter().all(u8::is_ascii_digit))
    }

    /// Checks all but the first `prefix` bytes.
    fn checked(name: Bytes, prefix: usize) -> Result<Self, BucketError> {
        if name.len() == prefix {
            return Err(BucketError::Empty);
        }
        if name.len() > BUCKET_BYTES_MAX {
            return Err(BucketError::TooLong(name.len()));
        }
        let allowed = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
        match (prefix..name.len()).find(|at| !allowed(&name[*at])) {
            Some(at) => Err(BucketError::Alphabet { byte: name[at], at }),
            None => Ok(Self(name)),
        }
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        core::str::from_utf8(&self.0).expect("the alphabet is ASCII")
    }

    /// The name as bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({self})")
    }
}

/// A key: 1 to 1,024 arbitrary bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

/// Why bytes cannot be a key.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum KeyError {
    /// There are no bytes.
    #[error("a key needs at least one byte")]
    Empty,
    /// There are more than [`KEY_BYTES_MAX`] bytes.
    #[error("a key has at most {KEY_BYTES_MAX} bytes, not {0}")]
    TooLong(usize),
}

impl Key {
    /// Checks a key.
    ///
    /// # Errors
    /// Names the rule that the bytes break.
    pub fn new(key: impl Into<Bytes>) -> Result<Self, KeyError> {
        let key = key.into();
        match key.len() {
            0 => Err(KeyError::Empty),
            long if long > KEY_BYTES_MAX => Err(KeyError::TooLong(long)),
            _ => Ok(Self(key)),
        }
    }

    /// The part before the first `/`, or the whole key. It decides the key's partition in a
    /// [grouped](Bucket::is_grouped) bucket. Keys that begin with `/` form the empty group.
    #[must_use]
    pub fn group(&self) -> &[u8] {
        self.0.split(|byte| *byte == b'/').next().unwrap_or_default()
    }

    /// The key's bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Display for Key {
    /// Writes the key for people: as text if it is UTF-8, with special characters escaped. Other
    /// bytes become replacement characters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(&self.0);
        write!(f, "{}", text.escape_debug())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

/// The full name of an object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// The bucket, whose settings apply to the object.
    pub bucket: Bucket,
    /// The key within the bucket.
    pub key: Key,
}

impl ObjectName {
    /// A copy with memory of its own, for a table that keeps the name. The original may be a slice of
    /// a large message, and a clone would keep all of that in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        let copy = Bytes::copy_from_slice;
        Self { bucket: Bucket(copy(self.bucket.as_bytes())), key: Key(copy(self.key.as_bytes())) }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key)
    }
}

impl fmt::Debug for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ObjectName({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn a_colon_in_front_makes_a_bucket_linearizable() {
        let sort = |name| Bucket::parse(name).map(|b| (b.is_typed(), b.is_linearizable()));
        assert_eq!(sort("a"), Ok((false, false)));
        assert_eq!(sort("@a"), Ok((true, false)));
        assert_eq!(sort(":a"), Ok((false, true)));
        assert_eq!(sort("@:a"), Ok((true, true)));
        for name in ["", ":", "@:", ":@a", "a:b", "::ledgers"] {
            assert!(sort(name).is_err(), "{name}");
        }
        assert!(Bucket::new(":a").is_err() && Bucket::plain_or_typed("@:a").is_err());
        assert_eq!(Bucket::decode("::ledgers".into()), Ok(Bucket::ledgers()));
    }

    #[test]
    fn a_plus_after_the_other_prefixes_makes_a_bucket_grouped() {
        for prefix in ["", "@", ":", "@:"] {
            let [plain, grouped] =
                ["a", "+a"].map(|name| Bucket::parse(format!("{prefix}{name}")).unwrap());
            assert!(grouped.is_grouped() && !plain.is_grouped());
            assert_eq!(grouped.kind(), plain.kind());
        }
        for name in ["+", ":+", "++a", "+:a", "+@a", "@+:a", "a+"] {
            assert!(Bucket::parse(name).is_err(), "{name}");
        }
        assert!(Bucket::new("+a").is_err() && Bucket::plain_or_typed("@+a").is_err());
    }

    #[test]
    fn a_group_ends_at_the_first_slash() {
        for (key, group) in [("a", "a"), ("a/", "a"), ("a/b/c", "a"), ("/a", "")] {
            assert_eq!(Key::new(key).unwrap().group(), group.as_bytes());
        }
    }

    #[test]
    fn redis_has_sixteen_databases_of_each_sort() {
        assert_eq!(Bucket::of_redis_database(15), Some(Bucket::redis(15)));
        assert_eq!(Bucket::of_redis_database(100), Bucket::parse("@:redis-0").ok());
        assert_eq!(Bucket::of_redis_database(115), Bucket::parse("@:redis-15").ok());
        assert_eq!([16, 99, 116].map(Bucket::of_redis_database), [None, None, None]);
    }

    #[test]
    fn a_bucket_name_keeps_to_its_alphabet_and_length() {
        assert!(Bucket::new("carts.2007_A-z").is_ok());
        assert_eq!(Bucket::new(""), Err(BucketError::Empty));
        assert_eq!(Bucket::new("a/b"), Err(BucketError::Alphabet { byte: b'/', at: 1 }));
        assert_eq!(Bucket::new(vec![b'a'; 65]), Err(BucketError::TooLong(65)));
        assert!(Bucket::new(vec![b'a'; 64]).is_ok());
    }

    #[test]
    fn the_error_for_a_misplaced_prefix_gives_the_order() {
        let message = |name| alloc::format!("{}", Bucket::parse(name).unwrap_err());
        assert!(message("+:bank").ends_with("in the order `@:+`"));
        assert!(message("a/b").ends_with("at 1"));
    }

    #[test]
    fn only_the_constructor_for_both_sorts_takes_a_typed_name() {
        assert_eq!(Bucket::new("@a"), Err(BucketError::Alphabet { byte: b'@', at: 0 }));
        assert_eq!(Bucket::plain_or_typed("@a").map(|bucket| bucket.is_typed()), Ok(true));
        assert_eq!(Bucket::plain_or_typed("a"), Bucket::new("a"));
        assert_eq!(Bucket::plain_or_typed("@"), Err(BucketError::Empty));
        assert_eq!(Bucket::plain_or_typed("@@a"), Err(BucketError::Alphabet { byte: b'@', at: 1 }));
        assert_eq!(Bucket::plain_or_typed("@redis-12"), Ok(Bucket::redis(12)));
        assert!(Bucket::redis(0).is_redis());
        assert!(!Bucket::plain_or_typed("@redis-x").unwrap().is_redis());
    }

    #[test]
    fn a_key_is_any_bytes_up_to_the_limit() {
        assert!(Key::new(vec![0, 255, b'\n']).is_ok());
        assert_eq!(Key::new(""), Err(KeyError::Empty));
        assert_eq!(Key::new(vec![0; 1025]), Err(KeyError::TooLong(1025)));
    }
}
