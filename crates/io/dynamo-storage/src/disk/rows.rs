//! Translates between rows and what RocksDB stores: each value with its checksum.

use bytes::Bytes;
use rocksdb::{ReadOptions, WriteBatch};

use super::instance::Instance;
use crate::batch::{Batch, Column, Write};
use crate::checksum::CHECKSUM_BYTES;
use crate::error::ReadError;

impl Instance {
    pub(super) fn encode(&self, batches: &[Batch]) -> WriteBatch {
        let family = |column: &Column| self.columns.get(*column).family();
        let estimate = batches.iter().map(Batch::encoded_bytes).sum();
        let mut encoded = WriteBatch::with_capacity_bytes(estimate);
        let mut row = Vec::new();
        for write in batches.iter().flat_map(|batch| &batch.0) {
            match write {
                Write::Put { column, key, value } => {
                    row.reserve(value.len() + CHECKSUM_BYTES);
                    let column = self.columns.get(*column);
                    column.checksum.seal(key, value, &mut row);
                    encoded.put_cf(column.family(), key, &row);
                }
                Write::Delete { column, key } => encoded.delete_cf(family(column), key),
                // RocksDB rejects the whole batch if a range ends before it begins.
                Write::DeleteRange { from, to, .. } if from >= to => {}
                Write::DeleteRange { column, from, to } => {
                    encoded.delete_range_cf(family(column), from, to);
                }
            }
        }
        encoded
    }

    pub(super) fn read(
        &self,
        column: Column,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, rocksdb::Error> {
        let column = self.columns.get(column);
        let row = self.db.get_pinned_cf_opt(column.family(), key, options)?;
        if let Some(row) = &row {
            column.replaced.row_read(key, row.len());
        }
        // An intact row ends with its checksum, so `verified` reports an empty one as damaged.
        Ok(row.map(|row| Bytes::copy_from_slice(&row)))
    }

    /// Verifies a stored row and returns its value without the checksum.
    pub(super) fn verified(
        &self,
        column: Column,
        key: &[u8],
        mut row: Bytes,
    ) -> Result<Bytes, ReadError> {
        match self.columns.get(column).checksum.open(key, &row).map(<[u8]>::len) {
            Some(value_bytes) => {
                row.truncate(value_bytes);
                Ok(row)
            }
            None => Err(ReadError::Damaged { column, key: Bytes::copy_from_slice(key) }),
        }
    }

    pub(super) fn get_with(
        &self,
        column: Column,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, ReadError> {
        match self.read(column, key, options) {
            Ok(None) => Ok(None),
            Ok(Some(row)) => self.verified(column, key, row).map(Some),
            Err(error) => Err(self.read_error(&error, column, key)),
        }
    }

    pub(super) fn read_error(
        &self,
        error: &rocksdb::Error,
        column: Column,
        key: &[u8],
    ) -> ReadError {
        if self.note_if_damage(column, error) {
            return ReadError::Damaged { column, key: Bytes::copy_from_slice(key) };
        }
        ReadError::Io { detail: error.to_string() }
    }
}
