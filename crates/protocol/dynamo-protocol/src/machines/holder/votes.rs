//! This replica's votes on the proposals of a home (protocol rule 12).
//!
//! A vote is a write to the partition's ledger, whose answer reports what the ledger then holds.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_messages::{PeerMessage, Vote, Voted, WriteOutcome};
use dynamo_replica::{IncomingWrite, Job, PendingVote, Place, ReplyTo};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Durability, NodeId, Position};

use super::Holder;
use crate::effect::Lane;

impl Holder<'_> {
    /// Passes the proposal of a home, which may be this node, to the ledger's slot.
    pub(crate) fn vote_received(&mut self, home: NodeId, vote: Vote) {
        let Vote { operation, name, register, ledger, .. } = vote;
        if !name.bucket.holds_ledgers() {
            self.base.counters.messages_refused += 1;
            return;
        }
        let position = Position::of_object(&name);
        let partition = self.registers.partition_of(position);
        // A round without a proposal stores nothing, so it waits for no sync.
        let (pieces, mut durability) = if ledger.is_empty() {
            (Vec::new(), Durability::Buffered)
        } else {
            (Vec::from([ledger]), Durability::Synced)
        };
        if planted(PlantedBug::AnswersBeforeSync) {
            durability = Durability::Buffered;
        }
        // The slot fills in the report, and `answer_vote` the real outcome.
        let answer = Voted::new(operation, WriteOutcome::Overloaded);
        let reply_to = ReplyTo::Vote(Box::new(PendingVote { home, partition, answer }));
        let job = IncomingWrite {
            register: Some(register),
            durability,
            ..IncomingWrite::new(reply_to, pieces)
        };
        self.base.replica.submit_at(position, &name, Place::Own, Job::Write(job));
    }

    /// Answers a vote that the slot has stored or refused. Returns the answer if this node is the home.
    pub(crate) fn answer_vote(
        &mut self,
        vote: PendingVote,
        outcome: WriteOutcome,
    ) -> Option<Voted> {
        let PendingVote { home, partition, mut answer } = vote;
        answer.outcome = outcome;
        if home == self.base.here {
            return Some(answer);
        }
        // The answer must follow the messages below, even if it is large. It has values only when
        // a new leader takes over.
        let lane = Lane::SMALL;
        if outcome == WriteOutcome::Stale {
            self.base.send(home, lane, self.registers.announcement(partition));
        }
        // The home must not count this vote for a put under settings that are known to be old.
        let settings = self.buckets.table().fingerprint();
        if self.state.told_settings.insert(home, settings) != Some(settings) {
            self.buckets.send_linearizable(self.base, (home, lane));
        }
        self.base.send(home, lane, PeerMessage::Voted(answer));
        None
    }
}
