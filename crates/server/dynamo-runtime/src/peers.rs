//! What the runtime knows of the members: which nodes to accept, which addresses to dial, and their
//! names.
//!
//! The state machine reports the members: first those of the genesis, then
//! every change that gossip brings. An address may contain a host name, which this
//! module resolves.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use dynamo_membership::{Member, MemberStatus, RevocationList};
use dynamo_service::MemberNames;
use dynamo_transport::{Endpoint, PeerName};
use dynamo_types::NodeId;
use tokio::task::{AbortHandle, JoinSet};

/// How soon to resolve a host name again while its node has no link.
const RETRY: Duration = Duration::from_secs(1);

/// After this many [`RETRY`] pauses, the name of a linked node is resolved again too.
const REFRESH_PAUSES: u32 = 30;

/// Addresses of one host name that are tried. Each costs a concurrent handshake, and few machines have more.
const ADDRESSES_MAX: usize = 16;

/// The address of one node, and the task that resolves it.
#[derive(Debug)]
struct Known {
    address: String,
    /// The task that resolves the address, if it is a name.
    resolving: Option<AbortHandle>,
}

/// The other nodes that are or were members, for the tasks that ask seeds. A removed node has no
/// address. All clones see later changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Directory(Arc<Mutex<BTreeMap<PeerName, Option<String>>>>);

impl Directory {
    /// Keeps a link to a node that a seed has revealed, unless that node was removed: the transport
    /// would dial it for ever.
    pub(crate) fn dial(&self, endpoint: &Endpoint, name: &PeerName, address: SocketAddr) {
        let addresses = self.lock();
        if addresses.get(name) != Some(&None) {
            endpoint.add_peer(name, address);
        }
    }

    /// Some members with which the handshake was refused, and their addresses. None while any member
    /// is connected.
    pub(crate) fn refused_addresses(
        &self,
        endpoint: &Endpoint,
        most: usize,
    ) -> Vec<(PeerName, String)> {
        let addresses = self.lock();
        let members = || addresses.iter().filter_map(|(name, at)| Some((name, at.as_ref()?)));
        if members().any(|(name, _)| endpoint.is_linked(name)) {
            return Vec::new();
        }
        let refused = members().filter(|(name, _)| endpoint.refusal(name).is_some());
        refused.take(most).map(|(name, address)| (name.clone(), address.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PeerName, Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All nodes that are or were members, this node included.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) directory: Directory,
    own: NodeId,
    /// Weak, so that no entry here keeps the endpoint alive once the node stops.
    endpoint: Weak<Endpoint>,
    names: MemberNames,
    known: BTreeMap<NodeId, Known>,
    /// The status of this node that was last logged.
    own_status: Option<MemberStatus>,
    /// The fingerprint of the revocations that the transport has.
    refused: u128,
}

impl Peers {
    /// Starts without members. All clones of `names` see later changes.
    pub(crate) fn new(own: NodeId, endpoint: Weak<Endpoint>, names: MemberNames) -> Self {
        let (directory, known) = (Directory::default(), BTreeMap::new());
        Self { directory, own, endpoint, names, known, own_status: None, refused: 0 }
    }

    pub(crate) fn own(&self) -> NodeId {
        self.own
    }

    /// `None` once the node has stopped.
    pub(crate) fn endpoint(&self) -> Option<Arc<Endpoint>> {
        self.endpoint.upgrade()
    }

    /// Whether a node is or was a member. A removed node may still connect, to learn that it was
    /// removed.
    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.known.contains_key(&node)
    }

    /// A member's name for people.
    pub(crate) fn name(&self, node: NodeId) -> String {
        self.names.of(node)
    }

    /// A member with which the handshake was refused, and why. `None` while any member is connected,
    /// because the fault then lies with the other side.
    pub(crate) fn shut_out(&self) -> Option<(NodeId, String)> {
        let endpoint = self.endpoint.upgrade()?;
        let (name, _) = self.directory.refused_addresses(&endpoint, 1).pop()?;
        Some((name.as_str().parse().ok()?, endpoint.refusal(&name)?))
    }

    /// Makes the transport close and refuse the links of these keys. Costs nothing without news.
    pub(crate) fn refuse(&mut self, revoked: &RevocationList) {
        if std::mem::replace(&mut self.refused, revoked.fingerprint()) != revoked.fingerprint()
            && let Some(endpoint) = self.endpoint.upgrade()
        {
            tracing::info!(count = revoked.iter().len(), "refusing the revoked certificates");
            endpoint.revoke(revoked.iter().map(|revocation| revocation.key));
        }
    }

    /// Takes in what has changed about a member. Must be called within the runtime.
    pub(crate) fn changed(&mut self, node: NodeId, member: &Member) {
        let details = &member.details;
        tracing::debug!(
            %node, name = details.name, address = details.address, status = member.status.name(),
            "a member changed"
        );
        self.names.set(node, details.name.clone());
        self.names.set_addresses(node, [details.address.clone(), details.http_address.clone()]);
        if node == self.own && self.own_status.replace(member.status) != Some(member.status) {
            log_own_status(&details.name, member.status);
        }
        if node != self.own {
            let address = (member.status != MemberStatus::Removed).then(|| details.address.clone());
            self.directory.lock().insert(peer_name(node), address);
        }
        let needs_no_link = node == self.own || member.status == MemberStatus::Removed;
        let same = |known: &Known| known.address == details.address;
        if !needs_no_link && self.known.get(&node).is_some_and(same) {
            return;
        }
        let resolving =
            if needs_no_link { None } else { self.register_address(node, &details.address) };
        let known = Known { address: details.address.clone(), resolving };
        if let Some(Known { resolving: Some(task), .. }) = self.known.insert(node, known) {
            task.abort();
        }
        if member.status == MemberStatus::Removed
            && let Some(endpoint) = self.endpoint.upgrade()
        {
            endpoint.remove_peer(&peer_name(node));
        }
    }

    /// Tells the transport the address of a node, now or as soon as the host name is resolved.
    fn register_address(&self, node: NodeId, address: &str) -> Option<AbortHandle> {
        let name = peer_name(node);
        if let Ok(address) = address.parse::<SocketAddr>() {
            self.endpoint.upgrade()?.add_peer(&name, address);
            return None;
        }
        let endpoint = Weak::clone(&self.endpoint);
        Some(tokio::spawn(keep_resolved(endpoint, name, address.to_owned())).abort_handle())
    }
}

/// Logs what this node's operator has to know, and may have to do.
fn log_own_status(name: &str, status: MemberStatus) {
    match status {
        MemberStatus::Joining => tracing::info!(
            name,
            "this node is joining: run `dynamo cluster commit --join` to give it partitions"
        ),
        MemberStatus::Active => tracing::info!(name, "this node is a member"),
        MemberStatus::Leaving => tracing::info!(
            name,
            "this node is leaving: keep it running until it has transferred its data and is removed"
        ),
        MemberStatus::Removed => tracing::warn!(
            name,
            "this node was removed from the cluster and can be stopped for good"
        ),
    }
}

/// The name of a node in its certificate.
pub(crate) fn peer_name(node: NodeId) -> PeerName {
    PeerName::new(&node.to_string()).expect("hexadecimal digits are a DNS label")
}

async fn keep_resolved(endpoint: Weak<Endpoint>, name: PeerName, address: String) {
    // An IPv4 socket reaches only IPv4 addresses. A socket for all IPv6 addresses reaches both kinds.
    let own = endpoint.upgrade().and_then(|endpoint| endpoint.local_address().ok());
    let only_ipv4 = own.is_some_and(|own| own.is_ipv4());
    let mut schedule = Schedule::default();
    // The loop ends when the node has stopped.
    while let Some(is_linked) = endpoint.upgrade().map(|endpoint| endpoint.is_linked(&name)) {
        if schedule.is_due(is_linked) {
            match (resolve(&address, only_ipv4).await, endpoint.upgrade()) {
                (Ok(found), Some(endpoint)) => {
                    update_address(&endpoint, &name, &found, &mut schedule).await;
                }
                (Ok(_), None) => {}
                (Err(error), _) => {
                    tracing::warn!(%name, address, %error, "cannot resolve a member's address");
                }
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Gives the transport, which dials one address per node, the best of a host name's addresses.
async fn update_address(
    endpoint: &Arc<Endpoint>,
    name: &PeerName,
    addresses: &[SocketAddr],
    schedule: &mut Schedule,
) {
    let current = schedule.answer.filter(|current| addresses.contains(current));
    let needs_probe = addresses.len() > 1 && (current.is_none() || !endpoint.is_linked(name));
    let probed = if needs_probe { probe(endpoint, name, addresses).await } else { None };
    if let Some(best) = probed.or(current).or(addresses.first().copied())
        && schedule.accept(best)
    {
        endpoint.add_peer(name, best);
    }
}

/// Tries all addresses concurrently, and returns the first at which the node answers. Failing that,
/// returns one that refuses the handshake or belongs to another node, so that the dialler reports it.
async fn probe(
    endpoint: &Arc<Endpoint>,
    name: &PeerName,
    addresses: &[SocketAddr],
) -> Option<SocketAddr> {
    let mut probes = JoinSet::new();
    for &address in addresses {
        let endpoint = Arc::clone(endpoint);
        probes.spawn(async move { (address, endpoint.identify(address).await) });
    }
    let mut refusing = None;
    while let Some(probed) = probes.join_next().await {
        match probed {
            Ok((address, Ok(found))) if found == *name => return Some(address),
            Ok((address, Err(error))) if !error.is_refusal() => {
                tracing::debug!(%name, %address, %error, "cannot reach an address of a member");
            }
            // The maximum does not depend on the order of the replies, so the choice is stable.
            Ok((address, _)) => refusing = refusing.max(Some(address)),
            Err(error) => tracing::debug!(%name, %error, "an address probe did not finish"),
        }
    }
    refusing
}

/// When to resolve a host name, and when to pass the answer to the transport.
#[derive(Debug, Default)]
struct Schedule {
    /// The answer that the transport got last.
    answer: Option<SocketAddr>,
    /// Pauses until that answer is old.
    pauses_left: u32,
}

impl Schedule {
    /// Call once after each pause. A node without a link may have moved, so its name is always due.
    fn is_due(&mut self, is_linked: bool) -> bool {
        self.pauses_left = self.pauses_left.saturating_sub(1);
        !is_linked || self.pauses_left == 0
    }

    /// Whether to pass this answer on. An unchanged answer is held back for a while, so that it does
    /// not overwrite a better address that a seed has revealed.
    fn accept(&mut self, found: SocketAddr) -> bool {
        let is_accepted = self.answer != Some(found) || self.pauses_left == 0;
        if is_accepted {
            *self = Self { answer: Some(found), pauses_left: REFRESH_PAUSES };
        }
        is_accepted
    }
}

async fn resolve(address: &str, only_ipv4: bool) -> io::Result<Vec<SocketAddr>> {
    let found = tokio::net::lookup_host(address).await?;
    let usable = found.filter(|found| found.is_ipv4() || !only_ipv4);
    let usable: Vec<_> = usable.take(ADDRESSES_MAX).collect();
    let missing = "it has no IPv4 address, and this node listens on IPv4 only: see `listen`";
    if usable.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, missing));
    }
    Ok(usable)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use dynamo_transport::certificates::Authority;
    use dynamo_transport::{EndpointConfig, Event, Events, HelloConfig, Limits, Role};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    fn bind(authority: &Authority, name: &str) -> (Arc<Endpoint>, Events) {
        let issued = authority.issue(Role::Node, &PeerName::new(name).unwrap()).unwrap();
        let config = EndpointConfig {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            identity: issued.identity().unwrap(),
            trust: authority.trust().unwrap(),
            hello: HelloConfig { version_min: 1, version_max: 1, fingerprint: vec![1] },
            // Waiting for a dead address would exceed the deadline.
            limits: Limits {
                handshake_timeout: 2 * DEADLINE,
                idle_timeout: 2 * DEADLINE,
                ..Limits::default()
            },
        };
        let (endpoint, events) = Endpoint::bind(config).unwrap();
        (Arc::new(endpoint), events)
    }

    #[tokio::test]
    async fn a_member_is_reached_although_its_first_addresses_are_dead_or_wrong() {
        let authority = Authority::create("test").unwrap();
        let dead = UdpSocket::bind("127.0.0.1:0").unwrap();
        let [(member, _member_events), (other, _other_events)] =
            ["member", "other"].map(|name| bind(&authority, name));
        let name = &member.identity().name;
        let addresses =
            [dead.local_addr(), other.local_address(), member.local_address()].map(Result::unwrap);
        // In the second case, the address that was chosen earlier has died.
        for (own, answer) in [("a", None), ("b", Some(addresses[0]))] {
            let (endpoint, mut events) = bind(&authority, own);
            let mut schedule = Schedule { answer, pauses_left: REFRESH_PAUSES };
            let connect = async {
                update_address(&endpoint, name, &addresses, &mut schedule).await;
                events.next().await
            };
            let event = tokio::time::timeout(DEADLINE, connect).await.unwrap();
            assert!(matches!(event, Some(Event::Connected { .. })) && endpoint.is_linked(name));
        }
    }

    #[test]
    fn a_name_is_resolved_at_every_pause_without_a_link_and_rarely_with_one() {
        let [old, new] = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 7100)));
        let mut schedule = Schedule::default();
        assert!(schedule.is_due(false) && schedule.accept(old));
        assert!(schedule.is_due(false) && !schedule.accept(old));
        assert!(schedule.is_due(false) && schedule.accept(new));
        assert!((1..REFRESH_PAUSES).all(|_| !schedule.is_due(true)));
        assert!(schedule.is_due(true) && schedule.accept(new));
    }

    #[tokio::test]
    async fn a_socket_for_ipv4_is_given_no_other_address() {
        assert!(resolve("localhost:7100", true).await.unwrap().iter().all(SocketAddr::is_ipv4));
        assert!(resolve("[::1]:7100", false).await.unwrap()[0].is_ipv6());
        resolve("[::1]:7100", true).await.unwrap_err();
    }
}
