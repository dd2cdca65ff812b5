//! The seam between the listeners and the runtime, which never name each other.
//!
//! # What a new listener needs
//!
//! A listener parses, passes the door, asks the node, and encodes the reply. `serve` in the
//! `router.rs` of `dynamo-http` is the example to follow.
//!
//! Once:
//!
//! 1. A crate in `crates/server/`, listed in the code map of the architecture. In
//!    `xtask/src/tidy/layers.rs` it needs a place in `RESTRICTED` and `APART`.
//! 2. Its address and limits in `settings/table.rs` of `dynamo-config`, which generates the manual.
//! 3. A variant of [`metrics::Protocol`], also in `Protocol::ALL`. Metrics of its own are a
//!    [`metrics::ListenerMetrics`].
//! 4. A start and a stop in the `run.rs` of `dynamo-node`, which hands it an [`input::NodeHandle`],
//!    the [`clock::Clock`] and the settings. From these it makes its [`Door`]. It also gets clones of
//!    the node's table of tokens and of its `dynamo_tls::Acceptor`, which every reload updates.
//!    Beyond loopback, refuse to start without tokens, as HTTP does.
//! 5. Over TCP, [`connections`] accepts its connections, [`sockets`] closes them, [`pace`] gives up on slow
//!    clients, and [`slices`] keeps busy ones from holding up the others.
//!
//! For each request:
//!
//! 1. [`Ticket::new`] notes its arrival, and [`Door::measure`] its bucket.
//! 2. The table of tokens, or [`permissions::of_certificate`], gives the client's `Credential`. That
//!    checks the bucket, and the permission that [`permissions::Operation`] names. The further steps run in the
//!    scope of the client's [tenant](tenants), so that it gets a fair share of each limit.
//! 3. [`Ticket::take_place`] and [`Door::reserve_request`] reserve room, before the body is read.
//! 4. [`input::NodeHandle::ask`] turns a `Request` into a `Reply`. A new operation is a new variant
//!    of both, with a row in [`permissions`].
//! 5. [`Door::reserve_reply`] reserves room for a reply that holds values. [`Door::build`] parses or
//!    encodes what is long.
//! 6. [`Door::finish`] counts the request, with the [`problem::ProblemKind`] of a refusal or failure.
//!    A listener waits for the reply and counts it even if the client has given up.
//!    [`Door::log_request`] then records it if it was slow or has failed, and [`load`] counts it for its client.
//! 7. [`Door::audit`] logs a refusal, a sign-in, or a request that needs the permission `admin`.

pub mod audit;
pub mod clock;
pub mod connections;
pub mod deadline;
mod door;
mod expiries;
pub mod input;
pub mod load;
pub mod log_queue;
pub mod log_repeats;
pub mod mailbox;
mod member_names;
pub mod memory;
pub mod metrics;
pub mod pace;
pub mod permissions;
pub mod problem;
pub mod quota;
pub mod request_log;
mod revocation;
pub mod sla;
pub mod slices;
pub mod sockets;
pub mod tenants;
pub mod turns;

pub use door::{Door, NoRoom, SHORT_ELEMENTS_MAX, Ticket};
pub use dynamo_protocol::sharing::SharedLimit;
pub use expiries::SharedExpiries;
pub use member_names::MemberNames;
pub use revocation::revocation_of;
