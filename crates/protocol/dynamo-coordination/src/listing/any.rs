//! Lets the owner drive listings of both orders with the same code.

use alloc::vec::Vec;

use dynamo_types::{Instant, NodeId, PartitionId};

use super::{List, ListEffect, RangeList};

/// A listing in ring order or in key order. Only their questions and answers differ for the owner.
#[derive(Debug)]
#[non_exhaustive]
pub enum AnyList {
    /// Keys come in the order of their positions.
    Ring(List),
    /// Keys come in the order of their bytes.
    Range(RangeList),
}

macro_rules! either {
    ($any:expr, $list:ident => $call:expr) => {
        match $any {
            Self::Ring($list) => $call,
            Self::Range($list) => $call,
        }
    };
}

impl AnyList {
    /// See [`List::lost`].
    pub fn lost(&mut self, node: NodeId) {
        either!(self, list => list.lost(node));
    }

    /// See [`List::hedge`].
    pub fn hedge(&mut self, overdue: Vec<NodeId>) {
        either!(self, list => list.hedge(overdue));
    }

    /// See [`List::is_slow`].
    #[must_use]
    pub fn is_slow(&self, node: NodeId) -> bool {
        either!(self, list => list.is_slow(node))
    }

    /// See [`List::blocking_refusals`].
    #[must_use]
    pub fn blocking_refusals(&self) -> Vec<(PartitionId, NodeId)> {
        either!(self, list => list.blocking_refusals().collect())
    }

    /// See [`List::retry`].
    pub fn retry(&mut self) {
        either!(self, list => list.retry());
    }

    /// See [`List::restart`].
    pub fn restart(&mut self, partition: PartitionId, replicas: Vec<NodeId>, needed: u8) {
        either!(self, list => list.restart(partition, replicas, needed));
    }

    /// See [`List::handle_timeout`].
    pub fn handle_timeout(&mut self, now: Instant) {
        either!(self, list => list.handle_timeout(now));
    }

    /// See [`List::poll_effect`].
    pub fn poll_effect(&mut self) -> Option<ListEffect> {
        either!(self, list => list.poll_effect())
    }

    /// The nodes that have refused because their index is incomplete. Ring order works without an index.
    #[must_use]
    pub fn nodes_without_index(&self) -> Vec<NodeId> {
        match self {
            Self::Ring(_) => Vec::new(),
            Self::Range(list) => list.nodes_without_index().collect(),
        }
    }
}
