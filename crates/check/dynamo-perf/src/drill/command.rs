//! Runs the `dynamo` beside the nodes' program, so that any release can be measured.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::Deserialize;

use super::{Drill, FIRST};

/// How long a command may take that reads or writes all keys of a drill.
pub(super) const BULK_WITHIN: Duration = Duration::from_secs(900);

/// What `dynamo bench --json` prints.
#[derive(Deserialize)]
pub(super) struct BenchReport {
    pub(super) throughput: f64,
    pub(super) seconds: f64,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) latencies: BTreeMap<String, BTreeMap<String, f64>>,
    pub(super) node_cpu_us_per_operation: Option<f64>,
}

impl Drill<'_> {
    /// Returns the command's standard output.
    pub(super) async fn dynamo(&self, arguments: &[&str], within: Duration) -> Result<String> {
        let program = self.options.binaries.join("dynamo");
        self.cluster.run_command(&program, FIRST, arguments, within).await
    }

    /// The options of `dynamo bench` for a mix. `--small` has few callers, because requests in a long
    /// queue at slow nodes would time out.
    pub(super) fn mix(&self, name: &str) -> String {
        format!("--mix {name} --clients {}", self.options.sized(64, 4))
    }

    /// Runs `dynamo bench` on uniformly chosen keys. `options` are separated by spaces.
    pub(super) async fn bench(&self, options: &str) -> Result<BenchReport> {
        let line = format!("bench --json --distribution uniform {options}");
        let output = self.dynamo(&Vec::from_iter(line.split(' ')), BULK_WITHIN).await?;
        serde_json::from_str(&output).context("cannot read the report of `dynamo bench`")
    }
}
