//! The options of each operation. The fields correspond to the flags of the `dynamo` command.

use std::path::PathBuf;
use std::time::Duration;

use dynamo_bulk::retries::LONG_PATIENCE;
use dynamo_client::Bucket;

use crate::files::folder::Location;

/// What to back up, and where to.
#[derive(Debug, Clone)]
pub struct BackupOptions {
    /// The folder of the backup or, with `incremental`, of the series.
    pub location: Location,
    /// The buckets to save. If it is empty, all buckets are saved.
    pub buckets: Vec<Bucket>,
    /// Adds a numbered backup to a series, with only the changed keys where possible.
    pub incremental: bool,
    /// The age of the last full backup at which a series starts a new chain.
    pub full_every: Duration,
    /// How long a series keeps its backups. With `None`, nothing is pruned.
    pub keep: Option<Duration>,
    /// Lets a series take an empty backup after a backup with data.
    pub allow_empty: bool,
    /// Fails instead of starting a new series.
    pub require_series: bool,
    /// The systemd `EnvironmentFile` that should have set this process's variables.
    pub check_environment: Option<PathBuf>,
    /// Suppresses progress and status messages, but not warnings.
    pub quiet: bool,
    /// The file that records the time of the last successful backup, for Prometheus.
    pub metrics_file: Option<PathBuf>,
    /// The maximum number of concurrent gets.
    pub concurrency: u16,
    /// The read quorum. The default is the bucket's r, but at least a majority.
    pub r: Option<u8>,
    /// How long a failing request is retried. The default is [`LONG_PATIENCE`].
    pub timeout: Option<Duration>,
}

impl BackupOptions {
    /// How long a failing request is repeated.
    pub(crate) fn patience(&self) -> Duration {
        self.timeout.unwrap_or(LONG_PATIENCE)
    }
}

/// Which backups of a series to remove.
#[derive(Debug, Clone)]
pub struct PruneOptions {
    /// The folder of the series.
    pub location: Location,
    /// The retention period. The newest backup from before this period is kept too.
    pub keep: Duration,
    /// Lists the backups that would be removed, and removes nothing.
    pub dry_run: bool,
    /// Suppresses status messages, but not warnings.
    pub quiet: bool,
    /// How long a failing S3 request is retried. The default is [`LONG_PATIENCE`].
    pub timeout: Option<Duration>,
}

/// What to restore or check.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The folder of a backup, or of a series, whose newest finished backup is then used.
    pub location: Location,
    /// The buckets to restore. If it is empty, all saved buckets are restored.
    pub buckets: Vec<Bucket>,
    /// Restores only the keys with this prefix.
    pub prefix: Option<String>,
    /// Restores only the keys that currently have no value.
    pub missing: bool,
    /// Another name for the restored bucket. `buckets` must then have exactly one entry.
    pub into: Option<Bucket>,
    /// Changes nothing, and counts the objects that would be created and replaced.
    pub dry_run: bool,
    /// Verifies the checksums of the whole chain, even of parts that a restore would not need.
    pub check: bool,
    /// Verifies the checksums before restoring, even if the backup is in S3.
    pub check_first: bool,
    /// Restores the intact parts of an unfinished or damaged backup before failing.
    pub salvage: bool,
    /// Leaves the cluster's bucket settings unchanged.
    pub keep_settings: bool,
    /// The file that records the progress, so that a later run continues there. It excludes `salvage`
    /// and `dry_run`.
    pub resume: Option<PathBuf>,
    /// The write quorum. The default is the bucket's w.
    pub w: Option<u8>,
    /// The maximum number of objects that are written concurrently.
    pub concurrency: u16,
    /// How long a failing request is retried. The default is [`LONG_PATIENCE`].
    pub timeout: Option<Duration>,
}

impl RestoreOptions {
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
