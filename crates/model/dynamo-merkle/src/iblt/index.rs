//! Maps the rows of one side of an exchange to items, and items back to keys.

use alloc::vec::Vec;

use super::decoder::Decoder;
use super::encoder::Encoder;
use super::item::{DuplicateItem, ItemId, ItemSet, Salt};
use crate::digest::{ItemDigest, TreeKey};

/// Turns rows into items, and the items of a [`Difference`](super::Difference) back into keys.
///
/// A key with two different values appears on both sides of the difference. The index keeps the keys
/// and eight bytes per row, but no values. The [first page](crate) has an example.
#[derive(Debug, Clone)]
pub struct Index<K> {
    set: ItemSet,
    /// In the order of the set's items.
    keys: Vec<K>,
}

impl<K: AsRef<[u8]>> Index<K> {
    /// Hashes pairs of key and value. A version or hash can stand for the value. Both sides need the
    /// same secret and salt, or all their rows differ.
    ///
    /// # Errors
    /// If a row comes twice, or if two rows have the same 64-bit hash under this salt.
    pub fn new<V: AsRef<[u8]>>(
        secret: &[u8; 32],
        salt: u64,
        rows: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, DuplicateItem> {
        let secret = TreeKey::derive(secret);
        let item = |(key, value): (K, V)| {
            (ItemId::of(Salt(salt), ItemDigest::of(&secret, key.as_ref(), value.as_ref())), key)
        };
        let mut rows: Vec<(ItemId, K)> = rows.into_iter().map(item).collect();
        rows.sort_unstable_by_key(|(item, _)| *item);
        let (items, keys): (Vec<ItemId>, Vec<K>) = rows.into_iter().unzip();
        Ok(Self { set: ItemSet::new(items)?, keys })
    }

    /// Begins an exchange on the side that sends symbols.
    #[must_use]
    pub fn encoder(&self) -> Encoder {
        Encoder::new(self.set.clone())
    }

    /// Begins an exchange on the side that receives symbols and learns the difference.
    #[must_use]
    pub fn decoder(&self) -> Decoder {
        Decoder::new(self.set.clone())
    }

    /// The keys of these items, in their order. Items that only the other side has are left out,
    /// because only its index knows their keys.
    pub fn keys(&self, items: &[ItemId]) -> impl Iterator<Item = &K> {
        let places = items.iter().filter_map(|item| self.set.items().binary_search(item).ok());
        places.map(|place| &self.keys[place])
    }
}
