//! Keeps a second process with a node's identity, such as a cloned machine, out of the cluster.
//!
//! Each process announces a random [`Incarnation`] in its hello. When a node is already linked and
//! another incarnation of it connects from another address, the endpoint asks the linked process
//! whether it still runs. If it answers, the newcomer is a copy. If not, the node has moved.
//!
//! A refused copy stays out until it ends. Otherwise it would take over at the next restart of the
//! original. But the refusing node may be mistaken, or a copy itself. So a process that has long been
//! linked with others gives way only if more nodes refuse it than work with it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quinn::{Connection, ConnectionError, VarInt};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::greeting::{Greeted, GreetingError};
use super::registry::Rival;
use super::shared::Shared;
use crate::close::CloseCode;
use crate::hello::Incarnation;
use crate::identity::{PeerName, Role};
use crate::tls::Protocol;
use crate::{clock, counters};

/// The close code for a copy. It is no [`CloseCode`], because that released enum cannot grow.
const CLOSE_CODE: VarInt = VarInt::from_u32(0x17);
const REASON: &str = "another process runs as this node";

/// The linked process has a second to answer: several retransmissions between continents. The wait
/// is counted in steps, so that a pause of this process does not use it up.
const ANSWER_STEPS: u32 = 10;
const ANSWER_STEP: Duration = Duration::from_millis(100);

/// How long a new link may still yield to a process that the other nodes have known for longer. A
/// running node connects within a few seconds, even if a copy of it was quicker.
const PROBATION: Duration = Duration::from_secs(10);

/// How long a refused copy is listed. One that still runs calls again several times meanwhile.
const LISTED: Duration = Duration::from_secs(10);

/// How long a node's refusal of this endpoint counts. Nodes that refuse it do so again meanwhile.
const REFUSAL_COUNTS: Duration = Duration::from_secs(60);

/// The most copies that are listed: enough to show an operator what has happened.
const LISTED_MAX: usize = 64;

/// Why this endpoint counts as a copy. See [`Endpoint::bind_exclusive`](super::Endpoint::bind_exclusive).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyRefusal {
    /// The node that refused this endpoint.
    pub by: PeerName,
    /// The address of that node.
    pub by_address: SocketAddr,
    /// The address of the process that this node is linked with instead, if it has named one.
    pub original: Option<SocketAddr>,
}

/// What an endpoint knows about copies, of itself and of other nodes.
#[derive(Debug)]
pub(super) struct Copies {
    /// The id of this process's incarnation; `None` if the endpoint does not guard against copies.
    pub(super) own_id: Option<u64>,
    /// Set once, when a node refuses this endpoint.
    pub(super) refusal: watch::Sender<Option<CopyRefusal>>,
    refusers: Mutex<Refusers>,
    /// When each copy of another node was last refused.
    refused: Mutex<BTreeMap<(PeerName, SocketAddr), Instant>>,
}

/// When each node last refused this endpoint. Only certified nodes enter, and only for a minute.
#[derive(Debug, Default)]
struct Refusers(BTreeMap<PeerName, Instant>);

impl Refusers {
    /// Notes a refusal. Returns whether the refusing nodes now outnumber the `partners`.
    fn outnumber(&mut self, by: &PeerName, partners: usize, now: Instant) -> bool {
        self.0.retain(|_, at| now.saturating_duration_since(*at) < REFUSAL_COUNTS);
        self.0.insert(by.clone(), now);
        self.0.len() > partners
    }
}

impl Copies {
    pub(super) fn new(is_exclusive: bool) -> Self {
        let own_id = is_exclusive.then(|| u64::from_le_bytes(crate::reset::random_bytes()));
        Self {
            own_id,
            refusal: watch::Sender::new(None),
            refusers: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refusal.borrow().is_some()
    }

    /// Where to dial a node, if at all. A refused copy calls only the process that refused it, which
    /// can then report it.
    pub(super) fn dial_target(&self, name: &PeerName, known: SocketAddr) -> Option<SocketAddr> {
        match &*self.refusal.borrow() {
            None => Some(known),
            Some(refusal) => (refusal.by == *name).then_some(refusal.by_address),
        }
    }

    pub(super) fn listed(&self) -> Vec<(PeerName, SocketAddr)> {
        self.recent().keys().cloned().collect()
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<(PeerName, SocketAddr), Instant>> {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        refused.retain(|_, at| now.saturating_duration_since(*at) < LISTED);
        refused
    }
}

/// What this endpoint announces to other nodes now.
pub(super) fn own_incarnation(shared: &Shared) -> Option<Incarnation> {
    let (id, is_refused) = (shared.copies.own_id?, shared.copies.is_refused());
    Some(Incarnation { id, linked_for: shared.registry().linked_for(), is_refused })
}

/// Decides whether a greeted peer may have a link, and notes which rival's link it may replace.
///
/// # Errors
/// The peer or this endpoint is a copy.
pub(super) async fn admit(
    shared: &Shared,
    connection: &Connection,
    greeted: &mut Greeted,
) -> Result<(), GreetingError> {
    if shared.copies.is_refused() {
        // A client learns why. A node must not get the same code: it would take itself for the copy.
        if greeted.peer.role == Role::Node {
            return Err(GreetingError::Refused(CloseCode::Unwanted));
        }
        connection.close(CLOSE_CODE, format!("{REASON}, and this one serves nothing").as_bytes());
        return Err(GreetingError::Copy);
    }
    if shared.copies.own_id.is_none() || greeted.protocol != Protocol::Node {
        greeted.incarnation = None;
        return Ok(());
    }
    let name = &greeted.peer.name;
    let rival = shared.registry().rival(greeted, connection.remote_address());
    if greeted.incarnation.is_some_and(|newcomer| newcomer.is_refused) {
        refuse(shared, name, connection, rival.as_ref().map(|rival| &rival.sender.connection));
        return Err(GreetingError::Copy);
    }
    let Some(rival) = rival else { return Ok(()) };
    let linked = &rival.sender.connection;
    if answers(linked).await {
        if !greeted.incarnation.is_some_and(|newcomer| is_senior(newcomer, &rival)) {
            refuse(shared, name, connection, Some(linked));
            return Err(GreetingError::Copy);
        }
        rival.sender.closed_with.get_or_init(|| CloseCode::Replaced);
        refuse(shared, name, linked, Some(connection));
    }
    greeted.replaces = Some(rival.link);
    Ok(())
}

/// Whether the linked process is the copy: this endpoint has just met it, while the other nodes
/// have known the newcomer for longer.
fn is_senior(newcomer: Incarnation, rival: &Rival) -> bool {
    rival.age < PROBATION && newcomer.linked_for > rival.incarnation.linked_for + rival.age
}

/// Opens an empty stream, which a running peer finishes. An acknowledgement would prove less: it may
/// have been on its way since before the peer died.
async fn answers(connection: &Connection) -> bool {
    let mut answer = pin!(async {
        let (mut question, mut answer) = connection.open_bi().await.ok()?;
        question.set_priority(i32::MAX).ok()?;
        question.finish().ok()?;
        answer.read_to_end(0).await.ok()
    });
    for _ in 0..ANSWER_STEPS {
        if let Ok(answer) = timeout(ANSWER_STEP, &mut answer).await {
            return answer.is_some();
        }
    }
    false
}

fn refuse(shared: &Shared, name: &PeerName, copy: &Connection, original: Option<&Connection>) {
    let address = plain_address(copy);
    let reason = match original {
        Some(original) => format!("{REASON} at {}", plain_address(original)),
        None => REASON.to_owned(),
    };
    copy.close(CLOSE_CODE, reason.as_bytes());
    counters::add(&shared.tally.refused_copy, 1);
    if shared.refusals.should_log(address.ip(), &format!("copy of {name}")) {
        warn!(peer = %name, %address, "refused a second process that runs as this peer; stop it");
    }
    let mut listed = shared.copies.recent();
    if listed.len() < LISTED_MAX {
        listed.insert((name.clone(), address), clock::now());
    }
}

/// If the peer has closed this connection because this endpoint is a copy, leaves the cluster.
pub(super) fn heed_refusal(shared: &Shared, connection: &Connection) {
    let Some(ConnectionError::ApplicationClosed(close)) = connection.close_reason() else { return };
    if close.error_code != CLOSE_CODE || shared.copies.own_id.is_none() {
        return;
    }
    // Only a node may decide this, never a client.
    let Some(by) = super::greeting::certified_node(connection) else { return };
    let partners = shared.registry().nodes_linked_for(PROBATION, &by);
    let mut refusers = shared.copies.refusers.lock().unwrap_or_else(PoisonError::into_inner);
    if !refusers.outnumber(&by, partners, clock::now()) {
        let address = plain_address(connection);
        if shared.refusals.should_log(address.ip(), &format!("refused by {by}")) {
            warn!(peer = %by, %address, "a peer takes this process for a copy; look for cloned machines");
        }
        return;
    }
    let reason = String::from_utf8_lossy(&close.reason);
    let original = reason.rsplit(' ').next().and_then(|address| address.parse().ok());
    shared.copies.refusal.send_if_modified(|refusal| {
        let is_first = refusal.is_none();
        refusal.get_or_insert(CopyRefusal { by, by_address: plain_address(connection), original });
        is_first
    });
    shared.registry().close_links();
}

/// The peer's address. An IPv6 socket reports IPv4 peers as `::ffff:a.b.c.d`, which people do not
/// recognise.
pub(super) fn plain_address(connection: &Connection) -> SocketAddr {
    let mut address = connection.remote_address();
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_gives_way_only_to_more_nodes_than_it_works_with() {
        let [a, b] = ["a", "b"].map(|name| PeerName::new(name).unwrap());
        let start = clock::now();
        assert!(Refusers::default().outnumber(&a, 0, start), "a newcomer has no partners");

        let mut refusers = Refusers::default();
        assert!(!refusers.outnumber(&a, 1, start));
        assert!(!refusers.outnumber(&a, 1, start), "one node counts once");
        let later = start + REFUSAL_COUNTS;
        assert!(!refusers.outnumber(&b, 1, later), "an old refusal does not count");
        assert!(refusers.outnumber(&a, 1, later));
    }
}
