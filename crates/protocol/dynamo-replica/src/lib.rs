//! The records on one node's disk, and the state machine that changes them.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! - [`Replica`] orders the changes of each key, batches them into stores, and keeps the dot clocks, hash
//!   trees and change logs that describe the records. `replica.rs` lists its parts.
//! - [`Registers`] recovers and keeps the configuration of every partition: which nodes replicate it, and the
//!   stage of a change. The replica's [`Standing`] follows from it.
//! - [`rows`] defines the rows on disk, byte by byte.
//!
//! The owner submits [jobs](Job), passes in the results of the disk, and drains [`Replica::poll_effect`]. The
//! replica sends no messages and chooses no nodes: its owner tells it its [`Standing`] in each partition.
//!
//! # Released items
//! `dynamo-protocol` re-exports the modules [`counters`], [`rows`] and [`trace`], and the types that a shell
//! needs, such as [`StoreWrite`] and [`Recovered`]. Everything public in these modules and types is therefore
//! released API. A helper that only `dynamo-protocol` needs is a function in this crate's root instead, such
//! as [`put_meta`].
#![no_std]

extern crate alloc;

mod collections;
mod config;
pub mod counters;
mod disk;
mod long_work;
mod registers;
mod replica;
pub mod rows;
pub mod trace;

// Released by `dynamo-protocol`.
pub use collections::{CollectionSettings, GrowingBytes};
pub use disk::{
    Column, LoadId, LoadedRow, Recovered, ScanId, ScannedRow, StoreId, StoreResult, StoreWrite,
};
pub use long_work::{LongWorkSettings, ResultMemory};
pub use replica::HintCount;

// Only for the machines of `dynamo-protocol`.
pub use config::ReplicaConfig;
pub use disk::{put_meta, record_in};
pub use long_work::SHORT_STEPS_MAX;
pub use registers::{Registers, sets_of};
pub use replica::{
    Attempt, Chains, CheckOrigin, CheckVerdict, ComparedPage, Comparison, Computation, Copies,
    Cutoff, Divergence, DivergentKey, Garbage, IncomingWrite, IndexPage, Job, LoadOwner, LocalPut,
    LocalUpdate, Logs, Maintenance, MetaTag, NotesWait, Overflow, PAGE_BYTES, PAGE_ROWS,
    PendingVote, Place, PutKind, PutRefusal, Reading, Replica, ReplicaEffect, ReplyTo,
    ReportVerdict, Role, Sightings, SizeCheck, SlotKey, Standing, Task, TaskResult, Trial, Waiter,
    decode_own_row, held_by, is_salted, may_merge, recap_in, salt_at, shows_all, with_recap,
    with_salt,
};
pub use rows::index::{IndexOrder, index_end, index_key_behind, index_range, sorted_index_range};
pub use rows::logs::log_entries_range;
pub use rows::report::put_report;
pub use rows::terms::IndexId;
