//! Partition configurations: what this node learns, promises and votes, and what follows from a
//! change.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::MemberStatus;
use dynamo_messages::PeerMessage;
use dynamo_messages::peer::REGISTERS_PER_MESSAGE;
use dynamo_register::{AcceptorEffect, Answer, Register, Request};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_types::{NodeId, PartitionId, RegisterTag};

use super::Node;
use super::plans::removed;
use crate::effect::{Lane, StoreWrite};
use crate::replica::MetaTag;
use crate::rows;

impl Node {
    /// Whether a node was removed. Nobody waits for a removed node.
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.status_of(node) == Some(MemberStatus::Removed)
    }

    /// Adopts a partition configuration if it is newer than the one that this node knows.
    pub(super) fn learn_register(&mut self, id: PartitionId, register: &Register) {
        if *register > *self.registers.register(id) {
            self.registers.acceptor(id).learn(register);
            self.drive_acceptor(id);
        }
    }

    /// Another node sent the partition configurations that it knows.
    pub(super) fn registers_received(&mut self, from: NodeId, told: &[(PartitionId, Bytes)]) {
        for (id, bytes) in told {
            match self.registers.decode(*id, bytes) {
                Some(register) => {
                    self.learn_register(*id, &register);
                    self.told_register(*id, from, &register);
                }
                None => self.counters.messages_refused += 1,
            }
        }
    }

    /// A node that has forgotten its promises needs the configuration from a majority of members.
    /// This counts one of them.
    fn told_register(&mut self, id: PartitionId, from: NodeId, register: &Register) {
        if !self.registers.remembers_promises(id) {
            self.registers.acceptor(id).told(from, register);
            self.drive_acceptor(id);
            self.renew_standing(id);
        }
    }

    /// A driver asks this node to promise, to vote, or to learn.
    pub(super) fn register_request_received(
        &mut self,
        from: NodeId,
        id: PartitionId,
        bytes: &[u8],
    ) {
        let request = Request::decode(bytes).ok().filter(|request| {
            let (Request::Promise(shown) | Request::Accept(shown) | Request::Learn(shown)) =
                request;
            self.registers.is_plausible(id, shown)
        });
        let Some(request) = request else {
            self.counters.messages_refused += 1;
            return;
        };
        self.register_requested(from, id, request);
    }

    pub(super) fn register_requested(&mut self, from: NodeId, id: PartitionId, request: Request) {
        let votes = !matches!(request, Request::Learn(_));
        if votes && !self.may_vote(id) {
            // This node's disk may have been set back. The other members will soon say by which
            // checkpoints they know it. Until then the node must not vote, but it may learn.
            let (Request::Promise(shown) | Request::Accept(shown) | Request::Learn(shown)) =
                request;
            self.registers.acceptor(id).handle(from, Request::Learn(shown));
        } else {
            self.registers.acceptor(id).handle(from, request);
        }
        self.drive_acceptor(id);
    }

    pub(super) fn register_answer_received(&mut self, from: NodeId, id: PartitionId, bytes: &[u8]) {
        let answer = Answer::decode(bytes).ok();
        match answer.filter(|answer| self.registers.is_plausible(id, &answer.register)) {
            Some(answer) => self.register_answered(from, id, &answer),
            None => self.counters.messages_refused += 1,
        }
    }

    pub(super) fn register_answered(&mut self, from: NodeId, id: PartitionId, answer: &Answer) {
        self.learn_register(id, &answer.register);
        self.told_register(id, from, &answer.register);
        self.driver_answered(from, id, answer);
    }

    /// Carries out an acceptor's effects, and what follows if the partition's configuration has
    /// changed.
    pub(super) fn drive_acceptor(&mut self, id: PartitionId) {
        if let Some(before) = self.registers.refresh(id) {
            self.register_changed(id, &before);
        }
        while let Some(effect) = self.registers.acceptor(id).poll_effect() {
            match effect {
                AcceptorEffect::Store { number, state } => {
                    let row = StoreWrite::meta(rows::register_key(id), state.encode());
                    self.replica.store_meta(Vec::from([row]), MetaTag::Register(id, number));
                }
                AcceptorEffect::Answer { to, answer } if to == self.config.node => {
                    self.driver_answered(to, id, &answer);
                }
                AcceptorEffect::Answer { to, answer } => {
                    let message =
                        PeerMessage::RegisterAnswer { partition: id, bytes: answer.encode() };
                    self.send(to, Lane::Background, message);
                }
            }
        }
    }

    /// The disk has synced or refused a partition's configuration.
    pub(super) fn register_stored(&mut self, id: PartitionId, number: u64, stored: bool) {
        if stored {
            self.registers.acceptor(id).stored(number);
            if self.registers.is_synced(id) {
                self.replica.standing_synced(id);
                self.standing_is_synced(id);
                self.confirm_recorded_loss();
            }
            self.drive_acceptor(id);
        } else {
            self.transfers.unsaved.insert(id);
        }
    }

    /// A partition has a new configuration.
    fn register_changed(&mut self, id: PartitionId, before: &Register) {
        let after = *self.registers.register(id);
        self.counters.registers_changed += 1;
        self.transfers.needs_review = true;
        self.transfers.changed.insert(id);
        self.reset_progress(id, before, &after);
        if before.asks_as(&after) {
            return;
        }
        let old = before.everyone();
        // Members that a forced plan brings in begin incomplete, like joining nodes. Only a node
        // that held the partition in the epoch before has a copy that counts.
        let here = self.config.node;
        let held = before.cleaned().epoch.number.saturating_add(1) >= after.epoch.number
            && before.settled_set().contains(here);
        let is_forced = before.epoch.force != after.epoch.force;
        self.set_standing(id, is_forced && !held);
        self.fallback_orders.remove(&id);
        self.repair_event(AntiEntropyEvent::RegisterChanged { partition: id });
        self.share_partition(id);
        let new = after.everyone();
        // Nodes that are new to the partition send no reports until this node has told them by
        // which checkpoints it knows them.
        for node in new.into_iter().filter(|node| *node != here && !old.contains(node)) {
            if self.is_reachable(node) {
                self.tell_known_checkpoints(node, &[id]);
            }
        }
    }

    /// Tells the replica which part this node has in a partition now.
    pub(super) fn renew_standing(&mut self, id: PartitionId) {
        self.set_standing(id, false);
    }

    fn set_standing(&mut self, id: PartitionId, begins_anew: bool) {
        let standing = self.registers.standing(id, &removed(self.members()));
        self.replica.set_standing(id, standing, begins_anew, &mut self.counters);
        if self.registers.is_synced(id) {
            self.replica.standing_synced(id);
        }
        self.clock_durable(id);
    }

    /// The configuration and everything written under earlier ones is synced.
    fn standing_is_synced(&mut self, id: PartitionId) {
        self.clock_durable(id);
        self.exchange_for_transfer(id);
        // An incomplete copy could open no session until now.
        self.share_partition(id);
    }

    /// This node's disk was set back, so the node has forgotten some of its promises.
    pub(super) fn rolled_back(&mut self, id: PartitionId) {
        self.transfers.needs_review = true;
        self.registers.acceptor(id).rolled_back();
        self.drive_acceptor(id);
        self.renew_standing(id);
        self.ask_registers_of(id);
    }

    /// Asks all other nodes of a partition for its configuration.
    pub(super) fn ask_registers_of(&mut self, id: PartitionId) {
        let here = self.config.node;
        let register = *self.registers.register(id);
        let request = Request::Learn(register).encode();
        for node in register.everyone().into_iter().filter(|node| *node != here) {
            if self.is_reachable(node) {
                let bytes = request.clone();
                let message = PeerMessage::RegisterRequest { partition: id, bytes };
                self.send(node, Lane::Background, message);
            }
        }
    }

    /// Sends this node's configuration of a partition to a node that uses another one.
    pub(super) fn tell_register(&mut self, to: NodeId, lane: Lane, id: PartitionId) {
        let registers = Vec::from([(id, self.registers.register(id).encode())]);
        self.send(to, lane, PeerMessage::Registers { registers });
    }

    /// A node refused a message because it uses another partition configuration than `sent`. It has
    /// already told its own. If this node still uses `sent`, then `sent` is the newer one, and this
    /// node sends it to the other. Returns whether this node still uses `sent`.
    pub(super) fn was_stale(&mut self, from: NodeId, id: PartitionId, sent: RegisterTag) -> bool {
        self.counters.requests_stale += 1;
        let is_same = self.registers.tag(id) == sent;
        if is_same && from != self.config.node {
            // Send it on every foreground lane, so that it arrives before the resend.
            for lane in 0..Lane::FOREGROUND {
                self.tell_register(from, Lane::Foreground(lane), id);
            }
        }
        is_same
    }

    /// Tells anti-entropy which partitions this node shares with which nodes, where that has
    /// changed.
    pub(super) fn reshare(&mut self) {
        for node in core::mem::take(&mut self.transfers.reshare) {
            let shared = self.replica.shared_with(node);
            self.repair_event(AntiEntropyEvent::SharedWith { node, shared });
        }
    }

    // Gossip of partition configurations: once a second, a node compares digests with a random
    // member.

    pub(super) fn registers_fingerprint(&self) -> u128 {
        let target = self.transfers.target_digest;
        self.registers.fingerprint().wrapping_add(target.rotate_left(1))
    }

    pub(super) fn registers_fingerprint_received(&mut self, from: NodeId, fingerprint: u128) {
        if fingerprint != self.registers_fingerprint() {
            let groups = self.registers.groups().to_vec();
            self.send(from, Lane::Background, PeerMessage::RegisterGroups { groups });
            self.send_target_layout(from);
        }
    }

    pub(super) fn register_groups_received(&mut self, from: NodeId, groups: &[u128]) {
        let own = self.registers.groups();
        if groups.len() != own.len() {
            self.counters.messages_refused += 1;
            return;
        }
        let differ = own.iter().zip(groups).enumerate().filter(|(_, (own, theirs))| own != theirs);
        let groups = differ.fold(0, |set, (place, _)| set | 1 << place);
        self.send_target_layout(from);
        if groups != 0 {
            self.send_registers_in(from, groups);
            self.send(from, Lane::Background, PeerMessage::AskRegisterGroups { groups });
        }
    }

    pub(super) fn send_registers_in(&mut self, to: NodeId, groups: u64) {
        let registers = self.registers.in_groups(groups);
        for some in registers.chunks(REGISTERS_PER_MESSAGE) {
            let registers = some.to_vec();
            self.send(to, Lane::Background, PeerMessage::Registers { registers });
        }
    }

    /// Sends new partition configurations to all members at once, so that a reconfiguration is
    /// known everywhere within a moment.
    pub(super) fn pass_on_registers(&mut self) {
        let changed = core::mem::take(&mut self.transfers.changed);
        let here = self.config.node;
        let told: Vec<(PartitionId, Bytes)> = changed
            .into_iter()
            // One node speaks for all: the first healthy one of the partition's sets.
            .filter(|id| self.speaks_for(*id) == Some(here))
            .map(|id| (id, self.registers.register(id).encode()))
            .collect();
        if told.is_empty() {
            return;
        }
        for node in self.connected_members() {
            for some in told.chunks(REGISTERS_PER_MESSAGE) {
                let registers = some.to_vec();
                self.send(node, Lane::Background, PeerMessage::Registers { registers });
            }
        }
    }

    fn speaks_for(&self, id: PartitionId) -> Option<NodeId> {
        let everyone = self.registers.register(id).everyone();
        everyone.into_iter().find(|node| self.is_healthy(*node))
    }

    /// Whether this node may vote. First, enough other members have to say by which checkpoints
    /// they know its disk: one of them would know if the disk had been set back.
    fn may_vote(&self, id: PartitionId) -> bool {
        let register = self.registers.register(id);
        let others: BTreeSet<NodeId> =
            register.current.iter().filter(|node| *node != self.config.node).collect();
        let needed = register.majority().saturating_sub(1).min(others.len());
        !register.current.contains(self.config.node)
            || self.replica.rollback_checks(id, &others) >= needed
    }
}
