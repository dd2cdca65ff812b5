//! The `dynamo` command as people run it, against a store in this process that speaks real QUIC.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]

mod backups;
mod changes;
mod commits;
#[path = "../../../dynamo-client/tests/it/fake_node.rs"]
#[expect(dead_code, reason = "the fake store answers every request")]
mod fake_node;
mod fake_redis;
mod fake_store;
mod feeds;
mod files;
mod formats;
mod health;
mod help;
mod increments;
mod large;
mod linearizable;
mod objects;
mod prefixes;
mod redis_imports;
mod saved_files;
mod typed;
