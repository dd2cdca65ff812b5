//! The tails of a large collection: rows that each add patches to the object's row, so that an update
//! does not rewrite the value.
//!
//! The state machine writes tails, and never reads one. **The shell joins them**: a load or scan of an
//! object that [may have tails](may_have_tails) answers with [`join_tails`], from one snapshot.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes};
use dynamo_messages::patches::{lone_patchable, lone_value};
use dynamo_types::Bucket;
use dynamo_versioning::{Dot, Record, StoredRecord};

/// First byte of a tail's key.
pub const TAIL: u8 = b'p';

const POSITION_BYTES: usize = size_of::<u128>();
const DOT_BYTES: usize = 2 * size_of::<u64>();

/// Whether an object's row, which has this key and value, may have tails.
#[must_use]
pub fn may_have_tails(key: &Bytes, row: &Bytes) -> bool {
    // The name of a typed bucket begins with this sign.
    key.get(POSITION_BYTES + 1) == Some(&b'@')
        && StoredRecord::decode(row).is_ok_and(|stored| {
            let bucket = || super::parse_object_key(key).map(|(_, name)| name.bucket);
            bucket().is_some_and(|bucket| lone_patchable(&bucket, &stored.record).is_some())
        })
}

/// The range of the tails of the object with this key: its first key, and a key after its last.
#[must_use]
pub fn tail_range(object: &[u8]) -> (Bytes, Bytes) {
    (tail_key(object, 0), tail_key(object, u32::MAX))
}

/// The key of the object that a tail's key belongs to; `None` for other keys.
#[must_use]
pub fn object_of_tail(key: &[u8]) -> Option<Bytes> {
    let (position, rest) = key.strip_prefix(&[TAIL])?.split_at_checked(POSITION_BYTES)?;
    let (name, _) = rest.get(size_of::<u16>()..)?.split_last_chunk::<4>()?;
    Some([position, name].concat().into())
}

/// The patches in a tail's value.
#[must_use]
pub fn patches_of_tail(tail: &Bytes) -> Option<Bytes> {
    lone_value(&decode(tail)?.record).map(|(_, patches)| patches.clone())
}

/// An object's row as its tails have left it. They come as keys and values, in the order of their keys.
/// `None` if one of them does not follow the version before it: the row then counts as damaged.
#[must_use]
pub fn join_tails(row: &Bytes, tails: &[(Bytes, Bytes)]) -> Option<Bytes> {
    if tails.is_empty() {
        return Some(row.clone());
    }
    let mut stored = StoredRecord::decode(row).ok()?;
    let (mut version, first) = lone_value(&stored.record)?;
    let mut value = first.to_vec();
    for (key, tail) in tails {
        let offset = u32::try_from(value.len()).ok()?.to_be_bytes();
        if !key.ends_with(&offset) || !tail.starts_with(&dot_bytes(version.dot)) {
            return None;
        }
        stored = decode(tail)?;
        let (next, patches) = lone_value(&stored.record)?;
        value.extend_from_slice(patches);
        version = next;
    }
    stored.record = stored.record.with_value(version.dot, value.into());
    Some(stored.encode())
}

/// The key and value of the tail that turns one row of an object into another, if a tail can.
pub(crate) fn tail_between(
    (bucket, object): (&Bucket, &[u8]),
    before: &Record,
    after: &StoredRecord,
) -> Option<(Bytes, Bytes)> {
    // Appending requires that both records have exactly one version, and that the old value is a
    // prefix of the new value.
    let (base, old) = lone_patchable(bucket, before)?;
    let (version, new) = lone_value(&after.record).filter(|(_, new)| begins_with(new, old))?;
    // The next tail overwrites one without patches, and must then follow the same version.
    if new.len() == old.len() && version != base {
        return None;
    }
    let record = after.record.clone().with_value(version.dot, new.slice(old.len()..));
    let head = StoredRecord { record, own: after.own }.encode();
    let key = tail_key(object, u32::try_from(old.len()).ok()?);
    Some((key, [&dot_bytes(base.dot)[..], &head].concat().into()))
}

/// The range of the tails of all objects in a range of positions.
pub(crate) fn tails_of_positions(from: &[u8], to: &[u8]) -> (Bytes, Bytes) {
    let key = |position: &[u8]| Bytes::from([&[TAIL], position].concat());
    (key(from), key(to))
}

/// Like `starts_with`, but without a comparison if both are slices of one buffer.
pub(crate) fn begins_with(bytes: &[u8], first: &[u8]) -> bool {
    bytes.len() >= first.len() && (bytes.as_ptr() == first.as_ptr() || bytes.starts_with(first))
}

/// The length keeps the tails of a key apart from those of a longer key at the same position.
fn tail_key(object: &[u8], offset: u32) -> Bytes {
    let (position, name) = object.split_at(POSITION_BYTES);
    let mut key = Vec::with_capacity(object.len() + 7);
    key.put_u8(TAIL);
    key.put_slice(position);
    key.put_u16(u16::try_from(name.len()).expect("names are short"));
    key.put_slice(name);
    key.put_u32(offset);
    key.into()
}

fn dot_bytes(dot: Dot) -> [u8; DOT_BYTES] {
    (u128::from(dot.actor.0) << 64 | u128::from(dot.counter)).to_be_bytes()
}

fn decode(tail: &Bytes) -> Option<StoredRecord> {
    StoredRecord::decode(&tail.slice(DOT_BYTES.min(tail.len())..)).ok()
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use dynamo_types::{ActorId, Key, ObjectName, RequestId};
    use dynamo_versioning::{BodyDigest, Content, DotSet, Hlc, Sibling};

    use super::*;

    fn object(bucket: &str) -> (Bucket, Bytes) {
        let name = ObjectName {
            bucket: Bucket::parse(Vec::from(bucket)).unwrap(),
            key: Key::new("k").unwrap(),
        };
        (name.bucket.clone(), crate::rows::object_key(&name))
    }

    fn stored(counter: u64, value: &'static [u8]) -> StoredRecord {
        let (dot, hlc) = (Dot::new(ActorId(1), counter), Hlc(counter));
        let content = Content::Value { bytes: value.into(), content_type: Bytes::new() };
        let (request, digest) = (RequestId(1), BodyDigest(1));
        let siblings = vec![Sibling { dot, hlc, content, expires_at: None, request, digest }];
        let record = Record::from_parts(DotSet::from_iter([dot]), hlc, siblings).unwrap();
        StoredRecord { record, own: None }
    }

    #[test]
    fn tails_join_only_the_row_that_they_follow_and_only_without_a_gap() {
        let (bucket, key) = object("@sets");
        let versions = [stored(1, b"\x02a"), stored(2, b"\x02ab"), stored(3, b"\x02abcd")];
        let between = |old: &StoredRecord, new| tail_between((&bucket, &key), &old.record, new);
        let tails: Vec<_> = versions.windows(2).filter_map(|it| between(&it[0], &it[1])).collect();
        let (from, to) = tail_range(&key);
        assert!(from < tails[0].0 && tails[0].0 < tails[1].0 && tails[1].0 < to);
        assert_eq!(object_of_tail(&tails[1].0).as_ref(), Some(&key));
        assert_eq!(tails[1].0[1 + POSITION_BYTES..], *b"\0\x07\x05@setsk\0\0\0\x03");
        let base = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02";
        assert_eq!(tails[1].1, [&base[..], &stored(3, b"cd").encode()].concat());
        assert_eq!(patches_of_tail(&tails[1].1).unwrap(), "cd");

        assert_eq!(join_tails(&versions[0].encode(), &tails), Some(versions[2].encode()));
        assert_eq!(join_tails(&versions[0].encode(), &tails[1..]), None);
        assert_eq!(join_tails(&stored(9, b"\x02a").encode(), &tails), None);
        assert_eq!(between(&versions[1], &stored(4, b"\x02axy")), None);
    }

    #[test]
    fn only_a_patchable_value_of_a_typed_bucket_has_tails() {
        for (bucket, value, has_tails) in [
            ("@sets", b"\x02", true),
            ("@sets", b"\x01", false),
            ("@:sets", b"\x02", false),
            ("sets", b"\x02", false),
        ] {
            assert_eq!(may_have_tails(&object(bucket).1, &stored(1, value).encode()), has_tails);
        }
    }
}
