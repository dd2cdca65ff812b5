//! Checks what clients saw, and what replicas hold at the end, against the promises of the README.
//!
//! Each value that a client writes names the writes that the client had read. From these names the
//! checks rebuild the true causal order and compare it with what the replicas hold. They never
//! trust the system's own clocks.
//!
//! A program that runs a cluster under faults, simulated or with real processes, records a
//! [`history`](history::History), gathers the [`Evidence`](evidence::Evidence) and calls the checks
//! in [`invariants::ALL`].
//!
//! # Map, in reading order
//! - [`random`]: what a seed decides. [`workload`]: the buckets and operations of clients.
//! - [`value`]: what clients write. [`history`]: what clients asked and were told.
//! - [`causality`]: the true order of the writes. [`evidence`]: all that the checks may look at.
//! - [`typed`]: the history of a typed value.
//! - [`linearizability`]: the history of a key in a linearizable bucket, and its check.
//! - [`transactions`]: the commits and snapshots of a key group, their check, and their clients.
//! - [`pages`]: the pages of listings, and their check.
//! - [`single_client`]: the history of a plain key with one client, and its check.
//! - [`availability`], [`sequential`]: checks for runs with one fault, from requests and replies alone.
//! - [`invariants`]: what must hold, one file per promise. [`excuses`]: the exceptions.
//!
//! # What it does not do
//! It runs no cluster, reads no disk and has no clock. Without evidence a check passes with zero
//! checked facts, so the caller has to compare those counts with what it expects.

pub mod availability;
pub mod causality;
pub mod evidence;
pub mod excuses;
pub mod history;
pub mod invariants;
pub mod linearizability;
pub mod pages;
pub mod queries;
pub mod random;
pub mod sequential;
pub mod single_client;
pub mod transactions;
pub mod typed;
pub mod value;
pub mod workload;
