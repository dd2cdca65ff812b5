//! The backup directory: the commands that write and list it, and its manifests.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use dynamo_testbed::process::Process;
use serde::Deserialize;
use serde_json::Value;

use super::STEP_WITHIN;
use super::contents::CARTS;
use super::retention::KEEP;
use crate::cluster::Cluster;
use crate::scenario::RunOptions;

const MANIFEST: &str = "manifest.ndjson";

#[derive(Debug)]
pub(super) struct Series {
    pub(super) directory: PathBuf,
    dynamo: PathBuf,
}

/// A line of `dynamo backups --json`.
#[derive(Deserialize)]
struct Row {
    backup: String,
    state: String,
}

impl Series {
    pub(super) fn create(options: &RunOptions) -> Result<Self> {
        let directory = options.directory.join("series");
        fs_err::create_dir(&directory)?;
        Ok(Self { directory, dynamo: options.dynamo() })
    }

    /// Starts a scheduled run. The plan decides when a chain ends, because a full backup that
    /// happened to follow a fault would hide a wrong increment.
    pub(super) fn start_backup(&self, cluster: &Cluster, new_chain: bool) -> Result<Process> {
        let full_every = if new_chain { "--full-every=1ms" } else { "--full-every=7d" };
        let keep = format!("--keep={}s", KEEP.as_secs());
        let arguments = ["backup", self.path()?, "--incremental", full_every, &keep];
        cluster.start_operation(&self.dynamo, &arguments)
    }

    /// The folders that `dynamo backups` lists as finished.
    pub(super) async fn finished(&self, cluster: &Cluster) -> Result<BTreeSet<String>> {
        let arguments = ["backups", self.path()?, "--json"];
        let output = cluster.operate(&self.dynamo, &arguments, STEP_WITHIN).await?;
        let rows: Result<Vec<Row>, _> = output.lines().map(serde_json::from_str).collect();
        let rows = rows.context("cannot parse the output of `dynamo backups`")?;
        Ok(rows.into_iter().filter(|row| row.state == "finished").map(|row| row.backup).collect())
    }

    /// The manifest in the newest folder, which shows the progress of a running backup. It is empty
    /// until the backup has created the file.
    pub(super) fn newest_manifest(&self) -> Result<String> {
        let mut newest = None;
        for entry in fs_err::read_dir(&self.directory)? {
            newest = newest.max(Some(entry?.path()));
        }
        match newest.map(|folder| fs_err::read_to_string(folder.join(MANIFEST))) {
            Some(Err(error)) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            manifest => Ok(manifest.transpose()?.unwrap_or_default()),
        }
    }

    /// Whether a backup has only the changed keys of [`CARTS`]. An increment that saves every bucket
    /// in full does not test the change feed.
    pub(super) fn is_real_increment(&self, folder: &str) -> Result<bool> {
        let manifest = fs_err::read_to_string(self.directory.join(folder).join(MANIFEST))?;
        let (mut has_parent, mut has_changes) = (false, false);
        for line in manifest.lines() {
            let entry = &serde_json::from_str::<Value>(line)?["entry"];
            has_parent |= entry["start"]["chain"]["parent"].is_string();
            has_changes |= entry["bucket"]["name"] == CARTS && entry["bucket"]["full"].is_null();
        }
        Ok(has_parent && has_changes)
    }

    fn path(&self) -> Result<&str> {
        self.directory.to_str().context("a path must be UTF-8")
    }
}
