//! Tests of typed values: single commands, races, random histories against the specification, and
//! bytes.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]

mod budgets;
mod bytes;
mod collections;
mod commands;
mod hidden_shares;
mod histories;
mod late_writes;
#[cfg(planted_bugs)]
mod planted_bugs;
mod races;
mod recaps;
mod scripts;
mod words;
