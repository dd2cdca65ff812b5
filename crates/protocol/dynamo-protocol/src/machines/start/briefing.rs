//! A **briefing** brings a starting node up to date with one member.
//!
//! It is complete when both have had the same members, bucket settings and partition configurations,
//! and the member has said by which checkpoints it knows this node's disk. At a disk's first
//! start, the member must also have stored the disk's introduction. Gossip and the other machines
//! transfer what differs. The briefing only watches their digests, and asks for new ones.
//!
//! Its questions are fingerprints that match nothing. Every release answers them with its digests, so
//! a briefing also works during an upgrade.

use alloc::vec::Vec;

use dynamo_membership::Gossip;
use dynamo_messages::PeerMessage;
use dynamo_types::NodeId;

use super::Start;
use crate::effect::Lane;
use crate::machines::base::Base;
use crate::machines::buckets::UNMATCHED;

/// Questions that follow an answer at once. A briefing usually takes two to five. If two nodes cannot
/// agree, the rest are spread over time.
const PROMPT_QUESTIONS_MAX: u8 = 12;

/// Partitions in one question for checkpoints: no more than the message may name.
const PARTITIONS_PER_QUESTION: usize = 256;

/// What a member's message shows about this node's state.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Comparison {
    Members {
        are_equal: bool,
    },
    /// One bit for each group of buckets that differs.
    Buckets(u64),
    /// One bit for each group of partition configurations that differs.
    Configurations(u64),
    Checkpoints,
}

impl Comparison {
    pub(super) fn of(message: &PeerMessage, start: &Start<'_>) -> Option<Self> {
        Some(match message {
            PeerMessage::Gossip { bytes } => {
                Self::Members { are_equal: start.membership.shows_same_members(bytes)? }
            }
            PeerMessage::BucketGroups { groups } => {
                Self::Buckets(start.buckets.table().differing_groups(groups[..].try_into().ok()?))
            }
            PeerMessage::RegisterGroups { groups } => Self::Configurations(
                start.registers.groups().differing(groups[..].try_into().ok()?),
            ),
            PeerMessage::KnownCheckpoints { .. } | PeerMessage::ClockReportsStored { .. } => {
                Self::Checkpoints
            }
            _ => return None,
        })
    }
}

/// What is still open between this node and one member.
#[derive(Debug)]
pub(super) struct Briefing {
    lacks_members: bool,
    /// The groups that have differed in every comparison. While transfers run, all groups may never be
    /// equal at one moment, but each one is at some moment.
    open_buckets: u64,
    open_configurations: u64,
    has_asked_for_buckets: bool,
    prompt_questions_left: u8,
}

impl Briefing {
    pub(super) fn new() -> Self {
        Self {
            lacks_members: true,
            open_buckets: u64::MAX,
            open_configurations: u64::MAX,
            has_asked_for_buckets: false,
            prompt_questions_left: PROMPT_QUESTIONS_MAX,
        }
    }

    /// Notes a comparison. If it has left something open, the other machines have just asked for the
    /// difference, and the next question follows theirs on the same lane.
    pub(super) fn note(&mut self, member: NodeId, comparison: Comparison, base: &mut Base) {
        let had_equal_state = self.has_equal_state();
        let question = match comparison {
            Comparison::Members { are_equal } => {
                self.lacks_members &= !are_equal;
                self.members_question()
            }
            Comparison::Buckets(differing) => {
                self.open_buckets &= differing;
                self.buckets_question()
            }
            Comparison::Configurations(differing) => {
                self.open_configurations &= differing;
                // A member sends these digests unasked, after its settings, as soon as it takes this
                // node for a member. Before that it would ignore a question.
                if !core::mem::replace(&mut self.has_asked_for_buckets, true) {
                    self.ask_promptly(member, self.buckets_question(), base);
                }
                self.configurations_question()
            }
            Comparison::Checkpoints => None,
        };
        self.ask_promptly(member, question, base);
        if self.has_equal_state() && !had_equal_state {
            // Only now is it certain which partitions the two nodes share.
            ask_for_checkpoints(member, base);
        }
    }

    pub(super) fn is_complete(&self, member: NodeId, base: &Base) -> bool {
        let copies = &base.replica.copies;
        self.has_equal_state()
            && copies.unchecked_with(member).is_empty()
            && !copies.awaits_introduction_to(member)
    }

    pub(super) fn ask_again(&self, member: NodeId, base: &mut Base) {
        let questions =
            [self.members_question(), self.configurations_question(), self.buckets_question()];
        for question in questions.into_iter().flatten() {
            base.send(member, Lane::Background, question);
        }
        ask_for_checkpoints(member, base);
    }

    fn has_equal_state(&self) -> bool {
        !self.lacks_members && self.open_buckets == 0 && self.open_configurations == 0
    }

    fn ask_promptly(&mut self, member: NodeId, question: Option<PeerMessage>, base: &mut Base) {
        if let Some(question) = question.filter(|_| self.prompt_questions_left > 0) {
            self.prompt_questions_left -= 1;
            base.send(member, Lane::Background, question);
        }
    }

    fn members_question(&self) -> Option<PeerMessage> {
        self.lacks_members.then(|| PeerMessage::Gossip { bytes: Gossip::question() })
    }

    fn buckets_question(&self) -> Option<PeerMessage> {
        (self.open_buckets != 0)
            .then_some(PeerMessage::BucketsFingerprint { fingerprint: UNMATCHED })
    }

    fn configurations_question(&self) -> Option<PeerMessage> {
        let question = PeerMessage::RegistersFingerprint { fingerprint: UNMATCHED };
        (self.open_configurations != 0).then_some(question)
    }
}

fn ask_for_checkpoints(member: NodeId, base: &mut Base) {
    for wanted in base.replica.copies.unchecked_with(member).chunks(PARTITIONS_PER_QUESTION) {
        let (known, wanted) = (Vec::new(), wanted.to_vec());
        base.send(member, Lane::Background, PeerMessage::KnownCheckpoints { known, wanted });
    }
}
