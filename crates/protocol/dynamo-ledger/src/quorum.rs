//! Counts the answers to a vote or a publication, all under one partition configuration.

use alloc::vec::Vec;

use dynamo_ring::ReplicaSet;
use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

/// Needs a majority of each write set, and complete copies from a majority of the read set.
///
/// The first carries the round into the next replica set. The second meets every earlier round.
#[derive(Debug, Clone)]
pub struct Quorum {
    read_set: ReplicaSet,
    write_sets: Vec<ReplicaSet>,
    /// The best answer of each replica that has one.
    answers: Vec<(NodeId, Answer)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Refused,
    Incomplete,
    Complete,
}

impl Quorum {
    /// A quorum without answers.
    #[must_use]
    pub fn new(read_set: ReplicaSet, mut write_sets: Vec<ReplicaSet>) -> Self {
        if planted(PlantedBug::OneSetSuffices) {
            write_sets.clear();
        }
        Self { read_set, write_sets, answers: Vec::new() }
    }

    /// Counts a replica that has synced what it was sent.
    pub fn stored(&mut self, node: NodeId, is_complete: bool) {
        self.note(node, if is_complete { Answer::Complete } else { Answer::Incomplete });
    }

    /// Stops waiting for a replica that has refused, or has no link. A later answer still counts.
    pub fn refused(&mut self, node: NodeId) {
        self.note(node, Answer::Refused);
    }

    /// Whether the answers suffice.
    #[must_use]
    pub fn is_met(&self) -> bool {
        self.is_met_if_silent_answer(Answer::Refused)
    }

    /// Whether the answers would suffice with those of all silent replicas.
    #[must_use]
    pub fn is_possible(&self) -> bool {
        self.is_met_if_silent_answer(Answer::Complete)
    }

    /// The answers that count, in the set that is furthest from its majority.
    #[must_use]
    pub fn reached(&self) -> usize {
        self.weakest_set(Answer::Refused).0
    }

    /// Whether asking this replica again could add anything.
    #[must_use]
    pub fn lacks(&self, node: NodeId) -> bool {
        self.answer(node) != Some(Answer::Complete)
    }

    /// The replicas that have synced what they were sent.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.answers.iter().filter(|(_, answer)| *answer > Answer::Refused).map(|(node, _)| *node)
    }

    fn note(&mut self, node: NodeId, answer: Answer) {
        match self.answers.iter_mut().find(|(known, _)| *known == node) {
            Some((_, best)) => *best = answer.max(*best),
            None => self.answers.push((node, answer)),
        }
    }

    fn answer(&self, node: NodeId) -> Option<Answer> {
        self.answers.iter().find(|(known, _)| *known == node).map(|(_, answer)| *answer)
    }

    fn is_met_if_silent_answer(&self, silent: Answer) -> bool {
        let (answers, needed) = self.weakest_set(silent);
        answers >= needed
    }

    /// The answers and the majority of the set that is furthest from its majority.
    fn weakest_set(&self, silent: Answer) -> (usize, usize) {
        let count = |set: &ReplicaSet, least| {
            let answers = set.iter().filter(|node| self.answer(*node).unwrap_or(silent) >= least);
            (answers.count(), usize::from(set.replication().majority()))
        };
        let stored = self.write_sets.iter().map(|set| count(set, Answer::Incomplete));
        let weaker =
            |a: (usize, usize), b: (usize, usize)| if b.0 + a.1 < a.0 + b.1 { b } else { a };
        stored.fold(count(&self.read_set, Answer::Complete), weaker)
    }
}
