//! The nodes to which links are kept, and the existing links.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::greeting::Greeted;
use crate::admission::{Barred, Certified};
use crate::clock;
use crate::close::CloseCode;
use crate::hello::Incarnation;
use crate::identity::{PeerName, Trust};
use crate::link::{Ended, Link, LinkId, LinkSender};
use crate::tls::Protocol;

/// Peers and links of an endpoint.
#[derive(Debug, Default)]
pub(super) struct Registry {
    peers: BTreeMap<PeerName, Peer>,
    links: BTreeMap<LinkId, Entry>,
    /// The newest link of each node: there is one at a time.
    node_links: BTreeMap<PeerName, LinkId>,
    client_links: usize,
    /// The oldest version that [`Self::require_version`] allows; 0 before its first call.
    version_min: u16,
    /// The digests of revoked keys. The caller of the endpoint bounds them.
    revoked: BTreeSet<[u8; 32]>,
}

/// A node to which a link is kept.
#[derive(Debug)]
struct Peer {
    address: watch::Sender<SocketAddr>,
    /// The number of links to this node so far. A change tells the dialler that there is a new
    /// link.
    linked: watch::Sender<u64>,
    /// The task that dials.
    dialler: Option<AbortHandle>,
    /// Why the last dial was refused. `None` after any other outcome, and after a new link.
    refusal: Option<String>,
}

#[derive(Debug)]
struct Entry {
    sender: LinkSender,
    ended: Ended,
    /// The node's name; `None` for a client's link.
    node: Option<PeerName>,
    /// The client's name; `None` for a node's link, and for a link that is closing to make room.
    client: Option<PeerName>,
    /// The version that both sides agreed on.
    version: u16,
    incarnation: Option<Incarnation>,
    since: Instant,
}

/// The link of a node for which another process has connected too.
#[derive(Debug)]
pub(super) struct Rival {
    pub(super) link: LinkId,
    pub(super) sender: LinkSender,
    /// As announced when the link was made.
    pub(super) incarnation: Incarnation,
    pub(super) age: Duration,
}

impl Registry {
    /// Whether a node to which a link is kept has this address. Nodes dial from the port on which they listen.
    pub(super) fn has_peer_at(&self, address: SocketAddr) -> bool {
        let plain = |address: SocketAddr| (address.ip().to_canonical(), address.port());
        self.peers.values().any(|peer| plain(*peer.address.borrow()) == plain(address))
    }

    /// Adds a node, or sets its address. Returns whether the node is new.
    pub(super) fn add_peer(&mut self, name: &PeerName, address: SocketAddr) -> bool {
        if self.peers.contains_key(name) {
            self.set_address(name, address);
            return false;
        }
        let linked = watch::Sender::new(0);
        let peer =
            Peer { address: watch::Sender::new(address), linked, dialler: None, refusal: None };
        self.peers.insert(name.clone(), peer);
        true
    }

    /// Stores the task that dials a node. If the node was removed meanwhile, aborts the task.
    pub(super) fn set_dialler(&mut self, name: &PeerName, task: AbortHandle) {
        match self.peers.get_mut(name) {
            Some(peer) => peer.dialler = Some(task),
            None => task.abort(),
        }
    }

    pub(super) fn set_address(&self, name: &PeerName, address: SocketAddr) {
        if let Some(peer) = self.peers.get(name) {
            // Notify the dialler only of a real change, because any notification ends its pause.
            peer.address.send_if_modified(|known| std::mem::replace(known, address) != address);
        }
    }

    /// A node's address, and notifications of its changes. `None` if the node was removed.
    pub(super) fn address(&self, name: &PeerName) -> Option<watch::Receiver<SocketAddr>> {
        self.peers.get(name).map(|peer| peer.address.subscribe())
    }

    /// Notifications of new links to a node. `None` if the node was removed.
    pub(super) fn linked(&self, name: &PeerName) -> Option<watch::Receiver<u64>> {
        self.peers.get(name).map(|peer| peer.linked.subscribe())
    }

    pub(super) fn set_refusal(&mut self, name: &PeerName, refusal: Option<String>) {
        if let Some(peer) = self.peers.get_mut(name) {
            peer.refusal = refusal;
        }
    }

    pub(super) fn refusal(&self, name: &PeerName) -> Option<String> {
        self.peers.get(name)?.refusal.clone()
    }

    pub(super) fn remove_peer(&mut self, name: &PeerName) {
        if let Some(task) = self.peers.remove(name).and_then(|peer| peer.dialler) {
            task.abort();
        }
        if let Some(entry) = self.node_links.get(name).and_then(|link| self.links.get(link)) {
            entry.sender.close_with(CloseCode::Unwanted);
        }
    }

    /// The oldest version that nodes may speak now.
    pub(super) fn version_min(&self, configured: u16) -> u16 {
        configured.max(self.version_min)
    }

    /// Closes the links to nodes that agreed on an older version, and accepts no more of them.
    pub(super) fn require_version(&mut self, version: u16) {
        self.version_min = self.version_min.max(version);
        let of_nodes = self.links.values().filter(|entry| entry.node.is_some());
        for old in of_nodes.filter(|entry| entry.version < version) {
            old.sender.close_with(CloseCode::VersionMismatch);
        }
    }

    pub(super) fn revoke(&mut self, keys: impl IntoIterator<Item = [u8; 32]>) {
        self.revoked.extend(keys);
        let senders = self.links.values().map(|entry| &entry.sender);
        for sender in senders.filter(|sender| self.revoked.contains(&sender.certified.key)) {
            sender.bar(Barred::Revoked);
        }
    }

    pub(super) fn close_retired_clients(&self, trust: &Trust) {
        let senders = self.links.values().map(|entry| &entry.sender);
        for sender in senders.filter(|sender| sender.certified.is_retired(trust)) {
            sender.bar(Barred::Retired);
        }
    }

    pub(super) fn close_expired_links(&self, now: UnixTime) {
        let senders = self.links.values().map(|entry| &entry.sender);
        for sender in senders.filter(|sender| sender.certified.expires_at < now) {
            sender.bar(Barred::Expired);
        }
    }

    /// Why a certificate that has passed the handshake may not have a link now.
    pub(super) fn barred(&self, certified: &Certified, trust: &Trust) -> Option<Barred> {
        if self.revoked.contains(&certified.key) {
            return Some(Barred::Revoked);
        }
        certified.is_retired(trust).then_some(Barred::Retired)
    }

    /// The link of another process that may still run as this node. Two processes cannot share an
    /// address, and a process without an incarnation cannot be asked whether it runs.
    pub(super) fn rival(&self, newcomer: &Greeted, address: SocketAddr) -> Option<Rival> {
        let link = *self.node_links.get(&newcomer.peer.name)?;
        let entry = self.links.get(&link)?;
        let incarnation = entry.incarnation?;
        let is_same = newcomer.incarnation.is_some_and(|newcomer| newcomer.id == incarnation.id);
        (!is_same && entry.sender.connection.remote_address() != address).then(|| {
            let age = clock::now().saturating_duration_since(entry.since);
            Rival { link, sender: entry.sender.clone(), incarnation, age }
        })
    }

    /// The age of the oldest link to a node; zero without one.
    pub(super) fn linked_for(&self) -> Duration {
        let of_nodes = self.node_links.values().filter_map(|link| self.links.get(link));
        let oldest = of_nodes.map(|entry| entry.since).min();
        oldest.map_or(Duration::ZERO, |since| clock::now().saturating_duration_since(since))
    }

    /// How many nodes, other than `except`, have had their link for at least this long.
    pub(super) fn nodes_linked_for(&self, age: Duration, except: &PeerName) -> usize {
        let others = self.node_links.iter().filter(|(name, _)| *name != except);
        let entries = others.filter_map(|(_, link)| self.links.get(link));
        entries.filter(|entry| clock::now().saturating_duration_since(entry.since) >= age).count()
    }

    pub(super) fn close_links(&self) {
        self.links.values().for_each(|entry| entry.sender.close_with(CloseCode::Unwanted));
    }

    /// Adds a link. If the same node has an earlier link, closes that link and returns a handle to
    /// wait for its end. The new link must not be announced before then.
    ///
    /// # Errors
    /// There are too many client links, nodes have to speak a newer version by now, or another
    /// process of the same node has connected during the greeting.
    pub(super) fn add_link(
        &mut self,
        link: &Link,
        ended: Ended,
        greeted: &Greeted,
        clients_max: usize,
    ) -> Result<Option<Ended>, CloseCode> {
        let (node, predecessor) = match greeted.protocol {
            Protocol::Client => {
                if self.client_links >= clients_max {
                    self.make_room_for(&link.peer.name)?;
                }
                self.client_links += 1;
                (None, None)
            }
            Protocol::Node if link.version < self.version_min => {
                return Err(CloseCode::VersionMismatch);
            }
            Protocol::Node => {
                let rival = self.rival(greeted, link.remote_address);
                if rival.is_some_and(|rival| Some(rival.link) != greeted.replaces) {
                    return Err(CloseCode::Replaced);
                }
                let name = link.peer.name.clone();
                if let Some(peer) = self.peers.get_mut(&name) {
                    peer.refusal = None;
                    peer.linked.send_modify(|links| *links += 1);
                }
                let earlier = self.node_links.insert(name.clone(), link.id);
                let earlier = earlier.and_then(|earlier| self.links.get(&earlier));
                let ended = earlier.map(|earlier| {
                    earlier.sender.close_with(CloseCode::Replaced);
                    earlier.ended.clone()
                });
                (Some(name), ended)
            }
        };
        let (sender, version) = (link.sender.clone(), link.version);
        let (incarnation, since) = (greeted.incarnation, clock::now());
        let client = node.is_none().then(|| link.peer.name.clone());
        let entry = Entry { sender, ended, node, client, version, incarnation, since };
        self.links.insert(link.id, entry);
        Ok(predecessor)
    }

    /// Closes the newest link of the client that has the most, unless `newcomer` would then have more than
    /// that client. This scans all links, which costs less than the handshake before it.
    fn make_room_for(&mut self, newcomer: &PeerName) -> Result<(), CloseCode> {
        let mut clients = BTreeMap::<&PeerName, (usize, LinkId)>::new();
        for (link, entry) in &self.links {
            let Some(name) = &entry.client else { continue };
            let (count, newest) = clients.entry(name).or_insert((0, *link));
            (*count, *newest) = (*count + 1, *link);
        }
        let held = clients.get(newcomer).map_or(0, |(count, _)| *count);
        let largest = clients.into_values().max().filter(|(count, _)| *count > held + 1);
        let entry = largest.and_then(|(_, link)| self.links.get_mut(&link));
        let entry = entry.ok_or(CloseCode::TooManyLinks)?;
        entry.sender.close_with(CloseCode::TooManyLinks);
        entry.client = None;
        self.client_links -= 1;
        Ok(())
    }

    pub(super) fn remove_link(&mut self, link: LinkId) {
        match self.links.remove(&link) {
            Some(Entry { node: Some(name), .. }) if self.node_links.get(&name) == Some(&link) => {
                self.node_links.remove(&name);
            }
            Some(Entry { client: Some(_), .. }) => self.client_links -= 1,
            Some(_) | None => {}
        }
    }

    pub(super) fn link(&self, link: LinkId) -> Option<LinkSender> {
        self.links.get(&link).map(|entry| entry.sender.clone())
    }

    /// The end of a node's current link, if there is one.
    pub(super) fn node_link_ended(&self, name: &PeerName) -> Option<Ended> {
        let link = self.node_links.get(name)?;
        self.links.get(link).map(|entry| entry.ended.clone())
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
