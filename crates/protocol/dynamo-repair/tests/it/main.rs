//! Runs anti-entropy between replicas in memory: first only the search for differences between two
//! of them, then whole members with writes, faults and garbage collection.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]
#![cfg_attr(planted_bugs, expect(dead_code, reason = "only random histories are played there"))]

#[cfg(not(planted_bugs))]
mod finding;
mod histories;
#[cfg(not(planted_bugs))]
mod lanes;
#[cfg(not(planted_bugs))]
mod members;
#[cfg(planted_bugs)]
mod planted_bugs;
#[cfg(not(planted_bugs))]
mod two_replicas;
mod world;
