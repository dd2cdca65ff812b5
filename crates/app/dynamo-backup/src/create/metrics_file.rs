//! `--metrics-file`: the time of the last successful backup, in the Prometheus text format.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use dynamo_bulk::atomic_file;
use dynamo_client::WallTime;

use crate::files::folder::Location;

const METRIC: &str = "dynamo_backup_last_success_timestamp_seconds";

/// Creates a missing file with the time 0, so that a schedule that never succeeds raises the alert too.
pub(super) fn initialize(path: &Path, destination: &Location) -> anyhow::Result<()> {
    let has_value = path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0);
    if has_value { Ok(()) } else { write(path, destination, WallTime(0)) }
}

/// Replaces the file atomically, so that a scrape never sees a partial one.
pub(super) fn write(path: &Path, destination: &Location, began: WallTime) -> anyhow::Result<()> {
    let label =
        destination.to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let seconds = Duration::from_micros(began.0).as_secs();
    let text = format!(
        "# HELP {METRIC} Start time of the last successful backup, or 0 if none has succeeded.\n\
         # TYPE {METRIC} gauge\n\
         {METRIC}{{destination=\"{label}\"}} {seconds}\n"
    );
    replace(path, &text)
        .with_context(|| format!("cannot write the metrics file {}", path.display()))
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let (mut file, replacement) = atomic_file::create(path)?;
    file.write_all(text.as_bytes())?;
    replacement.map_or(Ok(()), atomic_file::Replacement::commit)
}
