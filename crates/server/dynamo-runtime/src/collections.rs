//! What large collections need of the shell: buffers that grow in place, and rows joined with their tails.

use std::ops::{Bound, ControlFlow};

use append_only_bytes::AppendOnlyBytes;
use bytes::Bytes;
use dynamo_config::settings::Settings;
use dynamo_protocol::{CollectionSettings, Column, GrowingBytes, LoadedRow, rows};
use dynamo_storage::{ReadError, ScanItem, Snapshot, StorageEngine};

use crate::database::{column_of_row, storage_column};

/// How the state machine shall treat large collections.
pub(crate) fn collection_settings(settings: &Settings) -> CollectionSettings {
    let mut collections = CollectionSettings::new(settings.collection_cache_bytes);
    collections.new_buffer = |capacity| Box::new(Buffer(AppendOnlyBytes::with_capacity(capacity)));
    collections
}

struct Buffer(AppendOnlyBytes);

/// Leaves out the content, which belongs to a client.
impl std::fmt::Debug for Buffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Buffer({} bytes)", self.0.len())
    }
}

impl GrowingBytes for Buffer {
    fn append(&mut self, bytes: &[u8]) -> Bytes {
        self.0.push_slice(bytes);
        Bytes::from_owner(Content(self.0.slice(..)))
    }
}

struct Content(append_only_bytes::BytesSlice);

impl AsRef<[u8]> for Content {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Whether a row of the engine is incomplete without its tails.
pub(crate) fn may_have_tails(column: dynamo_storage::Column, key: &Bytes, row: &Bytes) -> bool {
    column == storage_column(Column::Objects) && rows::may_have_tails(key, row)
}

/// Reads a row from the disk, with its tails.
pub(crate) fn load(
    engine: &dyn StorageEngine,
    column: dynamo_storage::Column,
    key: &Bytes,
) -> LoadedRow {
    match loaded(engine.get(column, key)) {
        LoadedRow::Found(row) if may_have_tails(column, key, &row) => {
            // A store may replace the row and its tails at any time, so read both at one moment.
            let snapshot = engine.snapshot();
            match loaded(snapshot.get(column, key)) {
                LoadedRow::Found(row) => joined(snapshot.as_ref(), column, key, row),
                other => other,
            }
        }
        other => other,
    }
}

/// A row of this snapshot, with its tails.
pub(crate) fn joined(
    snapshot: &dyn Snapshot,
    column: dynamo_storage::Column,
    key: &Bytes,
    row: Bytes,
) -> LoadedRow {
    if !may_have_tails(column, key, &row) {
        return LoadedRow::Found(row);
    }
    let (from, to) = rows::tail_range(key);
    let column = column_of_row(Column::Meta, &from);
    let (mut tails, mut is_damaged) = (Vec::new(), false);
    let scanned =
        snapshot.scan(column, &(Bound::Included(from), Bound::Excluded(to)), &mut |item| {
            if let ScanItem::Row { key, value } = item {
                tails.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            } else {
                is_damaged = true;
            }
            ControlFlow::Continue(())
        });
    if let Err(error) = scanned {
        tracing::error!(%error, "the tails of a row cannot be read");
        return LoadedRow::Failed;
    }
    let row = rows::join_tails(&row, &tails).filter(|_| !is_damaged);
    row.map_or_else(
        || {
            tracing::error!(?key, "a tail of a large collection is damaged or missing");
            LoadedRow::Damaged
        },
        LoadedRow::Found,
    )
}

/// What the state machine learns of a read's result.
pub(crate) fn loaded(read: Result<Option<Bytes>, ReadError>) -> LoadedRow {
    match read {
        Ok(row) => row.map_or(LoadedRow::Absent, LoadedRow::Found),
        Err(error) => {
            tracing::error!(%error, "a row cannot be read");
            match error {
                ReadError::Damaged { .. } => LoadedRow::Damaged,
                ReadError::Io { .. } => LoadedRow::Failed,
            }
        }
    }
}

/// Freeing a collection of this size takes less than a millisecond, so it needs no other thread.
const FREED_IN_PLACE_BYTES_MAX: usize = 1 << 20;

/// Frees a collection that has left the cache.
pub(crate) fn discard(collection: Box<dyn Send>, bytes: usize) {
    if bytes > FREED_IN_PLACE_BYTES_MAX {
        dynamo_service::memory::discard(collection);
    }
}
