//! A typed value in a part: one version, whose content type is the name of the value's kind.

use bytes::{Buf as _, BufMut as _, Bytes};
use dynamo_bulk::ndjson::Value;
use dynamo_client::{Contents, Key, Kind, Score, Snapshot};

use super::part::{SavedObject, put_field, take_field};

impl SavedObject {
    pub(crate) fn of_typed(key: Key, Snapshot { contents, expires_at }: Snapshot) -> Self {
        let value = Value { content_type: contents.kind().name().into(), bytes: encode(contents) };
        Self { key, versions: vec![(value, expires_at)] }
    }

    /// The value of an object in a typed bucket; `None` if it is malformed.
    pub(crate) fn typed(&self) -> Option<Snapshot> {
        let [(Value { bytes, content_type }, expires_at)] = &self.versions[..] else { return None };
        let kind = Kind::from_name(str::from_utf8(content_type).ok()?)?;
        Some(Snapshot { contents: decode(kind, bytes.clone())?, expires_at: *expires_at })
    }
}

fn encode(contents: Contents) -> Bytes {
    let mut out = Vec::new();
    match contents {
        Contents::String(bytes) => return bytes,
        Contents::Set(members) => members.iter().for_each(|member| put_field(&mut out, member)),
        Contents::Hash(fields) => {
            for (name, value) in fields {
                put_field(&mut out, &name);
                put_field(&mut out, &value);
            }
        }
        Contents::SortedSet(members) => {
            for (member, score) in members {
                put_field(&mut out, &member);
                out.put_f64(score.get());
            }
        }
    }
    out.into()
}

fn decode(kind: Kind, bytes: Bytes) -> Option<Contents> {
    Some(match kind {
        Kind::String => Contents::String(bytes),
        Kind::Set => Contents::Set(entries(bytes, take_field)?),
        Kind::Hash => {
            Contents::Hash(entries(bytes, |rest| Some((take_field(rest)?, take_field(rest)?)))?)
        }
        Kind::SortedSet => Contents::SortedSet(entries(bytes, |rest| {
            Some((take_field(rest)?, Score::new(rest.try_get_f64().ok()?)?))
        })?),
    })
}

fn entries<T>(mut rest: Bytes, entry: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let mut entries = Vec::new();
    while !rest.is_empty() {
        entries.push(entry(&mut rest)?);
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_these_bytes_and_a_cut_entry_is_refused() {
        let (a, empty) = (Bytes::from("a"), Bytes::new());
        for (contents, bytes) in [
            (Contents::String(a.clone()), &b"a"[..]),
            (Contents::Set(vec![empty.clone(), a.clone()]), b"\0\0\0\0\0\0\0\x01a"),
            (Contents::Hash(vec![(a.clone(), empty)]), b"\0\0\0\x01a\0\0\0\0"),
            (Contents::SortedSet(vec![(a, 2.into())]), b"\0\0\0\x01a\x40\0\0\0\0\0\0\0"),
        ] {
            let kind = contents.kind();
            assert_eq!(encode(contents.clone()), bytes);
            assert_eq!(decode(kind, bytes.into()), Some(contents));
            let cut = decode(kind, bytes[..bytes.len() - 1].into());
            assert_eq!(cut.is_some(), kind == Kind::String);
        }
    }
}
