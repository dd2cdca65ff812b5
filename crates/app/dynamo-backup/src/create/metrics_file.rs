//! `--metrics-file`: the last successful backup, in the Prometheus text format.
//!
//! The file is also the only record of a series outside its destination, so the next run reads it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use anyhow::Context as _;
use dynamo_bulk::atomic_file;
use dynamo_client::WallTime;

use super::incremental::Added;
use crate::files::folder::Location;

const TIME: &str = "dynamo_backup_last_success_timestamp_seconds";
const NUMBER: &str = "dynamo_backup_last_success_number";

/// The successful backup that a metrics file records.
pub(super) struct LastSuccess {
    /// The destination, escaped as a label value.
    pub(super) label: String,
    /// Its number in the series. Release 0.1.5 and single backups record none.
    pub(super) number: Option<u64>,
}

impl LastSuccess {
    /// Returns `None` if the file is absent, or records no success.
    pub(super) fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        if !path.is_file() {
            return Ok(None);
        }
        let text = dynamo_text::read(path)
            .with_context(|| format!("cannot read the metrics file {}", path.display()))?;
        let gauge = |name: &str| {
            let line = text.lines().find_map(|it| it.strip_prefix(name))?;
            let (label, value) = line.strip_prefix("{destination=\"")?.rsplit_once("\"} ")?;
            Some((label, value.parse::<u64>().ok()?))
        };
        let number = gauge(NUMBER).map(|(_, number)| number);
        let success = gauge(TIME).filter(|(_, seconds)| *seconds > 0);
        Ok(success.map(|(label, _)| Self { label: label.to_owned(), number }))
    }

    /// Recognises the same directory under another spelling of its path.
    pub(super) fn is_at(&self, destination: &Location) -> bool {
        resolve(&self.label) == resolve(&label(&destination.to_string()))
    }
}

/// Makes a path absolute, and resolves `..` and symbolic links in the part of it that exists.
fn resolve(text: &str) -> PathBuf {
    let path = absolute(text).unwrap_or_else(|_| text.into());
    let from = |known: &Path| Some(known.canonicalize().ok()?.join(path.strip_prefix(known).ok()?));
    path.ancestors().find_map(from).unwrap_or(path)
}

/// Creates a missing file with the time 0, so that a schedule that never succeeds raises the alert too.
///
/// # Errors
/// The file cannot be written.
pub fn initialize(path: &Path, destination: &str) -> anyhow::Result<()> {
    let has_value = path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0);
    if has_value { Ok(()) } else { write(path, destination, WallTime(0), None) }
}

/// Replaces the file atomically, so that a scrape never sees a partial one.
pub(super) fn write(
    path: &Path,
    destination: &str,
    began: WallTime,
    added: Option<&Added>,
) -> anyhow::Result<()> {
    let (label, mut text) = (label(destination), String::new());
    let mut gauge = |name: &str, help: &str, value: u64| {
        let heading = format!("# HELP {name} {help}\n# TYPE {name} gauge");
        writeln!(text, "{heading}\n{name}{{destination=\"{label}\"}} {value}")
    };
    if let Some(Added { number, copies }) = added {
        gauge(NUMBER, "Number of the last successful backup in its series.", *number)?;
        gauge(
            "dynamo_backup_copied_buckets",
            "Buckets that every backup saves in full, because their change feed is off or too short.",
            copies.buckets,
        )?;
        gauge(
            "dynamo_backup_copied_bytes",
            "What these buckets add to every backup.",
            copies.bytes,
        )?;
    }
    let help = "Start time of the last successful backup, or 0 if none has succeeded.";
    gauge(TIME, help, Duration::from_micros(began.0).as_secs())?;
    atomic_file::write(path, &text)
        .with_context(|| format!("cannot write the metrics file {}", path.display()))
}

fn label(destination: &str) -> String {
    destination.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::{LastSuccess, Location};

    #[test]
    fn a_destination_is_recognised_by_a_relative_path() {
        let label = std::env::current_dir().unwrap().join("series").display().to_string();
        let last = LastSuccess { label, number: None };
        let is_at = |path: &str| last.is_at(&Location::parse(path.into()).unwrap());
        assert!(is_at("series") && is_at("./series/") && !is_at("other"));
        assert!(is_at("src/../series"));
    }

    #[test]
    fn a_missing_destination_is_recognised_through_a_symbolic_link() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).unwrap();
        let label = dir.path().join("series").display().to_string();
        let destination = Location::parse(dir.path().join("link/series")).unwrap();
        assert!(LastSuccess { label, number: None }.is_at(&destination));
    }
}
