//! Bounds how much of a resource is in use at once: requests, or bytes of memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dynamo_protocol::sharing::SharedLimit;

use crate::tenants::{self, Tenant};

/// Buffers up to this size need no share of a quota. The limits on requests bound their memory, and
/// small objects stay readable while large ones exhaust the quota.
pub const SMALL_BYTES_MAX: usize = 64 << 10;

/// An amount that is lent out in shares. Clones draw on the same amount.
#[derive(Debug, Clone)]
pub struct Quota(Arc<Amount>);

#[derive(Debug)]
struct Amount {
    taken: AtomicUsize,
    limit: SharedLimit,
    /// What each tenant holds of this quota's whole. `None` if nobody may use the reserve.
    holdings: Option<Arc<[AtomicUsize]>>,
    refusals: AtomicUsize,
    /// Each share counts there too.
    whole: Option<Quota>,
}

/// A part of a quota, given back when dropped. The default is the empty share.
#[derive(Debug, Default)]
pub struct Share(Option<(Quota, usize, Tenant)>);

impl Quota {
    /// A quota that serves whoever comes first.
    pub fn new(max: usize) -> Self {
        Self::with(SharedLimit::new(max), None, None)
    }

    /// A quota with a reserve, by which the [tenants] share it and its parts. Each share counts for the
    /// current tenant.
    pub fn shared(limit: SharedLimit) -> Self {
        Self::with(limit, Some((0..Tenant::COUNT).map(|_| 0.into()).collect()), None)
    }

    fn with(limit: SharedLimit, holdings: Option<Arc<[AtomicUsize]>>, whole: Option<Self>) -> Self {
        Self(Arc::new(Amount { taken: 0.into(), limit, holdings, refusals: 0.into(), whole }))
    }

    /// A quota of at most `max` bytes whose shares also count in this one. The parts may add up to more than the
    /// whole.
    #[must_use]
    pub fn part(&self, max: usize) -> Self {
        let limit = SharedLimit::of_bytes(max.min(self.max()));
        Self::with(limit, self.0.holdings.clone(), Some(self.clone()))
    }

    /// Takes a share if there is room. An amount above the whole quota is granted only while no
    /// other share exists.
    pub fn take(&self, amount: usize) -> Option<Share> {
        let amount = amount.min(self.max());
        let (tenant, held) = self.0.charge(amount);
        if self.0.add(amount, held) {
            return Some(Share(Some((self.clone(), amount, tenant))));
        }
        self.0.discharge(amount, tenant);
        for quota in std::iter::successors(Some(self), |quota| quota.0.whole.as_ref()) {
            quota.0.refusals.fetch_add(1, Ordering::Relaxed);
        }
        None
    }

    /// Takes the share for a buffer, which is empty up to [`SMALL_BYTES_MAX`].
    pub(crate) fn take_for_buffer(&self, bytes: usize) -> Option<Share> {
        if bytes <= SMALL_BYTES_MAX { Some(Share::default()) } else { self.take(bytes) }
    }

    /// Changes a share to that for a buffer of this size. Shrinking always succeeds. If there is no room to grow,
    /// the share stays as it is: giving it back first could lose it to a tenant that holds less.
    pub(crate) fn resize_for_buffer(&self, share: &mut Share, bytes: usize) -> bool {
        let wanted = if bytes <= SMALL_BYTES_MAX { 0 } else { bytes.min(self.max()) };
        match &mut share.0 {
            _ if wanted == 0 => *share = Share::default(),
            Some((_, held, _)) if wanted <= *held => *share = share.split_off(wanted),
            Some((_, held, tenant)) => {
                let more = tenants::within(*tenant, || self.take(wanted - *held));
                let Some(mut more) = more else { return false };
                *held += more.0.take().map_or(0, |(_, amount, _)| amount);
            }
            None => {
                let Some(taken) = self.take(wanted) else { return false };
                *share = taken;
            }
        }
        true
    }

    /// Counts a buffer until its last clone or slice is dropped; `None` if there is no room.
    pub fn hold(&self, buffer: Bytes) -> Option<Bytes> {
        Some(self.take_for_buffer(buffer.len())?.tie_to(buffer))
    }

    pub(crate) fn max(&self) -> usize {
        self.0.limit.max()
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
    /// Adds an amount to the current tenant's holdings. Returns the tenant, and what it is judged by.
    fn charge(&self, amount: usize) -> (Tenant, usize) {
        let Some(holdings) = &self.holdings else { return (Tenant::default(), usize::MAX) };
        let (tenant, unknown) = (tenants::current(), Tenant::default());
        let held = holdings[tenant.index()].fetch_add(amount, Ordering::Relaxed) + amount;
        // What the state machine holds, such as loaded records, could be for any tenant. It counts for each of
        // them, or a lone tenant would take the reserve.
        let unattributed =
            if tenant == unknown { 0 } else { holdings[unknown.index()].load(Ordering::Relaxed) };
        (tenant, held + unattributed)
    }

    fn discharge(&self, amount: usize, tenant: Tenant) {
        if let Some(holdings) = &self.holdings {
            holdings[tenant.index()].fetch_sub(amount, Ordering::Relaxed);
        }
    }

    fn add(&self, amount: usize, held: usize) -> bool {
        let update =
            |taken: usize| taken.checked_add(amount).filter(|sum| self.limit.allows(*sum, held));
        if self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, update).is_err() {
            return false;
        }
        let fits = self.whole.as_ref().is_none_or(|whole| whole.0.add(amount, held));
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
        Self(self.0.as_mut().map(|(quota, left, tenant)| {
            let moved = amount.min(*left);
            *left -= moved;
            (quota.clone(), moved, *tenant)
        }))
    }

    /// Keeps the share until the last clone or slice of the returned buffer is dropped.
    pub fn tie_to(self, buffer: Bytes) -> Bytes {
        if self.0.is_none() { buffer } else { Bytes::from_owner(Tied { buffer, _share: self }) }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some((quota, amount, tenant)) = &self.0 {
            quota.0.subtract(*amount);
            quota.0.discharge(*amount, *tenant);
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
    fn only_a_shared_quota_has_room_for_a_second_tenant() {
        let take = |quota: &Quota, tenant, amount| {
            tenants::within(Tenant::new(tenant), || quota.take(amount))
        };
        let shared = Quota::shared(SharedLimit::of_bytes(1600));
        for (quota, has_reserve) in
            [(Quota::new(1600), false), (shared.part(800), true), (shared, true)]
        {
            let flood = take(&quota, 1, quota.max()).unwrap();
            assert!(take(&quota, 1, 1).is_none());
            assert_eq!(take(&quota, 2, 40).is_some(), has_reserve);
            drop(flood);
            // The first tenant holds nothing now, although its share was dropped outside its scope.
            let _flood = take(&quota, 2, quota.max()).unwrap();
            assert_eq!(take(&quota, 1, 40).is_some(), has_reserve);
        }
    }

    #[test]
    fn a_buffer_keeps_its_share_while_another_tenant_uses_the_reserve() {
        const MIB: usize = 1 << 20;
        let (quota, mut share) =
            (Quota::shared(SharedLimit::of_bytes(160 * MIB)), Share::default());
        let mut resize = |bytes| {
            let fits =
                tenants::within(Tenant::new(1), || quota.resize_for_buffer(&mut share, bytes));
            (fits, quota.taken() / MIB)
        };
        assert_eq!([100 * MIB, 999 * MIB].map(&mut resize), [(true, 100), (true, 160)]);
        let _other = tenants::within(Tenant::new(2), || quota.take(5 * MIB)).unwrap();
        assert_eq!([159 * MIB, 160 * MIB, 1].map(resize), [(true, 164), (false, 164), (true, 5)]);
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
