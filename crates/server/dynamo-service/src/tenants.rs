//! Which [tenant](dynamo_protocol::sharing) a request belongs to.
//!
//! A tenant is a principal, or a remote address where there are no credentials. A listener serves each request
//! within the [`scope`] of its tenant. Quotas, turns and the node's handle read the tenant from there, so the code
//! between them need not pass it on. Work outside any scope belongs to the default tenant.

use std::borrow::Borrow;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

pub use dynamo_protocol::sharing::Tenant;

/// Principals and addresses each have this many tenants, so unauthenticated connections from many addresses never
/// displace a principal. Beyond this number, a new name shares the tenant of the oldest name.
const NAMES_MAX: u16 = 2047;

const _: () = assert!(2 * (NAMES_MAX as usize) < Tenant::COUNT);

tokio::task_local! {
    static CURRENT: Cell<Tenant>;
}

/// Runs a future for a tenant.
pub fn scope<F: Future>(tenant: Tenant, future: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(Cell::new(tenant), future)
}

/// Runs a function for a tenant.
#[inline]
pub fn within<T>(tenant: Tenant, work: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(Cell::new(tenant), work)
}

/// Changes the tenant for the rest of the enclosing [`scope`], for example after a client has signed in.
///
/// # Panics
/// There is no such scope.
#[inline]
pub fn switch_to(tenant: Tenant) {
    CURRENT.with(|current| current.set(tenant));
}

/// The tenant of the enclosing scope.
#[must_use]
#[inline]
pub fn current() -> Tenant {
    CURRENT.try_with(Cell::get).unwrap_or_default()
}

/// Numbers the tenants of a node. Clones share the numbers, so a principal is one tenant in all protocols.
///
/// A name keeps its tenant after its connections have closed, because its requests may still hold resources.
#[derive(Debug, Clone, Default)]
pub struct Tenants {
    principals: Arc<Mutex<Numbers<String>>>,
    addresses: Arc<Mutex<Numbers<IpAddr>>>,
}

impl Tenants {
    /// The tenant of a token's principal, or of a certificate's name.
    #[must_use]
    pub fn of_principal(&self, principal: &str) -> Tenant {
        let mut principals = self.principals.lock().unwrap_or_else(PoisonError::into_inner);
        Tenant::new(1 + principals.number_of(principal))
    }

    /// The tenant of the clients at this address that have no credentials.
    #[must_use]
    pub fn of_address(&self, address: IpAddr) -> Tenant {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        Tenant::new(1 + NAMES_MAX + addresses.number_of(&address.to_canonical()))
    }
}

/// Gives names the numbers below [`NAMES_MAX`], and reuses these in the same order.
#[derive(Debug)]
struct Numbers<K> {
    of_names: BTreeMap<K, u16>,
    names: Vec<K>,
    next: u16,
}

impl<K> Default for Numbers<K> {
    fn default() -> Self {
        Self { of_names: BTreeMap::new(), names: Vec::new(), next: 0 }
    }
}

impl<K: Ord> Numbers<K> {
    fn number_of<N: Ord + ToOwned<Owned = K> + ?Sized>(&mut self, name: &N) -> u16
    where
        K: Borrow<N>,
    {
        if let Some(number) = self.of_names.get(name) {
            return *number;
        }
        let number = self.next;
        self.next = (number + 1) % NAMES_MAX;
        if let Some(oldest) = self.names.get_mut(usize::from(number)) {
            self.of_names.remove::<K>(&std::mem::replace(oldest, name.to_owned()));
        } else {
            self.names.push(name.to_owned());
        }
        self.of_names.insert(name.to_owned(), number);
        number
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn any_number_of_addresses_takes_bounded_memory_and_displaces_no_principal() {
        let tenants = Tenants::default();
        let shop = tenants.of_principal("shop");
        let of_address = |number| tenants.of_address(Ipv4Addr::from_bits(number).into());
        let used = BTreeSet::from_iter((0..10_000).map(of_address));
        assert_eq!(used.len(), usize::from(NAMES_MAX));
        assert_eq!(tenants.addresses.lock().unwrap().of_names.len(), usize::from(NAMES_MAX));
        assert!(!used.contains(&shop) && !used.contains(&Tenant::default()));
        assert_eq!(tenants.of_principal("shop"), shop);
        assert_ne!(tenants.of_principal("search"), shop);
    }

    #[tokio::test]
    async fn a_scope_keeps_its_tenant_across_waits_and_an_inner_one_does_not_change_it() {
        let [first, second] = [1, 2].map(Tenant::new);
        let seen = scope(first, async {
            let inner = within(second, current);
            tokio::task::yield_now().await;
            let outer = current();
            switch_to(second);
            [inner, outer, current()]
        });
        assert_eq!((seen.await, current()), ([second, first, second], Tenant::default()));
    }
}
