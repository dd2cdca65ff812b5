//! Remembers which rows are large, so that their loads hold up neither the event loop nor small loads.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

/// Copying a larger row into fresh memory and checking it can take more than a millisecond.
const QUICK_BYTES_MAX: usize = 512 << 10;
/// So many large rows take over 512 MiB, which is more than the default caches hold. Their keys take at most 1 MiB.
const KEYS_MAX: usize = 1024;

/// The keys whose last load has found a large row.
#[derive(Debug, Default)]
pub(crate) struct LargeRows {
    /// Spares most nodes the lock.
    has_keys: AtomicBool,
    keys: Mutex<BTreeSet<Bytes>>,
}

impl LargeRows {
    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        self.has_keys.load(Ordering::Relaxed) && self.keys().contains(key)
    }

    /// Notes the size of a loaded row, which is 0 if there is none.
    pub(crate) fn note(&self, key: &Bytes, row_bytes: usize) {
        let is_large = row_bytes > QUICK_BYTES_MAX;
        if is_large == self.contains(key) {
            return;
        }
        let mut keys = self.keys();
        if is_large {
            if keys.len() >= KEYS_MAX {
                keys.pop_first();
            }
            keys.insert(Bytes::copy_from_slice(key));
        } else {
            keys.remove(key);
        }
        self.has_keys.store(!keys.is_empty(), Ordering::Relaxed);
    }

    fn keys(&self) -> MutexGuard<'_, BTreeSet<Bytes>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_large_until_its_row_shrinks_or_the_table_overflows() {
        let (rows, key) = (LargeRows::default(), |number: usize| Bytes::from(number.to_string()));
        (0..=KEYS_MAX).for_each(|number| rows.note(&key(number), QUICK_BYTES_MAX + 1));
        rows.note(&key(1), QUICK_BYTES_MAX);
        assert_eq!([0, 1, 2].map(|number| rows.contains(&key(number))), [false, false, true]);
    }
}
