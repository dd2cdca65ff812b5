//! Which tenant holds which connections, and which connection makes room for a new one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_config::access::{AccessTable, Credential};
use dynamo_types::Instant;
use tokio::sync::watch;

use crate::sockets;
use crate::tenants::{Tenant, Tenants};

/// A displaced connection closes immediately if it has been idle for this long. Otherwise its next request may
/// be in transit, and only a refusal tells the client that the request was not applied.
const IDLE_TIME_MIN: Duration = Duration::from_secs(1);

/// The [patience](Slot::patience) with a reserved connection counts in steps, because each step also lasts at least one
/// round of a busy runtime. It is a second, but only enough for a round trip while other connections wait. A full
/// backlog of silent connections then passes within a few seconds.
const PATIENCE_STEP: Duration = Duration::from_millis(50);
const PATIENCE_STEPS: RangeInclusive<u32> = 3..=20;

/// The value of [`Shared::idle_since`] while a connection is in use.
const BUSY: u64 = u64::MAX;

/// What a connection may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// It counts towards the limit, and may make any request.
    Regular,
    /// It is beyond the limit, and must close unless [`Slot::identify`] makes it regular.
    Reserved,
    /// It has lost its slot to another tenant, and must close as it would on a stopping node.
    Displaced,
    /// Likewise, but no request is expected on it, so it need not wait for its client.
    DisplacedIdle,
}

impl Status {
    const ALL: [Self; 4] = [Self::Regular, Self::Reserved, Self::Displaced, Self::DisplacedIdle];

    /// Whether the connection has lost its slot.
    #[must_use]
    pub fn is_displaced(self) -> bool {
        matches!(self, Self::Displaced | Self::DisplacedIdle)
    }
}

/// The slots of one listener.
#[derive(Debug, Clone)]
pub(super) struct Slots {
    table: Arc<Mutex<Table>>,
    tenants: Tenants,
    tokens: AccessTable,
    is_crowded: Arc<AtomicBool>,
}

/// Has one entry for each open connection.
#[derive(Debug, Default)]
struct Table {
    connections_max: usize,
    next_id: u64,
    connections: BTreeMap<u64, (Tenant, Arc<Shared>)>,
    /// The number of regular connections, and that of each tenant which has any.
    regular: usize,
    regular_of: BTreeMap<Tenant, usize>,
}

/// What a connection's task uses without the table's lock.
#[derive(Debug)]
struct Shared {
    /// Changes only under that lock.
    status: AtomicU8,
    /// An [`Instant`], or [`BUSY`].
    idle_since: AtomicU64,
    closing: watch::Sender<bool>,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct Slot {
    slots: Slots,
    id: u64,
    shared: Arc<Shared>,
    of_address: Tenant,
    /// The last credential, with its tenant. Most connections never change it.
    known: Mutex<Option<(Arc<Credential>, Tenant)>>,
}

impl Slots {
    pub(super) fn new(connections_max: usize, tenants: Tenants, tokens: AccessTable) -> Self {
        let table = Table { connections_max, ..Table::default() };
        Self { table: Arc::new(Mutex::new(table)), tenants, tokens, is_crowded: Arc::default() }
    }

    /// Adds a connection. Until it shows a token, it belongs to the tenant of its address.
    pub(super) fn add(&self, address: IpAddr, now: Instant) -> Slot {
        let of_address = self.tenants.of_address(address);
        let shared = Arc::new(Shared {
            status: AtomicU8::new(Status::Reserved as u8),
            idle_since: AtomicU64::new(now.0),
            closing: watch::Sender::new(false),
        });
        let mut table = self.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.connections.insert(id, (of_address, Arc::clone(&shared)));
        if table.regular < table.connections_max {
            table.set(id, of_address, Status::Regular);
        }
        Slot { slots: self.clone(), id, shared, of_address, known: Mutex::default() }
    }

    /// Notes whether a new connection waits for a slot, which shortens the [patience](Slot::patience).
    pub(super) fn set_crowded(&self, is_crowded: bool) {
        self.is_crowded.store(is_crowded, Ordering::Relaxed);
    }

    pub(super) fn close_all(&self) {
        for (_, shared) in self.lock().connections.values() {
            shared.closing.send_replace(true);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    /// Becomes true when the node stops, or when the connection is displaced.
    #[must_use]
    pub fn closing(&self) -> watch::Receiver<bool> {
        self.shared.closing.subscribe()
    }

    pub(super) fn close(&self) {
        self.shared.closing.send_replace(true);
    }

    /// What the connection may do now.
    #[must_use]
    #[inline]
    pub fn status(&self) -> Status {
        self.shared.status()
    }

    /// The tenant of the connection's last credential, or else of its address.
    #[must_use]
    #[inline]
    pub fn tenant(&self) -> Tenant {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.as_ref().map_or(self.of_address, |(_, tenant)| *tenant)
    }

    /// Completes when a reserved connection has had enough time for its next step: the TLS handshake, showing its
    /// token, or closing.
    pub fn patience(&self) -> impl Future<Output = ()> + Send + use<> {
        let is_crowded = Arc::clone(&self.slots.is_crowded);
        async move {
            for step in 1..=*PATIENCE_STEPS.end() {
                tokio::time::sleep(PATIENCE_STEP).await;
                if PATIENCE_STEPS.contains(&step) && is_crowded.load(Ordering::Relaxed) {
                    return;
                }
            }
        }
    }

    /// Completes when a connection must give up its TLS handshake, apart from the listener's own timeout.
    pub async fn handshake_ended(&self, grace: Duration) {
        let drain_ended = async {
            sockets::stop_requested(&mut self.closing()).await;
            // In TLS 1.3, a client sends its request before the server has finished the handshake.
            tokio::time::sleep(self.drain_time(grace)).await;
        };
        tokio::select! {
            () = drain_ended => {}
            () = self.patience(), if self.status() == Status::Reserved => {}
        }
    }

    /// How long a [closing](Self::closing) connection waits for a request that may be in transit.
    #[must_use]
    pub fn drain_time(&self, grace: Duration) -> Duration {
        if self.status() == Status::DisplacedIdle {
            Duration::ZERO
        } else {
            sockets::drain_time(grace)
        }
    }

    /// The tenant of a request with this credential, which also becomes the connection's tenant. A reserved
    /// connection with a credential becomes regular if there is room, or if it may displace another.
    pub fn identify(
        &self,
        credential: Option<&Arc<Credential>>,
        now: impl Fn() -> Instant,
    ) -> Tenant {
        let Some(credential) = credential else { return self.of_address };
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((last, tenant)) = &*known
            && Arc::ptr_eq(last, credential)
        {
            return *tenant;
        }
        let Slots { tenants, tokens, .. } = &self.slots;
        let tenant = if tokens.is_open() {
            self.of_address
        } else {
            tenants.of_principal(&credential.principal)
        };
        *known = Some((Arc::clone(credential), tenant));
        let mut table = self.slots.lock();
        let status = match self.status() {
            Status::Reserved if table.make_room_for(tenant, now()) => Status::Regular,
            status => status,
        };
        table.set(self.id, tenant, status);
        tenant
    }

    /// Notes that the client is waiting for a reply, or has begun something that it will continue.
    #[inline]
    pub fn note_busy(&self) {
        self.shared.idle_since.store(BUSY, Ordering::Relaxed);
    }

    /// Notes that the connection is idle, unless it already was. Only then is `now` called.
    #[inline]
    pub fn note_idle(&self, now: impl FnOnce() -> Instant) {
        if self.shared.idle_since.load(Ordering::Relaxed) == BUSY {
            self.shared.idle_since.store(now().0, Ordering::Relaxed);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.slots.lock();
        table.set(self.id, self.of_address, Status::Reserved);
        table.connections.remove(&self.id);
    }
}

impl Shared {
    fn status(&self) -> Status {
        Status::ALL[usize::from(self.status.load(Ordering::Relaxed))]
    }
}

impl Table {
    /// Changes a connection's tenant and status, and keeps the counts true.
    fn set(&mut self, id: u64, tenant: Tenant, status: Status) {
        let (owner, shared) = self.connections.get_mut(&id).expect("each slot has its entry");
        if shared.status() == Status::Regular {
            let count = self.regular_of.get_mut(owner).expect("a regular connection is counted");
            (*count, self.regular) = (*count - 1, self.regular - 1);
            if *count == 0 {
                self.regular_of.remove(owner);
            }
        }
        if status == Status::Regular {
            *self.regular_of.entry(tenant).or_default() += 1;
            self.regular += 1;
        }
        *owner = tenant;
        shared.status.store(status as u8, Ordering::Relaxed);
    }

    /// Returns whether one more connection of this tenant may be regular.
    fn make_room_for(&mut self, tenant: Tenant, now: Instant) -> bool {
        if self.regular < self.connections_max {
            return true;
        }
        // With a smaller difference, two tenants would displace each other's connections for ever.
        let held = self.regular_of.get(&tenant).copied().unwrap_or(0);
        let most = self.regular_of.iter().max_by_key(|(_, count)| **count);
        let Some((&largest, _)) = most.filter(|(_, count)| **count > held + 1) else {
            return false;
        };
        // Of busy connections, this takes the oldest.
        let (idle_since, id) = (self.connections.iter())
            .filter(|(_, (owner, shared))| *owner == largest && shared.status() == Status::Regular)
            .map(|(id, (_, shared))| (shared.idle_since.load(Ordering::Relaxed), *id))
            .min()
            .expect("the tenant has regular connections");
        let is_idle = now.saturating_since(Instant(idle_since)) >= IDLE_TIME_MIN;
        self.set(id, largest, if is_idle { Status::DisplacedIdle } else { Status::Displaced });
        self.connections[&id].1.closing.send_replace(true);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Duration::from_secs(seconds).into()
    }

    fn credential(principal: &str) -> Credential {
        Credential::new(principal.to_owned(), principal.as_bytes(), [].into())
    }

    fn slots(connections_max: usize) -> Slots {
        Slots::new(connections_max, Tenants::default(), AccessTable::new(vec![credential("any")]))
    }

    fn connect(slots: &Slots, principal: &str, seconds: u64) -> Slot {
        let slot = slots.add(Ipv4Addr::LOCALHOST.into(), at(seconds));
        slot.identify(Some(&Arc::new(credential(principal))), || at(seconds));
        slot
    }

    #[test]
    fn the_longest_idle_connections_of_the_largest_tenant_go_until_the_shares_are_equal() {
        use Status::{Displaced, DisplacedIdle, Regular, Reserved};
        let slots = slots(7);
        let small = connect(&slots, "small", 0);
        let large = [1, 2, 3, 4, 5, 9].map(|seconds| connect(&slots, "large", seconds));
        [0, 2, 3, 4].into_iter().for_each(|busy| large[busy].note_busy());
        assert_eq!(connect(&slots, "large", 9).status(), Reserved);
        let new = [9; 4].map(|seconds| connect(&slots, "new", seconds));
        assert_eq!(new.each_ref().map(Slot::status), [Regular, Regular, Regular, Reserved]);
        let statuses = [Displaced, DisplacedIdle, Regular, Regular, Regular, Displaced];
        assert_eq!((large.each_ref().map(Slot::status), small.status()), (statuses, Regular));
        assert_eq!(
            large.each_ref().map(|slot| *slot.closing().borrow()),
            statuses.map(Status::is_displaced)
        );
        drop((small, large, new));
        let table = slots.lock();
        assert!(table.regular == 0 && table.regular_of.is_empty() && table.connections.is_empty());
    }

    #[test]
    fn a_connection_without_a_token_displaces_nobody_and_is_displaced_itself() {
        let slots = slots(2);
        let silent = [0, 1].map(|seconds| slots.add(Ipv4Addr::LOCALHOST.into(), at(seconds)));
        let stranger = slots.add(Ipv4Addr::new(127, 0, 0, 2).into(), at(5));
        stranger.identify(None, || at(5));
        assert_eq!(stranger.status(), Status::Reserved);
        assert_eq!(connect(&slots, "shop", 5).status(), Status::Regular);
        assert_eq!(silent.each_ref().map(Slot::status), [Status::DisplacedIdle, Status::Regular]);
    }

    #[test]
    fn without_tokens_each_address_is_a_tenant() {
        let tokens = AccessTable::default();
        let slots = Slots::new(2, Tenants::default(), tokens.clone());
        let connections = [1, 1, 1, 2].map(|host| {
            let slot = slots.add(Ipv4Addr::new(127, 0, 0, host).into(), at(0));
            slot.identify(tokens.identify(None).as_ref(), || at(0));
            slot
        });
        let statuses = [Status::Displaced, Status::Regular, Status::Reserved, Status::Regular];
        assert_eq!(connections.each_ref().map(Slot::status), statuses);
    }
}
