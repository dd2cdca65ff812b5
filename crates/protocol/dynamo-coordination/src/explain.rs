//! Asks what each replica of an object holds.
//!
//! An explanation asks every reachable replica, and every other reachable node for hints. It waits
//! for all answers, but for one second at most, because operators need it most when some nodes do
//! not answer. It uses no quorum, shows every version and repairs nothing, so it changes no data.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::datatypes::{Command, Kind, Outcome, State};
use dynamo_messages::{
    Explanation, HintView, ReadOutcome, ReplicaState, ReplicaView, SiblingView, TypedVersion,
};
use dynamo_types::{Instant, NodeId, PartitionId};
use dynamo_versioning::{Content, Dot, Record, Sibling};

use crate::pieces::PieceTally;

/// How long to wait for silent nodes: much longer than an answer takes, and short enough for a
/// person who waits.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Which nodes to ask.
#[derive(Debug, Clone)]
pub struct ExplainPlan {
    /// The object's partition.
    pub partition: PartitionId,
    /// The replica set, and whether each replica can be reached.
    pub replicas: Vec<(NodeId, bool)>,
    /// Other reachable nodes. Any of them may keep a hint.
    pub others: Vec<NodeId>,
    /// How long ago the partition was last verified, as far as this node knows.
    pub verified_ms_ago: Option<u64>,
    /// When the client stops waiting.
    pub deadline: Instant,
}

/// What the owner reports to [`Explain`].
#[derive(Debug, Clone)]
pub enum ExplainEvent {
    /// A node answered, or sent a piece of its answer.
    Answered {
        /// The node.
        from: NodeId,
        /// What it holds of the object.
        outcome: ReadOutcome,
    },
    /// The connection to a node broke, so it will not answer.
    Lost {
        /// The node.
        node: NodeId,
    },
}

/// What the owner must do for [`Explain`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExplainEffect {
    /// Read the object at a node, with all values: the explanation states their lengths.
    Ask {
        /// The node.
        node: NodeId,
    },
    /// Send the client this explanation. Emitted once.
    Explained(Explanation),
}

/// What is known of one node's answer.
#[derive(Debug)]
enum Answer {
    /// The pieces of the record that have arrived.
    Waiting(Record, PieceTally),
    Whole(Record),
    Without(ReplicaState),
}

/// The state machine of one explanation.
#[derive(Debug)]
pub struct Explain {
    partition: PartitionId,
    replicas: Vec<(NodeId, Answer)>,
    /// The hints that other nodes keep.
    others: Vec<(NodeId, Answer)>,
    /// The versions of all answers, once the explanation is complete.
    versions: BTreeMap<Dot, Record>,
    verified_ms_ago: Option<u64>,
    ends: Instant,
    done: bool,
    effects: VecDeque<ExplainEffect>,
}

impl Explain {
    /// Asks every reachable replica, and every other reachable node.
    #[must_use]
    pub fn new(plan: ExplainPlan, now: Instant) -> Self {
        let mut effects = VecDeque::new();
        let mut ask = |(node, reachable): (NodeId, bool)| {
            if !reachable {
                return (node, Answer::Without(ReplicaState::Unreachable));
            }
            effects.push_back(ExplainEffect::Ask { node });
            (node, Answer::Waiting(Record::new(), PieceTally::default()))
        };
        let mut explain = Self {
            partition: plan.partition,
            replicas: plan.replicas.into_iter().map(&mut ask).collect(),
            others: plan.others.into_iter().map(|node| ask((node, true))).collect(),
            versions: BTreeMap::new(),
            verified_ms_ago: plan.verified_ms_ago,
            ends: plan.deadline.min(now + WAIT_MAX),
            done: false,
            effects,
        };
        explain.settle();
        explain
    }

    /// Updates the explanation with an event.
    pub fn handle(&mut self, event: ExplainEvent) {
        match event {
            ExplainEvent::Answered { from, outcome } => self.answered(from, outcome),
            ExplainEvent::Lost { node } => {
                if let Some(answer) = self.awaited(node) {
                    *answer = Answer::Without(ReplicaState::Unreachable);
                }
            }
        }
        self.settle();
    }

    /// Handles the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now >= self.ends {
            self.finish();
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        (!self.done).then_some(self.ends)
    }

    /// The next thing that the owner must do.
    pub fn poll_effect(&mut self) -> Option<ExplainEffect> {
        self.effects.pop_front()
    }

    /// What the explained versions hold, if they are those of a typed value.
    #[must_use]
    pub fn typed_versions(&self) -> Vec<TypedVersion> {
        self.versions().flat_map(Record::writes).filter_map(typed_version).collect()
    }

    /// The explained versions, each as a record of its own. Unlike [`typed_versions`](Self::typed_versions),
    /// this decodes none of them.
    pub fn versions(&self) -> impl Iterator<Item = &Record> {
        self.versions.values()
    }

    /// Whether the explanation is complete and taken.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.done && self.effects.is_empty()
    }

    /// The answer of a node that is still awaited.
    fn awaited(&mut self, node: NodeId) -> Option<&mut Answer> {
        let mut asked = self.replicas.iter_mut().chain(&mut self.others);
        let asked = asked.find(|(asked, _)| *asked == node);
        asked.map(|(_, answer)| answer).filter(|answer| matches!(answer, Answer::Waiting(..)))
    }

    fn answered(&mut self, from: NodeId, outcome: ReadOutcome) {
        let Some(answer) = self.awaited(from) else { return };
        let Answer::Waiting(record, pieces) = answer else { return };
        match outcome {
            ReadOutcome::Piece { record: piece, at, .. } => {
                record.merge(&piece);
                if pieces.count(at) {
                    *answer = Answer::Whole(core::mem::take(record));
                }
            }
            ReadOutcome::Missing | ReadOutcome::NoHint | ReadOutcome::Stale => {
                *answer = Answer::Without(ReplicaState::Missing);
            }
            ReadOutcome::Unsure => *answer = Answer::Without(ReplicaState::Unsure),
            ReadOutcome::Overloaded => *answer = Answer::Without(ReplicaState::Busy),
        }
    }

    fn settle(&mut self) {
        let mut asked = self.replicas.iter().chain(&self.others);
        if !asked.any(|(_, answer)| matches!(answer, Answer::Waiting(..))) {
            self.finish();
        }
    }

    fn finish(&mut self) {
        if self.done {
            return;
        }
        self.done = true;
        let mut merged = Record::new();
        for (_, answer) in &self.replicas {
            if let Answer::Whole(record) = answer {
                merged.merge(record);
            }
        }
        for (_, answer) in self.replicas.iter().chain(&self.others) {
            if let Answer::Whole(record) = answer {
                let alone = |it: &Sibling| Some((it.dot, record.version(it.dot)?));
                self.versions.extend(record.writes().filter_map(alone));
            }
        }
        let replicas = core::mem::take(&mut self.replicas);
        let replicas = replicas.into_iter().map(|(node, answer)| view(node, &answer, &merged));
        let replicas = replicas.collect();
        let hints = core::mem::take(&mut self.others);
        let hints = hints.into_iter().filter_map(|(node, answer)| hint(node, &answer)).collect();
        let (partition, verified_ms_ago) = (self.partition, self.verified_ms_ago);
        let explanation = Explanation { partition, replicas, hints, verified_ms_ago };
        self.effects.push_back(ExplainEffect::Explained(explanation));
    }
}

fn view(node: NodeId, answer: &Answer, merged: &Record) -> ReplicaView {
    let without = |state, behind| ReplicaView {
        node,
        state,
        digest: None,
        behind,
        siblings: Vec::new(),
        context_intervals: 0,
    };
    match answer {
        Answer::Whole(record) => ReplicaView {
            node,
            state: ReplicaState::Present,
            digest: Some(record.versions_digest()),
            behind: !record.same_versions(merged),
            siblings: sibling_views(record),
            context_intervals: u32::try_from(record.context().interval_count()).unwrap_or(u32::MAX),
        },
        Answer::Without(state) => {
            let lacks = *state == ReplicaState::Missing && !merged.siblings().is_empty();
            without(*state, lacks)
        }
        // A partial answer does not show that a replica is stale: the rest may still be on its way.
        Answer::Waiting(..) => without(ReplicaState::Unreachable, false),
    }
}

fn hint(node: NodeId, answer: &Answer) -> Option<HintView> {
    match answer {
        Answer::Whole(record) => Some(HintView {
            node,
            digest: record.versions_digest(),
            siblings: sibling_views(record),
        }),
        Answer::Without(_) | Answer::Waiting(..) => None,
    }
}

/// A renewal shows only as the later expiry of its version.
fn sibling_views(record: &Record) -> Vec<SiblingView> {
    let view = |sibling: &Sibling| SiblingView {
        dot: sibling.dot,
        tombstone: sibling.is_tombstone(),
        value_bytes: sibling.value_bytes() as u64,
        written_at: sibling.hlc.wall(),
        expires_at: record.expiry_of(sibling),
        request: sibling.request,
    };
    record.writes().map(view).collect()
}

fn typed_version(version: &Sibling) -> Option<TypedVersion> {
    let Content::Value { bytes, content_type } = &version.content else { return None };
    let kind = Kind::of_content_type(content_type)?;
    let outcomes = State::decode(bytes).ok()?.read(version.hlc.wall(), &[Command::Length { kind }]);
    let [Outcome::Integer(length)] = outcomes[..] else { return None };
    Some(TypedVersion { dot: version.dot, kind, length: length.unsigned_abs() })
}

#[cfg(test)]
mod tests;
