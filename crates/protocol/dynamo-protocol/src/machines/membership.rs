//! The members: how a node merges, gossips and stores them.
//!
//! Members merge in any order to the same result. Once a second, a node sends a digest of them to
//! one random other node, and the two exchange what differs. A change is also sent at once. Each
//! node announces its own name and addresses whenever the members list others, so that it can
//! restart elsewhere. A node that may have missed a removal holds an [`inquiry`] before it merges.
//!
//! The members are one row on disk. The node writes the row after every change, and again if that
//! failed. If it is lost all the same, the other members send its content again.

mod formats;
mod inquiry;
mod liveness;
mod unknown_nodes;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::{
    DecodeGossipError, FormatUpgrade, Gossip, GossipConfig, GossipEffect, GossipEvent, Member,
    MemberDetails, MemberStatus, Members, Stamp,
};
use dynamo_messages::PeerMessage;
use dynamo_replica::{MetaTag, put_meta};
use dynamo_ring::Zone;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, Now};

use crate::config::{Announcement, MemberInfo, NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::{Effect, Lane};
use crate::machines::base::Base;
use crate::rows;
use inquiry::Inquiries;
use liveness::Detector;

pub use formats::FormatWait;
pub(crate) use inquiry::{Screened, UNCONFIRMED};

#[derive(Debug)]
pub(crate) struct MembershipState {
    here: NodeId,
    gossip: Gossip,
    /// The members as the shell last heard of them.
    told: Members,
    /// Whether the disk refused the members' row, so that it has to be stored again.
    is_unsaved: bool,
    /// Nodes that have a link and are not members. Bounded by `UNKNOWN_NODES_MAX`, beside
    /// those that an inquiry awaits.
    unknown_nodes: BTreeSet<NodeId>,
    /// Whether a member has shown this process that it counts this node among the members.
    is_acknowledged: bool,
    inquiries: Inquiries,
    detector: Detector,
    formats: FormatUpgrade,
}

pub(crate) struct Membership<'a> {
    pub(crate) state: &'a mut MembershipState,
    pub(crate) base: &'a mut Base,
}

/// What gossip has done that later machines must react to.
pub(crate) enum GossipNews {
    /// A node was sent a digest or a change of the members.
    SentTo(NodeId),
    /// The members have changed, and their row is being stored.
    Changed,
}

impl MembershipState {
    /// Merges the members of the genesis, this node if it joins, and the members on disk.
    pub(crate) fn recover(
        config: &NodeConfig,
        recovered: &Recovered,
        now: Now,
        (detector_seed, gossip_seed): (u64, u64),
        counters: &mut Counters,
    ) -> Self {
        let mut members = Members::new();
        for info in &config.members {
            members.merge_member(info.node, &first_member(info));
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
        // The configuration only proposes a zone and a weight, to members that have none (history 112).
        if let Some(info) = config.joins.as_ref().filter(|info| members.get(info.node).is_none()) {
            let (status, stamp) = (MemberStatus::Joining, Stamp::PROPOSED);
            members.merge_member(info.node, &Member { status, stamp, ..first_member(info) });
        }
        let gossip_config =
            GossipConfig { period: config.timing.gossip_period, ..GossipConfig::new(config.node) };
        Self {
            here: config.node,
            gossip: Gossip::new(now.monotonic, gossip_config, members, gossip_seed),
            told: Members::new(),
            is_unsaved: false,
            unknown_nodes: BTreeSet::new(),
            is_acknowledged: false,
            inquiries: Inquiries::new(recovered, config.joins.is_some() && row.is_none()),
            detector: Detector::new(config, now, detector_seed),
            formats: FormatUpgrade::new(now.monotonic, config.formats, config.timing.return_window),
        }
    }

    /// All nodes that are or were members.
    pub(crate) fn members(&self) -> &Members {
        self.gossip.members()
    }

    /// See [`Gossip::shows_same_members`].
    pub(crate) fn shows_same_members(&self, gossip: &[u8]) -> Option<bool> {
        self.gossip.shows_same_members(gossip)
    }

    /// The current members, this node included.
    pub(crate) fn current_members(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members().iter().filter(|(_, member)| member.status != MemberStatus::Removed)
    }

    pub(crate) fn other_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.current_members().map(|(node, _)| node);
        members.filter(|node| *node != self.here)
    }

    /// The other members in this node's zone.
    pub(crate) fn own_zone(&self) -> BTreeSet<NodeId> {
        let zone_of = |node| self.members().get(node).map(|member| &member.details.zone);
        self.other_members().filter(|node| zone_of(*node) == zone_of(self.here)).collect()
    }

    /// A node's status. `None` if it never was a member.
    pub(crate) fn status_of(&self, node: NodeId) -> Option<MemberStatus> {
        self.members().get(node).map(|member| member.status)
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.status_of(node).is_some_and(|status| status != MemberStatus::Removed)
    }

    /// Whether a node was removed. Nobody waits for a removed node.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.status_of(node) == Some(MemberStatus::Removed)
    }

    /// The disk has synced or refused the members' row.
    pub(crate) fn members_saved(&mut self, stored: bool) {
        // If the disk refused a newer row, the success of an older store does not help.
        self.is_unsaved |= !stored;
    }

    /// The other members that this node has a link to.
    pub(crate) fn connected(&self, base: &Base) -> Vec<NodeId> {
        self.other_members().filter(|node| base.is_reachable(*node)).collect()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let timers = [
            self.gossip.poll_timeout(),
            self.detector.poll_timeout(),
            self.inquiries.poll_timeout(),
        ];
        timers.into_iter().flatten().min()
    }
}

impl Membership<'_> {
    /// Announces this node's name and addresses if they are new. Fails if the other members would
    /// refuse them.
    pub(crate) fn start(&mut self) -> Result<(), DecodeGossipError> {
        self.announce();
        while let Some(effect) = self.state.gossip.poll_effect() {
            match effect {
                GossipEffect::Refused { error, .. } => return Err(error),
                GossipEffect::Changed => self.save_members(),
                // No node is connected yet. Each one gets the members when it connects.
                GossipEffect::Send { .. } => {}
            }
        }
        Ok(())
    }

    /// Takes in an event of gossip. Call [`poll_gossip`](Self::poll_gossip) afterwards.
    pub(crate) fn handle_gossip(&mut self, event: GossipEvent) {
        match event {
            GossipEvent::Received { from, bytes } if self.state.is_unconfirmed(from) => {
                self.note_answer(from, &bytes);
            }
            event => self.state.gossip.handle(self.base.now.monotonic, event),
        }
    }

    /// Begins a round of gossip with a random node, if one is due. Returns whether it was.
    pub(crate) fn begin_gossip_round(&mut self) -> bool {
        let now = self.base.now.monotonic;
        let is_due = self.state.gossip.poll_timeout().is_some_and(|due| due <= now);
        if is_due {
            self.state.gossip.handle_timeout(now);
        }
        is_due
    }

    /// Carries out the effects of gossip, up to the next one that other machines must hear of.
    pub(crate) fn poll_gossip(&mut self) -> Option<GossipNews> {
        loop {
            match self.state.gossip.poll_effect()? {
                // A member without a link would not get the message. All other nodes are only
                // answered, so they have a link.
                GossipEffect::Send { to, .. }
                    if self.state.is_member(to) && !self.base.is_reachable(to) => {}
                GossipEffect::Send { to, bytes } => {
                    self.base.send(to, Lane::Background, PeerMessage::Gossip { bytes });
                    return Some(GossipNews::SentTo(to));
                }
                GossipEffect::Changed => {
                    self.base.counters.members_changed += 1;
                    // This node may have forgotten a stamp that it once used, and just got it back
                    // from the others. It then needs a later one for its announcement.
                    self.announce();
                    self.save_members();
                    return Some(GossipNews::Changed);
                }
                GossipEffect::Refused { .. } => self.base.counters.gossip_refused += 1,
            }
        }
    }

    fn announce(&mut self) {
        if let Some(change) = self.own_announcement() {
            self.handle_gossip(GossipEvent::Decided(change));
        }
    }

    /// This node's entry as its operator configured it. `None` if the members already list it so.
    fn own_announcement(&self) -> Option<Members> {
        let node = self.base.here;
        let Announcement { name, address, http_address } =
            self.base.config.announcement.as_ref()?;
        let Member { status, stamp, details: known } = self.state.members().get(node)?;
        let is_listed =
            [&known.name, &known.address, &known.http_address] == [name, address, http_address];
        // A commit of an older release admits a node without a new stamp. The entry must still outrank
        // what the node proposes if it ever loses its disk.
        let is_unstamped = *stamp == Stamp::PROPOSED && *status != MemberStatus::Joining;
        if is_listed && !is_unstamped {
            return None;
        }
        let mut members = self.state.members().clone();
        members.announce(node, name, address, http_address).then_some(members)
    }

    /// Stores the members again if the disk has refused them.
    pub(crate) fn save_refused_members(&mut self) {
        if self.state.is_unsaved && !self.base.replica.is_stopped() {
            self.save_members();
        }
    }

    fn save_members(&mut self) {
        self.state.is_unsaved = false;
        let mut key = rows::members_key();
        if planted(PlantedBug::RowOfLaterFormat) {
            key = Bytes::from_static(b"~");
        }
        let row = put_meta(key, self.state.members().encode());
        self.base.replica.store_meta(Vec::from([row]), MetaTag::Members);
    }

    /// Tells the shell which members have changed. Returns the newly removed ones.
    pub(crate) fn tell_shell(&mut self) -> Vec<NodeId> {
        let members = self.state.members().clone();
        let mut removed = Vec::new();
        for (node, member) in members.iter() {
            let before = self.state.told.get(node);
            if before == Some(member) {
                continue;
            }
            let was_removed = before.is_some_and(|m| m.status == MemberStatus::Removed);
            if member.status == MemberStatus::Removed && !was_removed {
                self.base.health.remove(node);
                removed.push(node);
            }
            self.base.emit(Effect::MemberChanged { node, member: member.clone() });
        }
        let is_joining = self.state.status_of(self.base.here) == Some(MemberStatus::Joining);
        self.base.replica.logs.note_own_status(is_joining);
        self.state.told = members;
        removed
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

/// Nodes that were removed from the cluster for good.
pub(crate) fn removed(members: &Members) -> BTreeSet<NodeId> {
    let removed = members.iter().filter(|(_, member)| member.status == MemberStatus::Removed);
    removed.map(|(node, _)| node).collect()
}
