//! Runs the state machine of `dynamo-protocol` over disk and QUIC. It has no rules of replication:
//! it only carries out what the state machine decides.
//!
//! ```text
//!   listeners -----------.                        .--> group commit thread --.
//!   QUIC (transport) ----+--> event_loop: Node ---+--> read pool threads ----+--> event_loop
//!   timers --------------'    (one thread)        '--> links, replies
//! ```
//!
//! [`Threads`] decides whether the listeners and the transport share the event loop's thread. Start
//! with [`Runtime`] and [`node_options`], then read:
//!
//! - how a node works: `event_loop`, the only caller of the state machine, and `effect_executor`
//! - its disk: [`database`], [`formats`], [`run_marker`], `reserve`, `disk_watch`, `collections`
//! - its connections: `links`, `peers`, `seeds`, `copies`, and for clients `native` and `older_clients`
//! - what bounds its memory: `read_memory`, `peer_writes`, and the crate `dynamo-admission`
//! - what keeps large values from delaying small requests: `row_loader`, `large_rows`, `large_sends`
//! - what it collects for the overview: `history`, `survey`

mod clock_warning;
mod collections;
mod copies;
mod copy_sizes;
pub mod database;
mod disk_watch;
mod effect_executor;
mod event_loop;
pub mod formats;
mod history;
mod large_rows;
mod large_sends;
mod links;
mod memory_searches;
mod native;
mod older_clients;
mod options;
mod peer_writes;
mod peers;
mod read_memory;
mod reserve;
mod row_loader;
pub mod run_marker;
mod runtime;
mod samples;
mod seeds;
mod storage_results;
mod survey;
mod threads;
mod waiters;
mod worker;
mod zones;

pub use event_loop::OnPanic;
pub use options::node_options;
pub use runtime::{Disk, InputQueue, Runtime, bind_quic};
pub use survey::SharedAccess;
pub use threads::Threads;
