//! Reads the estimates that RocksDB maintains.

use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::instance::{Common, Instance};
use crate::engine::{ColumnStatistics, Statistics};
use crate::error::StatisticsError;

/// Remembers the figures of the columns, so that no caller waits for a reopening.
pub(super) struct StatisticsReader {
    last_columns: Mutex<Vec<ColumnStatistics>>,
}

impl StatisticsReader {
    pub(super) fn new(common: &Common) -> Self {
        let specs = common.options.columns.iter();
        let empty = specs.map(|spec| ColumnStatistics { name: spec.name, rows: 0, bytes: 0 });
        Self { last_columns: Mutex::new(empty.collect()) }
    }

    pub(super) fn read(
        &self,
        instance: Option<&Instance>,
        common: &Common,
    ) -> Result<Statistics, StatisticsError> {
        let failed = |error: rocksdb::Error| StatisticsError::Io { detail: error.into_string() };
        let (columns, pending_compaction_bytes) = match instance {
            Some(instance) => {
                let columns = read_columns(instance).map_err(failed)?;
                self.last_columns().clone_from(&columns);
                (columns, instance.columns.compaction_debt(&instance.db).map_err(failed)?)
            }
            None => (self.last_columns().clone(), common.backlog.get().compaction_debt_bytes),
        };
        let free = common.reserve.try_free();
        let free = free.map_err(|error| StatisticsError::Io { detail: error.to_string() })?;
        Ok(Statistics {
            columns,
            pending_compaction_bytes,
            free_bytes: Some(free.bytes),
            stopped: common.stopped.load(Ordering::Acquire),
        })
    }

    fn last_columns(&self) -> MutexGuard<'_, Vec<ColumnStatistics>> {
        self.last_columns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read_columns(instance: &Instance) -> Result<Vec<ColumnStatistics>, rocksdb::Error> {
    let each = instance.columns.iter().map(|column| {
        let figure = |name| column.figure(&instance.db, name);
        Ok(ColumnStatistics {
            name: column.spec.name,
            rows: figure("rocksdb.estimate-num-keys")?,
            bytes: figure("rocksdb.live-sst-files-size")?
                + figure("rocksdb.live-blob-file-size")?
                + figure("rocksdb.cur-size-all-mem-tables")?,
        })
    });
    each.collect()
}
