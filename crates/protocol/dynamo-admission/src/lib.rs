//! Decides whether a client's request starts, waits or is refused, before the state machine sees it.
//!
//! **Internal.** This crate is a part of `dynamo-node`, and may change in any release.
//!
//! Most requests start immediately. [`Admission`] holds back these kinds:
//!
//! - **Large puts** take turns. A put in progress is copied for the disk and for each replica, so a
//!   burst would overflow their queues, and most puts would end with an unknown outcome. A waiting
//!   put has one copy, and can still be refused. A write also counts as large if its secondary indexes
//!   cause much work.
//! - **Gets of large objects** take turns too. In a burst, each would hold a part of the memory and
//!   of the links, and all would fail or come too late.
//! - **Bulk work**, such as a backup, is limited according to the request rate of other clients. Hundreds
//!   of its requests would stand before theirs in every queue.
//! - **Listings** and **administration** are spread over the iterations of the event loop. A listing
//!   or a plan walks all partitions, so hundreds in one iteration would delay every small request.
//! - **Pipelined gets** are limited by the size of their replies. Thousands of medium-sized objects
//!   would fill the links between the nodes, and small gets would wait behind them.
//! - **Puts that slow disks could not store in time** are refused before any work.
//!
//! Each class that waits has one queue (`queue.rs`), and one row in the table of rules (`classes.rs`).
//! In each queue, the [tenants](dynamo_protocol::sharing::Tenant) take turns.
//! A new kind of request needs one arm in `access.rs`, which says what the request reads or writes.
#![no_std]

extern crate alloc;

mod access;
mod admission;
mod classes;
mod foreground;
mod large_keys;
mod limits;
mod pipelines;
mod queue;

pub use admission::{Admission, Refusal, Verdict};
pub use limits::Limits;
pub use pipelines::Pipelined;
