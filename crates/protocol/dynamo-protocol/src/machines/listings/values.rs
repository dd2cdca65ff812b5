//! Turns the records of a listing into the values that gets would return.
//!
//! This covers only the case in which a get has nothing to decide. In every other case the key comes
//! without a value, and the client sends a get.

use alloc::vec::Vec;

use dynamo_datatypes::{Budget, Command, Outcome, State};
use dynamo_messages::ScannedKey;
use dynamo_messages::listing::{ListedObject, ListedValue};
use dynamo_replica::SHORT_STEPS_MAX;
use dynamo_types::{Bucket, Reconciliation, WallTime};
use dynamo_versioning::{Record, View};

use crate::machines::base::replies::sibling_reply;

pub(super) fn listed_objects(
    bucket: &Bucket,
    keys: Vec<ScannedKey>,
    now: WallTime,
) -> Vec<ListedObject> {
    // The whole page is decoded in one event-loop iteration, so its values share one budget.
    let budget = Budget::trial(SHORT_STEPS_MAX);
    let listed = |ScannedKey { key, record }| {
        let value = if !has_all_values(&record) {
            None
        } else if bucket.is_typed() {
            typed_value(&record, now, &budget)
        } else {
            plain_value(&record, now)
        };
        ListedObject::new(key, value)
    };
    keys.into_iter().map(listed).collect()
}

/// An omitted value looks like an empty one, so an empty value never counts.
fn has_all_values(record: &Record) -> bool {
    record.siblings().iter().all(|it| it.is_tombstone() || it.value_bytes() > 0)
}

fn typed_value(record: &Record, now: WallTime, budget: &Budget) -> Option<ListedValue> {
    // The client's get reports a value that cannot be decoded.
    let state = State::of_record_within(record, budget).ok()?;
    let outcome = state.read_within(now, None, &[Command::Read], None, budget).pop()?;
    let is_found = matches!(outcome, Outcome::Snapshot(Some(_))) && !budget.is_exceeded();
    is_found.then_some(ListedValue::Typed(outcome))
}

fn plain_value(record: &Record, now: WallTime) -> Option<ListedValue> {
    // A get first fetches newer bucket settings from the replicas, and a listing does not. So the
    // value must be the same under either reconciliation.
    let visible = |reconciliation| View::of(record, reconciliation, now).visible;
    let shown = visible(Reconciliation::Siblings);
    if shown.is_empty() || shown != visible(Reconciliation::LastWriteWins) {
        return None;
    }
    Some(ListedValue::Siblings(shown.iter().filter_map(|it| sibling_reply(record, it)).collect()))
}
