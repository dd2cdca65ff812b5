//! Whether this disk has ever had the cluster's settings (protocol rule 11).
//!
//! An empty table means "all defaults" on a node that has compared it with another member's. On a new
//! disk it means nothing, and must not let the buckets of Redis serve degraded. After the loss of a disk, it
//! must not reach clients as the cluster's settings either.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::{Failure, Request};
use dynamo_replica::{MetaTag, Registers, put_meta};
use dynamo_types::{Format, NodeId};

use super::{Buckets, BucketsState};
use crate::config::Recovered;
use crate::machines::base::replies::OVERLOADED;
use crate::rows;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Known {
    Never,
    /// The table has equalled another member's, and no row says so yet.
    InMemory,
    OnDisk,
}

impl Known {
    pub(super) fn recover(recovered: &Recovered) -> Self {
        let has_row = |kind| recovered.meta.iter().any(|(key, _)| key.first() == Some(&kind));
        if has_row(rows::SETTINGS_KNOWN) {
            Self::OnDisk
        } else if has_row(rows::REPORT) {
            // Older formats lack the row. A member sends its settings before any report.
            Self::InMemory
        } else {
            Self::Never
        }
    }
}

impl BucketsState {
    pub(crate) fn has_cluster_settings(&self) -> bool {
        self.known > Known::Never
    }

    /// Whether this node has lost the settings with its disk, or is new and waits to join, and no member has
    /// confirmed them since. Only an original member at its first start may assume that there are none.
    pub(super) fn are_lost(&self, registers: &Registers, here: NodeId) -> bool {
        !self.has_cluster_settings()
            && (registers.has_forgotten_all() || registers.involving(here).next().is_none())
    }

    /// Refuses a request that this node would decide from state that it has lost with its disk. The
    /// refusals end when a member has confirmed the settings, or when `force` has accepted the loss.
    pub(crate) fn check_not_lost(
        &self,
        request: &Request,
        registers: &Registers,
        here: NodeId,
    ) -> Result<(), Failure> {
        match refusal_after_loss(request) {
            Some(failure) if self.are_lost(registers, here) => Err(failure),
            _ => Ok(()),
        }
    }
}

impl Buckets<'_> {
    /// Another member has the same table.
    pub(super) fn table_confirmed(&mut self) {
        self.state.known = self.state.known.max(Known::InMemory);
        // The starts of these members wait for the answer.
        while let Some(member) = self.state.unanswered.pop_first() {
            if self.base.is_reachable(member) {
                self.send_groups(member);
            }
        }
    }

    /// Notes on the disk that it has the cluster's settings, if that is news and the format has the row.
    pub(crate) fn store_settings_known(&mut self, format: Format) {
        let is_due = self.state.known == Known::InMemory && !self.state.is_unstored;
        if is_due && format >= rows::SETTINGS_KNOWN_FROM {
            self.state.known = Known::OnDisk;
            let row = put_meta(rows::settings_known_key(), Bytes::new());
            self.base.replica.store_meta(Vec::from([row]), MetaTag::Buckets);
        }
    }
}

/// Clients retry each of these failures at another node.
fn refusal_after_loss(request: &Request) -> Option<Failure> {
    match request {
        Request::Changes(_) => Some(OVERLOADED),
        Request::GetBucket { .. }
        | Request::ListBuckets
        | Request::PutBucket { .. }
        | Request::RemoveBucket { .. }
        | Request::PutIndex(_)
        | Request::DropIndex { .. }
        | Request::ListIndexes { .. }
        | Request::Query(_)
        | Request::Revoke { .. }
        | Request::Revocations
        | Request::PlanChange { .. }
        | Request::CommitChange { .. }
        | Request::CancelMoves => Some(Failure::NotEnoughReplicas { reached: 0, needed: 1 }),
        // These need the answers of replicas, and this node's copies do not count.
        Request::Get { .. }
        | Request::Mutate(_)
        | Request::Renew { .. }
        | Request::Update(_)
        | Request::Commit(_)
        | Request::Snapshot(_)
        | Request::List { .. }
        | Request::ListFrom { .. }
        | Request::ListObjects { .. }
        | Request::ListRange(_)
        | Request::BucketSizes { .. }
        | Request::DeleteKeys { .. }
        // Operators need these to see the loss, and to recover from it.
        | Request::Explain { .. }
        | Request::Cluster
        | Request::Ring
        | Request::Transfers
        | Request::Overview
        | Request::Measurements { .. }
        | Request::Activity
        | Request::Time
        | Request::ForceMoves { .. } => None,
        Request::Extended { request, .. } => refusal_after_loss(request),
    }
}
