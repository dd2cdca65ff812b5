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
    pub(in crate::node) fn want_layout(
        &mut self,
        wanted: WantedLayout,
        told: Option<(Origin, Reply)>,
    ) {
        self.moves.wanted_bytes = wanted.encode();
        self.moves.wanted_digest = wanted.digest();
        self.keep_admissions(&wanted);
        self.moves.wanted = Some(wanted);
        self.forget_fallbacks();
        self.moves.restless = true;
        self.save_wanted_layout();
        if let Some((origin, reply)) = told {
            self.moves.commits.push((self.moves.wanted_stores, origin, reply));
        }
        for node in self.connected_members() {
            self.send_wanted_layout(node);
        }
        self.moves.at = self.now.monotonic;
    }

    /// Makes joining nodes members if the present target layout admits them and the next one does
    /// not name them. Its author may have been on the other side of a network partition, and only a
    /// cancel withdraws an admission (history 48). They get their share with the next plan.
    fn keep_admissions(&mut self, next: &WantedLayout) {
        let Some(present) = &self.moves.wanted else { return };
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

    pub(super) fn save_wanted_layout(&mut self) {
        if self.moves.wanted.is_none() {
            return;
        }
        self.moves.wanted_is_unsaved = false;
        let row = StoreWrite::meta(rows::wanted_layout_key(), self.moves.wanted_bytes.clone());
        self.moves.wanted_stores += 1;
        let tag = MetaTag::WantedLayout(self.moves.wanted_stores);
        self.replica.store_meta(Vec::from([row]), tag);
    }

    /// Whether one more commit may wait for the disk. If not, the node refuses it before changing
    /// anything.
    pub(in crate::node) fn has_room_for_commit(&self) -> bool {
        self.moves.commits.len() < COMMITS_MAX
    }

    pub(in crate::node) fn wanted_layout_stored(&mut self, number: u64, stored: bool) {
        self.moves.wanted_is_unsaved |= !stored;
        let commits = core::mem::take(&mut self.moves.commits);
        let (ended, others): (Vec<_>, Vec<_>) =
            commits.into_iter().partition(|(store, ..)| *store == number);
        self.moves.commits = others;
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

    pub(in crate::node) fn send_wanted_layout(&mut self, to: NodeId) {
        if self.moves.wanted.is_some() {
            let bytes = self.moves.wanted_bytes.clone();
            self.send(to, Lane::Background, PeerMessage::WantedLayout { bytes });
        }
    }

    pub(in crate::node) fn wanted_layout_received(&mut self, bytes: &[u8]) {
        if bytes == self.moves.wanted_bytes {
            return;
        }
        let (count, n) = (self.registers.count(), self.registers.replication());
        match WantedLayout::decode(bytes, count, n) {
            Ok(wanted) => {
                if Some(&wanted) > self.moves.wanted.as_ref() {
                    self.want_layout(wanted, None);
                }
            }
            Err(_) => self.counters.messages_refused += 1,
        }
    }
}
