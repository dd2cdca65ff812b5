//! The machines of a [`Node`](crate::Node).
//!
//! Each machine has two structs. `HandoffState` holds what the machine remembers, in private fields.
//! `Handoff<'_>` lasts for one call: it borrows that state, and the other machines that the work
//! needs. So its fields list all that the machine can read or change. `checks` and `stragglers` remember nothing.
//!
//! **A machine may use only the machines that stand before it in this file.** If a later machine
//! must react, the earlier one returns the news, and the node passes it on. `cargo xtask tidy`
//! checks the order.

/// What all machines work with: the replica, the health of peers, the outbox and the budget.
pub(crate) mod base;

/// The members, their liveness and the format that they use.
pub(crate) mod membership;

/// The revoked certificates.
pub(crate) mod revocations;

/// The target layout, and the nodes that hold a key now.
pub(crate) mod placement;

/// The settings of buckets.
pub(crate) mod buckets;

/// Holds requests back until a new process has tried its peers.
pub(crate) mod start;

/// The cluster's time.
pub(crate) mod time;

/// Serves the reads, scans and writes of coordinators.
pub(crate) mod holder;

/// Delivers hints.
pub(crate) mod handoff;

/// Exchanges the clock reports on which garbage collection rests.
pub(crate) mod reports;

/// Runs anti-entropy.
pub(crate) mod anti_entropy;

/// Advances the settled points, by which expired versions are collected.
pub(crate) mod settling;

/// Samples the requests of buckets with an SLA.
pub(crate) mod sampling;

/// Checks each request before it begins.
pub(crate) mod checks;

/// Ranks the members by their health, and holds writes back while their primary is probed.
pub(crate) mod health;

/// Checks the values of writes against the limits of secondary indexes.
pub(crate) mod size_checks;

/// Orders the requests for the keys of linearizable buckets.
pub(crate) mod linearizable;

/// Coordinates the requests for the keys of all other buckets, and changes of settings.
pub(crate) mod requests;

/// Decides how long listings and change feeds wait for a slow node.
pub(crate) mod stragglers;

/// Coordinates listings, censuses, deletions of whole buckets, and explanations.
pub(crate) mod listings;

/// Changes replica sets, and transfers partitions.
pub(crate) mod transfers;

/// Serves the feeds of changed keys.
pub(crate) mod feeds;

/// Schedules checkpoints, the scrub and the sweep.
pub(crate) mod upkeep;
