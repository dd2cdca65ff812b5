//! The rows of the two indexes of names, and the rows with their state.

use bytes::{BufMut, Bytes, BytesMut};
use dynamo_messages::range::{KeyRange, RANGES_FROM};
use dynamo_types::{Bucket, Format, Key, ObjectName, Position};

/// First byte of a row of the index. A node does not need these rows to start, so the shell should
/// leave them out of [`Recovered`](crate::Recovered).
pub const INDEX: u8 = b'i';
/// First byte of the rows with the state of the index.
pub const INDEX_STATE: u8 = b'x';
/// The format that introduced the index.
pub const INDEX_FROM: Format = Format(3);
/// First byte of a row of the sorted index. Like those of [`INDEX`], these rows are not needed at the start.
pub const SORTED_INDEX: u8 = b'k';
/// The format that introduced the sorted index.
pub const SORTED_INDEX_FROM: Format = RANGES_FROM;

/// Ends a bucket's name. It sorts before every character of a name, so buckets sort by name.
const NAME_END: u8 = 0;

/// The key of an object's row in the index.
#[must_use]
pub fn index_key(bucket: &Bucket, position: Position, key: &Key) -> Bytes {
    index_key_of(bucket, position, key.as_bytes())
}

/// The range of a bucket's rows from one position to before another, or to the end of the ring.
pub fn index_range(
    bucket: &Bucket,
    from: Position,
    to: Option<Position>,
) -> (Bytes, Option<Bytes>) {
    let at = |position| index_key_of(bucket, position, &[]);
    (at(from), Some(to.map_or_else(|| index_key_behind(Some(bucket)), at)))
}

fn index_key_of(bucket: &Bucket, position: Position, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(18 + bucket.as_bytes().len() + key.len());
    row.put_u8(INDEX);
    row.put_slice(bucket.as_bytes());
    row.put_u8(NAME_END);
    row.put_u128(position.0);
    row.put_slice(key);
    row.freeze()
}

/// The position and name in a key of the index; `None` if the key is not one.
#[must_use]
pub fn parse_index_key(row: &Bytes) -> Option<(Position, ObjectName)> {
    let end = row.iter().position(|byte| *byte == NAME_END).filter(|_| row[0] == INDEX)?;
    let position = Position(u128::from_be_bytes(*row[end + 1..].first_chunk()?));
    let bucket = Bucket::decode(row.slice(1..end)).ok()?;
    let key = Key::new(row.slice(end + 17..)).ok()?;
    Some((position, ObjectName { bucket, key }))
}

/// The position in a key of the index, or in the key just behind one.
pub(crate) fn position_in_index_key(row: &[u8]) -> Option<Position> {
    let end = row.iter().position(|byte| *byte == NAME_END)?;
    Some(Position(u128::from_be_bytes(*row[end + 1..].first_chunk()?)))
}

/// The smallest key of the index after all rows of a bucket. Without a bucket, the first key.
pub fn index_key_behind(bucket: Option<&Bucket>) -> Bytes {
    let name = bucket.map_or(&[][..], |bucket| bucket.as_bytes());
    [&[INDEX], name, &[NAME_END + 1]].concat().into()
}

/// The first key after the whole index.
pub fn index_end() -> Bytes {
    Bytes::from_static(&[INDEX + 1])
}

/// The key of the row with the [`IndexBuild`].
#[must_use]
pub fn index_build_key() -> Bytes {
    Bytes::from_static(&[INDEX_STATE, b'b'])
}

/// The key of the mark that the index may have rows of partitions that the node has deleted.
#[must_use]
pub fn index_purge_key() -> Bytes {
    Bytes::from_static(&[INDEX_STATE, b'p'])
}

/// The key of an object's row in the sorted index.
#[must_use]
pub fn sorted_index_key(bucket: &Bucket, key: &Key) -> Bytes {
    sorted_key_of(bucket, NAME_END, key.as_bytes())
}

/// The rows of the sorted index that hold a range of keys; `None` if the range is empty.
pub fn sorted_index_range(bucket: &Bucket, range: &KeyRange) -> Option<(Bytes, Option<Bytes>)> {
    let (lower, upper) = range.bounds()?;
    let end = match upper {
        Some(upper) => sorted_key_of(bucket, NAME_END, &upper),
        None => sorted_key_of(bucket, NAME_END + 1, &[]),
    };
    Some((sorted_key_of(bucket, NAME_END, &lower), Some(end)))
}

fn sorted_key_of(bucket: &Bucket, separator: u8, key: &[u8]) -> Bytes {
    [&[SORTED_INDEX], &bucket.as_bytes()[..], &[separator], key].concat().into()
}

/// The name in a key of the sorted index, with its computed position; `None` for any other key.
#[must_use]
pub fn parse_sorted_index_key(row: &Bytes) -> Option<(Position, ObjectName)> {
    let end = row.iter().position(|byte| *byte == NAME_END).filter(|_| row[0] == SORTED_INDEX)?;
    let bucket = Bucket::decode(row.slice(1..end)).ok()?;
    let name = ObjectName { bucket, key: Key::new(row.slice(end + 1..)).ok()? };
    Some((Position::of_object(&name), name))
}

/// The key of the row with the [`IndexBuild`] of the sorted index.
#[must_use]
pub fn sorted_index_build_key() -> Bytes {
    Bytes::from_static(&[INDEX_STATE, SORTED_INDEX])
}

/// Identifies one of the two indexes by the order of a bucket's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexOrder {
    /// By position on the ring.
    Ring,
    /// By the bytes of the key.
    Key,
}

impl IndexOrder {
    /// The indexes that a format has.
    pub(crate) fn kept_in(format: Format) -> &'static [Self] {
        match format {
            _ if format >= SORTED_INDEX_FROM => &[Self::Ring, Self::Key],
            _ if format >= INDEX_FROM => &[Self::Ring],
            _ => &[],
        }
    }

    /// The position and name in a row's key; `None` if the key does not belong to this index.
    pub fn parse(self, row: &Bytes) -> Option<(Position, ObjectName)> {
        match self {
            Self::Ring => parse_index_key(row),
            Self::Key => parse_sorted_index_key(row),
        }
    }

    pub(crate) fn row_key(self, position: Position, name: &ObjectName) -> Bytes {
        match self {
            Self::Ring => index_key(&name.bucket, position, &name.key),
            Self::Key => sorted_index_key(&name.bucket, &name.key),
        }
    }

    pub(crate) fn build_key(self) -> Bytes {
        match self {
            Self::Ring => index_build_key(),
            Self::Key => sorted_index_build_key(),
        }
    }
}

/// How many of a node's records the index is known to name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexBuild {
    /// The records whose rows come before this key.
    Before(Bytes),
    /// All records.
    Complete,
}

impl IndexBuild {
    /// The value of the row.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Before(key) => [&[0], &key[..]].concat().into(),
            Self::Complete => Bytes::from_static(&[1]),
        }
    }

    /// `None` if the bytes are not the value of such a row.
    #[must_use]
    pub fn decode(value: &Bytes) -> Option<Self> {
        match value[..] {
            [0, ..] => Some(Self::Before(value.slice(1..))),
            [1] => Some(Self::Complete),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sorted_rows_of_a_bucket_exclude_those_of_its_neighbours() {
        let bucket = Bucket::new("ab").unwrap();
        let (from, to) = sorted_index_range(&bucket, &KeyRange::default()).unwrap();
        let range = from..to.unwrap();
        for other in ["a", "ab", "ab-", "ac"].map(|name| Bucket::new(name).unwrap()) {
            for key in [&b"\0"[..], b"b\0b", b"\xff\xff"].map(|key| Key::new(key).unwrap()) {
                let row = sorted_index_key(&other, &key);
                assert_eq!(range.contains(&row), other == bucket);
                let name = ObjectName { bucket: other.clone(), key };
                assert_eq!(parse_sorted_index_key(&row), Some((Position::of_object(&name), name)));
            }
        }
        for junk in [&b""[..], b"\0", b"ka\0", b"ia\0key", b"xk"] {
            assert_eq!(parse_sorted_index_key(&Bytes::from_static(junk)), None);
        }
    }

    #[test]
    fn rows_read_back_and_sort_by_bucket_then_position() {
        let [a, longer] = ["a", "a-b"].map(|name| Bucket::new(name).unwrap());
        let key = Key::new(&[0, 255][..]).unwrap();
        let last = index_key(&a, Position(u128::MAX), &key);
        let name = ObjectName { bucket: a.clone(), key: key.clone() };
        assert_eq!(parse_index_key(&last), Some((Position(u128::MAX), name)));
        let ascending = [
            index_key_behind(None),
            index_range(&a, Position(0), None).0,
            index_key(&a, Position(0), &key),
            last,
            index_key_behind(Some(&a)),
            index_range(&longer, Position(0), None).0,
            index_end(),
        ];
        assert!(ascending.is_sorted_by(|a, b| a < b));
        for junk in [&b""[..], b"\0", b"ia\0short", b"xb"] {
            assert_eq!(parse_index_key(&Bytes::from_static(junk)), None);
        }
    }
}
