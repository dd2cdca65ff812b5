//! Tests of the client over real QUIC, against fake nodes that follow a script.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]

mod bad_node;
mod batches;
mod bursts;
mod changes;
mod edits;
mod fake_cluster;
mod fake_node;
mod feeds;
mod large;
mod linearizable;
mod logs;
mod outcomes;
mod queries;
mod ranges;
mod repeated_calls;
mod routing;
mod time_limits;
mod timeouts;
mod transactions;
mod updates;
