//! The configuration of a partition: which replicas hold it, and how that replica set changes.
//!
//! **Internal.** This crate is a part of `dynamo-protocol`: depend on that instead.
//!
//! N nodes hold a partition. To transfer it, or to change N, the members of the *current* set decide the
//! *next* set by majorities (protocol rule 8). That takes no leader and no agreement of the whole
//! cluster, and a partition cannot end up with two sets. What a node knows of this is one small
//! value, the [`Register`]. Registers are totally ordered, and a node's register only advances.
//!
//! - [`ballot`] and [`register`]: the value, its order and its stages. [`encoding`]: its bytes.
//! - [`acceptor`]: one member's vote, and what the member must have synced before it answers.
//! - [`driver`]: takes a reconfiguration from stage to stage. Any member of either set can run a
//!   driver, and several at once do no harm.
//! - [`requests`]: what each stage asks of puts and gets.
//!
//! The decision is Paxos with one more rule. Without it, a put could be acknowledged and then be
//! missing from a read: see [`acceptor`]. docs/internals/decisions/0011-register.md explains the other
//! choices.
//!
//! **Not here:** sending, storing and transferring data; when a driver starts and how long it
//! waits; the plan that says which sets are wanted (`dynamo-ring`).
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod acceptor;
pub mod ballot;
pub mod driver;
pub mod encoding;
pub mod register;
pub mod requests;

pub use acceptor::{
    Acceptor, AcceptorEffect, AcceptorState, Admission, Answer, Memory, Request, Vote,
};
pub use ballot::{Ballot, Epoch, Force, PlanHash};
pub use driver::{Driver, DriverEffect, Goal};
pub use encoding::DecodeRegisterError;
pub use register::{Forced, Move, ProposeError, Register, Stage};
