//! Shows which requests, clients and keys cause trouble. This crate does no I/O, reads no clock and never keeps a value.
//!
//! Each node has a [`RequestLog`], a [`LoadTracker`] and a [`KeyTracker`], which together fill an [`Activity`] report.
//! The node that an operator asks merges the reports of all members, and removes what the caller may not see.

mod fields;
mod hot_keys;
mod key_tracker;
mod load;
mod load_tracker;
mod report;
mod request_log;
#[cfg(test)]
mod tests;
mod window;

pub use fields::{ReportedKey, Timestamp};
pub use key_tracker::{KeyTracker, TrackedRequest};
pub use load::{Load, LoadRow};
pub use load_tracker::{ClientName, LoadTracker, Usage};
pub use report::{Activity, ConflictedKey, HotKey, LargeValue, Visibility};
pub use request_log::{LoggedRequest, RequestLog, Trouble};
