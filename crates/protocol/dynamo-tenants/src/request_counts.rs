//! Counts the requests in progress, and decides whether another may run.
//!
//! `NodeConfig::requests_max` assumes cheap requests. With costlier ones or a slower machine, a flood within that limit
//! would make the requests of all tenants time out. So while a node has several tenants, one whose requests pile up
//! is *throttled*: it may have only as many in progress as the node has lately finished for it in a quarter of the
//! timeout. By Little's law, the queue then takes about that long.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::Instant;

use crate::ClientId;
use crate::sharing::{SharedLimit, Tenant};

/// A throttled tenant may always have this many requests in progress. The default limits allow as many to one native
/// connection, or to the HTTP requests with their multi-gets, and so few leave time for other tenants.
const THROTTLED_REQUESTS_MIN: usize = 1024;

/// A tenant counts as present for this long after its last request. Applications that are nearly idle ask more often.
const PRESENCE: Duration = Duration::from_secs(30);

/// The requests of this node's clients, and those that other nodes have forwarded.
#[derive(Debug, Default)]
pub struct RequestCounts {
    total: usize,
    /// At most [`Tenant::COUNT`] entries. `None` if tenants are not told apart.
    of_tenants: Option<Vec<TenantCounts>>,
    /// The sender of the last request, apart from the default tenant, and until when it is present.
    last_tenant: (Tenant, Instant),
    /// Until when another tenant is present too.
    shared_until: Instant,
}

/// One tenant's requests, in intervals of a quarter of the timeout.
#[derive(Debug, Clone, Default)]
struct TenantCounts {
    held: usize,
    /// The bound on `held` while the tenant is throttled.
    throttle: Option<usize>,
    interval_end: Instant,
    held_at_start: usize,
    started: usize,
    has_hit_throttle: bool,
}

impl RequestCounts {
    /// From now on, the id of a request specifies its tenant. Before, all requests have the default tenant.
    pub fn distinguish_tenants(&mut self) {
        self.of_tenants.get_or_insert_default();
    }

    /// The requests in progress, forwarded ones included.
    #[inline]
    pub fn total(&self) -> usize {
        self.total
    }

    /// The default tenant, unless tenants are [distinguished](Self::distinguish_tenants).
    #[inline]
    pub fn tenant_of(&self, client: ClientId) -> Tenant {
        if self.of_tenants.is_some() { Tenant::of(client) } else { Tenant::default() }
    }

    /// Counts a client's request until [`end`](Self::end), and returns whether it may run.
    #[inline]
    pub fn begin(
        &mut self,
        now: Instant,
        client: ClientId,
        requests_max: usize,
        timeout: Duration,
    ) -> bool {
        self.total += 1;
        let Some(tenants) = &mut self.of_tenants else { return self.total <= requests_max };
        let tenant = Tenant::of(client);
        if tenants.len() <= tenant.index() {
            tenants.resize(tenant.index() + 1, TenantCounts::default());
        }
        let counts = &mut tenants[tenant.index()];
        let is_new_interval = now >= counts.interval_end;
        if is_new_interval {
            counts.begin_interval(now + timeout / 4);
        }
        if tenant != Tenant::default() && (is_new_interval || tenant != self.last_tenant.0) {
            if tenant != self.last_tenant.0 {
                self.shared_until = self.last_tenant.1;
            }
            self.last_tenant = (tenant, now + PRESENCE);
        }
        counts.held += 1;
        let is_throttled =
            counts.throttle.is_some_and(|max| counts.held > max) && now < self.shared_until;
        let may_run =
            !is_throttled && SharedLimit::new(requests_max).allows(self.total, counts.held);
        counts.has_hit_throttle |= is_throttled;
        counts.started += usize::from(may_run);
        may_run
    }

    /// Call this once for each [`begin`](Self::begin), even if the request was refused.
    #[inline]
    pub fn end(&mut self, client: ClientId) {
        self.total = self.total.saturating_sub(1);
        let tenants = self.of_tenants.as_deref_mut().unwrap_or_default();
        if let Some(counts) = tenants.get_mut(Tenant::of(client).index()) {
            counts.held = counts.held.saturating_sub(1);
        }
    }

    /// Counts another node's request until [`end_forwarded`](Self::end_forwarded).
    #[inline]
    pub fn begin_forwarded(&mut self) {
        self.total += 1;
    }

    /// Whether the forwarded request that has just begun may run. Its tenant is unknown here. It gets half of the
    /// reserve, so that a flood by this node's clients does not refuse the clients of other nodes.
    #[inline]
    pub fn allows_forwarded(&self, requests_max: usize) -> bool {
        let held = if self.of_tenants.is_some() { requests_max / 2 } else { self.total };
        SharedLimit::new(requests_max).allows(self.total, held.max(1))
    }

    /// Call this once for each [`begin_forwarded`](Self::begin_forwarded), even if the request was refused.
    #[inline]
    pub fn end_forwarded(&mut self) {
        self.total = self.total.saturating_sub(1);
    }
}

impl TenantCounts {
    /// The throttle follows what the last interval has finished. So it rises while requests are quick, and it ends
    /// once the tenant no longer reaches it.
    fn begin_interval(&mut self, interval_end: Instant) {
        let finished = (self.held_at_start + self.started).saturating_sub(self.held);
        let is_piling_up = finished.max(THROTTLED_REQUESTS_MIN) < self.held_at_start;
        // A tenant that sends separate bursts never finishes more than its throttle, however idle the node is.
        let allowed = if self.held == 0 { 2 * finished } else { finished };
        let throttle =
            (is_piling_up || self.has_hit_throttle).then_some(allowed.max(THROTTLED_REQUESTS_MIN));
        *self = Self {
            held: self.held,
            held_at_start: self.held,
            throttle,
            interval_end,
            ..Self::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    /// Sends requests of a tenant, and returns how many may run.
    fn send(
        counts: &mut RequestCounts,
        ms: u64,
        tenant: u16,
        requests: usize,
        max: usize,
    ) -> usize {
        let (now, client) = (Duration::from_millis(ms).into(), Tenant::new(tenant).request_id(0));
        let runs = |_: &usize| {
            let may_run = counts.begin(now, client, max, TIMEOUT);
            if !may_run {
                counts.end(client);
            }
            may_run
        };
        (0..requests).filter(runs).count()
    }

    #[test]
    fn a_flood_leaves_room_for_other_tenants_and_nodes_only_if_tenants_are_distinguished() {
        for (distinguishes, room) in [(false, 0), (true, 7)] {
            let mut counts = RequestCounts::default();
            if distinguishes {
                counts.distinguish_tenants();
            }
            assert_eq!(send(&mut counts, 0, 1, 100, 64), 64);
            counts.begin_forwarded();
            assert_eq!(counts.allows_forwarded(64), distinguishes);
            counts.end_forwarded();
            assert_eq!([2, 1].map(|tenant| send(&mut counts, 0, tenant, 100, 64)), [room, 0]);
        }
    }

    /// Tenant 1 sends all that it may, and tenant 2 one request a second during `other`. Returns the
    /// requests of tenant 1 in progress after each ten seconds.
    fn flood(finished_per_second: [usize; 5], other: core::ops::Range<u64>) -> [usize; 5] {
        let (mut counts, mut ms) = (RequestCounts::default(), 0);
        counts.distinguish_tenants();
        finished_per_second.map(|rate| {
            for _ in 0..100 {
                ms += 100;
                (0..counts.total().min(rate / 10))
                    .for_each(|_| counts.end(Tenant::new(1).request_id(0)));
                if other.contains(&ms) && ms % 1000 == 0 {
                    assert_eq!(send(&mut counts, ms, 2, 1, 4096), 1);
                    counts.end(Tenant::new(2).request_id(0));
                }
                send(&mut counts, ms, 1, 4096, 4096);
            }
            counts.total()
        })
    }

    #[test]
    fn a_flood_next_to_another_tenant_may_queue_only_what_the_node_finishes_in_a_quarter_of_the_timeout()
     {
        let rates = [3_000, 100, 4_000, 20_000, 3_000];
        assert_eq!(flood(rates, 0..50_000), [1_500, THROTTLED_REQUESTS_MIN, 2_000, 4_096, 1_500]);
    }

    #[test]
    fn long_polls_do_not_throttle_a_later_burst() {
        let mut counts = RequestCounts::default();
        counts.distinguish_tenants();
        let sent = [(0, 2, 1), (0, 1, 256), (1_000, 1, 1), (2_000, 1, 2_000)];
        for (ms, tenant, requests) in sent {
            assert_eq!(send(&mut counts, ms, tenant, requests, 4096), requests);
        }
    }

    #[test]
    fn the_throttle_of_a_tenant_with_separate_bursts_ends_after_a_stall() {
        let mut counts = RequestCounts::default();
        counts.distinguish_tenants();
        let stall = [(0, 2, 1), (0, 1, 2_000), (500, 1, 1), (1_000, 1, 1)];
        assert_eq!(
            stall.map(|(ms, tenant, n)| send(&mut counts, ms, tenant, n, 4096)),
            [1, 2_000, 1, 0]
        );
        let mut held = 2_001;
        let bursts = [2_000, 4_000, 6_000].map(|ms| {
            (0..held).for_each(|_| counts.end(Tenant::new(1).request_id(0)));
            held = send(&mut counts, ms, 1, 5_000, 4096);
            held
        });
        assert_eq!(bursts, [4_002, 4_095, 4_095]);
    }

    #[test]
    fn a_lone_tenant_is_not_throttled_however_slow_the_node_is() {
        assert_eq!(flood([1_000; 5], 0..0), [4_096; 5]);
        assert_eq!(flood([3_000; 5], 0..5_000), [1_500, 1_500, 1_500, 4_096, 4_096]);
    }
}
