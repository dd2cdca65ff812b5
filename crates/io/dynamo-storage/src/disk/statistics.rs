//! Reads the estimates that RocksDB maintains.

use super::RocksDbEngine;
use crate::engine::{ColumnStatistics, Statistics};
use crate::error::StatisticsError;

pub(super) fn read(engine: &RocksDbEngine) -> Result<Statistics, StatisticsError> {
    let mut columns = Vec::new();
    let failed = |error: rocksdb::Error| StatisticsError::Io { detail: error.into_string() };
    for column in engine.columns.iter() {
        let figure = |name| column.figure(&engine.db, name).map_err(failed);
        columns.push(ColumnStatistics {
            name: column.spec.name,
            rows: figure("rocksdb.estimate-num-keys")?,
            bytes: figure("rocksdb.live-sst-files-size")?
                + figure("rocksdb.live-blob-file-size")?
                + figure("rocksdb.cur-size-all-mem-tables")?,
        });
    }
    let free = engine
        .reserve
        .try_free()
        .map_err(|error| StatisticsError::Io { detail: error.to_string() })?;
    Ok(Statistics {
        columns,
        pending_compaction_bytes: engine.columns.compaction_debt(&engine.db).map_err(failed)?,
        free_bytes: Some(free.bytes),
        stopped: engine.stopped.load(std::sync::atomic::Ordering::Acquire),
    })
}
