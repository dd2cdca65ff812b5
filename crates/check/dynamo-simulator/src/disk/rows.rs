//! Applies writes to a disk's rows. A tail is joined with its object at once, so that loads and checks
//! see the row that a shell would answer with.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dynamo_protocol::{Column, StoreWrite, rows};

use super::RowKey;

pub(super) type Rows = BTreeMap<RowKey, Bytes>;

/// Applies the writes of one store. A tail that does not follow its object's row damages that row.
pub(super) fn apply(rows: &mut Rows, damaged: &mut BTreeSet<RowKey>, writes: &[StoreWrite]) {
    for write in writes {
        match write {
            StoreWrite::Put { column, key, value } => {
                if let Some(object) = object_of(write).map(|key| (Column::Objects, key)) {
                    let Some(row) = rows.get_mut(&object) else { continue };
                    match rows::join_tails(row, &[(key.clone(), value.clone())]) {
                        Some(joined) => *row = joined,
                        None => _ = damaged.insert(object),
                    }
                }
                let row = (*column, key.clone());
                damaged.remove(&row);
                rows.insert(row, value.clone());
            }
            StoreWrite::Delete { column, key } => {
                let row = (*column, key.clone());
                damaged.remove(&row);
                rows.remove(&row);
            }
            StoreWrite::DeleteRange { column, from, to } => {
                let range = (*column, from.clone())..(*column, to.clone());
                for (row, _) in rows.extract_if(range, |_, _| true) {
                    damaged.remove(&row);
                }
            }
        }
    }
}

/// A write that was just applied, as observers see it: a tail is a put of its object's row.
pub(super) fn observed(rows: &Rows, write: &StoreWrite) -> StoreWrite {
    let joined = object_of(write).and_then(|key| {
        let value = rows.get(&(Column::Objects, key.clone()))?.clone();
        Some(StoreWrite::Put { column: Column::Objects, key, value })
    });
    joined.unwrap_or_else(|| write.clone())
}

/// Whether a write that was just applied has replaced or deleted a row, and left its tails.
/// The node does not know the tails of a vanished row, which harm only a row that may have tails.
pub(super) fn leaves_tails(rows: &Rows, vanished: &BTreeSet<RowKey>, write: &StoreWrite) -> bool {
    let mut owners = tails(rows).filter_map(|key| rows::object_of_tail(key));
    let has_vanished = |key: &Bytes| vanished.contains(&(Column::Objects, key.clone()));
    match write {
        StoreWrite::Put { column: Column::Objects, key, value } => {
            owners.any(|it| it == *key) && (!has_vanished(key) || rows::may_have_tails(key, value))
        }
        StoreWrite::Delete { column: Column::Objects, key } => {
            owners.any(|it| it == *key) && !has_vanished(key)
        }
        StoreWrite::DeleteRange { column: Column::Objects, from, to } => {
            owners.any(|it| (from..to).contains(&&it))
        }
        StoreWrite::Put { .. } | StoreWrite::Delete { .. } | StoreWrite::DeleteRange { .. } => {
            false
        }
    }
}

/// The keys of all tails.
pub(super) fn tails(rows: &Rows) -> impl Iterator<Item = &Bytes> {
    let from_first = rows.range((Column::Meta, Bytes::from_static(&[rows::TAIL]))..);
    from_first.take_while(|(row, _)| is_tail(row)).map(|((_, key), _)| key)
}

pub(super) fn is_tail((column, key): &RowKey) -> bool {
    *column == Column::Meta && key.first() == Some(&rows::TAIL)
}

/// The object whose tail a write puts.
fn object_of(write: &StoreWrite) -> Option<Bytes> {
    match write {
        StoreWrite::Put { column: Column::Meta, key, .. } => rows::object_of_tail(key),
        StoreWrite::Put { .. } | StoreWrite::Delete { .. } | StoreWrite::DeleteRange { .. } => None,
    }
}
