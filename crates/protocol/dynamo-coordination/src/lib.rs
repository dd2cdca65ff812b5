//! One state machine per request: quorums, hedges, forwarding and honest outcomes.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! - [`key_request`]: a checked request for one key, and the message that forwards it to a coordinator.
//! - [`get`]: asks replicas, merges their records, answers, then names the stale replicas.
//! - [`put`]: counts the copies of a version after the coordinator has minted and sent it.
//! - [`forward`]: hands a put to a replica that coordinates it, and to the next one if that replica
//!   stays silent.
//! - [`known_request`]: asks whether an earlier attempt of a retried put has made its version.
//! - [`listing`]: merges the replicas' keys of a bucket into a page, in ring order or key order.
//!   [`list`] is its predecessor.
//! - [`census`]: adds up what the nodes hold of each bucket.
//! - [`feed`]: merges the members' logs of changed keys, and keeps a follower's cursor.
//! - [`explain`]: asks every replica what it holds of an object.
//! - [`hedge_budget`]: keeps hedged reads a small part of all reads.
//!
//! The owner passes in answers, calls `handle_timeout` when `poll_timeout` says so, and drains
//! `poll_effect`. The machines decide which nodes are asked and when the client gets its answer.
//! They store nothing: the node's replica does that. They know no buckets, health or placement
//! either: each receives a complete plan.
#![no_std]

extern crate alloc;

pub mod census;
mod compat;
pub mod explain;
pub mod feed;
pub mod forward;
pub mod get;
pub mod hedge_budget;
pub mod key_request;
pub mod known_request;
pub mod listing;
mod pieces;
pub mod put;

pub use compat::list;
