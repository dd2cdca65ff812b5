//! A home's two kinds of round with all replicas: the vote on a proposal, and the publication of a key's decided
//! versions. Both need majorities under one partition configuration, and may be repeated at any time.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_coordination::put::{Copy, Placement};
use dynamo_ledger::{Quorum, Round, Verdict, Version};
use dynamo_messages::{OperationId, PeerMessage, ReplicaWrite, Vote, Voted, WriteOutcome};
use dynamo_replica::{IncomingWrite, Job, Place, ReplyTo};
use dynamo_types::{Durability, Instant, NodeId, ObjectName, PartitionId, Position, RegisterTag};

use super::{Linearizable, LinearizableState, Task};
use crate::machines::base::replies::receipt;

/// How often a question is asked while no request waits for it. After that it is left to maintenance,
/// so that a node without a majority comes to rest.
const ATTEMPTS_MAX: u32 = 8;

/// The first repetition after a refusal waits for `hop_timeout` halved this many times, and each further
/// one twice as long. A stale configuration or a full queue passes within milliseconds.
const HALVINGS: u32 = 7;

/// A question that waits for its quorum.
#[derive(Debug)]
pub(super) struct QuorumRound {
    partition: PartitionId,
    /// The ledger, or the key to publish.
    name: ObjectName,
    subject: Subject,
    register: RegisterTag,
    quorum: Quorum,
    attempts: u32,
    asked_at: Instant,
    pub(super) wakes_at: Instant,
}

#[derive(Debug)]
enum Subject {
    Vote(Box<Round>),
    /// All unpublished versions of the key, oldest first. A replica stores them together.
    Publication(Vec<Version>),
}

impl Subject {
    fn publishes_value(&self) -> bool {
        let Self::Publication(versions) = self else { return false };
        versions.last().is_some_and(|last| !last.sibling().is_tombstone())
    }
}

impl Linearizable<'_> {
    pub(super) fn begin_vote(&mut self, partition: PartitionId, ledger_round: Round) {
        self.base.counters.ledger_rounds += 1;
        self.home(partition).wait();
        let name = self.state.names.of(partition);
        self.begin_round(partition, name, Subject::Vote(Box::new(ledger_round)), 0);
    }

    /// Begins the publication of each key that needs one, and has none under way.
    pub(super) fn publish(&mut self, partition: PartitionId) {
        let names: BTreeSet<ObjectName> =
            self.home(partition).due_publications().cloned().collect();
        for name in names {
            self.publish_key(partition, name, 0);
        }
    }

    fn publish_key(&mut self, partition: PartitionId, name: ObjectName, attempts: u32) {
        if let Some(versions) = self.home(partition).begin_publication(&name) {
            self.begin_round(partition, name, Subject::Publication(versions), attempts);
        }
    }

    /// Asks under the present configuration, and under a new id, so that no earlier answer counts.
    fn begin_round(
        &mut self,
        partition: PartitionId,
        name: ObjectName,
        subject: Subject,
        attempts: u32,
    ) {
        let (now, force) = (self.base.now.monotonic, self.force_of(partition));
        if let Subject::Vote(ledger_round) = &subject
            && !self.home(partition).proposer().began_under(force)
        {
            // A forced replica set has not inherited the promises of the one before.
            return self.resign(partition, ledger_round);
        }
        let round = QuorumRound {
            partition,
            name,
            subject,
            register: self.registers.tag(partition),
            quorum: Quorum::new(
                self.registers.read_set(partition),
                self.registers.write_sets(partition),
            ),
            attempts,
            asked_at: now,
            wakes_at: now,
        };
        let id = self.base.new_operation();
        self.ask_replicas(id, Box::new(round));
    }

    fn ask_replicas(&mut self, id: OperationId, mut round: Box<QuorumRound>) {
        let position = Position::of_object(&round.name);
        for node in self.registers.holders(round.partition) {
            if !self.base.is_reachable(node) {
                self.replica_missed(&mut round, node);
            } else if round.quorum.lacks(node) {
                self.ask_one(id, &round, position, node);
            }
        }
        round.attempts += 1;
        round.asked_at = self.base.now.monotonic;
        round.wakes_at = round.asked_at + self.base.config.timing.hop_timeout;
        self.review_round(id, round);
    }

    fn ask_one(&mut self, id: OperationId, round: &QuorumRound, position: Position, node: NodeId) {
        let (is_here, name, register) =
            (node == self.base.here, round.name.clone(), round.register);
        match &round.subject {
            Subject::Vote(ledger_round) => {
                let vote = Vote::new(id, name, register, ledger_round.proposal().clone());
                if is_here {
                    return self.holder().vote_received(node, vote);
                }
                let lane = self.base.lane_for(vote.ledger.value_bytes());
                self.base.send(node, lane, PeerMessage::Vote(vote));
            }
            Subject::Publication(versions) => {
                let pieces = versions.iter().map(|version| version.record().clone()).collect();
                if is_here {
                    let job = IncomingWrite {
                        register: Some(register),
                        ..IncomingWrite::new(ReplyTo::Local(id), pieces)
                    };
                    return self.base.replica.submit_at(
                        position,
                        &name,
                        Place::Own,
                        Job::Write(job),
                    );
                }
                let deadline = self.base.now.monotonic + self.base.config.timing.request_timeout;
                let write = ReplicaWrite {
                    operation: Some(id),
                    name,
                    register: Some(register),
                    hint: None,
                    pieces,
                    durability: Durability::Synced,
                    remaining_ms: self.base.remaining_ms(deadline),
                };
                self.base.send_write((node, position), write, None);
            }
        }
    }

    /// A replica, which may be this node, has answered a vote.
    pub(crate) fn voted(&mut self, from: NodeId, answer: &Voted) {
        let id = answer.operation;
        let Some(mut round) = self.take_round(id) else { return };
        let (Subject::Vote(ledger_round), WriteOutcome::Stored { .. }) =
            (&mut round.subject, answer.outcome)
        else {
            return self.round_refused(id, round, from, answer.outcome);
        };
        match ledger_round.judge(&answer.report, from == self.base.here) {
            Ok(Verdict::Agrees) => round.quorum.stored(from, answer.is_complete),
            Ok(Verdict::Abstains) => round.quorum.refused(from),
            Ok(Verdict::Outbid) => {
                self.end(id);
                return self.vote_outbid(round.partition, ledger_round);
            }
            Ok(Verdict::Reverted) => {
                self.base.replica.found_memory_reverted();
                self.end(id);
                return self.vote_outbid(round.partition, ledger_round);
            }
            Err(_) => {
                self.base.counters.messages_refused += 1;
                round.quorum.refused(from);
            }
        }
        self.review_round(id, round);
    }

    /// A replica, which may be this node, has answered a publication.
    pub(crate) fn publication_answered(
        &mut self,
        id: OperationId,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        let Some(mut round) = self.take_round(id) else { return };
        if round.subject.publishes_value() {
            self.note_disk_space(from, &round.name, outcome);
        }
        let (Subject::Publication(_), WriteOutcome::Stored { synced: true }) =
            (&round.subject, outcome)
        else {
            return self.round_refused(id, round, from, outcome);
        };
        // A publication reads nothing, so an incomplete copy serves as well as a complete one.
        round.quorum.stored(from, true);
        self.review_round(id, round);
    }

    fn round_refused(
        &mut self,
        id: OperationId,
        mut round: Box<QuorumRound>,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        if outcome == WriteOutcome::Stale
            && !self.base.was_stale(self.registers, from, round.partition, round.register)
        {
            self.end(id);
            return self.ask_again(*round);
        }
        self.replica_missed(&mut round, from);
        self.review_round(id, round);
    }

    pub(super) fn round_lost_peer(
        &mut self,
        id: OperationId,
        mut round: Box<QuorumRound>,
        node: NodeId,
    ) {
        round.quorum.refused(node);
        self.review_round(id, round);
    }

    /// Asks a replica again over its new link. The round would otherwise block the partition's requests
    /// for up to `hop_timeout` after a network partition has healed.
    pub(crate) fn operation_regained_peer(&mut self, id: OperationId, node: NodeId) {
        let Some(mut round) = self.take_round(id) else { return };
        if self.registers.is_holder(round.partition, node) && round.quorum.lacks(node) {
            round.asked_at = self.base.now.monotonic;
            self.ask_one(id, &round, Position::of_object(&round.name), node);
        }
        self.keep(id, Task::Round(round));
    }

    /// No fallback keeps a hint for a replica that misses a publication, so anti-entropy must hurry.
    fn replica_missed(&mut self, round: &mut QuorumRound, node: NodeId) {
        round.quorum.refused(node);
        if node != self.base.here && matches!(round.subject, Subject::Publication(_)) {
            self.anti_entropy.note_missed_write(self.base.now.monotonic, node, round.partition);
        }
    }

    /// Ends a round that has its quorum, and keeps any other.
    fn review_round(&mut self, id: OperationId, mut round: Box<QuorumRound>) {
        let (now, partition) = (self.base.now.monotonic, round.partition);
        if !round.quorum.is_met() || self.lacks_zones(&round) {
            if !round.quorum.is_possible() {
                let wait = self.base.config.timing.hop_timeout
                    / (1 << HALVINGS.saturating_sub(round.attempts - 1));
                // Add jitter by key: a full disk refuses a whole store, so its keys must not retry together.
                let share = u32::from(Position::of_object(&round.name).0 as u8);
                round.wakes_at = round.wakes_at.min(now + wait + wait * share / 512);
            }
            return self.keep(id, Task::Round(round));
        }
        self.end(id);
        match round.subject {
            Subject::Vote(ledger_round) => {
                let copy = |node| Copy { placement: Placement::own(node), synced: true };
                let receipt = receipt(
                    self.membership.members(),
                    &Vec::from_iter(round.quorum.holders().map(copy)),
                );
                self.vote_won(
                    partition,
                    *ledger_round,
                    now.saturating_since(round.asked_at),
                    receipt,
                );
            }
            Subject::Publication(versions) => {
                let last = versions.last().expect("a publication has a version");
                self.home(partition).published(&round.name, last.dot());
                self.publish_key(partition, round.name, 0);
                self.state.ready.insert(partition);
            }
        }
    }

    /// Whether a majority has answered, but one lost zone could take too many of its copies.
    fn lacks_zones(&mut self, round: &QuorumRound) -> bool {
        let (partition, holds) =
            (round.partition, |node| round.quorum.holders().any(|it| it == node));
        self.check_zones(partition, holds).is_err()
            && match round.subject {
                // Reads and takeovers must not depend on zones.
                Subject::Vote(_) => self.has_proposed_write(partition),
                // A replica that is away keeps its vote, and with it the version.
                Subject::Publication(_) => {
                    self.check_zones(partition, |node| self.base.is_reachable(node)).is_ok()
                }
            }
    }

    pub(super) fn round_timeout(&mut self, id: OperationId, round: Box<QuorumRound>) {
        let partition = round.partition;
        self.base.counters.ledger_rounds_failed += 1;
        let is_hopeless = self.check_may_lead(partition).is_err();
        let is_spent = round.attempts >= ATTEMPTS_MAX;
        let LinearizableState { homes, tasks, .. } = self.state;
        let home = homes.get_mut(&partition).expect("a home is never removed");
        home.retain_requests(|request| tasks.get(*request).is_some());
        match &round.subject {
            Subject::Vote(ledger_round) => {
                home.vote_stalled(round.quorum.reached());
                if is_hopeless || is_spent && !home.has_requests() {
                    return self.resign(partition, ledger_round);
                }
            }
            Subject::Publication(_) if is_hopeless || is_spent => {
                return home.end_publication(&round.name);
            }
            Subject::Publication(_) => {}
        }
        if round.quorum.is_possible() && round.register == self.registers.tag(partition) {
            // A link may have dropped the question. If a disk is only slow, its first answer still counts.
            self.ask_replicas(id, round);
        } else {
            self.ask_again(*round);
        }
    }

    fn ask_again(&mut self, QuorumRound { partition, name, subject, attempts, .. }: QuorumRound) {
        match subject {
            Subject::Vote(_) => self.begin_round(partition, name, subject, attempts),
            // The key may have a tombstone by now, which even a full disk takes.
            Subject::Publication(_) => self.publish_key(partition, name, attempts),
        }
    }
}
