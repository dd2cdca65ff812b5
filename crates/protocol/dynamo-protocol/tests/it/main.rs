//! Tests of the node's state machine: several nodes together, without a network or a disk.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod buckets;
mod cart;
mod clock_histories;
mod cluster;
mod collection;
mod expiry;
mod explains;
mod gets;
mod golden;
mod hints;
mod journal_histories;
mod known_requests;
mod large;
mod leaving;
mod membership;
mod outcomes;
#[cfg(planted_bugs)]
mod planted_bugs;
mod puts;
mod reports;
mod restarts;
mod retry_histories;
mod slow_disks;
mod stores;
mod version_skew;
mod zones;
