//! The bytes that a node stores and compares. Histories of several nodes are scripts of
//! `dynamo-simulator`.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod golden;
