//! Partition configurations: what this node learns, promises and votes, and what follows from a
//! change.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::PeerMessage;
use dynamo_messages::peer::REGISTERS_PER_MESSAGE;
use dynamo_register::requests::read_set;
use dynamo_register::{AcceptorEffect, Answer, Memory, Register, Request};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_replica::{MetaTag, put_meta};
use dynamo_types::{NodeId, PartitionId};

use super::Transfers;
use crate::effect::{Effect, Lane};
use crate::machines::membership::removed;
use crate::rows;

impl Transfers<'_> {
    /// Adopts a partition configuration if it is newer than the one that this node knows.
    pub(super) fn learn_register(&mut self, id: PartitionId, register: &Register) {
        if *register > *self.registers.register(id) {
            self.registers.acceptor(id).learn(register);
            self.drive_acceptor(id);
        }
    }

    /// Another node sent the partition configurations that it knows.
    pub(crate) fn registers_received(&mut self, from: NodeId, told: &[(PartitionId, Bytes)]) {
        for (id, bytes) in told {
            match self.registers.decode(*id, bytes) {
                Some(register) => {
                    self.learn_register(*id, &register);
                    self.told_register(*id, from, &register);
                }
                None => self.base.counters.messages_refused += 1,
            }
        }
    }

    /// A node that has forgotten its promises needs the configuration from a majority of members.
    /// This counts one of them, once the start has ended. Before that the node may know only a former
    /// replica set, whose members can have lost their disks too (history 106).
    fn told_register(&mut self, id: PartitionId, from: NodeId, register: &Register) {
        if !self.registers.remembers_promises(id) && !self.base.is_starting {
            self.registers.acceptor(id).told(from, register);
            self.note_answer_to_lone_replica(id, from);
            self.drive_acceptor(id);
            self.renew_standing(id);
        }
    }

    /// A driver asks this node to promise, to vote, or to learn.
    pub(crate) fn register_request_received(
        &mut self,
        from: NodeId,
        id: PartitionId,
        bytes: &[u8],
    ) {
        let request = Request::decode(bytes).ok();
        match request.filter(|request| self.registers.is_plausible(id, &shown_in(request))) {
            Some(request) => {
                if let Request::Learn(shown) = &request {
                    self.note_question(from, id, shown);
                }
                self.register_requested(from, id, request);
            }
            None => self.base.counters.messages_refused += 1,
        }
    }

    pub(super) fn register_requested(
        &mut self,
        from: NodeId,
        id: PartitionId,
        mut request: Request,
    ) {
        let votes = !matches!(request, Request::Learn(_));
        if votes && !self.may_vote(id) {
            // This node's disk may have been set back. The other members will soon say by which
            // checkpoints they know it. Until then the node must not vote, but it may learn.
            request = Request::Learn(shown_in(&request));
        }
        self.registers.acceptor(id).handle(from, request);
        self.drive_acceptor(id);
    }

    pub(crate) fn register_answer_received(&mut self, from: NodeId, id: PartitionId, bytes: &[u8]) {
        let answer = Answer::decode(bytes).ok();
        match answer.filter(|answer| self.registers.is_plausible(id, &answer.register)) {
            Some(answer) => self.register_answered(from, id, &answer),
            None => self.base.counters.messages_refused += 1,
        }
    }

    fn register_answered(&mut self, from: NodeId, id: PartitionId, answer: &Answer) {
        self.learn_register(id, &answer.register);
        self.told_register(id, from, &answer.register);
        self.driver_answered(from, id, answer);
    }

    /// Carries out an acceptor's effects, and what follows if the partition's configuration has
    /// changed.
    pub(crate) fn drive_acceptor(&mut self, id: PartitionId) {
        if let Some(before) = self.registers.refresh(id) {
            self.register_changed(id, &before);
        }
        while let Some(effect) = self.registers.acceptor(id).poll_effect() {
            match effect {
                AcceptorEffect::Store { number, state } => {
                    let row = put_meta(rows::register_key(id), state.encode());
                    self.base.replica.store_meta(Vec::from([row]), MetaTag::Register(id, number));
                }
                AcceptorEffect::Answer { to, answer } if to == self.base.here => {
                    self.driver_answered(to, id, &answer);
                }
                AcceptorEffect::Answer { to, answer } => {
                    let message =
                        PeerMessage::RegisterAnswer { partition: id, bytes: answer.encode() };
                    self.base.send(to, Lane::Background, message);
                }
            }
        }
    }

    /// The disk has synced or refused a partition's configuration.
    pub(crate) fn register_stored(&mut self, id: PartitionId, number: u64, stored: bool) {
        if stored {
            self.registers.acceptor(id).stored(number);
            if self.registers.is_synced(id) {
                self.base.replica.copies.standing_synced(id);
                self.standing_is_synced(id);
                self.confirm_recorded_loss();
            }
            self.drive_acceptor(id);
        } else {
            self.state.unsaved.insert(id);
        }
    }

    /// Lets the shell forget that the disk lost writes, once the disk records both consequences:
    /// the node's copies, if it has any, are incomplete, and it has forgotten its promises.
    pub(crate) fn confirm_recorded_loss(&mut self) {
        if self.state.loss_is_unconfirmed
            && self.base.replica.copies.has_recorded_incompleteness()
            && self.registers.are_all_synced()
        {
            self.state.loss_is_unconfirmed = false;
            self.base.emit(Effect::IncompletenessRecorded);
        }
    }

    /// A partition has a new configuration.
    fn register_changed(&mut self, id: PartitionId, before: &Register) {
        let after = *self.registers.register(id);
        self.base.counters.registers_changed += 1;
        self.state.needs_review = true;
        self.state.changed.insert(id);
        self.tell_logs_smallest_set();
        self.report_missed_comparisons(id, before, &after);
        self.reset_progress(id, before, &after);
        if before.epoch != after.epoch {
            self.state.asked_at.remove(&id);
            self.state.answered_by.remove(&id);
            self.state.epoch_began.insert(id, self.base.now.monotonic);
        }
        if before.asks_as(&after) {
            return;
        }
        let old = before.everyone();
        // Members that a forced plan brings in begin incomplete, like joining nodes. Only a node
        // that held the partition in the epoch before has a copy that counts.
        let here = self.base.here;
        let held = before.cleaned().epoch.number.saturating_add(1) >= after.epoch.number
            && before.settled_set().contains(here);
        let is_forced = before.epoch.force != after.epoch.force;
        let has_missed_transfer = self.facts().has_missed_own_transfer(id, before);
        if has_missed_transfer {
            self.registers.acceptor(id).rolled_back();
        }
        // A quorum of a smaller set could consist of survivors that lack a write (history 148).
        let (was, is) = (before.settled_set(), after.settled_set());
        let must_compare =
            is.len() < was.len() && is.iter().filter(|node| was.contains(*node)).count() > 1;
        self.set_standing(id, is_forced && (!held || must_compare));
        // A forced plan may have named this node while it was away. Its other partitions are intact then.
        if has_missed_transfer && !is_forced {
            self.base.replica.notice_loss(&mut self.base.counters);
        }
        self.placement.forget_fallbacks_of(id);
        if read_set(before).first() == here && read_set(&after).first() != here {
            self.placement.note_home_moved(id, self.base.now.monotonic);
        }
        self.anti_entropy_machine()
            .repair_event(AntiEntropyEvent::RegisterChanged { partition: id });
        self.anti_entropy_machine().share_partition(id);
        let new = after.everyone();
        // Nodes that are new to the partition send no reports until this node has told them by
        // which checkpoints it knows them.
        for node in new.into_iter().filter(|node| *node != here && !old.contains(node)) {
            if self.base.is_reachable(node) {
                self.reports().tell_known_checkpoints(node, &[id]);
            }
        }
    }

    /// Tells the logs how many losses the cluster's smallest replica set tolerates, once this node knows the
    /// present sets.
    pub(crate) fn tell_logs_smallest_set(&mut self) {
        let is_alone = || {
            self.membership.other_members().next().is_none()
                && self.registers.remembers_promises(PartitionId(0))
        };
        if self.state.has_agreed_with_member || !self.base.is_starting && is_alone() {
            self.base.replica.logs.set_tolerated(self.registers.least_spare_replicas());
        }
    }

    /// Tells the replica which part this node has in a partition now.
    fn renew_standing(&mut self, id: PartitionId) {
        self.set_standing(id, false);
    }

    fn set_standing(&mut self, id: PartitionId, begins_anew: bool) {
        let standing = self.registers.standing(id, &removed(self.membership.members()));
        self.base.replica.set_standing(id, standing, begins_anew, &mut self.base.counters);
        if self.registers.is_synced(id) {
            self.base.replica.copies.standing_synced(id);
        }
        self.reports().clock_durable(id);
    }

    /// The configuration and everything written under earlier ones is synced.
    fn standing_is_synced(&mut self, id: PartitionId) {
        self.reports().clock_durable(id);
        self.exchange_for_transfer(id);
        // An incomplete copy could open no session until now.
        self.anti_entropy_machine().share_partition(id);
    }

    /// This node's disk was set back, so the node has forgotten its promises. They may have been about any
    /// partition, also one in which it had no role when the disk was copied.
    pub(crate) fn rolled_back(&mut self) {
        self.state.needs_review = true;
        for id in self.registers.count().partitions() {
            self.registers.acceptor(id).rolled_back();
            self.drive_acceptor(id);
            self.renew_standing(id);
        }
        self.ask_forgotten_registers();
    }

    /// Stops waiting for the reports and the data of nodes that were just removed.
    pub(crate) fn members_removed(&mut self, removed: &[NodeId]) {
        self.state.needs_review = true;
        self.base.replica.logs.doubt();
        let involved =
            removed.iter().filter(|node| self.registers.involving(**node).next().is_some());
        self.state.reshare.extend(involved);
        // The hints for them stay until a change of their replica set gives them other recipients.
        self.handoff.reroute_soon(self.base.now.monotonic);
        // A removed node may return with data of any partition, so the replica can no longer assume
        // that it knows all holders.
        for id in self.registers.involving(self.base.here).collect::<Vec<_>>() {
            self.renew_standing(id);
        }
    }

    /// Asks for the configurations of the partitions about which this node has forgotten its promises.
    pub(crate) fn ask_forgotten_registers(&mut self) {
        for id in self.registers.forgotten() {
            // The questions of a replica also show the others that it needs a new epoch. Any other node
            // stops asking once it knows the present epoch.
            let is_asking = matches!(self.registers.memory(id), Memory::Asking { .. });
            if is_asking || self.registers.is_involved(id, self.base.here) {
                self.ask_registers_of(id);
            }
        }
    }

    /// Asks all other nodes of a partition for its configuration. A lone replica asks all members.
    fn ask_registers_of(&mut self, id: PartitionId) {
        let register = *self.registers.register(id);
        let asked = if self.facts().is_lost_alone(id) {
            self.membership.other_members().collect()
        } else {
            register.everyone()
        };
        for node in asked {
            if node != self.base.here && self.base.is_reachable(node) {
                self.send_register_request(node, id, &Request::Learn(register));
            }
        }
    }

    pub(super) fn send_register_request(&mut self, to: NodeId, id: PartitionId, request: &Request) {
        let message = PeerMessage::RegisterRequest { partition: id, bytes: request.encode() };
        self.base.send(to, Lane::Background, message);
    }

    /// Tells anti-entropy which partitions this node shares with which nodes, where that has
    /// changed.
    pub(crate) fn reshare(&mut self) {
        for node in core::mem::take(&mut self.state.reshare) {
            self.anti_entropy_machine().share_with(node);
        }
    }

    // Gossip of partition configurations: once a second, a node compares digests with a random
    // member.

    pub(crate) fn send_registers_fingerprint(&mut self, to: NodeId) {
        let fingerprint = self.placement.fingerprint(self.registers);
        self.base.send(to, Lane::Background, PeerMessage::RegistersFingerprint { fingerprint });
    }

    pub(crate) fn registers_fingerprint_received(&mut self, from: NodeId, fingerprint: u128) {
        if fingerprint != self.placement.fingerprint(self.registers) {
            self.send_register_groups(from);
        } else if self.membership.is_member(from) {
            self.state.has_agreed_with_member = true;
        }
    }

    /// Lets a node find out which of the two knows later configurations, or a later target layout.
    pub(crate) fn send_register_groups(&mut self, to: NodeId) {
        let groups = self.registers.groups().0.to_vec();
        self.base.send(to, Lane::Background, PeerMessage::RegisterGroups { groups });
        self.send_target_layout(to);
    }

    pub(crate) fn register_groups_received(&mut self, from: NodeId, groups: &[u128]) {
        let Ok(groups) = groups.try_into() else {
            self.base.counters.messages_refused += 1;
            return;
        };
        let groups = self.registers.groups().differing(groups);
        self.send_target_layout(from);
        if groups != 0 {
            self.send_registers_in(from, groups);
            self.base.send(from, Lane::Background, PeerMessage::AskRegisterGroups { groups });
        }
    }

    pub(crate) fn send_registers_in(&mut self, to: NodeId, groups: u64) {
        let registers = self.registers.in_groups(groups);
        for some in registers.chunks(REGISTERS_PER_MESSAGE) {
            let registers = some.to_vec();
            self.base.send(to, Lane::Background, PeerMessage::Registers { registers });
        }
    }

    /// Sends new partition configurations to all members at once, so that a reconfiguration is
    /// known everywhere within a moment.
    pub(crate) fn pass_on_registers(&mut self) {
        let changed = core::mem::take(&mut self.state.changed);
        let here = self.base.here;
        let told: Vec<(PartitionId, Bytes)> = changed
            .into_iter()
            // One node speaks for all: the first healthy one of the partition's sets.
            .filter(|id| self.speaks_for(*id) == Some(here))
            .map(|id| (id, self.registers.register(id).encode()))
            .collect();
        if told.is_empty() {
            return;
        }
        for node in self.membership.connected(self.base) {
            for some in told.chunks(REGISTERS_PER_MESSAGE) {
                let registers = some.to_vec();
                self.base.send(node, Lane::Background, PeerMessage::Registers { registers });
            }
        }
    }

    fn speaks_for(&self, id: PartitionId) -> Option<NodeId> {
        let everyone = self.registers.register(id).everyone();
        everyone.into_iter().find(|node| self.base.is_healthy(*node))
    }

    /// Whether this node may vote. First, enough other members have to say by which checkpoints
    /// they know its disk: one of them would know if the disk had been set back.
    fn may_vote(&self, id: PartitionId) -> bool {
        let register = self.registers.register(id);
        let others: BTreeSet<NodeId> =
            register.current.iter().filter(|node| *node != self.base.here).collect();
        let needed = register.majority().saturating_sub(1).min(others.len());
        !register.current.contains(self.base.here)
            || self.base.replica.copies.rollback_checks(id, &others) >= needed
    }
}

pub(super) fn shown_in(request: &Request) -> Register {
    let (Request::Promise(shown) | Request::Accept(shown) | Request::Learn(shown)) = request;
    *shown
}
