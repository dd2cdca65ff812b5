//! Whole clusters: a few random seeds, and single histories as scripts.

mod collected;
mod garbage_collection;
mod hints;
mod join_speed;
mod large;
#[expect(clippy::unwrap_used, reason = "a test may panic")]
mod lockstep;
mod machine_faults;
mod member_changes;
#[cfg(not(planted_bugs))]
mod one_bad_node;
mod operators;
#[cfg(planted_bugs)]
mod planted_bugs;
#[cfg(not(planted_bugs))]
mod reconfiguration;
#[cfg(not(planted_bugs))]
mod scenarios;
#[cfg(not(planted_bugs))]
mod seeds;
#[cfg_attr(planted_bugs, expect(dead_code, reason = "other histories use the rest"))]
mod steps;
#[cfg(not(planted_bugs))]
mod transfer_faults;
mod transfer_races;
#[cfg(not(planted_bugs))]
mod transfers;
#[cfg(not(planted_bugs))]
mod two_holders;
#[cfg(not(planted_bugs))]
mod two_sites;
mod zones;

/// As in the program `simulate`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
