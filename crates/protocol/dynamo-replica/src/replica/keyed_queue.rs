//! A queue whose entries can also be found by key, in constant time.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use dynamo_types::{Position, RequestId};
use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

/// The index has this many tables. A table that grows hashes all its keys again, so a single one
/// would stall the node when there are millions of entries.
const TABLES: usize = 64;

/// The key of the index's hash. Clients choose names and request ids, so they must not know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct HashKey {
    sip: SipHasher13,
    /// Odd, so that every bit of a position affects the product.
    factor: u128,
}

impl HashKey {
    pub(super) fn derive(cluster_secret: &[u8]) -> Self {
        let derive = |purpose: &[u8]| Position::of_bytes([purpose, cluster_secret].concat()).0;
        Self {
            sip: SipHasher13::new_with_key(&derive(b"dynamo hash tables").to_le_bytes()),
            factor: derive(b"dynamo hash factor") | 1,
        }
    }

    pub(super) fn hash(&self, key: &impl TableKey) -> u64 {
        key.hash_with(self)
    }
}

/// A key of the replica's hash tables.
pub(super) trait TableKey: Eq {
    fn hash_with(&self, key: &HashKey) -> u64;
}

impl TableKey for Position {
    /// A position is a BLAKE3 hash already. The secret factor only keeps clients from searching for
    /// names that collide in the table.
    fn hash_with(&self, key: &HashKey) -> u64 {
        (self.0.wrapping_mul(key.factor) >> 64) as u64
    }
}

impl TableKey for (RequestId, Position) {
    /// A client can choose every bit of a request ID, so the ID needs a full keyed hash.
    fn hash_with(&self, key: &HashKey) -> u64 {
        let (RequestId(request), position) = self;
        key.sip.hash(&request.to_le_bytes()) ^ position.hash_with(key)
    }
}

/// Entries in the order of their arrival. The owner bounds their number, below 2^32.
///
/// No method shows the order of the hashes, so they cannot influence what the node does.
#[derive(Debug)]
pub(super) struct KeyedQueue<K, V> {
    entries: VecDeque<(K, V)>,
    /// The number of the oldest entry. The others count up from it, and wrap around.
    first: u32,
    /// The number of each key's entry.
    index: Vec<HashTable<u32>>,
    hash_key: HashKey,
}

impl<K: TableKey, V> KeyedQueue<K, V> {
    pub(super) fn new(hash_key: HashKey) -> Self {
        let index = core::iter::repeat_with(HashTable::new).take(TABLES).collect();
        Self { entries: VecDeque::new(), first: 0, index, hash_key }
    }

    /// The number of entries, including those that no key leads to.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of keys that lead to an entry.
    pub(super) fn key_count(&self) -> usize {
        self.index.iter().map(HashTable::len).sum()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).map(|place| &self.entries[place].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.find(key).map(|place| &mut self.entries[place].1)
    }

    /// The value of the oldest entry.
    pub(super) fn front(&self) -> Option<&V> {
        self.entries.front().map(|(_, value)| value)
    }

    /// Appends an entry. The key must not lead to another one.
    pub(super) fn push_back(&mut self, key: K, value: V) {
        debug_assert!(self.find(&key).is_none(), "a key has one entry");
        let Self { entries, first, index, hash_key } = self;
        let hash = hash_key.hash(&key);
        let number = first.wrapping_add(u32::try_from(entries.len()).expect("a bounded queue"));
        entries.push_back((key, value));
        let hash_again = |number: &u32| hash_key.hash(&entries[place_of(*number, *first)].0);
        index[table_of(hash)].insert_unique(hash, number, hash_again);
    }

    /// Removes the oldest entry.
    pub(super) fn pop_front(&mut self) -> Option<(K, V)> {
        let (key, value) = self.entries.pop_front()?;
        self.unindex(self.hash_key.hash(&key), self.first);
        self.first = self.first.wrapping_add(1);
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to(self.entries.capacity() / 2);
        }
        Some((key, value))
    }

    /// Makes a key lead to no entry. Its entry stays in the queue until it is the oldest.
    pub(super) fn forget_key(&mut self, key: &K) {
        if let Some(place) = self.find(key) {
            let number = self.first.wrapping_add(u32::try_from(place).expect("a bounded queue"));
            self.unindex(self.hash_key.hash(key), number);
        }
    }

    /// The place of a key's entry in the queue.
    fn find(&self, key: &K) -> Option<usize> {
        let hash = self.hash_key.hash(key);
        let has_key = |number: &u32| self.entries[place_of(*number, self.first)].0 == *key;
        self.index[table_of(hash)].find(hash, has_key).map(|number| place_of(*number, self.first))
    }

    fn unindex(&mut self, hash: u64, number: u32) {
        if let Ok(found) = self.index[table_of(hash)].find_entry(hash, |other| *other == number) {
            found.remove();
        }
    }
}

fn place_of(number: u32, first: u32) -> usize {
    number.wrapping_sub(first) as usize
}

/// Chooses a table by bits from the middle, because each table uses the lowest and the highest.
fn table_of(hash: u64) -> usize {
    (hash >> 32) as usize % TABLES
}

#[cfg(test)]
mod tests {
    use rand_core::{Rng, SeedableRng};
    use rand_xoshiro::Xoshiro256PlusPlus;

    use super::*;

    #[test]
    fn names_that_collide_under_one_secret_spread_under_another() {
        let [known, secret] = [[1], [2]].map(|secret| HashKey::derive(&secret));
        let positions = (0..64_000_u32).map(|name| Position::of_bytes(name.to_le_bytes()));
        let mut counts = [0; TABLES];
        for position in positions.filter(|position| table_of(known.hash(position)) == 0) {
            counts[table_of(secret.hash(&position))] += 1;
        }
        assert!(counts.iter().all(|count| (1..40).contains(count)), "{counts:?}");
    }

    #[test]
    fn the_queue_acts_like_a_searched_list_while_its_numbers_wrap_around() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut queue = KeyedQueue::new(HashKey::derive(&[1]));
        queue.first = u32::MAX - 1_000;
        // Each entry's key and value, and whether the key still leads to it.
        let mut list: VecDeque<(Position, u32, bool)> = VecDeque::new();
        for step in 0..20_000 {
            let key = Position((rng.next_u32() % 600).into());
            let listed = list.iter_mut().find(|(other, _, is_found)| *other == key && *is_found);
            assert_eq!(queue.get(&key), listed.as_ref().map(|(_, value, _)| value));
            let is_growing = step / 2_500 % 2 == 0;
            match (rng.next_u32() % 8, listed) {
                (0, Some((.., is_found))) => {
                    queue.forget_key(&key);
                    *is_found = false;
                }
                (1..6, None) if is_growing => {
                    queue.push_back(key, step);
                    list.push_back((key, step, true));
                }
                (6.., _) => {
                    let oldest = list.pop_front().map(|(key, value, _)| (key, value));
                    assert_eq!(queue.pop_front(), oldest);
                }
                _ => {}
            }
            assert_eq!(queue.len(), list.len());
        }
        assert!(queue.first < u32::MAX / 2, "the numbers have wrapped around");
        assert_eq!(queue.key_count(), list.iter().filter(|(.., is_found)| *is_found).count());
    }
}
