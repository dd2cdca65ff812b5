//! Bounds how much of a resource is in use at once: requests, or bytes of memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Buffers up to this size need no share of a quota. The limits on requests bound their memory, and
/// small objects stay readable while large ones exhaust the quota.
pub const SMALL_BYTES_MAX: usize = 64 << 10;

/// An amount that is lent out in shares. Clones draw on the same amount.
#[derive(Debug, Clone)]
pub struct Quota(Arc<Amount>);

#[derive(Debug)]
struct Amount {
    taken: AtomicUsize,
    max: usize,
    refusals: AtomicUsize,
    /// Each share counts there too.
    whole: Option<Quota>,
}

/// A part of a quota, given back when dropped. The default is the empty share.
#[derive(Debug, Default)]
pub struct Share(Option<(Quota, usize)>);

impl Quota {
    /// A quota of which nothing is taken.
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Amount { taken: 0.into(), max, refusals: 0.into(), whole: None }))
    }

    /// A quota of at most `max` whose shares also count in this one. The parts may add up to more than the
    /// whole.
    #[must_use]
    pub fn part(&self, max: usize) -> Self {
        let (max, whole) = (max.min(self.0.max), Some(self.clone()));
        Self(Arc::new(Amount { taken: 0.into(), max, refusals: 0.into(), whole }))
    }

    /// Takes a share if there is room. An amount above the whole quota is granted only while no
    /// other share exists.
    pub fn take(&self, amount: usize) -> Option<Share> {
        let amount = amount.min(self.0.max);
        if self.0.add(amount) {
            return Some(Share(Some((self.clone(), amount))));
        }
        for quota in std::iter::successors(Some(self), |quota| quota.0.whole.as_ref()) {
            quota.0.refusals.fetch_add(1, Ordering::Relaxed);
        }
        None
    }

    /// Takes the share for a buffer, which is empty up to [`SMALL_BYTES_MAX`].
    pub(crate) fn take_for_buffer(&self, bytes: usize) -> Option<Share> {
        if bytes <= SMALL_BYTES_MAX { Some(Share::default()) } else { self.take(bytes) }
    }

    /// Counts a buffer until its last clone or slice is dropped; `None` if there is no room.
    pub fn hold(&self, buffer: Bytes) -> Option<Bytes> {
        Some(self.take_for_buffer(buffer.len())?.tie_to(buffer))
    }

    pub(crate) fn max(&self) -> usize {
        self.0.max
    }

    /// How many shares this quota and its parts have refused. The count wraps around.
    pub(crate) fn refusals(&self) -> usize {
        self.0.refusals.load(Ordering::Relaxed)
    }

    /// The sum of all shares.
    pub fn taken(&self) -> usize {
        self.0.taken.load(Ordering::Relaxed)
    }
}

impl Amount {
    fn add(&self, amount: usize) -> bool {
        let update = |taken: usize| taken.checked_add(amount).filter(|sum| *sum <= self.max);
        if self.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, update).is_err() {
            return false;
        }
        let fits = self.whole.as_ref().is_none_or(|whole| whole.0.add(amount));
        if !fits {
            self.taken.fetch_sub(amount, Ordering::Relaxed);
        }
        fits
    }

    fn subtract(&self, amount: usize) {
        self.taken.fetch_sub(amount, Ordering::Relaxed);
        self.whole.iter().for_each(|whole| whole.0.subtract(amount));
    }
}

impl Share {
    /// Moves this amount, or all that is left, to a share of its own.
    #[must_use]
    pub fn split_off(&mut self, amount: usize) -> Self {
        Self(self.0.as_mut().map(|(quota, left)| {
            let moved = amount.min(*left);
            *left -= moved;
            (quota.clone(), moved)
        }))
    }

    /// Keeps the share until the last clone or slice of the returned buffer is dropped.
    pub fn tie_to(self, buffer: Bytes) -> Bytes {
        if self.0.is_none() { buffer } else { Bytes::from_owner(Tied { buffer, _share: self }) }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some((quota, amount)) = &self.0 {
            quota.0.subtract(*amount);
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
    fn a_share_needs_room_in_its_part_and_in_the_whole() {
        let whole = Quota::new(10);
        let [first, second] = [8; 2].map(|max| whole.part(max));
        let share = first.take(7).unwrap();
        assert!(first.take(2).is_none() && second.take(4).is_none());
        assert_eq!([&whole, &first, &second].map(Quota::taken), [7, 7, 0]);
        assert_eq!([&whole, &first, &second].map(Quota::refusals), [2, 1, 1]);
        drop(share);
        assert!(second.take(8).is_some());
    }

    #[test]
    fn the_parts_of_a_share_are_given_back_separately() {
        let quota = Quota::new(10);
        let mut share = quota.take(7).unwrap();
        let (first, rest) = (share.split_off(2), share.split_off(9));
        drop((share, first));
        assert_eq!(quota.taken(), 5);
        drop(rest);
        assert_eq!(quota.taken(), 0);
    }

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
