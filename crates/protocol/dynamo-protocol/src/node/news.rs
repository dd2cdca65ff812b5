//! News that concerns several machines: a link, the members, the format or the target layout
//! have changed. Each method lists the machines that hear of it, in order.

use dynamo_membership::{Gossip, GossipEvent, Members, SwimEvent, WantedLayout};
use dynamo_messages::PeerMessage;
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_repair::hinted_handoff::HandoffEvent;
use dynamo_types::{Format, NodeId};

use super::Node;
use crate::effect::Lane;
use crate::machines::base::Owner;
use crate::machines::membership::GossipNews;
use crate::machines::transfers::LayoutOrigin;

impl Node {
    pub(super) fn peer_connected(&mut self, node: NodeId) {
        if !self.membership.is_member(node) {
            // The node counts as connected once gossip has made it a member.
            if self.membership.note_unknown(node) {
                self.gossip_event(GossipEvent::Connected(node));
            } else {
                self.base.counters.messages_refused += 1;
            }
            return;
        }
        self.base.health.connected(node, self.base.now.monotonic);
        self.health().link_changed(node);
        self.start().peer_connected(node);
        self.time.forget_monotonic_clock(node);
        // Ask for the clock first: the expiry of new versions depends on the cluster's time.
        self.time().ask_clock(node);
        self.revocations().send_fingerprint(node);
        self.handoff().handoff_event(HandoffEvent::Up(node));
        self.anti_entropy_machine().peer_connected(node);
        self.settling().link_changed(node);
        self.reports().report_all(node);
        self.bucket_settings().send_all_buckets(node);
        self.gossip_event(GossipEvent::Connected(node));
        self.swim_event(SwimEvent::Linked(node));
        self.transfers().send_register_groups(node);
        self.transfers().ask_forgotten_registers();
        for id in self.base.operations.timed() {
            if self.base.operations.owner(id) == Some(Owner::Linearizable) {
                self.linearizable().operation_regained_peer(id, node);
            }
        }
    }

    pub(super) fn peer_lost(&mut self, node: NodeId) {
        self.membership.forget_unknown(node);
        self.membership().drop_held(node);
        if !self.base.health.is_connected(node) {
            return;
        }
        self.base.link_broke(node);
        self.health().link_changed(node);
        self.start.peer_lost(node);
        self.holder.peer_lost(node);
        self.feeds.peer_lost(self.base.now.monotonic, node);
        self.handoff().handoff_event(HandoffEvent::Down(node));
        self.anti_entropy_machine().repair_event(AntiEntropyEvent::PeerLost { node });
        self.settling().link_changed(node);
        self.reports().reports_lost(node);
        self.time.forget_monotonic_clock(node);
        self.requests().drop_gated(node);
        self.requests().promote_short_gets();
        for id in self.base.operations.timed() {
            match self.base.operations.owner(id) {
                Some(Owner::Linearizable) => self.linearizable().operation_lost_peer(id, node),
                Some(Owner::Requests) => self.requests().operation_lost_peer(id, node),
                Some(Owner::Listings) => self.listings().operation_lost_peer(id, node),
                Some(Owner::Handoff(_) | Owner::SizeChecks | Owner::Transfers) | None => {}
            }
        }
    }

    /// Sends the probes and reports that are due, and routes waiting writes by the new ranking.
    pub(super) fn review_health(&mut self) {
        self.send_probes();
        let has_changed = self.health().review();
        let released = self.health.release_writes(&self.base, has_changed);
        if has_changed || !released.is_empty() {
            self.requests().withdraw_from_slow_disk();
            for write in released {
                self.route_held(write);
            }
            self.settle();
            self.send_probes();
        }
    }

    fn send_probes(&mut self) {
        for node in self.base.probes.handle_timeout(self.base.now.monotonic) {
            self.time().ask_clock(node);
        }
    }

    /// Takes in what an inquiry has held back, if that is due: first the members, then the messages.
    pub(super) fn review_inquiry(&mut self) {
        let Some(released) = self.membership().review_inquiry() else { return };
        for (from, news) in &released.news {
            self.gossip_event(GossipEvent::Received { from: *from, bytes: news.encode() });
        }
        if self.base.is_starting && !released.news.is_empty() {
            // The briefings have compared the members before this merge.
            for member in self.membership.connected(&self.base) {
                let question = PeerMessage::Gossip { bytes: Gossip::question() };
                self.base.send(member, Lane::Background, question);
            }
        }
        for (from, envelope) in released.messages {
            if released.is_late && matches!(envelope.message, PeerMessage::Clock { .. }) {
                // The wait has blurred this reading.
                self.time().ask_clock(from);
            }
            self.envelope_received(from, envelope);
            self.settle();
        }
    }

    /// Adopts a decision about members, and gossips it.
    pub(super) fn decide_members(&mut self, members: Members) {
        self.gossip_event(GossipEvent::Decided(members));
    }

    pub(super) fn gossip_event(&mut self, event: GossipEvent) {
        let awaited_any_member = self.awaits_any_member();
        self.membership().handle_gossip(event);
        if awaited_any_member && !self.awaits_any_member() {
            // The node has found its cluster, but still has the partition configurations of the genesis.
            self.start().begin_again();
        }
        self.drive_gossip(false);
    }

    pub(super) fn gossip_timeout(&mut self) {
        if self.membership().begin_gossip_round() {
            self.drive_gossip(true);
            self.membership().greet_unknown_nodes();
            self.drive_gossip(false);
            self.membership().save_refused_members();
            self.revocations().save_refused();
        }
    }

    /// Passes on the news of gossip. A periodic round also compares the format, the revocations,
    /// the bucket settings and the partition configurations.
    fn drive_gossip(&mut self, is_periodic: bool) {
        while let Some(news) = self.membership().poll_gossip() {
            match news {
                GossipNews::SentTo(node) if is_periodic => {
                    self.membership().tell_format(node);
                    self.revocations().send_fingerprint(node);
                    self.bucket_settings().send_fingerprint(node);
                    self.transfers().send_registers_fingerprint(node);
                }
                GossipNews::SentTo(_) => {}
                GossipNews::Changed => {
                    self.spread_members();
                    for node in self.membership.newly_known() {
                        self.membership.forget_unknown(node);
                        self.peer_connected(node);
                    }
                }
            }
        }
    }

    /// Tells the shell and the machines what has changed about the members.
    pub(super) fn spread_members(&mut self) {
        let removed = self.membership().tell_shell();
        // Weights and zones determine the order of fallbacks.
        self.placement.forget_fallbacks(self.membership.members());
        let own_zone = self.membership.own_zone();
        self.base.health.set_own_zone(own_zone.clone());
        self.anti_entropy.prefer_sources(own_zone);
        self.time().choose_clocks();
        let current = self.membership.current_members().map(|(node, _)| node).collect();
        self.swim_event(SwimEvent::Members(current));
        self.health.request_review(self.base.now.monotonic);
        for node in &removed {
            self.health().link_changed(*node);
            self.handoff().handoff_event(HandoffEvent::Down(*node));
        }
        if !removed.is_empty() {
            self.transfers().members_removed(&removed);
        }
    }

    pub(super) fn swim_event(&mut self, event: SwimEvent) {
        for member in self.membership().handle_swim(event) {
            self.time().member_started(member);
        }
    }

    pub(super) fn swim_timeout(&mut self) {
        for member in self.membership().handle_swim_timeout() {
            self.time().member_started(member);
        }
    }

    /// A message shows that its sender uses a format. This node uses it too, before it handles that
    /// message.
    pub(super) fn format_heard(&mut self, format: Format) {
        if format > self.membership.format() {
            self.raise_format(format);
        }
    }

    pub(super) fn raise_format(&mut self, format: Format) {
        for node in self.membership().raise_format(format) {
            self.peer_lost(node);
        }
        self.membership().tell_format_to_all();
    }

    pub(super) fn target_layout_received(&mut self, bytes: &[u8]) {
        if let Some(target_layout) = self.transfers().later_target_layout(bytes) {
            self.adopt_target_layout(target_layout, LayoutOrigin::Peer);
        }
    }

    pub(super) fn adopt_target_layout(&mut self, layout: WantedLayout, origin: LayoutOrigin) {
        if let Some(members) = self.transfers().admissions_to_keep(&layout) {
            self.decide_members(members);
        }
        self.transfers().adopt_target_layout(layout, origin);
    }

    /// Runs a round of transfers. It may change this node's status, and the target layout.
    pub(super) fn transfers_timeout(&mut self) {
        if !self.transfers().run_round() {
            return;
        }
        let has_operations = self.base.operations.waiting() + self.requests.unlisted_gets() > 0;
        if let Some(members) = self.transfers().advance_own_status(has_operations) {
            self.decide_members(members);
        }
        self.transfers().offer_orphans();
        self.handoff().reroute_hints();
        self.handoff().note_empty_backlogs();
        if let Some(target_layout) = self.transfers().renewed_plan() {
            self.adopt_target_layout(target_layout, LayoutOrigin::Renewal);
        }
    }
}
