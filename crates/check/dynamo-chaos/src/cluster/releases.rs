//! Nodes that change their program, and commands of another release.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_testbed::process::{Process, Signal, confined, log_end};

use super::Cluster;

/// How long a node may take to end after SIGTERM. It lets requests finish for up to 5 s.
const STOP_WITHIN: Duration = Duration::from_secs(30);
/// How long a node may take to refuse a data directory.
const END_WITHIN: Duration = Duration::from_secs(30);

/// A program for nodes.
#[derive(Debug, Clone)]
pub struct NodeProgram {
    /// The executable.
    pub path: PathBuf,
    /// Settings in addition to those of the node's file, as `KEY=VALUE`. Other releases may not
    /// know them.
    pub settings: Vec<&'static str>,
    /// Environment variables of the process.
    pub environment: Vec<(OsString, OsString)>,
}

impl NodeProgram {
    /// A program without settings of its own.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, settings: Vec::new(), environment: Vec::new() }
    }

    pub(super) fn start(&self, config: &Path, log: &Path) -> Result<Process> {
        let mut run = command(&self.path);
        run.args(["run", "--config"]).arg(config).envs(self.environment.iter().cloned());
        Process::start(run.args(self.settings.iter().flat_map(|setting| ["--set", setting])), log)
    }
}

fn command(program: &Path) -> Command {
    let mut command = confined(program);
    command.env("RUST_BACKTRACE", "1");
    command
}

impl Cluster {
    /// Sets the program that a node runs from its next start on.
    pub fn set_program(&mut self, node: HostIndex, program: &NodeProgram) {
        self.programs[node.index()] = program.clone();
    }

    /// Stops a node with SIGTERM, as an operator does, and waits until it has ended.
    ///
    /// # Errors
    /// If the node does not end in time, or reports a failure.
    pub async fn stop(&mut self, node: HostIndex) -> Result<()> {
        let Some(process) = self.processes[node.index()].take() else { return Ok(()) };
        process.signal(Signal::SIGTERM)?;
        let status = process.end_within(STOP_WITHIN).await;
        let status = status.with_context(|| format!("{node} does not stop after SIGTERM"))?;
        ensure!(status.success(), "{node} stopped with {status}\n{}", self.log_end(node));
        Ok(())
    }

    /// The data directory of a node.
    #[must_use]
    pub fn data(&self, node: HostIndex) -> PathBuf {
        self.files.data(node)
    }

    /// Starts a program with the files of a stopped node, and waits until it ends with a failure.
    /// Returns what it reported.
    ///
    /// # Errors
    /// If the program goes on running, or ends without a failure.
    pub async fn refusal(&self, node: HostIndex, program: &NodeProgram) -> Result<String> {
        let log = self.files.other_log(node);
        let process = program.start(&self.files.config(node), &log)?;
        let status = process.end_within(END_WITHIN).await?;
        ensure!(!status.success(), "the program ended without a failure\n{}", log_end(&log));
        Ok(fs_err::read_to_string(&log)?)
    }

    /// Runs the `dynamo` command of any release, which finds the cluster through one node. Returns
    /// its output, which must fit a pipe.
    ///
    /// # Errors
    /// If the command fails, or does not end in time.
    pub async fn run_command(
        &self,
        program: &Path,
        node: HostIndex,
        arguments: &[&str],
        within: Duration,
    ) -> Result<String> {
        let config = self.files.write_client(node, self.advertised(node))?;
        let log = self.files.other_log(node);
        let mut dynamo = command(program);
        dynamo.arg("--config").arg(config).args(arguments).stdout(Stdio::piped());
        let process = Process::start(&mut dynamo, &log)?;
        let status = process.end_within(within).await;
        let failed = || format!("`dynamo {}`, asking {node}, fails", arguments.join(" "));
        let status = status.with_context(failed)?;
        ensure!(status.success(), "{} with {status}\n{}", failed(), log_end(&log));
        let output = process.child().stdout.take().expect("the output is piped");
        std::io::read_to_string(output).with_context(failed)
    }
}
