//! An ordered key-value engine with atomic batches and explicit durability, on RocksDB or in
//! memory.
//!
//! - [`engine`] defines the contract, [`batch`] the writes and [`error`] the failures.
//! - [`memory`] keeps rows in ordered maps and can simulate crashes, a full disk and corrupt rows.
//!   `disk` (feature `rocksdb`) keeps them in RocksDB.
//! - [`group_commit`] syncs all waiting writes together. [`read_pool`] bounds the reads that wait
//!   for the disk. [`directory`] ensures that a data directory has one owner.
//! - `conformance` (feature `testing`) checks that both engines keep the contract.
//!
//! Every row carries a checksum of its column, key and value. The engine reports a damaged row and
//! never returns it.
//!
//! ```
//! use dynamo_storage::{
//!     Batch, Column, ColumnSpec, Durability, MemoryEngine, Purpose, StorageEngine,
//! };
//!
//! const ROWS: Column = Column(0);
//! let engine = MemoryEngine::new(&[ColumnSpec { name: "rows", purpose: Purpose::Rows }]);
//! let mut batch = Batch::new();
//! batch.put(ROWS, "key", "value");
//! engine.write(&[batch], Durability::Buffered)?;
//! assert_eq!(engine.get(ROWS, b"key")?.as_deref(), Some(&b"value"[..]));
//!
//! engine.crash();
//! assert_eq!(engine.get(ROWS, b"key")?, None, "nothing was synced");
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! ```
//!
//! The crate does not interpret keys or values, replicate, compare versions or repair rows. It
//! knows nothing of the store that is built on it.

pub mod batch;
pub mod directory;
#[cfg(feature = "rocksdb")]
pub mod disk;
pub mod engine;
pub mod error;
pub mod files;
pub mod group_commit;
pub mod memory;
pub mod range;
pub mod read_pool;

#[cfg(feature = "testing")]
pub mod conformance;

mod checksum;

pub use batch::{Batch, Column, ColumnSpec, Durability, Purpose, Write};
pub use directory::{Claimed, DirectoryFormat, DirectoryLock, DirectoryStamp, StampError};
#[cfg(feature = "rocksdb")]
pub use disk::{OpenError, OpenOptions, Recovery, RocksDbEngine};
pub use engine::{
    CachedRead, ColumnStatistics, ScanItem, Snapshot, Statistics, StorageEngine, Visit,
};
pub use error::{
    CheckpointError, CreateColumnError, ReadError, ScanError, StatisticsError, WriteError,
};
pub use group_commit::{Done, GroupCommit, GroupCommitLimits};
pub use memory::{MemoryEngine, WriteFault};
pub use range::KeyRange;
pub use read_pool::{QueueFull, ReadPool, ReadPoolLimits};
