//! What the nodes of a get have answered.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_messages::PiecePlace;
use dynamo_types::NodeId;
use dynamo_versioning::{Dot, Record};

use crate::pieces::PieceTally;

/// At most one answer for each node of the plan, sorted by node.
#[derive(Debug, Default)]
pub(super) struct Answers(Vec<Answer>);

/// What is known of one node's answer.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) node: NodeId,
    pub(super) record: Record,
    /// Whether long values were left out.
    pub(super) without_values: bool,
    pieces: PieceTally,
    /// Whether all pieces have arrived.
    is_whole: bool,
}

impl Answers {
    /// Adds a piece to a node's answer, without the `collected` versions. Returns whether the answer
    /// is whole now.
    pub(super) fn add_piece(
        &mut self,
        node: NodeId,
        record: Record,
        without_values: bool,
        at: PiecePlace,
        collected: &BTreeSet<Dot>,
    ) -> bool {
        // A second answer carries the values that the first left out, and replaces it.
        if self.is_whole(node) {
            self.remove(node);
        }
        let place = match self.0.binary_search_by_key(&node, |answer| answer.node) {
            Ok(place) => {
                self.0[place].record.merge(&record);
                self.0[place].without_values |= without_values;
                place
            }
            Err(place) => {
                let (pieces, is_whole) = (PieceTally::default(), false);
                self.0.insert(place, Answer { node, record, without_values, pieces, is_whole });
                place
            }
        };
        let answer = &mut self.0[place];
        collected.iter().for_each(|dot| answer.record.forget(*dot));
        answer.is_whole = answer.pieces.count(at);
        answer.is_whole
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.0.retain(|answer| answer.node != node);
    }

    /// Removes a version from every answer.
    pub(super) fn forget(&mut self, dot: Dot) {
        self.0.iter_mut().for_each(|answer| answer.record.forget(dot));
    }

    /// The answers of which all pieces have arrived. Only they count.
    pub(super) fn whole(&self) -> impl Iterator<Item = &Answer> {
        self.0.iter().filter(|answer| answer.is_whole)
    }

    pub(super) fn is_whole(&self, node: NodeId) -> bool {
        self.whole().any(|answer| answer.node == node)
    }

    /// Whether all whole answers hold the same versions.
    pub(super) fn agree(&self) -> bool {
        let mut records = self.whole().map(|answer| &answer.record);
        records.next().is_none_or(|first| records.all(|record| record.same_versions(first)))
    }

    /// Merges all whole answers. Records with all their values go first, because a merge keeps the
    /// copy of a sibling that it already has.
    pub(super) fn merged(&self) -> Record {
        let with_values = self.whole().filter(|answer| !answer.without_values);
        let mut answers = with_values.chain(self.whole().filter(|answer| answer.without_values));
        let mut merged = answers.next().map_or_else(Record::new, |first| first.record.clone());
        for answer in answers {
            merged.merge(&answer.record);
        }
        merged
    }

    /// Whether some answer holds this version with its value.
    pub(super) fn have_value(&self, dot: Dot) -> bool {
        self.whole().any(|answer| {
            let sibling = answer.record.sibling(dot);
            sibling.is_some_and(|sibling| !answer.without_values || sibling.value_bytes() > 0)
        })
    }

    /// Whether the record has a version whose value no answer carries.
    pub(super) fn lack_values_of(&self, record: &Record) -> bool {
        record.dots().any(|dot| !self.have_value(dot))
    }
}
