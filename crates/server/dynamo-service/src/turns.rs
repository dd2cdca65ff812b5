//! A semaphore at which tenants take turns.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::tenants::{self, Tenant};

/// Permits for one kind of work. Clones share them.
///
/// A caller first waits behind the other callers of its [tenant](crate::tenants). So a tenant with hundreds of
/// waiting connections has no more of them in the common queue than can run together.
#[derive(Debug, Clone)]
pub struct Turns(Arc<Queues>);

#[derive(Debug)]
struct Queues {
    permits: u32,
    common: Arc<Semaphore>,
    /// Bounded by [`Tenant::COUNT`].
    of_tenants: Mutex<BTreeMap<Tenant, Arc<Semaphore>>>,
}

/// The permits of the common queue and of the tenant's. They are released in this order, so that another
/// tenant comes next.
#[derive(Debug)]
pub(crate) struct Turn {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Turns {
    /// At most this many permits are in use at a time.
    #[must_use]
    pub fn new(permits: u32) -> Self {
        let common = Arc::new(Semaphore::new(permits as usize));
        Self(Arc::new(Queues { permits, common, of_tenants: Mutex::default() }))
    }

    /// Waits for `count` permits, or for all if there are fewer, and keeps them until `hold` has ended. The receiver
    /// is ready when the turn begins. A task of its own does this, so a caller that is not polled cannot keep the turn.
    pub fn take(
        &self,
        count: u32,
        hold: impl Future<Output = ()> + Send + 'static,
    ) -> oneshot::Receiver<()> {
        let (turn, (grant, granted)) = (self.acquire(count), oneshot::channel());
        tokio::spawn(async move {
            let _turn = turn.await;
            if grant.send(()).is_ok() {
                hold.await;
            }
        });
        granted
    }

    /// Takes one permit for the current tenant, if that needs no wait.
    pub(crate) fn try_acquire(&self) -> Option<Turn> {
        let own = self.of_current_tenant().try_acquire_owned().ok()?;
        Some(Turn { _permits: [Arc::clone(&self.0.common).try_acquire_owned().ok()?, own] })
    }

    /// Waits for permits. They are for the tenant that calls this, whichever task polls the future.
    pub(crate) fn acquire(&self, count: u32) -> impl Future<Output = Turn> + use<> {
        let (own, common) = (self.of_current_tenant(), Arc::clone(&self.0.common));
        let count = count.min(self.0.permits);
        async move {
            let own = own.acquire_many_owned(count).await.expect("nothing closes the semaphore");
            let common = common.acquire_many_owned(count).await;
            Turn { _permits: [common.expect("nothing closes the semaphore"), own] }
        }
    }

    fn of_current_tenant(&self) -> Arc<Semaphore> {
        let mut queues = self.0.of_tenants.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || Arc::new(Semaphore::new(self.0.permits as usize));
        Arc::clone(queues.entry(tenants::current()).or_insert_with(new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_tenant_overtakes_the_long_queue_of_another() {
        let (turns, (served, order)) = (Turns::new(1), std::sync::mpsc::channel());
        let first = tenants::within(Tenant::new(1), || turns.try_acquire());
        let granted = Vec::from_iter([1, 1, 1, 1, 2].map(|tenant| {
            let served = served.clone();
            let hold = async move { served.send(tenant).unwrap() };
            tenants::within(Tenant::new(tenant), || turns.take(1, hold))
        }));
        tokio::task::yield_now().await;
        drop(first);
        for turn in granted {
            turn.await.unwrap();
        }
        assert_eq!(Vec::from_iter(order.try_iter()), [2, 1, 1, 1, 1]);
    }
}
