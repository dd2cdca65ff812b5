//! Tells the operator and the listeners about conditions of this node: it waits for its peers, its
//! clock is wrong, no member knows it, it was removed, or an index leaves out values.

use std::time::Duration;

use dynamo_membership::MemberStatus;
use dynamo_membership::gossip::MEMBERS_JOINED_MAX;
use dynamo_protocol::Node;
use dynamo_service::input::Standing;
use dynamo_types::{Instant, NodeId};

use crate::clock_warning::ClockWarning;

/// When a new node first warns that no member knows it. Members answer well within this time.
const UNKNOWN_WARNING_DELAY: Duration = Duration::from_secs(15);
const UNKNOWN_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Remembers what has been reported, so that no iteration repeats it too soon.
pub(super) struct Notices {
    clock_warning: ClockWarning,
    /// When to warn next if no member knows this node.
    warns_unknown_at: Instant,
    /// How many values the indexes had left out at the last warning.
    values_not_indexed: u64,
    standing: Standing,
}

impl Notices {
    pub(super) fn new(node: &Node, now: Instant, standing: Standing) -> Self {
        standing.set_starting(is_unready(node));
        standing.set_awaits_any_member(node.awaits_any_member());
        standing.set_replication(node.replication());
        standing.offer_indexes();
        let warns_unknown_at = now + UNKNOWN_WARNING_DELAY;
        Self {
            clock_warning: ClockWarning::new(),
            warns_unknown_at,
            values_not_indexed: 0,
            standing,
        }
    }

    /// Reports all conditions that are new, or due to be repeated.
    pub(super) fn review(&mut self, node: &Node, own: NodeId, now: Instant) {
        let clock_offset = node.clock_offset(own);
        self.standing.set_clock_offset(clock_offset);
        if let Some(seconds) = self.clock_warning.due(now, clock_offset) {
            tracing::warn!(
                %seconds,
                "this machine's clock is ahead of the other nodes' clocks, or behind them if \
                 negative: synchronize it, for example by NTP"
            );
        }
        self.note_start(node);
        // A build may skip millions of values, so the next warning waits until their number has doubled.
        let values = node.counters().values_not_indexed;
        if values > 2 * self.values_not_indexed {
            self.values_not_indexed = values;
            tracing::warn!(
                values,
                "a secondary index leaves out values that are too large for it, so its queries do not \
                 find them: write them again within the limits that the manual gives for indexes"
            );
        }
        self.standing.set_replication(node.replication());
        self.standing.set_awaits_any_member(node.awaits_any_member());
        if node.members().get(own).is_some_and(|member| member.status == MemberStatus::Removed) {
            self.standing.note_removal();
        }
        if now >= self.warns_unknown_at {
            self.warns_unknown_at = now + UNKNOWN_WARNING_INTERVAL;
            if let Some(reason) = why_unknown(node) {
                tracing::warn!("{reason}");
            }
        }
    }

    /// Tells the listeners and the log when the node starts or stops waiting for its peers.
    fn note_start(&self, node: &Node) {
        let is_starting = is_unready(node);
        if is_starting == self.standing.is_starting() {
            return;
        }
        self.standing.set_starting(is_starting);
        if is_starting {
            tracing::warn!("this process stood still; requests wait until it has tried its peers");
        } else {
            let unreachable = node.unreachable_members().len();
            tracing::info!(unreachable, "this node has tried its peers");
        }
    }
}

/// Whether the node has yet to try its peers, or to find the cluster after it has lost its disk.
pub(super) fn is_unready(node: &Node) -> bool {
    node.is_starting() || node.awaits_any_member()
}

/// What to tell the operator of a node that has not found its cluster.
pub(super) fn why_unknown(node: &Node) -> Option<String> {
    if node.awaits_any_member() {
        let advice = "this node has lost its disk, and no member has answered at its `seeds` yet; \
                      start the other nodes, or restart this one without `seeds` if there are none";
        return Some(advice.to_owned());
    }
    node.is_unknown_to_members().then(|| {
        if node.members().iter().count() > MEMBERS_JOINED_MAX {
            format!(
                "no member knows this node: the cluster has had {MEMBERS_JOINED_MAX} nodes, and \
                 takes no more; restore a backup into a new cluster"
            )
        } else {
            "no member knows this node yet, or most members have not connected to it; set `seeds` \
             to the addresses of running members, and check `advertise.address`"
                .to_owned()
        }
    })
}
