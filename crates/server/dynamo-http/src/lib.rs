//! The HTTP/1.1 interface, for programs that do not use the native client.
//!
//! - Start with `routes`, which lists the routes and their permissions. `objects`, `buckets`,
//!   `feed`, `cluster`, `changes` (of members), `explain` and `health` serve them, and `openapi`
//!   describes them. `page` serves the page for people.
//! - `router` takes each request through the common checks. `access` checks its token, and `audit`
//!   writes its line of the audit log.
//! - `problem` defines all errors and their bodies. `target` parses paths and queries, and
//!   `cursor` the positions of paged requests. `body` receives request bodies, and `limits` answers
//!   those that find no room.
//! - `browsers` keeps foreign web pages out, and `write_headers` refuses headers that a write
//!   cannot honour. `conditions` handles the entity tags of linearizable buckets.
//!   `deadline` refuses requests that arrive too late.
//! - `server` accepts connections, with or without TLS. `watched` adds a problem body to the
//!   refusals that the HTTP library sends by itself. `abandoned` finishes the requests of clients
//!   that have given up.
//! - [`probe`] is the client of `dynamo-node ready`.
//!
//! This crate knows nothing of replication: it converts a request to a
//! [`dynamo_messages::Request`], and its reply to a response.

mod abandoned;
mod access;
mod activity;
mod audit;
mod body;
mod browsers;
mod buckets;
mod changes;
mod cluster;
mod conditions;
mod cursor;
mod deadline;
mod explain;
mod feed;
mod health;
mod limits;
mod metrics;
mod objects;
mod openapi;
mod page;
pub mod probe;
pub mod problem;
mod revocations;
mod router;
mod routes;
mod server;
mod siblings;
mod state;
mod target;
mod watched;
mod write_headers;

pub use metrics::HttpMetrics;
pub use server::HttpServer;
pub use state::{HttpFacts, HttpState};
