//! How a replica judges a record that another node sends (protocol rule 4).
//!
//! A message may be old: its versions may have been replaced since, and the record that replaced
//! them may have been collected. The dot clock remembers their dots. But a dot that the clock has
//! and the store lacks means *deleted* only if it lies in the horizon. Otherwise this replica has
//! lost the version, and takes it back from the message.
//!
//! If the replica rejects a version, it removes the version's dot from the message before it merges
//! the rest. Otherwise the replica would say that the version was replaced, and the next exchange
//! would carry that claim to replicas that still hold the version.

use alloc::vec::Vec;

use dynamo_types::planted::{PlantedBug, planted};

use crate::dot::Dot;
use crate::dot_clock::DotClock;
use crate::record::Record;
use crate::stored_record::StoredRecord;

/// What a replica did with the versions of a message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Received {
    /// Whether the stored record changed and must be stored.
    pub changed: bool,
    /// Versions that were rejected because they are replaced here, or collected. Acknowledge them
    /// only when the versions that replaced them are synced.
    pub obsolete: Vec<Dot>,
    /// Versions that were taken although the clock has them: this replica had lost them, so its
    /// copy of the partition is incomplete.
    pub lost: Vec<Dot>,
}

/// Merges a message that may be delayed: a replica write, a hint, a retry, or data from a node that
/// is not a member. Does not advance the clock; the caller does that on `Stored`.
pub fn receive_delayed(stored: &mut StoredRecord, incoming: &Record, clock: &DotClock) -> Received {
    let (mut received, collected) = examine(stored, incoming, clock);
    received.obsolete.extend(&collected);
    received.obsolete.sort_unstable();
    if collected.is_empty() {
        received.changed = stored.join(incoming);
        return received;
    }
    let mut rest = incoming.clone();
    for dot in collected {
        if planted(PlantedBug::DelayedFilterKeepsContext) {
            rest.drop_sibling(dot);
            continue;
        }
        rest.forget(dot);
    }
    // A message that has only collected versions must not create a row.
    if !(rest.siblings().is_empty() && stored.record.is_empty()) {
        received.changed = stored.join(&rest);
    }
    received
}

/// Merges a record from an exchange with a member that has the same partition configuration.
/// `sender` is the clock that the sender had before it read its records. Does not advance this
/// replica's clock; the caller does that on `Stored`.
///
/// If the sender knows everything that was collected here, the versions that it still holds are
/// alive. Then its record merges normally, which also heals silent loss. Otherwise the record may
/// be as old as any delayed message, and is treated as one.
pub fn receive_state(
    stored: &mut StoredRecord,
    incoming: &Record,
    clock: &DotClock,
    sender: &DotClock,
) -> Received {
    let (mut received, collected) = examine(stored, incoming, clock);
    // Comparing the clocks may copy a whole horizon, and matters only for collected versions.
    if !collected.is_empty() && !knows_all_collected(sender, clock) {
        return receive_delayed(stored, incoming, clock);
    }
    received.changed = stored.join(incoming);
    received
}

fn knows_all_collected(sender: &DotClock, clock: &DotClock) -> bool {
    if planted(PlantedBug::StateWithoutHorizonTest) {
        return true;
    }
    // A member that was incomplete may know some dots only from its horizon.
    clock.horizon.is_subset_of(&sender.dots) || {
        let mut known = sender.dots.clone();
        known.union_with(&sender.horizon);
        clock.horizon.is_subset_of(&known)
    }
}

/// Drops versions that another member refused as collected, as if this replica had never known
/// them. An incomplete replica does this with versions that it offered. Returns whether anything
/// changed.
///
/// A row that is left without versions becomes empty, and the caller removes it.
pub fn drop_refused(stored: &mut StoredRecord, refused: &[Dot]) -> bool {
    let before = stored.record.siblings().len();
    for dot in refused {
        if stored.record.sibling(*dot).is_some() {
            stored.record.forget(*dot);
        }
    }
    if stored.record.siblings().is_empty() {
        *stored = StoredRecord::default();
    }
    stored.record.siblings().len() != before
}

/// Classifies the versions that the row lacks. The result names the replaced and the lost ones; the
/// second list has the collected ones.
fn examine(stored: &StoredRecord, incoming: &Record, clock: &DotClock) -> (Received, Vec<Dot>) {
    let mut received = Received::default();
    let mut collected = Vec::new();
    for dot in incoming.dots().filter(|dot| stored.record.sibling(*dot).is_none()) {
        if stored.record.covers(dot) {
            received.obsolete.push(dot);
        } else if is_collected(clock, dot) {
            collected.push(dot);
        } else if clock.includes(dot) {
            received.lost.push(dot);
        }
    }
    (received, collected)
}

/// Whether a version that the row lacks was collected. The dots alone do not prove it (history 1).
fn is_collected(clock: &DotClock, dot: Dot) -> bool {
    if planted(PlantedBug::DelayedFilterKeepsContext) {
        return clock.includes(dot);
    }
    if planted(PlantedBug::DelayedBelievesClock) {
        return clock.includes(dot);
    }
    clock.includes(dot) && clock.horizon.contains(dot)
}
