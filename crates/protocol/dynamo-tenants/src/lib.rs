//! How the applications of a node, its *tenants*, share the node's limits.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! - [`sharing`]: the tenant in the id of a request, and the rule by which tenants share a limit.
//! - [`RequestCounts`]: applies that rule to the requests in progress, and throttles a flooding tenant.
//!
//! # Released items
//! `dynamo-protocol` re-exports [`ClientId`] and the module [`sharing`], so everything public in them is
//! released API.
#![no_std]

extern crate alloc;

mod request_counts;
pub mod sharing;

pub use request_counts::RequestCounts;

/// Identifies one client request. The shell chooses the id, and never uses it twice in a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);
