//! Counts the requests in progress, for `NodeConfig::requests_max`.

use alloc::vec::Vec;

use crate::event::ClientId;
use crate::sharing::{SharedLimit, Tenant};

/// The requests of this node's clients, and those that other nodes have forwarded.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    total: usize,
    /// The clients' requests by tenant, so at most [`Tenant::COUNT`] counts. `None` if tenants are not told apart.
    of_tenants: Option<Vec<usize>>,
}

impl RequestCounts {
    pub(crate) fn distinguish_tenants(&mut self) {
        self.of_tenants.get_or_insert_default();
    }

    pub(crate) fn total(&self) -> usize {
        self.total
    }

    pub(crate) fn tenant_of(&self, client: ClientId) -> Tenant {
        if self.of_tenants.is_some() { Tenant::of(client) } else { Tenant::default() }
    }

    /// Counts a client's request until [`end`](Self::end), and returns whether it may run.
    pub(crate) fn begin(&mut self, client: ClientId, requests_max: usize) -> bool {
        self.total += 1;
        let Some(counts) = &mut self.of_tenants else { return self.total <= requests_max };
        let index = Tenant::of(client).index();
        if counts.len() <= index {
            counts.resize(index + 1, 0);
        }
        counts[index] += 1;
        SharedLimit::new(requests_max).allows(self.total, counts[index])
    }

    pub(crate) fn end(&mut self, client: ClientId) {
        self.total = self.total.saturating_sub(1);
        let counts = self.of_tenants.as_deref_mut().unwrap_or_default();
        if let Some(count) = counts.get_mut(Tenant::of(client).index()) {
            *count = count.saturating_sub(1);
        }
    }

    pub(crate) fn begin_forwarded(&mut self) {
        self.total += 1;
    }

    /// Whether the forwarded request that has just begun may run. Its tenant is unknown here. It gets half of the
    /// reserve, so that a flood by this node's clients does not refuse the clients of other nodes.
    pub(crate) fn allows_forwarded(&self, requests_max: usize) -> bool {
        let held = if self.of_tenants.is_some() { requests_max / 2 } else { self.total };
        SharedLimit::new(requests_max).allows(self.total, held.max(1))
    }

    pub(crate) fn end_forwarded(&mut self) {
        self.total = self.total.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 100 further requests of a tenant may run.
    fn flood(counts: &mut RequestCounts, tenant: u16) -> usize {
        let client = Tenant::new(tenant).request_id(0);
        (0..100).filter(|_| counts.begin(client, 64) || (counts.end(client), false).1).count()
    }

    #[test]
    fn a_flood_leaves_room_for_other_tenants_and_nodes_only_if_tenants_are_distinguished() {
        for (distinguishes, room) in [(false, 0), (true, 7)] {
            let mut counts = RequestCounts::default();
            if distinguishes {
                counts.distinguish_tenants();
            }
            assert_eq!(flood(&mut counts, 1), 64);
            counts.begin_forwarded();
            assert_eq!(counts.allows_forwarded(64), distinguishes);
            counts.end_forwarded();
            assert_eq!((flood(&mut counts, 2), flood(&mut counts, 1)), (room, 0));
        }
    }
}
