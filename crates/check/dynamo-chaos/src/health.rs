//! Checks that the overview of every node tells the truth about requests at that node.
//!
//! The clients of a run choose quorums and timeouts at random, so their failures prove little.
//! Probes with the default settings ask each node instead: [`watch`] takes the samples, and
//! [`judgement`] compares them.

pub mod judgement;
pub mod watch;
