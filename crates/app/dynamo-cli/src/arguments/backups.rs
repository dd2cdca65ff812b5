//! The arguments of `backup`, `backups` and `restore`, and those of all commands that read whole buckets.

use std::time::Duration;

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PathBufValueParser, TypedValueParser};
use dynamo_client::Bucket;

use super::bucket;
use crate::backup::folder::Location;
use crate::retries::LONG_PATIENCE;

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
    /// A new or empty directory, or that of an unfinished backup. Or `s3://BUCKET/PATH`.
    ///
    /// S3 needs the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_WEB_IDENTITY_TOKEN_FILE and
    /// AWS_ROLE_ARN. It also uses AWS_SESSION_TOKEN, AWS_REGION, AWS_ENDPOINT_URL, AWS_ENDPOINT_URL_STS,
    /// AWS_S3_ADDRESSING_STYLE, AWS_SERVER_SIDE_ENCRYPTION, AWS_SSE_KMS_KEY_ID, SSL_CERT_FILE, HTTP_PROXY,
    /// HTTPS_PROXY and NO_PROXY.
    #[arg(value_name = "DIR", value_parser = location())]
    pub location: Location,
    /// Saves only this bucket. Can be repeated.
    #[arg(long = "bucket", value_name = "BUCKET", value_parser = bucket)]
    pub buckets: Vec<Bucket>,
    /// Adds a numbered backup to DIR, with only the keys that have changed since the last one.
    ///
    /// A bucket needs a feed for that, which `bucket set --changes-seconds` turns on. Any other
    /// bucket is saved in full, with a warning.
    #[arg(long)]
    pub incremental: bool,
    /// Begins a new chain with a full backup once the last one is this old.
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = humantime::parse_duration, requires = "incremental")]
    pub full_every: Duration,
    /// After a success, removes each earlier chain whose newest backup is older than this, such as 30d.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, requires = "incremental")]
    pub keep: Option<Duration>,
    /// Objects to read at once. Fewer leave more of the cluster's time to its clients.
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Options of the requests.
    #[command(flatten)]
    pub read: ReadArguments,
}

impl BackupArguments {
    /// How long a failing request is repeated.
    pub(crate) fn patience(&self) -> Duration {
        self.read.timeout.unwrap_or(LONG_PATIENCE)
    }
}

/// `dynamo backups`.
#[derive(Debug, Args)]
pub struct BackupsArguments {
    /// The directory of `backup --incremental`, or `s3://BUCKET/PATH`.
    #[arg(value_name = "DIR", value_parser = location())]
    pub location: Location,
    /// Prints a line of JSON for each backup.
    #[arg(long)]
    pub json: bool,
    /// How long to try each request to S3, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
}

/// `dynamo restore`.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// The directory of a backup, or `s3://BUCKET/PATH` as for `backup`. It is only read.
    ///
    /// The directory of `backup --incremental` stands for its newest finished backup, and DIR/000017
    /// for any other.
    #[arg(value_name = "DIR", value_parser = location())]
    pub location: Location,
    /// Restores only this bucket. Can be repeated.
    #[arg(long = "bucket", value_name = "BUCKET", value_parser = bucket)]
    pub buckets: Vec<Bucket>,
    /// Restores only keys that begin with this text. A bucket that exists keeps its settings.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
    /// Restores only keys that have no value now. A bucket that exists keeps its settings.
    #[arg(long)]
    pub missing: bool,
    /// Writes the bucket of `--bucket` under this name. A bucket that exists keeps its settings.
    #[arg(long, value_name = "BUCKET", value_parser = bucket, requires = "buckets")]
    pub into: Option<Bucket>,
    /// Changes nothing, and counts the objects that would be created and replaced.
    #[arg(long)]
    pub dry_run: bool,
    /// Only checks that the backup and its chain are whole, which needs no cluster.
    #[arg(long, conflicts_with_all = ["salvage", "keep_settings", "prefix", "missing", "into", "dry_run"])]
    pub check: bool,
    /// Compares all files in S3 with their checksums before it writes, and so downloads them twice.
    #[arg(long)]
    pub check_first: bool,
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

impl RestoreArguments {
    /// How long a failing request is repeated.
    pub(crate) fn patience(&self) -> Duration {
        self.timeout.unwrap_or(LONG_PATIENCE)
    }

    /// Whether the restore leaves some saved keys of a bucket alone.
    pub(crate) fn selects_keys(&self) -> bool {
        self.prefix.is_some() || self.missing
    }

    /// Whether the restore writes all that the backup holds.
    pub(crate) fn is_whole(&self) -> bool {
        self.buckets.is_empty() && !self.selects_keys() && !self.dry_run
    }
}

fn location() -> impl TypedValueParser<Value = Location> {
    PathBufValueParser::new().try_map(Location::parse)
}
