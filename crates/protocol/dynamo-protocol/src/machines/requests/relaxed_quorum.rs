//! How far a get or a put may depart from r and w: by a local quorum, or by degrading
//! (protocol rule 9).

use core::time::Duration;

use dynamo_coordination::put::LocalQuorum;
use dynamo_messages::{Options, Reply, Updated};
use dynamo_types::{
    Degraded, Instant, NodeId, ObjectName, Position, QuorumMet, QuorumScope, Replication,
};

use super::Requests;
use crate::machines::base::replies::Origin;
use crate::machines::buckets::Quorums;
use crate::machines::checks::names_quorum;

/// What a link carries in its first round trip. A put waits a quarter longer for each such part of
/// its value.
const ROUND_TRIP_BYTES: usize = 256 << 10;

/// What a request may do instead of waiting for r or w, as things stand now.
#[derive(Debug, Default)]
pub(super) struct RelaxedQuorum {
    /// The key's replicas in this node's zone, if the request wants a local quorum and they can
    /// form one.
    pub(super) local: Option<LocalQuorum>,
    pub(super) may_degrade: bool,
}

impl RelaxedQuorum {
    /// The fewest nodes with which the request can succeed, if that is not its r or w.
    pub(super) fn fewest_nodes(&self) -> Option<u8> {
        if self.may_degrade { Some(1) } else { self.local.as_ref().map(LocalQuorum::needed) }
    }
}

impl Requests<'_> {
    pub(super) fn quorums(&self, name: &ObjectName, options: &Options) -> Quorums {
        self.buckets.quorums(self.registers, &name.bucket, options)
    }

    /// The size of the replica set that answers the gets of a key.
    pub(super) fn read_size(&self, position: Position) -> Replication {
        self.registers.read_size(self.registers.partition_of(position))
    }

    /// How a request may relax its quorum. Its own `scope` takes the place of its bucket's `quorum`.
    pub(super) fn relaxed_quorum(
        &self,
        name: &ObjectName,
        options: &Options,
        scope: Option<QuorumScope>,
    ) -> RelaxedQuorum {
        if names_quorum(options) {
            return RelaxedQuorum::default();
        }
        let policy = self.buckets.policy(&name.bucket);
        let local = match scope.unwrap_or(policy.quorum) {
            QuorumScope::Any => None,
            QuorumScope::Local => self.local_quorum(name),
        };
        // The buckets of Redis serve degraded by default, but the cluster may have forbidden that.
        let may_degrade = policy.degraded == Degraded::Serve && self.buckets.has_cluster_settings();
        RelaxedQuorum { local, may_degrade }
    }

    fn local_quorum(&self, name: &ObjectName) -> Option<LocalQuorum> {
        let partition = self.registers.partition_of_object(name);
        // A reconfiguration carries over only what majorities of the whole sets hold. And if copies
        // count by zone, an operator has asked that no write rests on one zone.
        if self.registers.register(partition).movement.is_some() || self.placement.zones().is_some()
        {
            return None;
        }
        let replicas = self.registers.read_set(partition);
        let local =
            LocalQuorum::of(replicas.iter().filter(|node| self.is_in_own_zone(*node)).collect());
        local.is_met_by(|node| self.base.is_healthy(node)).then_some(local)
    }

    fn is_in_own_zone(&self, node: NodeId) -> bool {
        let zone = |node| self.membership.members().get(node).map(|member| &member.details.zone);
        zone(node) == zone(self.base.here)
    }

    /// The scope of a put at its coordinator. A put comes from another zone only if that zone has
    /// no local quorum, and this zone's quorum would promise its client nothing.
    pub(super) fn scope_at_coordinator(
        &self,
        origin: Origin,
        scope: Option<QuorumScope>,
    ) -> Option<QuorumScope> {
        match origin {
            Origin::Peer { node, .. } if !self.is_in_own_zone(node) => Some(QuorumScope::Any),
            Origin::Peer { .. }
            | Origin::Client(_)
            | Origin::Forward(_)
            | Origin::Deletion(_)
            | Origin::Repair => scope,
        }
    }

    /// When a request that begins now degrades: so late that a healthy cluster has answered, but
    /// early enough for the answer to reach the client.
    pub(super) fn degrade_at(&self, deadline: Instant) -> Instant {
        let now = self.base.now.monotonic;
        now + (self.base.config.timing.request_timeout / 2)
            .min(deadline.saturating_since(now) * 3 / 4)
    }

    /// The moment after a wait, which is cut to half of the time left, so that the request's next
    /// step has the other half.
    pub(super) fn within(&self, deadline: Instant, wait: Duration) -> Instant {
        let now = self.base.now.monotonic;
        now + wait.min(deadline.saturating_since(now) / 2)
    }

    /// How long a put of this many bytes waits for a silent node, if a small one waits for `usual`.
    /// A large value takes several round trips to another site. Sending it again meanwhile, to the
    /// next coordinator or to fallbacks, would only slow the first copies down.
    pub(super) fn wait_for_value(
        &self,
        usual: Duration,
        bytes: usize,
        deadline: Instant,
    ) -> Duration {
        let quarters = u32::try_from(bytes / ROUND_TRIP_BYTES).unwrap_or(u32::MAX);
        let is_far = |(node, _)| self.base.is_far(node);
        if quarters == 0 || !self.membership.current_members().any(is_far) {
            return usual;
        }
        let longer = usual.saturating_add((usual / 4).saturating_mul(quarters));
        self.within(deadline, longer).saturating_since(self.base.now.monotonic).max(usual)
    }

    /// Answers a get or a put that has succeeded, and says with which quorum.
    pub(super) fn succeed(&mut self, origin: Origin, reply: Reply, met: QuorumMet) {
        let counters = &mut self.base.counters;
        let is_get =
            matches!(reply, Reply::Object(_) | Reply::Updated(Updated { receipt: None, .. }));
        match (met, is_get) {
            (QuorumMet::Regular, _) => return self.answer(origin, reply),
            (QuorumMet::Local, true) => counters.gets_local += 1,
            (QuorumMet::Local, false) => counters.puts_local += 1,
            (QuorumMet::Degraded, true) => counters.gets_degraded += 1,
            (QuorumMet::Degraded, false) => counters.puts_degraded += 1,
        }
        let (reply, mut extras) = reply.into_parts();
        extras.quorum = met;
        self.answer(origin, reply.with(extras));
    }
}
