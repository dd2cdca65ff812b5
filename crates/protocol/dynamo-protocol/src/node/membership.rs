//! Members and bucket settings: how a node merges, gossips and stores them.
//!
//! Both merge in any order to the same result. Once a second, a node sends digests of both to one
//! random other node, and the two exchange what differs. A change is also sent at once. Each node
//! announces its own name and addresses whenever the members list others, so that it can restart
//! elsewhere.
//!
//! The members are one row on disk. The node writes the row after every change, and again if that
//! failed. If it is lost all the same, the other members send its content again.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::{
    BucketTable, Gossip, GossipConfig, GossipEffect, GossipEvent, Member, MemberDetails,
    MemberStatus, Members, Stamp, SwimEvent,
};
use dynamo_messages::PeerMessage;
use dynamo_repair::hinted_handoff::HandoffEvent;
use dynamo_ring::Zone;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId};

use super::{Node, StartError};
use crate::config::{Announcement, MemberInfo, NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::{Effect, Lane, StoreWrite};
use crate::replica::MetaTag;
use crate::rows;

/// The members, and the gossip that spreads them.
#[derive(Debug)]
pub(super) struct Membership {
    gossip: Gossip,
    /// The members as the shell and the failure detector last heard of them.
    told: Members,
    /// Whether the disk refused the members' row, so that it has to be stored again.
    is_unsaved: bool,
}

impl Membership {
    /// Merges the members of the genesis, this node if it joins, and the members on disk.
    pub(super) fn recover(
        config: &NodeConfig,
        recovered: &Recovered,
        now: Instant,
        seed: u64,
        counters: &mut Counters,
    ) -> Self {
        let mut members = Members::new();
        for info in &config.members {
            members.merge_member(info.node, &first_member(info));
        }
        if let Some(info) = &config.joins {
            let member = Member { status: MemberStatus::Joining, ..first_member(info) };
            members.merge_member(info.node, &member);
        }
        let row = recovered.meta.iter().find(|(key, _)| *key == rows::members_key());
        if let Some((_, value)) = row {
            match value.as_ref().map(|value| Members::decode(value)) {
                Some(Ok(stored)) => {
                    members.merge(&stored);
                }
                // The other members send them again.
                Some(Err(_)) | None => counters.meta_rows_damaged += 1,
            }
        }
        let gossip_config =
            GossipConfig { period: config.timing.gossip_period, ..GossipConfig::new(config.node) };
        let gossip = Gossip::new(now, gossip_config, members, seed);
        Self { gossip, told: Members::new(), is_unsaved: false }
    }

    pub(super) fn members(&self) -> &Members {
        self.gossip.members()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.gossip.poll_timeout()
    }
}

impl Node {
    /// All nodes that are or were members.
    #[must_use]
    pub fn members(&self) -> &Members {
        self.membership.members()
    }

    /// The settings of all buckets, as this node knows them.
    #[must_use]
    pub fn buckets(&self) -> &BucketTable {
        &self.buckets
    }

    /// The current members, this node included.
    pub(super) fn current_members(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members().iter().filter(|(_, member)| member.status != MemberStatus::Removed)
    }

    /// The current members, except joining nodes that no plan has admitted. Such a node holds
    /// nothing and may have vanished.
    pub(super) fn admitted_members(&self) -> BTreeSet<NodeId> {
        let mut admitted = None;
        let members = self.current_members().filter(|(node, member)| {
            member.status != MemberStatus::Joining
                || admitted.get_or_insert_with(|| self.admitted()).contains(node)
        });
        members.map(|(node, _)| node).collect()
    }

    pub(super) fn other_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.current_members().map(|(node, _)| node);
        members.filter(|node| *node != self.config.node)
    }

    /// A node's status. `None` if it never was a member.
    pub(super) fn status_of(&self, node: NodeId) -> Option<MemberStatus> {
        self.members().get(node).map(|member| member.status)
    }

    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.status_of(node).is_some_and(|status| status != MemberStatus::Removed)
    }

    /// Announces this node's name and addresses if they are new, and tells the shell of all
    /// members.
    pub(super) fn begin_membership(&mut self) -> Result<(), StartError> {
        if let Some(change) = self.own_announcement() {
            let now = self.now.monotonic;
            self.membership.gossip.handle(now, GossipEvent::Decided(change));
        }
        while let Some(effect) = self.membership.gossip.poll_effect() {
            match effect {
                GossipEffect::Refused { error, .. } => return Err(StartError::Announcement(error)),
                GossipEffect::Changed => self.save_members(),
                // No node is connected yet. Each one gets the members when it connects.
                GossipEffect::Send { .. } => {}
            }
        }
        self.tell_of_members();
        Ok(())
    }

    /// Adopts a decision about members, and gossips it.
    pub(super) fn decide_members(&mut self, members: Members) {
        self.gossip_event(GossipEvent::Decided(members));
    }

    pub(super) fn gossip_event(&mut self, event: GossipEvent) {
        self.membership.gossip.handle(self.now.monotonic, event);
        self.drive_gossip(false);
    }

    /// Gossips with a random node once a second, and stores the members again if the disk refused
    /// them.
    pub(super) fn membership_timeout(&mut self) {
        let now = self.now.monotonic;
        if self.membership.poll_timeout().is_none_or(|due| due > now) {
            return;
        }
        self.membership.gossip.handle_timeout(now);
        self.drive_gossip(true);
        if self.membership.is_unsaved && !self.is_stopped() {
            self.save_members();
        }
    }

    /// Carries out the effects of gossip. Each periodic message comes with digests of the bucket
    /// settings and the partition configurations.
    fn drive_gossip(&mut self, is_periodic: bool) {
        while let Some(effect) = self.membership.gossip.poll_effect() {
            match effect {
                GossipEffect::Send { to, bytes } => {
                    // A member without a link would not get the message. All other nodes are only
                    // answered, so they have a link.
                    if self.is_member(to) && !self.is_reachable(to) {
                        continue;
                    }
                    self.send(to, Lane::Background, PeerMessage::Gossip { bytes });
                    if is_periodic {
                        self.tell_format(to);
                        let fingerprint = self.buckets.fingerprint();
                        let message = PeerMessage::BucketsFingerprint { fingerprint };
                        self.send(to, Lane::Background, message);
                        let fingerprint = self.registers_fingerprint();
                        let message = PeerMessage::RegistersFingerprint { fingerprint };
                        self.send(to, Lane::Background, message);
                    }
                }
                GossipEffect::Changed => self.members_changed(),
                GossipEffect::Refused { .. } => self.counters.gossip_refused += 1,
            }
        }
    }

    fn members_changed(&mut self) {
        self.counters.members_changed += 1;
        // This node may have forgotten a stamp that it once used, and just got it back from the
        // others. It then needs a later one for its announcement.
        if let Some(change) = self.own_announcement() {
            let now = self.now.monotonic;
            self.membership.gossip.handle(now, GossipEvent::Decided(change));
        }
        self.save_members();
        self.tell_of_members();
        self.connect_new_members();
    }

    /// This node's entry as its operator configured it. `None` if the members already list it so.
    fn own_announcement(&self) -> Option<Members> {
        let node = self.config.node;
        let Announcement { name, address, http_address } = self.config.announcement.as_ref()?;
        let known = &self.members().get(node)?.details;
        let details = MemberDetails {
            name: name.clone(),
            address: address.clone(),
            http_address: http_address.clone(),
            weight: known.weight,
            zone: known.zone.clone(),
        };
        if details == *known {
            return None;
        }
        let mut members = self.members().clone();
        members.set_details(node, details, node);
        Some(members)
    }

    fn save_members(&mut self) {
        self.membership.is_unsaved = false;
        let is_later = planted(PlantedBug::RowOfLaterFormat);
        let key = if is_later { Bytes::from_static(b"~") } else { rows::members_key() };
        let row = StoreWrite::meta(key, self.members().encode());
        self.replica.store_meta(Vec::from([row]), MetaTag::Members);
    }

    /// The disk has synced or refused the members' row.
    pub(super) fn members_saved(&mut self, stored: bool) {
        // If the disk refused a newer row, the success of an older store does not help.
        self.membership.is_unsaved |= !stored;
    }

    /// Tells the shell, the failure detector and the parts of this node what has changed about
    /// members.
    fn tell_of_members(&mut self) {
        let members = self.members().clone();
        let mut removed = Vec::new();
        for (node, member) in members.iter() {
            let before = self.membership.told.get(node);
            if before == Some(member) {
                continue;
            }
            let was_removed = before.is_some_and(|m| m.status == MemberStatus::Removed);
            if member.status == MemberStatus::Removed && !was_removed {
                self.health.remove(node);
                removed.push(node);
            }
            self.effects.push_back(Effect::MemberChanged { node, member: member.clone() });
        }
        self.membership.told = members;
        // Weights and zones determine the order of fallbacks.
        self.forget_fallbacks();
        let current: BTreeSet<NodeId> = self.current_members().map(|(node, _)| node).collect();
        self.choose_clocks();
        self.swim_event(SwimEvent::Members(current));
        if removed.is_empty() {
            return;
        }
        for node in removed {
            self.member_removed(node);
        }
        // A removed node may return with data of any partition, so the replica can no longer assume
        // that it knows all holders.
        let own: Vec<_> = self.registers.involving(self.config.node).collect();
        for id in own {
            self.renew_standing(id);
        }
    }

    /// Stops waiting for a removed node: for its reports, and for its data. The hints for it stay
    /// until a change of their replica set gives them other recipients.
    fn member_removed(&mut self, node: NodeId) {
        self.transfers.needs_review = true;
        if self.registers.involving(node).next().is_some() {
            self.transfers.reshare.insert(node);
        }
        self.handoff_event(HandoffEvent::Down(node));
        self.handoff.reroute_at = self.now.monotonic;
    }

    // Bucket settings.

    /// Another node sent a digest of its bucket settings. If it differs from this node's, the
    /// answer has a digest for each group of buckets.
    pub(super) fn buckets_fingerprint_received(&mut self, from: NodeId, fingerprint: u128) {
        if fingerprint != self.buckets.fingerprint() {
            let groups = self.buckets.groups().to_vec();
            self.send(from, Lane::Background, PeerMessage::BucketGroups { groups });
        }
    }

    /// Sends the settings of all groups that differ, and asks for the other node's.
    pub(super) fn bucket_groups_received(&mut self, from: NodeId, groups: &[u128]) {
        let Ok(groups) = groups.try_into() else {
            self.counters.messages_refused += 1;
            return;
        };
        let groups = self.buckets.differing_groups(groups);
        if groups != 0 {
            self.send_buckets_in(from, groups);
            self.send(from, Lane::Background, PeerMessage::AskBucketGroups { groups });
        }
    }
}

fn first_member(info: &MemberInfo) -> Member {
    let details = MemberDetails {
        name: info.name.clone(),
        address: info.address.clone(),
        http_address: info.http_address.clone(),
        weight: info.weight,
        zone: Zone::new(info.zone.as_str()),
    };
    let stamp = Stamp { lamport: 0, author: info.node };
    Member { status: MemberStatus::Active, stamp, details }
}
