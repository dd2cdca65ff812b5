//! Tests of both engines against the contract, and of the modules around them.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod directory;
#[cfg(feature = "rocksdb")]
mod disk;
mod group_commit;
mod memory;
mod properties;
mod read_pool;

use bytes::Bytes;
use dynamo_storage::{Batch, Column};

/// A batch that puts one row.
fn row(column: Column, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Batch {
    let mut batch = Batch::new();
    batch.put(column, key, value);
    batch
}
