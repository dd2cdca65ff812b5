//! The code that the bulk commands of `dynamo` share: `backup`, `restore`, `import`, `export` and
//! `verify`. This crate is internal, and may change in any release.
//!
//! - **Cluster access.** [`metadata`] reads members and settings from a majority. [`reading`] scans a
//!   bucket, [`writing`] stores objects, and [`bucket_settings`] applies saved settings. [`retries`]
//!   lets these requests outlast the restart of a node.
//! - **Saved data.** [`ndjson`] is the export format. [`typed_value`], [`saved_settings`] and
//!   [`saved_revocation`] are the other things that files hold. [`comparing`] checks saved values
//!   against the cluster's, and [`atomic_file`] replaces a file safely.
//! - **Messages.** Nothing here prints. [`reporter`] and [`progress`] pass messages to the program's
//!   [`Reporter`](reporter::Reporter), and [`text`] helps to format them.

pub mod atomic_file;
pub mod bucket_settings;
pub mod clock;
pub mod comparing;
pub mod metadata;
pub mod ndjson;
pub mod progress;
pub mod reading;
pub mod reporter;
pub mod retries;
pub mod saved_revocation;
pub mod saved_settings;
pub mod text;
pub mod typed_value;
pub mod writing;
