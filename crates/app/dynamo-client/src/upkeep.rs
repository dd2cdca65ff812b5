//! Keeps members, partition table and connections up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use dynamo_messages::{ClusterView, MemberView, Reply, Request};
use dynamo_transport::Endpoint;
use dynamo_types::NodeId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::debug;

use crate::clock;
use crate::connections::{Connections, peer_name};
use crate::error::SeedError;
use crate::health::Status;
use crate::routing::{Candidate, PartitionTable};

/// How long a node may take to send its members or its partition table.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the client dials members that are not connected.
const REDIAL_INTERVAL: Duration = Duration::from_millis(500);
/// The state of a member that was removed for good.
const REMOVED: &str = "removed";
const JOINING: &str = "joining";

/// How often a client that connects asks its nodes again, if no further one connects.
pub(crate) const ASK_AGAIN_INTERVAL: Duration = Duration::from_millis(100);

/// The node that has described the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Informant {
    Member,
    /// A removed node that still runs. It may know nothing of later changes.
    Removed,
}

/// What the client knows about the cluster.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    table: Mutex<Option<Arc<PartitionTable>>>,
    /// All members that were not removed.
    members: Mutex<BTreeMap<NodeId, Member>>,
}

/// A member to which the client keeps a connection.
#[derive(Debug, Clone)]
struct Member {
    address: String,
    zone: String,
    /// Whether the node that listed the member can reach it.
    reachable: bool,
    has_joined: bool,
}

impl Cluster {
    pub(crate) fn table(&self) -> Option<Arc<PartitionTable>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The zones of all members.
    pub(crate) fn zones(&self) -> BTreeSet<String> {
        self.members().into_values().map(|member| member.zone).collect()
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.members.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&node)
    }

    /// Whether a member has finished joining. A new node may still know no more than the genesis.
    pub(crate) fn has_joined(&self, node: NodeId) -> bool {
        let members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.get(&node).is_some_and(|member| member.has_joined)
    }

    pub(crate) fn is_in_zone(&self, node: NodeId, zone: &str) -> bool {
        let members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.get(&node).is_some_and(|member| member.zone == zone)
    }

    fn members(&self) -> BTreeMap<NodeId, Member> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// An outdated view removes only the members that it lists as removed. A node that has restarted with
    /// an empty disk knows only the original members, which may be this node alone.
    fn set_members(&self, view: ClusterView, is_current: bool) {
        let (removed, present): (Vec<_>, Vec<_>) =
            view.members.into_iter().partition(|member| member.state == REMOVED);
        let member = |member: MemberView| {
            // A node may not list itself as reachable, but it has just answered.
            let reachable = member.reachable || member.node == view.answered_by;
            let (address, zone, has_joined) =
                (member.address, member.zone, member.state != JOINING);
            (member.node, Member { address, zone, reachable, has_joined })
        };
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|node, _| !is_current && removed.iter().all(|gone| gone.node != *node));
        members.extend(present.into_iter().map(member));
    }

    /// Replaces the table and returns true, unless the new one is older.
    fn set_table(&self, table: PartitionTable) -> bool {
        let mut known = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = known.as_ref().is_none_or(|known| known.version <= table.version);
        if is_current {
            *known = Some(Arc::new(table));
        }
        is_current
    }
}

/// The background task of a client that keeps its view of the cluster up to date.
#[derive(Debug)]
pub(crate) struct Upkeep {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) seeds: Vec<String>,
    pub(crate) refresh_interval: Duration,
}

/// What has become of the dials to the seeds.
#[derive(Debug, Default)]
pub(crate) struct SeedFailures {
    pub(crate) tried: usize,
    pub(crate) most_telling: Option<SeedError>,
}

impl SeedFailures {
    /// A node that refuses this client says why. A silent one must not hide that.
    fn add(&mut self, error: SeedError) {
        let is_refusal = |error: &SeedError| matches!(error, SeedError::Dial { source, .. } if source.is_refusal());
        if !self.most_telling.as_ref().is_some_and(is_refusal) {
            self.most_telling = Some(error);
        }
    }
}

impl Upkeep {
    /// Dials all seeds at once, and returns whether one has connected before all have failed.
    /// `failures` keeps its meaning if the caller stops waiting.
    pub(crate) async fn dial_seeds(&self, failures: &mut SeedFailures) -> bool {
        let mut dials = JoinSet::new();
        for seed in &self.seeds {
            match resolve(seed).await {
                Ok(addresses) => {
                    for address in addresses {
                        failures.tried += 1;
                        let (endpoint, seed) = (self.endpoint.clone(), seed.clone());
                        dials.spawn(async move {
                            let dialled = endpoint.dial(address, None).await;
                            dialled.map_err(|source| SeedError::Dial { seed, source })
                        });
                    }
                }
                Err(source) => failures.add(SeedError::Resolve { seed: seed.clone(), source }),
            }
        }
        while let Some(dialled) = dials.join_next().await {
            match dialled {
                Ok(Ok(_)) => {
                    // The other dials go on. If one connects, the client uses that connection too.
                    dials.detach_all();
                    return true;
                }
                Ok(Err(error)) => failures.add(error),
                Err(error) => debug!(%error, "a dial was cut short"),
            }
        }
        false
    }

    /// Fetches members and partition table from the cheapest connected member that sends both and is
    /// not outdated, or else from another node. Returns `None` if the client has learned nothing.
    pub(crate) async fn refresh(&self) -> Option<Informant> {
        let mut candidates = self.connections.candidates();
        candidates.sort_by_cached_key(|&Candidate { node, cost, .. }| {
            let is_avoided =
                self.connections.link(node).is_none_or(|link| link.status() != Status::Healthy);
            (!self.cluster.has_joined(node), !self.cluster.is_member(node), is_avoided, cost)
        });
        let mut informant = None;
        for Candidate { node, .. } in candidates {
            let Some(link) = self.connections.link(node) else { continue };
            let (view, ring) = tokio::join!(
                link.ask(Request::Cluster, DESCRIBE_TIMEOUT),
                link.ask(Request::Ring, DESCRIBE_TIMEOUT),
            );
            let (Ok(Reply::Cluster(view)), Ok(Reply::Ring(ring))) = (view, ring) else {
                debug!(%node, "the node sent no members or no partition table");
                continue;
            };
            let Some(table) = PartitionTable::new(ring) else {
                debug!(%node, "the node sent an invalid partition table");
                continue;
            };
            let is_removed = view.members.iter().any(|it| it.node == node && it.state == REMOVED);
            // A removed node's view is news only if the client has none, or took the node for a member.
            if is_removed && self.cluster.table().is_some() && !self.cluster.is_member(node) {
                continue;
            }
            let is_current = self.cluster.set_table(table);
            self.cluster.set_members(view, is_current);
            if is_removed {
                informant.get_or_insert(Informant::Removed);
            } else if is_current {
                return Some(Informant::Member);
            } else {
                informant = Some(Informant::Member);
            }
        }
        informant
    }

    /// Dials the members that a removed node has listed, and waits until one of them or another seed
    /// has described the cluster, or until `deadline`.
    pub(crate) async fn find_member(&self, deadline: Instant) {
        let mut dials = JoinSet::new();
        self.dial_members(self.cluster.members(), &mut BTreeSet::new(), &mut dials);
        let found = async {
            loop {
                let connected = self.connections.connected.notified();
                if self.refresh().await == Some(Informant::Member) {
                    return;
                }
                let _in_time = timeout(ASK_AGAIN_INTERVAL, connected).await;
            }
        };
        if timeout_at(deadline, found).await.is_err() {
            debug!("only a removed node has described the cluster");
        }
        dials.detach_all();
    }

    /// Starts dialling the members that are neither connected nor being dialled.
    fn dial_members(
        &self,
        members: BTreeMap<NodeId, Member>,
        dialling: &mut BTreeSet<NodeId>,
        dials: &mut JoinSet<NodeId>,
    ) {
        for (node, Member { address, .. }) in members {
            if self.connections.is_connected(node) || !dialling.insert(node) {
                continue;
            }
            let endpoint = self.endpoint.clone();
            dials.spawn(async move {
                dial_member(&endpoint, node, &address).await;
                node
            });
        }
    }

    /// Dials the members that the last refresh listed as reachable. Waits until all are connected
    /// or have failed, or until `deadline`.
    pub(crate) async fn connect_members(&self, deadline: Instant) {
        let (mut dialling, mut dials) = (BTreeSet::new(), JoinSet::new());
        let mut members = self.cluster.members();
        members.retain(|_, member| member.reachable);
        self.dial_members(members, &mut dialling, &mut dials);
        let all = async { while dials.join_next().await.is_some() {} };
        if timeout_at(deadline, all).await.is_err() {
            debug!("some members are not connected yet");
        }
        dials.detach_all();
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let (mut dialling, mut dials) = (BTreeSet::new(), JoinSet::new());
        let mut refresh_at = clock::now() + self.refresh_interval;
        let mut seeds_at = refresh_at;
        loop {
            let missing = !self.cluster.members().keys().all(|n| self.connections.is_connected(*n));
            let redial_at = clock::now() + REDIAL_INTERVAL;
            let wake_at = if missing { refresh_at.min(redial_at) } else { refresh_at };
            tokio::select! {
                () = sleep_until(wake_at) => {}
                () = self.connections.broken.notified() => refresh_at = clock::now(),
                Some(ended) = dials.join_next(), if !dials.is_empty() => {
                    if let Ok(node) = ended {
                        dialling.remove(&node);
                    }
                    continue;
                }
            }
            let mut failures = SeedFailures::default();
            // A link to a removed node must not keep the client from its other seeds. Those dials
            // renew that link too, so they wait for the interval.
            let is_astray = clock::now() >= seeds_at
                && !self.cluster.members().keys().any(|node| self.connections.is_connected(*node));
            if is_astray {
                seeds_at = clock::now() + self.refresh_interval;
            }
            if (is_astray || self.connections.count() == 0)
                && !self.dial_seeds(&mut failures).await
                && let Some(error) = failures.most_telling
            {
                debug!(error = &error as &dyn std::error::Error, "no seed answers");
            }
            if clock::now() >= refresh_at {
                self.connections.refresh_clocks();
                self.refresh().await;
                refresh_at = clock::now() + self.refresh_interval;
            }
            self.dial_members(self.cluster.members(), &mut dialling, &mut dials);
        }
    }
}

/// The address of a client's socket: one that reaches IPv6 and IPv4, unless the machine lacks IPv6.
pub(crate) fn local_address() -> SocketAddr {
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    if UdpSocket::bind(both).is_ok() { both } else { (Ipv4Addr::UNSPECIFIED, 0).into() }
}

/// Lists IPv4 addresses first, because a node with a host name listens on IPv4 by default.
async fn resolve(address: &str) -> std::io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<_> = tokio::net::lookup_host(address).await?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    Ok(addresses)
}

async fn dial_member(endpoint: &Endpoint, node: NodeId, address: &str) {
    let addresses = match resolve(address).await {
        Ok(addresses) => addresses,
        Err(error) => {
            debug!(%node, address, %error, "cannot find a member's address");
            return;
        }
    };
    for address in addresses {
        match endpoint.dial(address, Some(&peer_name(node))).await {
            Ok(_) => return,
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                debug!(%node, %address, error, "cannot reach a member");
            }
        }
    }
}
