//! Imports files and Redis databases into a bucket, and verifies the result. This crate is internal to
//! the `dynamo` command, and may change in any release.
//!
//! [`import()`] and [`verify()`] both open a [`Source`], and `job` then runs one task for each of its
//! objects. A source is one of these:
//!
//! - a file of `dynamo export`, which [`import_file`] reads;
//! - a CSV file or the dump of another store, which [`import_file::formats`] reads;
//! - a database of a running Redis server, which `redis_source` reads.
//!
//! Progress, warnings and result lines go to the program through [`dynamo_bulk::reporter`].

mod absent_keys;
mod backlog;
mod import;
pub mod import_file;
mod job;
mod options;
mod redis_source;
mod source;
mod verify;

use std::pin::Pin;

pub use import::import;
pub use options::{ImportOptions, Origin, SourceOptions, VerifyOptions};
pub use redis_source::{RedisUrl, without_passwords};
pub use source::Source;
pub use verify::verify;

/// The future of a command.
///
/// The body of an `async fn` is compiled in the crate that awaits it. The box keeps it in this crate,
/// which the profile `release` optimises, unlike `dynamo-cli`.
pub type Running<'a, T> = Pin<Box<dyn Future<Output = anyhow::Result<T>> + Send + 'a>>;
