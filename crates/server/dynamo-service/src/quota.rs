//! Bounds how much of a resource is in use at once: requests, or bytes of memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Buffers up to this size need no share of a quota. The limits on requests bound their memory, and
/// small objects stay readable while large ones exhaust the quota.
pub const SMALL_BYTES_MAX: usize = 64 << 10;

/// An amount that is lent out in shares. Clones draw on the same amount.
#[derive(Debug, Clone)]
pub struct Quota {
    taken: Arc<AtomicUsize>,
    max: usize,
}

/// A part of a quota, given back when dropped. The default is the empty share.
#[derive(Debug, Default)]
pub struct Share(Option<(Arc<AtomicUsize>, usize)>);

impl Quota {
    /// A quota of which nothing is taken.
    pub fn new(max: usize) -> Self {
        Self { taken: Arc::default(), max }
    }

    /// Takes a share if there is room. An amount above the whole quota is granted only while no
    /// other share exists.
    pub fn take(&self, amount: usize) -> Option<Share> {
        let amount = amount.min(self.max);
        let update = |taken: usize| taken.checked_add(amount).filter(|sum| *sum <= self.max);
        self.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, update).ok()?;
        Some(Share(Some((Arc::clone(&self.taken), amount))))
    }

    /// Takes the share for a buffer, which is empty up to [`SMALL_BYTES_MAX`].
    pub(crate) fn take_for_buffer(&self, bytes: usize) -> Option<Share> {
        if bytes <= SMALL_BYTES_MAX { Some(Share::default()) } else { self.take(bytes) }
    }

    /// Counts a buffer until its last clone or slice is dropped; `None` if there is no room.
    pub fn hold(&self, buffer: Bytes) -> Option<Bytes> {
        Some(self.take_for_buffer(buffer.len())?.tie_to(buffer))
    }

    /// The sum of all shares.
    pub fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }
}

impl Share {
    /// Keeps the share until the last clone or slice of the returned buffer is dropped.
    pub fn tie_to(self, buffer: Bytes) -> Bytes {
        if self.0.is_none() { buffer } else { Bytes::from_owner(Tied { buffer, _share: self }) }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some((taken, amount)) = &self.0 {
            taken.fetch_sub(*amount, Ordering::Relaxed);
        }
    }
}

struct Tied {
    buffer: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Tied {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_buffer_counts_until_its_last_slice_is_dropped_and_a_small_one_never() {
        let large = Bytes::from(vec![0; SMALL_BYTES_MAX + 1]);
        let quota = Quota::new(large.len());
        let slice = quota.hold(large.clone()).unwrap().slice(..1);
        assert!(quota.hold(large.clone()).is_none());
        assert!(quota.hold(large.slice(1..)).is_some());
        drop(slice);
        assert_eq!(quota.taken(), 0);
    }
}
