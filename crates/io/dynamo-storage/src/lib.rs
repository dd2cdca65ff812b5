//! An ordered key-value engine with atomic batches and explicit durability, on RocksDB or in
//! memory.
//!
#![doc = include_str!("../README.md")]
//!
//! # Map, in reading order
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
#[cfg(feature = "rocksdb")]
pub mod priority;
pub mod range;
pub mod read_pool;

#[cfg(feature = "testing")]
pub mod conformance;

mod checksum;

pub use batch::{Batch, Column, ColumnSpec, Durability, Purpose, Write};
pub use directory::{Claimed, DirectoryFormat, DirectoryLock, DirectoryStamp, StampError};
#[cfg(feature = "rocksdb")]
pub use disk::{OpenError, OpenOptions, Recovery, RocksDbEngine, start_compaction_threads};
pub use engine::{
    Backlog, CachedRead, ColumnStatistics, ScanItem, Snapshot, Statistics, StorageEngine, Visit,
};
pub use error::{
    CheckpointError, CreateColumnError, ReadError, ScanError, StatisticsError, WriteError,
};
pub use group_commit::{Done, GroupCommit, GroupCommitLimits};
pub use memory::{MemoryEngine, WriteFault};
pub use range::{KeyRange, between, keys, prefixed};
pub use read_pool::{QueueFull, ReadPool, ReadPoolLimits};

pub use bytes::Bytes;
