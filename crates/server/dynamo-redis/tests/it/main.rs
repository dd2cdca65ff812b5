//! The listener on real sockets, in front of a node that each test plays itself.
//!
//! `scripts/checks/redis_compare.py` compares the replies of all commands with those of Redis.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod computed;
mod connections;
mod failures;
mod info;
mod large_replies;
mod linearizable;
mod long_plans;
mod order;
mod scans;
mod scripts;
mod stage;
