//! Clients that talk to a node from the first moment of its process, whatever disk it has, and also
//! after its removal.
//!
//! In the theme of rolling restarts, no new process may give a degraded answer.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::typed::TypedKey;
use dynamo_datatypes::Command;
use dynamo_messages::{Request, Update};
use dynamo_protocol::Node;
use dynamo_types::{Bucket, Instant, ObjectName, PartitionId, QuorumMet, RequestId};

use super::{Cluster, Happening, Host};
use crate::markers::Marker;
use crate::options::FaultClass;
use crate::requests::object;
use crate::theme::Theme;
use crate::workload::Operation;

/// A node that lacks a peer waits at least this long before it serves (protocol rule 11).
const WAIT_FOR_PEERS_MIN: Duration = Duration::from_millis(500);

/// How many idle clients in a thousand turn to a node that starts.
const EAGER_PER_MILLE: u32 = 500;

impl Cluster {
    /// Lets idle clients send their next request to a new process at once, as after a reconnect.
    pub(super) fn rush_to(&mut self, host: HostIndex) {
        if !self.storm {
            return;
        }
        let all_rush =
            self.options.theme == Some(Theme::Restarts) || self.is_removed_anywhere(host);
        for client in 0..self.clients.len() {
            let state = &mut self.clients[client];
            if state.current.is_none() && (all_rush || state.random.chance(EAGER_PER_MILLE)) {
                state.favourite = host;
                self.schedule(Duration::ZERO, Happening::ClientWakes(client));
            }
        }
        self.begin_changing_put(host);
        self.rush_linearizable_client_to(host);
        if self.has_just_lost(host, &self.evidence.rollbacks) {
            self.update_dormant_key(host, add("new"));
        }
    }

    /// Whether one of these losses ended the node's previous process.
    fn has_just_lost(&self, host: HostIndex, losses: &[(Instant, HostIndex)]) -> bool {
        let since = self.hosts[host].started_before;
        losses.iter().any(|(at, of)| *of == host && *at >= since)
    }

    /// Only a deleted key that all replicas have collected can return, and clients leave no key alone
    /// for that long. So the theme of restarts has a set that is deleted when a disk is copied, and gets
    /// its next member when a node starts from that copy.
    pub(super) fn fill_dormant_key(&mut self) {
        if self.options.theme == Some(Theme::Restarts) {
            let key = TypedKey::new(dormant_key(), self.options.settling_period);
            self.evidence.typed_keys.push(key);
            self.update_dormant_key(HostIndex(0), add("old"));
        }
    }

    pub(super) fn update_dormant_key(&mut self, at: HostIndex, command: Command) {
        if self.options.theme == Some(Theme::Restarts) {
            let request = RequestId(u128::from(self.random.bits()) << 64 | 2);
            let update = Update::new(dormant_key(), vec![command], request);
            self.send_request(at, Request::Update(update));
        }
    }

    /// Counts a request that reaches a node before it has tried its peers.
    pub(super) fn note_request_at_start(&mut self, host: HostIndex) {
        let state = &self.hosts[host];
        if !state.machine.as_ref().is_some_and(Node::is_starting) {
            return;
        }
        self.markers.hit(if self.has_just_lost(host, &self.evidence.rollbacks) {
            Marker::AskedOnOldDisk
        } else if self.has_just_lost(host, &self.evidence.lost_disks) {
            Marker::AskedOnNewDisk
        } else {
            Marker::AskedAtStart
        });
        self.markers.hit_if(Marker::AskedAfterRemoval, self.is_removed_anywhere(host));
    }

    /// In the theme of restarts, one node at a time is away, and only once the last one is whole again.
    /// A disk is set back late, so that much has been deleted and forgotten since its copy.
    pub(super) fn spares_restart(&self, class: FaultClass) -> bool {
        if self.options.theme != Some(Theme::Restarts) {
            return false;
        }
        let is_whole = |host: &Host| {
            host.machine.as_ref().is_some_and(|node| {
                !node.is_starting()
                    && node.incomplete_partitions() == 0
                    && node.unreachable_members().is_empty()
            })
        };
        let has_copy = self.hosts.iter().any(|host| host.disk.has_old());
        let is_early = self.now.0 < dynamo_checker::random::nanoseconds(self.options.duration) / 2;
        !self.hosts.iter().all(is_whole) || class == FaultClass::OldDisk && has_copy && is_early
    }

    /// In that theme, all other nodes run while one starts. The new process has no reason to answer
    /// below its quorum, unless the client allows it too little time.
    pub(super) fn check_answer_after_start(
        &mut self,
        operation: &Operation,
        host: HostIndex,
        met: QuorumMet,
    ) {
        let Request::Update(Update { options, .. }) = &operation.request else { return };
        let started_at = self.hosts[host].started_at;
        let is_latest = |other: &Host| other.machine.is_some() && other.started_at <= started_at;
        if self.options.theme == Some(Theme::Restarts)
            && met == QuorumMet::Degraded
            && options.timeout_ms.is_none()
            && self.now < started_at + WAIT_FOR_PEERS_MIN
            && self.hosts.iter().all(is_latest)
        {
            self.report_anomaly(format!(
                "{host} starts, and answers alone: {:?}",
                operation.request
            ));
        }
    }

    /// Whether a node has waited for its peers in vain, and now serves a copy of this partition that it
    /// does not know to be outdated: its disk was set back, or the others have replaced it.
    pub(super) fn has_outdated_copy_in_service(&self, partition: PartitionId) -> bool {
        self.host_indices().any(|host| self.serves_outdated_copy(host, partition))
    }

    /// Whether a node serves an outdated copy that nobody can correct (history 81): it has stopped
    /// waiting for its peers, and has no link to another replica.
    pub(super) fn serves_isolated_outdated_copy(
        &self,
        host: HostIndex,
        partition: PartitionId,
    ) -> bool {
        let Host { id, machine: Some(node), .. } = &self.hosts[host] else { return false };
        let is_isolated = || {
            let unreachable = node.unreachable_members();
            node.replica_set(partition).iter().all(|it| it == *id || unreachable.contains(&it))
        };
        !node.is_starting() && is_isolated() && self.serves_outdated_copy(host, partition)
    }

    fn serves_outdated_copy(&self, host: HostIndex, partition: PartitionId) -> bool {
        let Host { id, machine: Some(node), started_at, .. } = &self.hosts[host] else {
            return false;
        };
        let nodes = self.machines();
        let latest = nodes.max_by_key(|node| node.register_version(partition));
        let is_unnoticed = node.counters().rollbacks_noticed == 0 && self.was_rolled_back(host);
        let is_replaced = self.is_removed_anywhere(host)
            || latest.is_some_and(|latest| !latest.replica_set(partition).contains(*id));
        self.now >= *started_at + WAIT_FOR_PEERS_MIN
            && node.replica_set(partition).contains(*id)
            && (is_unnoticed || is_replaced)
    }
}

fn dormant_key() -> ObjectName {
    object(Bucket::redis(0), "dormant")
}

fn add(member: &'static str) -> Command {
    Command::AddMembers { members: vec![member.into()] }
}
