//! The revoked keys of a cluster: a set that only grows, and merges in any order to the same result.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Buf as _, Bytes};
use dynamo_messages::Revocation;
use dynamo_messages::revocation::{HOLDER_BYTES_MAX, REVOCATIONS_MAX};
use dynamo_types::WallTime;

/// The revocations that one node knows. None ever expires, because a key can get a new certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RevocationList {
    entries: BTreeMap<[u8; 32], Revocation>,
    fingerprint: u128,
}

impl RevocationList {
    /// A node accepts an operator's revocation only while it knows fewer. So even four sides of a
    /// split that all fill their lists stay below [`REVOCATIONS_MAX`].
    pub const REQUESTED_MAX: usize = 2000;

    /// The revocation of a key.
    #[must_use]
    pub fn get(&self, key: &[u8; 32]) -> Option<&Revocation> {
        self.entries.get(key)
    }

    /// All revocations in the order of their keys.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Revocation> {
        self.entries.values()
    }

    /// Equal for equal lists; 0 for the empty one.
    #[must_use]
    pub fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// Adds revocations, and returns whether the list has changed.
    ///
    /// Of two revocations of one key, the earlier one stays. Beyond [`REVOCATIONS_MAX`], all nodes
    /// keep the same ones: those of the smallest keys. A holder's name that is too long is cut off.
    pub fn merge(&mut self, revocations: impl IntoIterator<Item = Revocation>) -> bool {
        for mut new in revocations {
            new.holder.truncate(new.holder.floor_char_boundary(HOLDER_BYTES_MAX));
            if self.get(&new.key).is_none_or(|known| new < *known) {
                self.entries.insert(new.key, new);
            }
            if self.entries.len() > REVOCATIONS_MAX {
                self.entries.pop_last();
            }
        }
        if self.entries.is_empty() {
            return false;
        }
        let hash = blake3::hash(&self.encode());
        let fingerprint = u128::from_be_bytes(hash.as_bytes().as_chunks().0[0]);
        core::mem::replace(&mut self.fingerprint, fingerprint) != fingerprint
    }

    /// For each revocation: the key, the time in 8 bytes, the holder's length in 1, and the holder.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        for Revocation { key, revoked_at, holder } in self.iter() {
            bytes.extend(key);
            bytes.extend(revoked_at.0.to_be_bytes());
            bytes.push(u8::try_from(holder.len()).expect("`merge` bounds the name"));
            bytes.extend(holder.as_bytes());
        }
        bytes.into()
    }

    /// What [`encode`](Self::encode) wrote; `None` if the bytes are not that.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut revocations = Vec::new();
        while !bytes.is_empty() {
            let key = bytes.split_off(..32)?.try_into().ok()?;
            let revoked_at = WallTime(bytes.try_get_u64().ok()?);
            let length = usize::from(bytes.try_get_u8().ok()?);
            let holder = core::str::from_utf8(bytes.split_off(..length)?).ok()?.into();
            revocations.push(Revocation { key, revoked_at, holder });
        }
        let mut list = Self::default();
        list.merge(revocations);
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn revocation(number: usize, time: u64, holder: &str) -> Revocation {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&(number as u64).to_be_bytes());
        Revocation { key, revoked_at: WallTime(time), holder: holder.into() }
    }

    fn revocations() -> impl Strategy<Value = Vec<Revocation>> {
        let holder = prop::sample::select(&["", "a", "shop.client.dynamo"][..]);
        vec((0..6usize, 0..3u64, holder).prop_map(|(n, t, h)| revocation(n, t, h)), 0..8)
    }

    fn merged(parts: &[&Vec<Revocation>]) -> RevocationList {
        let mut list = RevocationList::default();
        for part in parts {
            let before = list.clone();
            assert_eq!(list.merge((*part).clone()), list.entries != before.entries);
        }
        list
    }

    proptest! {
        #[test]
        fn order_and_repetition_do_not_matter_and_no_key_is_lost(
            a in revocations(),
            b in revocations(),
            c in revocations(),
        ) {
            let list = merged(&[&a, &b, &c]);
            let passed_on = merged(&[&c, &b]).iter().cloned().collect();
            prop_assert_eq!(&list, &merged(&[&passed_on, &a, &b]));
            prop_assert!([a, b, c].concat().iter().all(|any| list.get(&any.key).is_some()));
            prop_assert_eq!(RevocationList::decode(&list.encode()), Some(list));
        }
    }

    #[test]
    fn overfull_lists_agree_too_and_a_row_that_is_cut_off_is_refused() {
        let all: Vec<_> = (0..=REVOCATIONS_MAX).map(|number| revocation(number, 0, "a")).collect();
        let list = merged(&[&all]);
        assert_eq!(list, merged(&[&all.into_iter().rev().collect()]));
        assert_eq!(list.iter().len(), REVOCATIONS_MAX);
        assert!((1..42).all(|length| RevocationList::decode(&list.encode()[..length]).is_none()));
    }
}
