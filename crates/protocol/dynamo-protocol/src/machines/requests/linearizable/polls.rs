//! A home's two questions to all replicas: the vote on a proposal, and the publication of a key's decided
//! versions. Both need majorities under one partition configuration, and may be repeated at any time.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_coordination::put::{Copy, Placement};
use dynamo_ledger::{Quorum, Round, Verdict, Version};
use dynamo_messages::{OperationId, PeerMessage, ReplicaWrite, Vote, Voted, WriteOutcome};
use dynamo_types::{Durability, Instant, NodeId, ObjectName, PartitionId, Position, RegisterTag};

use super::Task;
use super::home::Stage;
use crate::machines::base::lane_of;
use crate::machines::requests::Requests;
use crate::machines::requests::operations::Operation;
use crate::replica::{IncomingWrite, Job, Place, ReplyTo};

/// How often a question is asked while no request waits for it. After that it is left to the chores,
/// so that a node without a majority comes to rest.
const ATTEMPTS_MAX: u32 = 8;

/// The first repetition after a refusal waits for `hop_timeout` halved this many times, and each further
/// one twice as long. A stale configuration or a full queue passes within milliseconds.
const HALVINGS: u32 = 7;

/// A question that waits for its quorum.
#[derive(Debug)]
pub(in crate::machines::requests) struct Poll {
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

impl Requests<'_> {
    pub(super) fn begin_vote(&mut self, partition: PartitionId, round: Round) {
        self.base.counters.ledger_rounds += 1;
        self.home(partition).stage = Stage::Waiting;
        let name = self.state.homes.names.of(partition);
        self.begin_poll(partition, name, Subject::Vote(Box::new(round)), 0);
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
        let home = self.home(partition);
        let versions: Vec<Version> = home
            .proposer
            .unpublished()
            .iter()
            .filter(|version| *version.name() == name)
            .cloned()
            .collect();
        if versions.is_empty() {
            home.publishing.remove(&name);
            return;
        }
        home.publishing.insert(name.clone());
        self.begin_poll(partition, name, Subject::Publication(versions), attempts);
    }

    /// Asks under the present configuration, and under a new id, so that no earlier answer counts.
    fn begin_poll(
        &mut self,
        partition: PartitionId,
        name: ObjectName,
        subject: Subject,
        attempts: u32,
    ) {
        let (now, force) = (self.base.now.monotonic, self.force_of(partition));
        if let Subject::Vote(round) = &subject
            && !self.home(partition).proposer.began_under(force)
        {
            // A forced replica set has not inherited the promises of the one before.
            return self.resign(partition, round);
        }
        let poll = Poll {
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
        self.ask_replicas(id, Box::new(poll));
    }

    fn ask_replicas(&mut self, id: OperationId, mut poll: Box<Poll>) {
        let position = Position::of_object(&poll.name);
        for node in self.registers.holders(poll.partition) {
            if !self.base.is_reachable(node) {
                self.replica_missed(&mut poll, node);
            } else if poll.quorum.lacks(node) {
                self.ask_one(id, &poll, position, node);
            }
        }
        poll.attempts += 1;
        poll.asked_at = self.base.now.monotonic;
        poll.wakes_at = poll.asked_at + self.base.config.timing.hop_timeout;
        self.review_poll(id, poll);
    }

    fn ask_one(&mut self, id: OperationId, poll: &Poll, position: Position, node: NodeId) {
        let (is_here, name, register) = (node == self.base.here, poll.name.clone(), poll.register);
        let message = match &poll.subject {
            Subject::Vote(round) => {
                let vote = Vote::new(id, name, register, round.proposal().clone());
                if is_here {
                    return self.holder().vote_received(node, vote);
                }
                PeerMessage::Vote(vote)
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
                PeerMessage::Write(ReplicaWrite {
                    operation: Some(id),
                    name,
                    register: Some(register),
                    hint: None,
                    pieces,
                    durability: Durability::Synced,
                    remaining_ms: self.base.remaining_ms(deadline),
                })
            }
        };
        self.base.send(node, lane_of(position), message);
    }

    /// A replica, which may be this node, has answered a vote.
    pub(crate) fn voted(&mut self, from: NodeId, answer: &Voted) {
        let id = answer.operation;
        let Some(mut poll) = self.take_poll(id) else { return };
        let (Subject::Vote(round), WriteOutcome::Stored { .. }) =
            (&mut poll.subject, answer.outcome)
        else {
            return self.poll_refused(id, poll, from, answer.outcome);
        };
        match round.judge(&answer.report, from == self.base.here) {
            Ok(Verdict::Agrees) => poll.quorum.stored(from, answer.is_complete),
            Ok(Verdict::Abstains) => poll.quorum.refused(from),
            Ok(Verdict::Outbid) => {
                self.end(id);
                return self.round_outbid(poll.partition, round);
            }
            Ok(Verdict::Reverted) => {
                self.base.replica.found_memory_reverted();
                self.end(id);
                return self.round_outbid(poll.partition, round);
            }
            Err(_) => {
                self.base.counters.messages_refused += 1;
                poll.quorum.refused(from);
            }
        }
        self.review_poll(id, poll);
    }

    /// A replica, which may be this node, has answered a write that belongs to no put.
    pub(in crate::machines::requests) fn publication_answered(
        &mut self,
        id: OperationId,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        let Some(mut poll) = self.take_poll(id) else { return };
        if poll.subject.publishes_value() {
            self.note_disk_space(from, &poll.name, outcome);
        }
        let (Subject::Publication(_), WriteOutcome::Stored { synced: true }) =
            (&poll.subject, outcome)
        else {
            return self.poll_refused(id, poll, from, outcome);
        };
        // A publication reads nothing, so an incomplete copy serves as well as a complete one.
        poll.quorum.stored(from, true);
        self.review_poll(id, poll);
    }

    fn poll_refused(
        &mut self,
        id: OperationId,
        mut poll: Box<Poll>,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        if outcome == WriteOutcome::Stale && !self.was_stale(from, poll.partition, poll.register) {
            self.end(id);
            return self.poll_again(*poll);
        }
        self.replica_missed(&mut poll, from);
        self.review_poll(id, poll);
    }

    pub(super) fn poll_lost_peer(&mut self, id: OperationId, mut poll: Box<Poll>, node: NodeId) {
        poll.quorum.refused(node);
        self.review_poll(id, poll);
    }

    /// No fallback keeps a hint for a replica that misses a publication, so anti-entropy must hurry.
    fn replica_missed(&mut self, poll: &mut Poll, node: NodeId) {
        poll.quorum.refused(node);
        if node != self.base.here && matches!(poll.subject, Subject::Publication(_)) {
            self.exchanges.note_missed_write(self.base.now.monotonic, node, poll.partition);
        }
    }

    /// Ends a poll that has its quorum, and keeps any other.
    fn review_poll(&mut self, id: OperationId, mut poll: Box<Poll>) {
        let (now, partition) = (self.base.now.monotonic, poll.partition);
        if !poll.quorum.is_met() {
            if !poll.quorum.is_possible() {
                let wait = self.base.config.timing.hop_timeout
                    / (1 << HALVINGS.saturating_sub(poll.attempts - 1));
                // A full disk refuses a whole store, so keys that were refused together must part.
                let share = u32::from(Position::of_object(&poll.name).0 as u8);
                poll.wakes_at = poll.wakes_at.min(now + wait + wait * share / 512);
            }
            return self.keep_task(id, Task::Poll(poll));
        }
        self.end(id);
        let home = self.home(partition);
        match poll.subject {
            Subject::Vote(round) => {
                home.round_time = now.saturating_since(poll.asked_at);
                let copy = |node| Copy { placement: Placement::own(node), synced: true };
                let receipt = self.receipt(&poll.quorum.holders().map(copy).collect::<Vec<_>>());
                self.round_won(partition, *round, receipt);
            }
            Subject::Publication(versions) => {
                let last = versions.last().expect("a publication has a version");
                home.proposer.published(&poll.name, last.dot());
                home.requeue_postponed();
                self.publish_key(partition, poll.name, 0);
                self.state.homes.ready.insert(partition);
            }
        }
    }

    pub(super) fn poll_timeout(&mut self, id: OperationId, poll: Box<Poll>) {
        let partition = poll.partition;
        self.base.counters.ledger_rounds_failed += 1;
        let has_requests = self.has_requests(partition);
        let is_hopeless = self.check_may_lead(partition).is_err();
        let is_spent = poll.attempts >= ATTEMPTS_MAX;
        let home = self.home(partition);
        match &poll.subject {
            Subject::Vote(round) => {
                home.stalled = u8::try_from(poll.quorum.reached()).ok();
                if is_hopeless || is_spent && !has_requests {
                    return self.resign(partition, round);
                }
            }
            Subject::Publication(_) if is_hopeless || is_spent => {
                home.publishing.remove(&poll.name);
                return;
            }
            Subject::Publication(_) => {}
        }
        if poll.quorum.is_possible() && poll.register == self.registers.tag(partition) {
            // A link may have dropped the question. If a disk is only slow, its first answer still counts.
            self.ask_replicas(id, poll);
        } else {
            self.poll_again(*poll);
        }
    }

    fn poll_again(&mut self, Poll { partition, name, subject, attempts, .. }: Poll) {
        match subject {
            Subject::Vote(_) => self.begin_poll(partition, name, subject, attempts),
            // The key may have a tombstone by now, which even a full disk takes.
            Subject::Publication(_) => self.publish_key(partition, name, attempts),
        }
    }

    fn take_poll(&mut self, id: OperationId) -> Option<Box<Poll>> {
        match self.take(id)? {
            Operation::Linearizable(Task::Poll(poll)) => return Some(poll),
            other => self.keep(id, other),
        }
        None
    }
}
