//! BLAKE3 over several short byte strings.

use arrayvec::ArrayVec;

/// Most names and contexts fit four blocks of the hash. For these, one call on gathered bytes is
/// faster, because setting up an incremental hasher takes longer than the hash itself.
const GATHERED_MAX: usize = 256;

/// The hash of the concatenated parts, keyed if there is a key.
#[must_use]
pub fn hash_parts(key: Option<&[u8; 32]>, parts: &[&[u8]]) -> blake3::Hash {
    let mut gathered = ArrayVec::<u8, GATHERED_MAX>::new();
    if parts.iter().all(|part| gathered.try_extend_from_slice(part).is_ok()) {
        return match key {
            Some(key) => blake3::keyed_hash(key, &gathered),
            None => blake3::hash(&gathered),
        };
    }
    let mut hasher = key.map_or_else(blake3::Hasher::new, blake3::Hasher::new_keyed);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn the_hash_is_that_of_the_concatenation_at_every_length() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(3 * GATHERED_MAX).collect();
        for whole in (0..bytes.len()).map(|length| &bytes[..length]) {
            let parts: [&[u8]; 2] = whole.split_at(whole.len() * 2 / 3).into();
            assert_eq!(hash_parts(None, &parts), blake3::hash(whole));
            assert_eq!(hash_parts(Some(&[7; 32]), &parts), blake3::keyed_hash(&[7; 32], whole));
        }
    }
}
