//! One slot per key (protocol rule 3), and another one for each node that the key has a hint for.
//!
//! Every change of a record is a load, a merge and a store. Two changes of one key must not
//! overlap. Both would load the same record, and each would store it with only its own version
//! added, so the second store would undo the first, which was acknowledged. So a change holds the
//! key's slot from the load until the store has ended, and later changes wait in the slot's queue.
//!
//! The queue costs no throughput where it matters. When a store has ended, the slot applies its
//! whole queue to one copy of the record and stores that once. So a hot key takes one sync for the
//! whole queue.
//!
//! Clocks advance when a store has ended, never before. So a duplicate that arrives while the first
//! copy is being stored waits too, and is answered when the first copy is on disk.
//!
//! Reads take no slot. They see the last stored record, which contains all acknowledged versions.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{NodeId, ObjectName, Position};
use dynamo_versioning::{DotSet, StoredRecord};

use super::{Job, ReplyTo};
use crate::effect::LoadId;

/// The purpose of a row's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// This node's own copy, as a replica.
    Own,
    /// A hint for another node.
    Hint(NodeId),
}

/// The content of a row.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct RowContent {
    pub(super) stored: StoredRecord,
    /// For a hint: whether it counted towards w.
    pub(super) acknowledging: bool,
    /// For a hint: whether its row exists but is corrupt.
    pub(super) corrupt: bool,
    /// For a hint: the versions that this node minted into it.
    pub(super) minted: DotSet,
    /// For a hint: the length of its row's value on disk, or 0 if the row is corrupt.
    pub(super) encoded_len: usize,
}

impl RowContent {
    /// How much of the hint space the row with this key takes. `None` if there is no row.
    pub(super) fn hint_bytes(&self, key: &[u8]) -> Option<u64> {
        let exists = self.corrupt || !self.stored.record.is_empty();
        exists.then_some((key.len() + self.encoded_len) as u64)
    }
}

/// Identifies a slot. `variant` is always 0, except under the planted bug that merges outside the
/// slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlotKey {
    /// The position of `name`. It comes first, so that few comparisons get to the name.
    pub(super) position: Position,
    pub(super) name: ObjectName,
    pub(super) place: Place,
    pub(super) variant: u64,
}

impl SlotKey {
    pub(super) fn new(position: Position, name: ObjectName, place: Place) -> Self {
        Self { position, name, place, variant: 0 }
    }
}

/// What a slot is doing.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "slots are boxed, and nearly all of them store")]
pub(super) enum State {
    /// The record is being loaded.
    Loading(LoadId),
    /// The record is loaded and equals the disk. A slot is in this state only while it applies
    /// jobs.
    Ready(RowContent),
    /// A changed record is being stored.
    Storing {
        /// What the disk holds if the store is refused.
        before: RowContent,
        /// What it holds if the store is applied.
        after: RowContent,
        /// The bytes of `after`, if the cache shall have them.
        row_to_cache: Option<Bytes>,
        /// Where to report the end of the store.
        awaiting: Vec<ReplyTo>,
        /// Bytes of the jobs that are being stored.
        bytes: usize,
    },
}

/// The slot of a key with changes in progress.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) state: State,
    /// Jobs that wait for their turn, at most `JOBS_PER_SLOT_MAX`.
    pub(super) queue: VecDeque<Job>,
}

impl Slot {
    pub(super) fn loading(load: LoadId, first: Job) -> Self {
        Self { state: State::Loading(load), queue: VecDeque::from([first]) }
    }
}
