//! This node as a holder of copies: it serves the reads, scans, writes and votes that coordinators ask for,
//! as a replica or as a fallback.
//!
//! Answers to other nodes leave from here. If this node is itself the coordinator, the answer is
//! returned instead, and the node passes it to the operation's owner.

mod census;
mod checked_partitions;
mod queries;
mod ranges;
mod reads;
mod records;
mod scan_answers;
mod scans;
mod unpublished;
mod votes;
mod walks;
mod writes;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_ledger::LedgerNames;
use dynamo_messages::range::Order;
use dynamo_replica::Registers;
use dynamo_types::NodeId;
use dynamo_types::id_map::IdMap;

use crate::effect::LoadId;
use crate::machines::base::Base;
use crate::machines::buckets::BucketsState;
use crate::machines::membership::MembershipState;
use checked_partitions::CheckedPartitions;
use reads::{PendingRead, READS_PER_QUESTION};
use walks::Walks;

pub(crate) use reads::{OwnAnswer, pieces};
pub(crate) use scans::ScanForm;
pub(crate) use walks::OwnReply;

/// Reads that may wait for this node's disk. Beyond that the node refuses those of its
/// peers, which then ask another replica: at 50 us each, this many are 0.2 s of work.
const PEER_READS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct HolderState {
    reads: IdMap<LoadId, Box<PendingRead>>,
    walks: Walks,
    checked: CheckedPartitions,
    /// `None` until a walk needs a ledger.
    ledgers: Option<LedgerNames>,
    /// For each connected home: the fingerprint of the bucket settings when it was last sent them.
    told_settings: BTreeMap<NodeId, u128>,
    recent_rows: queries::RecentRows,
    has_backward_scans: bool,
}

pub(crate) struct Holder<'a> {
    pub(crate) state: &'a mut HolderState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) buckets: &'a BucketsState,
}

/// The coordinator that waits for a read or a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asker {
    Here,
    Peer(NodeId),
}

impl HolderState {
    pub(crate) fn allow_backward_scans(&mut self) {
        self.has_backward_scans = true;
    }

    /// Whether the I/O driver can read the sorted index in this order.
    pub(crate) fn can_scan(&self, order: Order) -> bool {
        order == Order::Ascending || self.has_backward_scans
    }

    /// `None` unless the load belongs to a read of one key.
    pub(crate) fn read_time_limit(&self, load: LoadId) -> Option<Duration> {
        self.reads.get(&load).map(|read| read.time_limit())
    }

    /// A link has broken, perhaps with messages in it.
    pub(crate) fn peer_lost(&mut self, node: NodeId) {
        self.told_settings.remove(&node);
    }

    /// Asserts the bound on reads, given the number of operations that this node coordinates.
    pub(crate) fn check_invariants(&self, operations: usize) {
        let bound = (PEER_READS_MAX + operations * 8) * READS_PER_QUESTION;
        assert!(self.reads.len() <= bound, "reads are bounded");
    }
}
