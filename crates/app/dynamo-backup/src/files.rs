//! The files of a backup: a manifest, and the parts that it lists.
//!
//! `docs/internals/backup-format.md` specifies the files. A part is durable before the manifest
//! names it, and the manifest only grows. So wherever a backup is interrupted, its manifest
//! describes a valid beginning, and only the last line declares the backup finished.
//!
//! Incremental backups form a `series` of such folders. `plan` chooses the next one, `chain` finds the
//! backups that one needs, `merge` reads them as one, `segments` divides them for a restore, `survey` checks
//! them all, and `prune` removes old ones.

pub(crate) mod chain;
pub(crate) mod check;
pub(crate) mod folder;
mod label;
pub(crate) mod manifest;
pub(crate) mod merge;
pub(crate) mod part;
pub(crate) mod plan;
pub(crate) mod prune;
mod salvage;
pub(crate) mod segments;
pub(crate) mod series;
pub(crate) mod survey;
mod typed;
pub(crate) mod writer;

#[cfg(test)]
mod tests;

use dynamo_client::WallTime;

/// Formats a moment for the manifest and for messages.
fn now() -> String {
    dynamo_json::timestamp(dynamo_bulk::clock::wall())
}

/// The inverse of [`now`].
fn moment(text: &str) -> anyhow::Result<WallTime> {
    let since_1970 = humantime::parse_rfc3339(text)?.duration_since(std::time::UNIX_EPOCH)?;
    Ok(WallTime(since_1970.as_micros().try_into()?))
}
