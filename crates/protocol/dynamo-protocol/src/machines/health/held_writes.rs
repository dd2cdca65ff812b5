//! Holds back writes that cannot be retried until their primary has answered a probe.
//!
//! Once such a write is sent to a dead node, its outcome is unknown. An unsent write can safely go to
//! the next primary.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_coordination::key_request::KeyRequest;
use dynamo_types::{Instant, NodeId};

use crate::machines::base::Base;
use crate::machines::base::replies::Origin;

#[derive(Debug)]
pub(crate) struct HeldWrite {
    pub(crate) origin: Origin,
    pub(crate) request: KeyRequest,
    pub(crate) deadline: Instant,
}

#[derive(Debug, Default)]
pub(super) struct HeldWrites {
    /// The writes for each primary, oldest first. They count against `NodeConfig::requests_max`.
    by_primary: BTreeMap<NodeId, Vec<HeldWrite>>,
    /// No write has an earlier deadline. `None` if no write is held.
    earliest_deadline: Option<Instant>,
}

impl HeldWrites {
    pub(super) fn hold(&mut self, primary: NodeId, write: HeldWrite) {
        let earliest = self.earliest_deadline.get_or_insert(write.deadline);
        *earliest = write.deadline.min(*earliest);
        self.by_primary.entry(primary).or_default().push(write);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_primary.is_empty()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.earliest_deadline
    }

    pub(super) fn release(&mut self, base: &Base, has_new_ranking: bool) -> Vec<HeldWrite> {
        let Some(earliest) = self.earliest_deadline else { return Vec::new() };
        let now = base.now.monotonic;
        let mut released = Vec::new();
        self.by_primary.retain(|primary, writes| {
            if has_new_ranking || now >= earliest || !base.probes.needs_probe(*primary, now) {
                released.append(writes);
            }
            !writes.is_empty()
        });
        self.earliest_deadline = (!self.is_empty()).then_some(earliest);
        released
    }
}
