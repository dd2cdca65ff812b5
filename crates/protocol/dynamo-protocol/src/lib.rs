//! The whole node as one state machine: events in, effects out.
//!
#![doc = include_str!("../README.md")]
//!
//! # Map, in reading order
//! [`Node`] has no clock, socket or disk. The shell reports what happened ([`Event`]) and when
//! ([`Now`]), and carries out the node's requests ([`Effect`]). The same state
//! machine runs in `dynamo-node` over QUIC and RocksDB, and in `dynamo-simulator` over a simulated
//! network and disk.
//!
//! - [`node`] routes each event to one of the `machines`.
//! - `machines` has one for each subject: requests, hinted handoff, anti-entropy, membership, the
//!   transfer of partitions, and so on.
//! - The crate `dynamo-replica` stores records: one slot per key, dot clocks, and write batches with
//!   their journal rows. Its `Registers` keeps the configuration of every partition: which nodes
//!   replicate it, and the stage of a change.
//! - [`rows`] defines the rows on disk, byte by byte.
//! - [`config`], [`event`], [`effect`] and [`counters`] form the interface to the shell, and [`trace`]
//!   that to a checker.
#![no_std]

extern crate alloc;

pub mod config;
pub mod effect;
pub mod event;
mod long_work;
mod machines;
mod memory_disk;
pub mod node;
mod options;

pub use config::{
    Announcement, MemberInfo, NodeConfig, Recovered, SETTLING_PERIOD_DEFAULT, Timing,
};
pub use counters::Counters;
pub use dynamo_repair::anti_entropy::AntiEntropyCounters;
pub use dynamo_repair::budget::{BudgetConfig, RepairRates};
pub use dynamo_replica::{
    CollectionSettings, GrowingBytes, HintCount, LongWorkSettings, ResultMemory,
};
#[doc(inline)]
pub use dynamo_replica::{counters, rows, trace};
#[doc(inline)]
pub use dynamo_tenants::sharing;
pub use effect::{Column, Effect, Lane, LoadId, ScanId, StoreId, StoreWrite};
pub use event::{ClientId, Event, LoadedRow, ScannedRow, StoreResult};
pub use long_work::{FinishedWork, LongWork};
pub use memory_disk::MemoryDisk;
pub use node::{FormatWait, Node, StartError, TradeOffs};
pub use options::NodeOptions;

// What every shell needs of the crates beneath this one.
pub use dynamo_membership::{
    Formats, Genesis, GenesisError, GenesisMember, Liveness, Member, Zone,
};
pub use dynamo_messages::{Attempt, ListedKey, Precondition, Update, Updated};
pub use dynamo_messages::{
    Envelope, Failure, Mutation, Options, Reply, ReplyExtras, Request, RequestExtras, decode_peer,
    encode_peer,
};
pub use dynamo_types::{
    Bucket, BucketPolicy, Bytes, CheckpointName, ClusterId, Degraded, Durability, Expiry, Format,
    Instant, Key, Limits, NodeId, Now, ObjectName, PartitionCount, QuorumMet, QuorumScope,
    RegisterTag, Replication, RequestId, WallTime,
};
pub use dynamo_versioning::Content;

// The other types in this crate's signatures.
pub use {
    dynamo_datatypes as datatypes, dynamo_ledger as ledger, dynamo_membership as membership,
    dynamo_merkle as merkle, dynamo_messages as messages, dynamo_register as register,
    dynamo_ring as ring, dynamo_versioning as versioning,
};
