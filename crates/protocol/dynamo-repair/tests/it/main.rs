//! Runs anti-entropy between two replicas in memory: first only the search for differences, then
//! whole machines with writes, faults and garbage collection.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]
#![cfg_attr(planted_bugs, expect(dead_code, reason = "only random histories are played there"))]

#[cfg(not(planted_bugs))]
mod catch_up;
#[cfg(not(planted_bugs))]
mod finding;
#[cfg(not(planted_bugs))]
mod groups;
mod histories;
#[cfg(not(planted_bugs))]
mod members;
mod pair;
#[cfg(planted_bugs)]
mod planted_bugs;
mod two_replicas;
