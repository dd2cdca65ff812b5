//! The whole program: the HTTP server in front of a fake state machine, and real nodes as processes
//! on loopback.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![expect(clippy::print_stderr, reason = "a failed test shows the logs of its nodes")]

mod backups;
mod bucket_contents;
mod certificates;
mod cluster;
mod expiry;
mod fake_node;
mod http_client;

mod activity;
mod advice;
mod arguments;
mod audit;
mod collections;
mod commands;
mod copies;
mod costs;
mod edits;
mod environment;
mod fair_sharing;
mod feeds;
mod full_disks;
mod fuzz;
mod hints;
mod http_access;
mod http_batches;
mod http_browsers;
mod http_changes;
mod http_deadlines;
mod http_errors;
mod http_explain;
mod http_input;
mod http_objects;
mod https;
mod incompleteness;
mod indexes;
mod joining;
mod large_keys;
mod linearizable;
mod linearizable_commands;
mod machines;
mod metrics;
mod native_clients;
mod overview;
mod paths;
mod permissions;
mod policies;
mod ranges;
mod redis;
mod released_data;
mod reloading;
mod remedies;
mod replication;
mod restarts;
mod restores;
mod scoped_tokens;
mod scripts;
mod service;
mod single_node;
mod slas;
mod starting;
mod threads;
mod transactions;
mod typed_values;
