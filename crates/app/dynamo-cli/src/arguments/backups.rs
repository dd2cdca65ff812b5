//! The arguments of `backup` and `restore`, and those of all commands that read whole buckets.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use dynamo_client::Bucket;

use super::{bucket, path};

/// Options of the requests that read a whole bucket.
#[derive(Debug, Args, Clone, Copy)]
pub struct ReadArguments {
    /// Replicas that must answer, instead of the bucket's r. With 1, a single replica is enough,
    /// but it may lack recent writes.
    #[arg(long, short = 'r', value_parser = clap::value_parser!(u8).range(1..))]
    pub r: Option<u8>,
    /// How long to try each request, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
}

/// `dynamo backup`.
#[derive(Debug, Args)]
pub struct BackupArguments {
    /// A new or empty directory, or that of an unfinished backup.
    #[arg(value_name = "DIR", value_parser = path())]
    pub directory: PathBuf,
    /// Saves only this bucket. Can be repeated.
    #[arg(long = "bucket", value_name = "BUCKET", value_parser = bucket)]
    pub buckets: Vec<Bucket>,
    /// Objects to read at once. Fewer leave more of the cluster's time to its clients.
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Options of the requests.
    #[command(flatten)]
    pub read: ReadArguments,
}

/// `dynamo restore`.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// The directory of a backup. It is only read.
    #[arg(value_name = "DIR", value_parser = path())]
    pub directory: PathBuf,
    /// Restores only this bucket. Can be repeated.
    #[arg(long = "bucket", value_name = "BUCKET", value_parser = bucket)]
    pub buckets: Vec<Bucket>,
    /// Only checks that the backup is whole, which needs no cluster.
    #[arg(long, conflicts_with_all = ["salvage", "keep_settings"])]
    pub check: bool,
    /// Restores what is intact of an unfinished or damaged backup. The exit code is 1 then.
    #[arg(long)]
    pub salvage: bool,
    /// Leaves the settings of the cluster's buckets as they are.
    #[arg(long)]
    pub keep_settings: bool,
    /// Copies to store of each value before it counts as restored, instead of the bucket's w.
    #[arg(long, short = 'w', value_parser = clap::value_parser!(u8).range(1..))]
    pub w: Option<u8>,
    /// Objects to write at once.
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// How long to try each request, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
}
