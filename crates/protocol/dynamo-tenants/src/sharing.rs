//! The rule by which the applications of a node share its limits.
//!
//! A limit is first come, first served until it is reached. Beyond it lies a small reserve, of which a
//! [`Tenant`] gets the less the more it already holds. So a lone tenant stops exactly at the limit, a tenant with
//! few requests is still served during a flood, and several flooding tenants converge to equal shares.
//!
//! ```
//! # use dynamo_tenants as dynamo_protocol;
//! use dynamo_protocol::sharing::SharedLimit;
//!
//! let limit = SharedLimit::new(512);
//! // One tenant has 512 requests in progress. It gets no more, but another tenant does.
//! assert!(!limit.allows(513, 513));
//! assert!(limit.allows(513, 1));
//! ```

use crate::ClientId;

/// An application whose requests share the node's limits with those of other applications. The I/O driver
/// numbers the tenants. A request whose sender is unknown belongs to the default tenant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(u16);

const TENANT_BITS: u32 = 12;
const NUMBER_BITS: u32 = u64::BITS - TENANT_BITS;

impl Tenant {
    /// The number of distinct tenants. A table with one counter for each takes 32 KiB.
    pub const COUNT: usize = 1 << TENANT_BITS;

    /// The tenant with this index, modulo [`COUNT`](Self::COUNT). The default tenant has index 0.
    #[must_use]
    pub const fn new(index: u16) -> Self {
        Self(index % (1 << TENANT_BITS))
    }

    /// The tenant whose request has this id.
    #[must_use]
    #[inline]
    pub const fn of(client: ClientId) -> Self {
        Self((client.0 >> NUMBER_BITS) as u16)
    }

    /// The id for a request of this tenant. Only the low 52 bits of `number` count, which last for a century at
    /// a million requests per second.
    #[must_use]
    #[inline]
    pub const fn request_id(self, number: u64) -> ClientId {
        ClientId((self.0 as u64) << NUMBER_BITS | number & ((1 << NUMBER_BITS) - 1))
    }

    /// A number below [`COUNT`](Self::COUNT).
    #[must_use]
    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize % Self::COUNT
    }
}

/// A limit with a reserve for the tenants that hold little of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedLimit {
    max: usize,
    /// The limit divided by its reserve.
    ratio: usize,
}

impl SharedLimit {
    /// A limit on a number of requests. Its reserve is an eighth of `max`.
    #[must_use]
    #[inline]
    pub const fn new(max: usize) -> Self {
        Self { max, ratio: 8 }
    }

    /// A limit on memory. Its reserve is only a sixteenth of `max`, because it adds to the node's memory bound.
    #[must_use]
    pub const fn of_bytes(max: usize) -> Self {
        Self { max, ratio: 16 }
    }

    /// What a lone tenant may hold.
    #[must_use]
    pub const fn max(self) -> usize {
        self.max
    }

    /// What all tenants together never exceed: the limit plus its reserve.
    #[must_use]
    #[inline]
    pub const fn ceiling(self) -> usize {
        self.max.saturating_add(self.max / self.ratio)
    }

    /// Whether a tenant may hold `held` while all tenants hold `total`. Both include the new request.
    #[must_use]
    #[inline]
    pub const fn allows(self, total: usize, held: usize) -> bool {
        // The dynamic threshold of Choudhury and Hahne: a tenant may hold a multiple of what remains free.
        // Some of the reserve thus remains for the next tenant, without anybody counting the tenants.
        total <= self.max || held.div_ceil(self.ratio) <= self.ceiling().saturating_sub(total)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;

    /// Lets each tenant in turn take all that it may.
    fn fill(limit: SharedLimit, held: &mut [usize]) {
        for tenant in 0..held.len() {
            while limit.allows(held.iter().sum::<usize>() + 1, held[tenant] + 1) {
                held[tenant] += 1;
            }
        }
    }

    #[test]
    fn a_lone_tenant_gets_exactly_the_limit_and_all_together_stay_below_the_ceiling() {
        for limit in (0..600).flat_map(|max| [SharedLimit::new(max), SharedLimit::of_bytes(max)]) {
            let mut held = [0; 20];
            fill(limit, &mut held);
            assert_eq!(held[0], limit.max());
            assert!(held.iter().sum::<usize>() <= limit.ceiling());
        }
    }

    #[test]
    fn flooding_tenants_converge_to_equal_shares_and_leave_room_for_a_newcomer() {
        for tenants in [2, 3, 10] {
            let (limit, mut held) = (SharedLimit::new(512), vec![0_usize; tenants]);
            for round in 0..5_000 {
                held[round % tenants] = held[round % tenants].saturating_sub(1);
                fill(limit, &mut held);
            }
            let equal = 512 / tenants;
            assert!(held.iter().all(|held| *held >= equal * 9 / 10), "{held:?}");
            assert!(limit.allows(held.iter().sum::<usize>() + 1, 1));
        }
    }

    #[test]
    fn an_id_keeps_its_tenant_whatever_its_number() {
        let tenants = [0, 1, 4095].map(Tenant::new);
        let ids = Vec::from_iter(tenants.iter().map(|tenant| tenant.request_id(u64::MAX)));
        assert!(ids.into_iter().map(Tenant::of).eq(tenants));
        assert_eq!(Tenant::default().request_id(7), ClientId(7));
    }
}
