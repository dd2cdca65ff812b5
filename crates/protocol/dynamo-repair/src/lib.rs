//! Background convergence of replicas.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! - [`read_repair`]: after a get, the coordinator sends stale replicas what they lack.
//! - [`anti_entropy`]: the replicas of a partition find the records in which they differ, even
//!   those that nobody reads, and exchange them.
//! - [`kept_leaves`]: caches the leaves that a transfer has just scanned.
//! - [`hinted_handoff`]: a fallback hands its hints to the replicas that they are meant for.
//! - [`send_window`]: bounds the bytes that are under way to a peer.
//! - [`large_writes`]: keeps patches and reads behind a large write of their key.
//! - [`budget`]: limits this background work while clients wait.
//! - [`rate_limit`]: keeps all repair traffic within the configured maximum rate.
//! - [`estimate`]: how long a transfer takes within that budget.
//!
//! Repair decides what to send and to which node. It neither sends nor stores. The receiving
//! replica applies protocol rule 4.
#![no_std]

extern crate alloc;

pub mod anti_entropy;
pub mod budget;
pub mod estimate;
pub mod hinted_handoff;
pub mod kept_leaves;
pub mod large_writes;
pub mod rate_limit;
pub mod read_repair;
pub mod send_window;

pub use anti_entropy::{AntiEntropy, AntiEntropyConfig, AntiEntropyEffect, AntiEntropyEvent};
pub use read_repair::{ReadRepair, RepairWrite};
