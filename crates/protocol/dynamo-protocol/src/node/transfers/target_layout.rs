//! The target layout: stored, sent to all members, and confirmed to its operator once it is on
//! disk.

use alloc::vec::Vec;

use dynamo_membership::{MemberStatus, WantedLayout};
use dynamo_messages::{Failure, PeerMessage, Reply};
use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use super::Node;
use crate::effect::{Lane, StoreWrite};
use crate::node::operations::Origin;
use crate::replica::MetaTag;
use crate::rows;

/// Commits that may wait for the disk. Operators are few.
const COMMITS_MAX: usize = 16;

impl Node {
    /// Adopts a target layout, stores it and sends it to all members. The operator gets the reply
    /// in `told` once the layout is synced here.
    pub(in crate::node) fn adopt_target_layout(
        &mut self,
        target_layout: WantedLayout,
        told: Option<(Origin, Reply)>,
    ) {
        self.transfers.target_bytes = target_layout.encode();
        self.transfers.target_digest = target_layout.digest();
        self.keep_admissions(&target_layout);
        self.transfers.target_layout = Some(target_layout);
        self.forget_fallbacks();
        self.transfers.needs_review = true;
        self.save_target_layout();
        if let Some((origin, reply)) = told {
            self.transfers.commits.push((self.transfers.target_stores, origin, reply));
        }
        for node in self.connected_members() {
            self.send_target_layout(node);
        }
        self.transfers.at = self.now.monotonic;
    }

    /// Makes joining nodes members if the present target layout admits them and the next one does
    /// not name them. The author of the next layout may have been on the other side of a network
    /// partition, and only a cancel withdraws an admission (history 48). These nodes get their
    /// share with the next plan.
    fn keep_admissions(&mut self, next: &WantedLayout) {
        let Some(present) = &self.transfers.target_layout else { return };
        if present.stamp <= next.cancelled || planted(PlantedBug::AdmissionLostWithPlan) {
            return;
        }
        let mut members = self.members().clone();
        for (node, member) in self.members().iter() {
            if member.status == MemberStatus::Joining && present.names(node) && !next.names(node) {
                members.climb(node, MemberStatus::Active);
            }
        }
        if members != *self.members() {
            self.decide_members(members);
        }
    }

    pub(super) fn save_target_layout(&mut self) {
        if self.transfers.target_layout.is_none() {
            return;
        }
        self.transfers.target_is_unsaved = false;
        let row = StoreWrite::meta(rows::wanted_layout_key(), self.transfers.target_bytes.clone());
        self.transfers.target_stores += 1;
        let tag = MetaTag::TargetLayout(self.transfers.target_stores);
        self.replica.store_meta(Vec::from([row]), tag);
    }

    /// Whether one more commit may wait for the disk. If not, the node refuses it before changing
    /// anything.
    pub(in crate::node) fn has_room_for_commit(&self) -> bool {
        self.transfers.commits.len() < COMMITS_MAX
    }

    pub(in crate::node) fn target_layout_stored(&mut self, number: u64, stored: bool) {
        self.transfers.target_is_unsaved |= !stored;
        let commits = core::mem::take(&mut self.transfers.commits);
        let (ended, others): (Vec<_>, Vec<_>) =
            commits.into_iter().partition(|(store, ..)| *store == number);
        self.transfers.commits = others;
        for (_, origin, reply) in ended {
            if stored {
                self.answer(origin, reply);
            } else {
                // The disk refused the layout, but other members may already know it.
                let failure = Failure::OutcomeUnknown { reached: 0, needed: 1 };
                self.fail(origin, failure);
            }
        }
    }

    pub(in crate::node) fn send_target_layout(&mut self, to: NodeId) {
        if self.transfers.target_layout.is_some() {
            let bytes = self.transfers.target_bytes.clone();
            self.send(to, Lane::Background, PeerMessage::WantedLayout { bytes });
        }
    }

    pub(in crate::node) fn target_layout_received(&mut self, bytes: &[u8]) {
        if bytes == self.transfers.target_bytes {
            return;
        }
        let (count, n) = (self.registers.count(), self.registers.replication());
        match WantedLayout::decode(bytes, count, n) {
            Ok(target_layout) => {
                if Some(&target_layout) > self.transfers.target_layout.as_ref() {
                    self.adopt_target_layout(target_layout, None);
                }
            }
            Err(_) => self.counters.messages_refused += 1,
        }
    }
}
