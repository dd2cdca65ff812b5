//! The listener for Redis clients: RESP2 and RESP3 over TCP or TLS.
//!
//! A request passes these modules in turn:
//!
//! 1. `server` accepts the connection, and `connection` reads from it. [`request`] parses the bytes.
//! 2. `commands` checks the request against the `session`, and turns it into a `plan`: steps, each
//!    for one key, and the way from their outcomes to the reply. `transaction` joins several plans.
//! 3. `pipeline` hands the steps to `queues`, as far as its `window` allows.
//! 4. `queues` joins the waiting steps of a key into one update, and `store` asks the node.
//! 5. `pipeline` collects the outcomes in the order of the requests, and `reply` encodes them into the `output`.
//!
//! A Lua script travels to its key's home as one command. There `interpreter` runs it, and `commands`
//! translates its calls.
//!
//! This crate knows nothing of replication, and `dynamo-datatypes` decides what a command does.

mod accounting;
mod arguments;
mod budget;
mod commands;
mod connection;
mod error;
mod glob;
mod interpreter;
mod key_counts;
mod known_scripts;
mod loaded_scripts;
mod metrics;
mod numbers;
mod output;
mod pipeline;
mod plan;
mod queues;
mod reply;
pub mod request;
mod room;
mod seeds;
mod server;
mod session;
mod shared;
mod store;
mod transaction;
mod window;

pub use interpreter::LuaInterpreter;
pub use server::RedisServer;
