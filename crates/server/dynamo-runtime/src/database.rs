//! The node's database: its columns, how it opens, and what the node starts with.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use dynamo_config::settings::Settings;
use dynamo_messages::PATCHES_FROM;
use dynamo_messages::feed::FEEDS_FROM;
use dynamo_protocol::{Column, Recovered, rows};
use dynamo_storage::{
    ColumnSpec, OpenError, OpenOptions, Purpose, Recovery, RocksDbEngine, ScanError, ScanItem,
    StorageEngine,
};
use dynamo_types::Format;

use crate::reserve;

/// The database lies in the data directory, which also holds the stamp, and so needs a directory of
/// its own.
const DIRECTORY: &str = "database";

/// The columns of a node's database in the order of [`storage_column`], each with the format that
/// introduced it. Older programs cannot open a database with a column that they do not know.
const COLUMNS: [(Format, ColumnSpec); 6] = [
    (Format::FIRST, ColumnSpec { name: "objects", purpose: Purpose::Objects }),
    (Format::FIRST, ColumnSpec { name: "meta", purpose: Purpose::Rows }),
    (Format::FIRST, ColumnSpec { name: "hints", purpose: Purpose::Objects }),
    (rows::INDEX_FROM, ColumnSpec { name: "names", purpose: Purpose::Rows }),
    (PATCHES_FROM, ColumnSpec { name: "tails", purpose: Purpose::Rows }),
    (FEEDS_FROM, ColumnSpec { name: "changes", purpose: Purpose::Rows }),
];

/// The columns of a database of this format.
pub(crate) fn columns(format: Format) -> Vec<ColumnSpec> {
    let known = COLUMNS.into_iter().filter(|(since, _)| *since <= format);
    known.map(|(_, column)| column).collect()
}

/// The storage engine's number for a column of the state machine.
pub(crate) fn storage_column(column: Column) -> dynamo_storage::Column {
    dynamo_storage::Column(match column {
        Column::Objects => 0,
        Column::Meta => 1,
        Column::Hints => 2,
    })
}

/// The storage engine's column for a row, or for a range that begins with it. The indexes,
/// the tails and the logs grow with the data, so they lie apart from the rows that a start reads.
pub(crate) fn column_of_row(column: Column, key: &[u8]) -> dynamo_storage::Column {
    match (column, key) {
        (Column::Meta, [rows::INDEX | rows::SORTED_INDEX | rows::TERM, ..]) => {
            dynamo_storage::Column(3)
        }
        (Column::Meta, [rows::TAIL, ..]) => dynamo_storage::Column(4),
        (Column::Meta, [rows::LOG_ENTRIES, ..]) => dynamo_storage::Column(5),
        _ => storage_column(column),
    }
}

/// The part of `storage.cache_bytes` that the state machine's cache of records gets. The database
/// keeps most, because its indexes and filters must stay in memory however much data there is.
pub(crate) fn record_cache_bytes(settings: &Settings) -> usize {
    (settings.cache_bytes / 4).min(1 << 30)
}

/// Opens the node's database. `has_run` says that the node has run before, so that a missing
/// database means a loss of data.
pub fn open(
    settings: &Settings,
    has_run: bool,
    format: Format,
) -> Result<RocksDbEngine, OpenError> {
    let threads = dynamo_storage::start_compaction_threads(settings.compaction_threads);
    if threads != settings.compaction_threads {
        tracing::warn!(
            threads,
            "an earlier database of this process has set the compaction threads"
        );
    }
    let options = OpenOptions {
        used_before: has_run,
        cache_bytes: settings.cache_bytes - record_cache_bytes(settings),
        write_buffer_bytes: settings.write_buffer_bytes,
        reserve_bytes: settings.free_bytes_min,
        open_files_max: settings.open_tables_max,
        ..OpenOptions::new(settings.data.join(DIRECTORY), &columns(format))
    };
    let engine = RocksDbEngine::open(&options)?
        .with_reserve_rule(reserve::adds_no_value)
        .with_trimmed_column(column_of_row(Column::Meta, &[rows::LOG_ENTRIES]));
    match engine.recovery() {
        Recovery::Clean => {}
        Recovery::TornTail => {
            tracing::info!("the log ends in an unacknowledged write; nothing is lost");
        }
        Recovery::Shortened => tracing::error!(
            "the log was damaged: this node's data is that of an earlier moment. It starts \
             incomplete, and does not count in reads until it is refilled or forced"
        ),
        Recovery::Missing => tracing::error!(
            "this node ran before and its database is gone: its disk was replaced or wiped. It starts \
             empty, and does not count in reads until it is refilled or forced"
        ),
    }
    Ok(engine)
}

/// Reads what the state machine starts with: all rows of the meta column in key order, a count of
/// the hints, and whether the database may have lost data.
pub fn recover(engine: &RocksDbEngine) -> Result<Recovered, ScanError> {
    let mut meta = Vec::new();
    let range = (Bound::Unbounded, Bound::Unbounded);
    engine.scan(storage_column(Column::Meta), &range, &mut |item| {
        match item {
            ScanItem::Row { key, value } => {
                meta.push((Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value))));
            }
            ScanItem::DamagedRow { key } => {
                tracing::error!(?key, "a metadata row is damaged");
                meta.push((Bytes::copy_from_slice(key), None));
            }
            ScanItem::DamagedRange { from, until } => {
                tracing::error!(?from, ?until, "cannot read a range of metadata rows");
                meta.push((Bytes::copy_from_slice(from), None));
            }
        }
        ControlFlow::Continue(())
    })?;
    let incomplete = engine.recovery().may_lack_synced_writes();
    let mut recovered = Recovered { meta, incomplete, ..Recovered::default() };
    engine.scan(storage_column(Column::Hints), &range, &mut |item| {
        match item {
            ScanItem::Row { key, value } => {
                recovered.count_hint(&Bytes::copy_from_slice(key), value.len());
            }
            ScanItem::DamagedRow { key } => {
                tracing::error!(?key, "a hint is damaged");
                recovered.count_hint(&Bytes::copy_from_slice(key), 0);
            }
            ScanItem::DamagedRange { from, until } => {
                tracing::error!(?from, ?until, "hints cannot be read");
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(recovered)
}
