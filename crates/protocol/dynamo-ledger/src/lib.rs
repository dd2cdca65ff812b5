//! The order of a partition's linearizable writes: Multi-Paxos with a log of one entry (protocol rule 12).
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! Each partition has one hidden record, its *ledger*. The partition's *home* writes promises and
//! entries into it as ordinary versions, so exchanges and transfers carry them like any others. A
//! replica compares no ballots: it merges what it gets, syncs, and reports what the record then holds.
//!
//! An entry holds the versions of keys that are not *published* yet, which means stored in their own
//! records by a majority. Only decided versions are published.
//!
//! # Map, in reading order
//! - `entry`: ballots and entries; `encoding`: their bytes.
//! - `report`: what a replica reads from its ledger.
//! - `quorum`: which answers suffice; `round`: the votes on one proposal.
//! - `proposer`: what a home proposes, from its takeover to its resignation.
//! - `names`: the name of each partition's ledger.
//!
//! `dynamo-protocol` has the queues and timers, runs the requests, and sends the messages.

#![no_std]

extern crate alloc;

mod encoding;
mod entry;
mod names;
mod proposer;
mod quorum;
mod report;
mod round;

pub use encoding::Malformed;
pub use entry::{ForcedPlan, Version, latest};
pub use names::LedgerNames;
pub use proposer::{Fate, Proposer, Won};
pub use quorum::Quorum;
pub use report::{Report, unpublished, unpublished_versions};
pub use round::{Round, Verdict};
