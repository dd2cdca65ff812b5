//! The arguments of the backup and restore commands, and those of all commands that read whole buckets.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PathBufValueParser, TypedValueParser};
use dynamo_backup::Location;
use dynamo_client::Bucket;

use super::{Period, bucket, path};

/// Options of the requests that read a whole bucket.
#[derive(Debug, Args, Clone, Copy)]
pub struct ReadArguments {
    /// How many replicas must answer. The default is the bucket's r, but at least a majority for
    /// `export` and `backup`. With 1, recent writes may be missing.
    #[arg(long, short = 'r', value_parser = clap::value_parser!(u8).range(1..))]
    pub r: Option<u8>,
    /// How long to try each request, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
}

/// `dynamo backup`.
#[derive(Debug, Args)]
pub struct BackupArguments {
    /// The destination: a directory or `s3://BUCKET/PATH`.
    ///
    /// It must be new or empty, unless it holds an unfinished backup or, with --incremental, a series.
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
    /// This needs the bucket's change feed, which `bucket set --changes-seconds` enables. A bucket
    /// without a change feed is saved in full, with a warning.
    #[arg(long)]
    pub incremental: bool,
    /// Starts a new chain with a full backup when the last full backup is this old.
    #[arg(long, value_name = "TIME", default_value = "7d", requires = "incremental")]
    pub full_every: Period,
    /// How long to keep backups, such as 30d or 6months (6m means six minutes).
    ///
    /// Older chains are removed after a successful backup, or when the disk is full. The newest
    /// backup from before this period is kept too.
    #[arg(long, value_name = "TIME", requires = "incremental")]
    pub keep: Option<Period>,
    /// Accepts an empty backup although the previous backup of the series has data.
    #[arg(long, requires = "incremental")]
    pub allow_empty: bool,
    /// Fails if DIR holds no series yet, for example because its disk is not mounted.
    #[arg(long, requires = "incremental")]
    pub require_series: bool,
    /// Fails unless systemd has passed on the variables of this `EnvironmentFile` as they were meant.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub check_environment: Option<PathBuf>,
    /// Prints only warnings and errors.
    #[arg(long, short = 'q')]
    pub quiet: bool,
    /// Writes the time of the last successful backup to FILE, for node_exporter's textfile collector.
    ///
    /// An incremental backup fails if DIR no longer holds the backup that FILE records.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub metrics_file: Option<PathBuf>,
    /// How many objects to read concurrently. A lower number puts less load on the cluster.
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Options of the requests.
    #[command(flatten)]
    pub read: ReadArguments,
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

/// `dynamo prune-backups`.
#[derive(Debug, Args, Clone)]
pub struct PruneBackupsArguments {
    /// The directory of `backup --incremental`, or `s3://BUCKET/PATH`.
    #[arg(value_name = "DIR", value_parser = location())]
    pub location: Location,
    /// How long to keep backups, such as 30d or 6months (6m means six minutes).
    ///
    /// The newest backup from before this period is kept too.
    #[arg(long, value_name = "TIME")]
    pub keep: Period,
    /// Lists the backups that would be removed, and removes nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Prints only warnings and errors.
    #[arg(long, short = 'q', conflicts_with = "dry_run")]
    pub quiet: bool,
    /// How long to try each request to S3, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
}

/// `dynamo restore`.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// The directory of a backup, or `s3://BUCKET/PATH` as for `backup`. It is never modified.
    ///
    /// For an incremental series, DIR selects the newest finished backup, and a path such as
    /// DIR/000017 selects a specific one.
    #[arg(value_name = "DIR", value_parser = location())]
    pub location: Location,
    /// Restores only this bucket. Can be repeated.
    #[arg(long = "bucket", value_name = "BUCKET", value_parser = bucket)]
    pub buckets: Vec<Bucket>,
    /// Restores only keys that begin with this text. An existing bucket keeps its settings.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
    /// Restores only keys that currently have no value. An existing bucket keeps its settings.
    #[arg(long)]
    pub missing: bool,
    /// Restores the bucket selected by `--bucket` under this name. An existing bucket keeps its settings.
    #[arg(long, value_name = "BUCKET", value_parser = bucket, requires = "buckets")]
    pub into: Option<Bucket>,
    /// Changes nothing, and counts the objects that would be created and replaced.
    #[arg(long)]
    pub dry_run: bool,
    /// Verifies the checksums of a backup and its chain, or of all backups in a series. It restores
    /// nothing and needs no cluster.
    #[arg(long, conflicts_with_all = ["salvage", "keep_settings", "prefix", "missing", "into", "dry_run"])]
    pub check: bool,
    /// Verifies the checksums of a backup in S3 before restoring it, which downloads the files twice.
    #[arg(long)]
    pub check_first: bool,
    /// Restores the intact parts of an unfinished or damaged backup, and then exits with 1.
    #[arg(long)]
    pub salvage: bool,
    /// Leaves the cluster's bucket settings unchanged.
    #[arg(long)]
    pub keep_settings: bool,
    /// Records the progress in this local file. After an interruption, the same command continues
    /// where it stopped.
    ///
    /// The file is created if it is missing, and removed when the restore ends. A file from a restore
    /// with another backup, cluster or selection is rejected.
    #[arg(long, value_name = "FILE", value_parser = path(), conflicts_with_all = ["check", "salvage", "dry_run"])]
    pub resume: Option<PathBuf>,
    /// How many replicas must store each value, instead of the bucket's w.
    #[arg(long, short = 'w', value_parser = clap::value_parser!(u8).range(1..))]
    pub w: Option<u8>,
    /// How many objects to write concurrently.
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// How long to try each request, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
}

fn location() -> impl TypedValueParser<Value = Location> {
    PathBufValueParser::new().try_map(Location::parse)
}
