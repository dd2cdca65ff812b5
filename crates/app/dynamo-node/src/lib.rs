//! One Dynamo node: connects the state machine of `dynamo-protocol` with storage, transport, HTTP
//! and the clock.
//!
//! ```text
//!   HTTP tasks ----------.                        .--> group commit thread --.
//!   QUIC (transport) ----+--> event_loop: Node ---+--> read pool threads ----+--> event_loop
//!   timers --------------'    (one thread)        '--> links, replies
//! ```
//!
//! Everything except disk access runs in a single-threaded runtime, because waking another thread
//! costs more than handling a request. Only [`clock`] reads clocks, and only `event_loop` calls the
//! state machine.
//!
//! Reading order:
//!
//! - what an operator can set: [`settings`], [`config_file`]
//! - how a cluster begins: [`genesis_file`], [`identity_files`], [`init`]
//! - how a node starts and stops: [`run`], [`run_marker`], [`formats`]
//! - how a node works: [`input`], `event_loop`, `effect_executor`
//! - how clients reach it: `native`, [`http`]
//! - what bounds its memory: `quota`, `read_memory`, `large_gets`, `large_puts`, `peer_writes`
//! - when it refuses puts because disks are slow: `disk_watch`
//! - how operators watch it: [`metrics`], [`overview`]
//!
//! This crate has no rules of replication: it only carries out what the state machine decides.

pub mod access;
pub mod arguments;
pub mod clock;
mod clock_warning;
pub mod config_file;
mod database;
mod disk_watch;
mod effect_executor;
mod event_loop;
mod file_modes;
pub mod formats;
pub mod genesis_file;
pub mod http;
pub mod identity_files;
pub mod init;
pub mod input;
mod large_gets;
mod large_puts;
mod large_requests;
mod links;
pub mod logging;
pub mod metrics;
mod native;
mod open_files;
pub mod overview;
mod peer_writes;
mod peers;
mod quota;
mod read_memory;
mod reload;
mod reserve;
pub mod run;
pub mod run_marker;
mod seeds;
mod service_manager;
pub mod settings;
pub mod shutdown;
mod waiters;
