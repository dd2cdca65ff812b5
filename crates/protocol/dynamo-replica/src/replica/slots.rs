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
//!
//! # Who may change a slot
//!
//! Only [`lifecycle`] does, at six events. The rest of the replica can only ask [`Slots`] questions.
//!
//! | event | the slot |
//! |---|---|
//! | `submit` | queues the job; a new slot loads its record |
//! | `withdraw` | drops the waiting puts of one request |
//! | `slot_loaded` | runs a [turn](super::turns), and then stores its record, waits or closes |
//! | `slot_stored` | answers the jobs of that turn, and then runs another or closes |
//! | `wake_slot` | loads its record again, after it has waited in the [schedule](super::schedule) |
//! | `distrust_rows` | writes its next record whole |

mod lifecycle;
mod table;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;

use bytes::Bytes;
use dynamo_types::{NodeId, ObjectName, Position};
use dynamo_versioning::{DotSet, Record, StoredRecord};

use super::Job;
use super::cache::{CachedRow, decode_own_row};
use super::index::Parsed;
use super::keyed_queue::HashKey;
use super::loads::{LoadOwner, Loads};
use super::schedule::Schedule;
use super::turns::Awaiting;
use crate::disk::{Column, LoadId};
use crate::rows::{self, Hint};
use table::SlotTable;

/// Jobs that may wait at one key. All waiting jobs share one sync, so this many take only a few
/// syncs. If more are waiting, the key is hopelessly overloaded.
const JOBS_PER_SLOT_MAX: usize = 1024;

/// The purpose of a row's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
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
    /// Whether the row exists but is corrupt. An own row counts as corrupt also if it may be, and then
    /// takes no tail.
    pub(super) corrupt: bool,
    /// For a hint: the versions that this node minted into it.
    pub(super) minted: DotSet,
    /// For a hint: the length of its row's value on disk, or 0 if the row is corrupt.
    pub(super) encoded_len: usize,
}

impl RowContent {
    /// `None` if the row is corrupt.
    fn decode(place: Place, row: &Bytes, value: Option<Bytes>) -> Option<Self> {
        match place {
            Place::Own => {
                let stored = decode_own_row(row, value)?;
                let minted = DotSet::new();
                Some(Self { stored, acknowledging: false, minted, corrupt: false, encoded_len: 0 })
            }
            Place::Hint(_) => {
                let Hint { acknowledging, minted, stored } = Hint::decode(row)?;
                Some(Self { stored, acknowledging, minted, corrupt: false, encoded_len: row.len() })
            }
        }
    }

    /// How much of the hint space the row with this key takes. `None` if there is no row.
    fn hint_bytes(&self, key: &[u8]) -> Option<u64> {
        let exists = self.corrupt || !self.stored.record.is_empty();
        exists.then_some((key.len() + self.encoded_len) as u64)
    }
}

/// Identifies a slot. `variant` is always 0, except under the planted bug that merges outside the
/// slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotKey {
    /// The position of `name`. It comes first, so that few comparisons get to the name.
    pub(super) position: Position,
    pub(super) name: ObjectName,
    pub(super) place: Place,
    variant: u64,
}

impl SlotKey {
    pub(super) fn new(position: Position, name: ObjectName, place: Place) -> Self {
        Self { position, name, place, variant: 0 }
    }

    /// The column and the key of the slot's row.
    pub(super) fn row(&self) -> (Column, Bytes) {
        let Self { position, name, .. } = self;
        match self.place {
            Place::Own => {
                (Column::Objects, rows::object_key_at(*position, &name.bucket, &name.key))
            }
            Place::Hint(intended) => (Column::Hints, rows::hint_key(intended, *position, name)),
        }
    }
}

/// The slots of all keys with changes in progress.
///
/// - An open slot waits for exactly one load or one store, or has one place in the schedule. During its turn it is not in `open`.
/// - `bytes` is what all jobs hold that wait or are being stored. Only a lone job may exceed
///   `bytes_max`.
#[derive(Debug)]
pub(super) struct Slots {
    open: SlotTable,
    bytes: usize,
    bytes_max: usize,
    /// For the planted bug that merges outside the slot.
    last_variant: u64,
}

#[derive(Debug)]
struct Slot {
    /// Shared with the load or the write batch that the slot waits for.
    key: Arc<SlotKey>,
    state: State,
    /// Jobs that wait for their turn, at most `JOBS_PER_SLOT_MAX`.
    queue: VecDeque<Job>,
    /// The terms that the worker has found for the next turn.
    parsed: Option<Box<Parsed>>,
}

/// What a slot waits for.
#[derive(Debug)]
enum State {
    Loading(LoadId),
    Storing(Box<Storing>),
    /// It keeps no row meanwhile, so nothing that happens to the partition can make one stale.
    Scheduled,
}

/// A changed record that is being stored.
#[derive(Debug)]
struct Storing {
    /// What the disk holds if the store is refused.
    before: RowContent,
    /// What it holds if the store is applied.
    after: RowContent,
    /// The bytes of `after`, if the cache shall have them.
    row_to_cache: Option<CachedRow>,
    /// Where to report the end of the store.
    awaiting: Awaiting,
    /// Bytes of the jobs that are being stored.
    bytes: usize,
    /// What the schedule has counted for the store's rows in secondary indexes.
    row_steps: usize,
}

impl Slots {
    pub(super) fn new(bytes_max: usize, hash_key: HashKey) -> Self {
        Self { open: SlotTable::new(hash_key), bytes: 0, bytes_max, last_variant: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.len() == 0
    }

    pub(super) fn is_open_at(&self, position: Position) -> bool {
        self.open.has_position(position)
    }

    pub(super) fn has_hints(&self) -> bool {
        !self.open.filter(|slot| slot.key.place != Place::Own).is_empty()
    }

    /// The slots whose stores have not ended, each with the record that its store replaces.
    pub(super) fn being_stored(&self) -> impl Iterator<Item = (&SlotKey, &Record)> {
        self.open.filter(|_| true).into_iter().filter_map(|slot| match &slot.state {
            State::Loading(_) | State::Scheduled => None,
            State::Storing(storing) => Some((&*slot.key, &storing.before.stored.record)),
        })
    }

    /// Whether a slot may still be collecting. False if it serves writes, since it may never close.
    pub(super) fn may_be_collecting(&self, key: &SlotKey) -> bool {
        self.open.get(key).is_some_and(|slot| match &slot.state {
            State::Loading(_) => true,
            State::Scheduled => false,
            State::Storing(storing) => storing.awaiting.is_empty(),
        })
    }

    /// What is left of half the space. The other half is for requests.
    pub(super) fn bytes_free_for_collection(&self) -> Option<usize> {
        (self.bytes_max / 2).checked_sub(self.bytes)
    }

    /// Whether the first job that waits at a slot is background work.
    pub(super) fn waits_for_background(&self, key: &SlotKey) -> bool {
        self.open.get(key).and_then(|slot| slot.queue.front()).is_some_and(Job::is_background)
    }

    /// Asserts the invariants, given how many slots the stores know of.
    pub(super) fn check_invariants(&self, loads: &Loads, in_stores: usize, schedule: &Schedule) {
        let (mut loading, mut scheduled, mut bytes) = (0, 0, 0);
        for slot @ Slot { key, .. } in self.open.filter(|_| true) {
            assert!(slot.queue.len() <= JOBS_PER_SLOT_MAX, "a slot's queue is bounded");
            bytes += slot.queue.iter().map(Job::held_bytes).sum::<usize>();
            match &slot.state {
                State::Loading(load) => {
                    let is_owner =
                        matches!(loads.owner(*load), Some(LoadOwner::Slot(k)) if k == key);
                    assert!(is_owner, "load {load:?} belongs to its slot");
                    loading += 1;
                }
                State::Storing(storing) => bytes += storing.bytes,
                State::Scheduled => {
                    assert!(
                        schedule.waiting_slots().any(|it| *it == **key),
                        "the schedule wakes a slot"
                    );
                    scheduled += 1;
                }
            }
        }
        assert_eq!(loading, loads.slot_count(), "no load has lost its slot");
        assert_eq!(scheduled, schedule.waiting_slots().count(), "a slot waits in one place");
        assert_eq!(
            self.open.len() - loading - scheduled,
            in_stores,
            "a slot that stores is in exactly one batch"
        );
        assert_eq!(self.bytes, bytes, "bytes are counted");
    }
}
