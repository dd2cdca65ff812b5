//! Backs up a cluster to a directory or to S3, and restores it. This crate is internal to the `dynamo`
//! command, and may change in any release.
//!
//! | command | function | module |
//! |---|---|---|
//! | `backup` | [`prepare_backup()`], then [`backup()`] | `create` |
//! | `restore`, `restore --check` | [`restore()`], [`check()`] | `restore` |
//! | `backups` | [`list()`] | `list` |
//! | `prune-backups` | [`prune()`] | `prune` |
//!
//! These modules build on `files`, which implements `docs/internals/backup-format.md` and never
//! contacts a cluster. `files` in turn uses `s3`, a small blocking S3 client.
//!
//! Progress, warnings and result lines go to the program through [`dynamo_bulk::reporter`].

mod create;
mod files;
mod list;
mod options;
mod prune;
mod restore;
mod s3;
mod status;

pub use create::metrics_file::initialize as initialize_metrics_file;
pub use create::{backup, prepare_backup};
pub use files::folder::Location;
pub use files::survey::Summary;
pub use list::list;
pub use options::{BackupOptions, PruneOptions, RestoreOptions};
pub use prune::prune;
pub use restore::{check, restore};
pub use s3::S3Url;
