//! The pace at which dead records are passed to their slots, to be collected there
//! (protocol rule 5).

use alloc::vec::Vec;

use dynamo_types::Position;

use super::slots::SlotKey;
use super::{Job, Place, Replica};

/// Dead records that are tried at once. Each takes a read and a small write.
const COLLECT_AT_ONCE: usize = 256;
/// Bytes of values that are tried at once. An expired record is read with its values.
const COLLECT_BYTES_AT_ONCE: usize = 8 << 20;
/// One in this many dead records may be tried between two background ticks. So the pace follows the
/// rate of deletes, and a backlog shrinks by a quarter every second.
const COLLECT_ONE_IN: usize = 32;

/// The dead records that are tried between two background ticks.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// How many more records may be tried.
    allowance: usize,
    /// The slots that were last passed a record, at most `COLLECT_AT_ONCE`.
    trying: Vec<SlotKey>,
}

impl Replica {
    /// Begins to pass dead records to their slots, if they were not tried with the present causally
    /// stable set. Call it at every background tick.
    pub fn collect_some(&mut self) {
        self.garbage.allowance = (self.copies.dead_records() / COLLECT_ONE_IN).max(COLLECT_AT_ONCE);
        self.continue_collecting();
    }

    /// Passes the next dead records of the round to their slots, once the last ones are done.
    pub fn continue_collecting(&mut self) {
        let Round { allowance, trying } = &mut self.garbage;
        if *allowance == 0 {
            return;
        }
        while trying.pop_if(|key| !self.slots.may_be_collecting(key)).is_some() {}
        // A record that its slot refused would wait until the causally stable set changes.
        let Some(free) = self.slots.bytes_free_for_collection() else { return };
        if self.stores.is_stopped() || !trying.is_empty() {
            return;
        }
        let room = (free / Job::Collect.held_bytes()).clamp(1, COLLECT_AT_ONCE).min(*allowance);
        let (names, are_more) = self.copies.next_dead(room, COLLECT_BYTES_AT_ONCE);
        *allowance = if are_more { *allowance - names.len() } else { 0 };
        for name in names {
            let position = Position::of_object(&name);
            self.submit_at(position, &name, Place::Own, Job::Collect);
            self.garbage.trying.push(SlotKey::new(position, name, Place::Own));
        }
    }
}
