//! The options of each operation. The fields correspond to the flags of the `dynamo` command.

use std::path::PathBuf;

use dynamo_client::Bucket;

use crate::import_file::formats::{Dialect, Format};
use crate::redis_source::RedisUrl;

/// What to import, and how.
#[derive(Debug)]
pub struct ImportOptions {
    /// The source and its bucket.
    pub source: SourceOptions,
    /// Writes each key without reading it first. In a plain bucket, existing values remain as siblings.
    pub blind: bool,
    /// The maximum number of objects that are written concurrently.
    pub concurrency: u16,
}

/// What to compare, and how.
#[derive(Debug)]
pub struct VerifyOptions {
    /// The source and its bucket.
    pub source: SourceOptions,
    /// The maximum number of objects that are checked concurrently. Each is read through every node.
    pub concurrency: u16,
    /// Skips unreachable nodes instead of failing.
    pub reachable: bool,
}

/// A source of objects, and the bucket that they belong in.
#[derive(Debug)]
pub struct SourceOptions {
    /// Required for a file. Defaults to `@redis-N` for database N of a Redis server.
    pub bucket: Option<Bucket>,
    /// The file, or `-` for stdin. Must be `None` for a Redis server.
    pub file: Option<PathBuf>,
    /// `None` stands for the format of `dynamo export`.
    pub from: Option<Origin>,
    /// The columns or fields whose values, joined by `:`, form the key.
    pub key: Vec<String>,
    /// How a CSV file is written. Other sources accept only the default.
    pub dialect: Dialect,
}

/// The kind of a source that is not an export: the value of `--from`.
#[derive(Debug, Clone)]
pub enum Origin {
    /// A file of this format.
    File(Format),
    /// A running server.
    Redis(RedisUrl),
}
