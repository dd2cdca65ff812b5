//! The target layout: stored, sent to all members, and confirmed to its operator once it is on
//! disk.

use alloc::vec::Vec;

use dynamo_membership::{MemberStatus, Members, WantedLayout};
use dynamo_messages::{Failure, PeerMessage, Reply};
use dynamo_replica::{MetaTag, put_meta};
use dynamo_types::NodeId;

use super::Transfers;
use crate::effect::Lane;
use crate::event::ClientId;
use crate::rows;

/// Commits that may wait for the disk. Operators are few.
const COMMITS_MAX: usize = 16;
/// The members to which a node passes on a layout that it has received, in case its author cannot reach
/// them. Gossip tells any that remain. A layout takes up to hundreds of kilobytes, so not every node may
/// send it to every other.
const PASSED_ON_MAX: usize = 8;

/// Where a target layout comes from.
#[derive(Debug)]
pub(crate) enum LayoutOrigin {
    /// An operator, who gets this reply once the layout is synced here.
    Commit(ClientId, Reply),
    /// This node has renewed the plan.
    Renewal,
    Peer,
}

impl Transfers<'_> {
    /// Adopts a target layout, stores it and spreads it. Its author sends it to all members.
    pub(crate) fn adopt_target_layout(
        &mut self,
        target_layout: WantedLayout,
        origin: LayoutOrigin,
    ) {
        self.placement.set_target(target_layout, self.membership.members());
        self.state.needs_review = true;
        self.save_target_layout();
        let mut told = self.membership.connected(self.base);
        match origin {
            LayoutOrigin::Commit(client, reply) => {
                self.state.commits.push((self.state.target_stores, client, reply));
            }
            LayoutOrigin::Renewal => {}
            LayoutOrigin::Peer => {
                // The members that follow this one, so that every member follows some others.
                told.sort_by_key(|node| *node < self.base.here);
                told.truncate(PASSED_ON_MAX);
                told.sort_unstable();
            }
        }
        for node in told {
            self.send_target_layout(node);
        }
        self.state.at = self.base.now.monotonic;
    }

    /// The members with joining nodes made active, if the present target layout admits some that the
    /// next one does not name. The author of the next layout may have been on the other side of a
    /// network partition, and only a cancel withdraws an admission (history 48). These nodes get
    /// their share with the next plan.
    pub(crate) fn admissions_to_keep(&self, next: &WantedLayout) -> Option<Members> {
        let present = self.placement.target().filter(|present| present.stamp > next.cancelled)?;
        let mut members = self.membership.members().clone();
        for (node, member) in self.membership.members().iter() {
            if member.status == MemberStatus::Joining && present.names(node) && !next.names(node) {
                members.climb(node, MemberStatus::Active);
            }
        }
        (members != *self.membership.members()).then_some(members)
    }

    pub(super) fn save_target_layout(&mut self) {
        let Some(bytes) = self.placement.target_bytes().cloned() else { return };
        self.state.target_is_unsaved = false;
        let row = put_meta(rows::wanted_layout_key(), bytes);
        self.state.target_stores += 1;
        let tag = MetaTag::TargetLayout(self.state.target_stores);
        self.base.replica.store_meta(Vec::from([row]), tag);
    }

    /// Whether one more commit may wait for the disk. If not, the node refuses it before changing
    /// anything.
    pub(crate) fn has_room_for_commit(&self) -> bool {
        self.state.commits.len() < COMMITS_MAX
    }

    pub(crate) fn target_layout_stored(&mut self, number: u64, stored: bool) {
        self.state.target_is_unsaved |= !stored;
        let commits = core::mem::take(&mut self.state.commits);
        let (ended, others): (Vec<_>, Vec<_>) =
            commits.into_iter().partition(|(store, ..)| *store == number);
        self.state.commits = others;
        // If the disk refused the layout, other members may know it all the same.
        let unknown = Reply::Failed(Failure::OutcomeUnknown { reached: 0, needed: 1 });
        for (_, client, reply) in ended {
            self.base.reply(client, if stored { reply } else { unknown.clone() });
        }
    }

    pub(super) fn send_target_layout(&mut self, to: NodeId) {
        if let Some(bytes) = self.placement.target_bytes().cloned() {
            self.base.send(to, Lane::Background, PeerMessage::WantedLayout { bytes });
        }
    }

    /// Decodes a target layout that another node sent. `None` unless it is later than this node's.
    pub(crate) fn later_target_layout(&mut self, bytes: &[u8]) -> Option<WantedLayout> {
        if bytes == self.placement.target_bytes().map_or(&[][..], |own| own) {
            return None;
        }
        let received = WantedLayout::decode_any_size(bytes, self.registers.count()).ok();
        self.base.counters.messages_refused += u64::from(received.is_none());
        received.filter(|received| Some(received) > self.placement.target())
    }
}
