//! Nodes that change their program, and commands of another release.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_testbed::process::{Process, confined, log_end};

use super::{Cluster, NodeProgram, files, number};

/// How long a node may take to end after SIGTERM. It lets requests finish for up to 5 s.
const STOP_WITHIN: Duration = Duration::from_secs(30);
/// How long a node may take to refuse a data directory.
const END_WITHIN: Duration = Duration::from_secs(30);
/// The log of programs other than the node's own that were started for a node.
const OTHER_LOG: &str = "log-of-others";
/// The log of the operator's commands, in the cluster's directory.
const OPERATOR_LOG: &str = "log-of-operator";

impl Cluster {
    /// Sets the program that a node runs from its next start on.
    pub fn set_program(&mut self, node: HostIndex, program: &NodeProgram) {
        *self.nodes.program_mut(number(node)) = program.clone();
    }

    /// Stops a node with SIGTERM, as an operator does, and waits until it has ended.
    ///
    /// # Errors
    /// If the node does not end in time, or reports a failure.
    pub async fn stop(&mut self, node: HostIndex) -> Result<()> {
        if !self.is_up(node) {
            return Ok(());
        }
        self.redis.0.lock().remove(&node);
        let process = self.nodes.terminate(number(node))?;
        let status = process.end_within(STOP_WITHIN).await;
        let status = status.with_context(|| format!("{node} does not stop after SIGTERM"))?;
        ensure!(status.success(), "{node} stopped with {status}\n{}", self.log_end(node));
        Ok(())
    }

    /// Starts a program with the files of a stopped node, and waits until it ends with a failure.
    /// Returns what it reported.
    ///
    /// # Errors
    /// If the program goes on running, or ends without a failure.
    pub async fn refusal(&self, node: HostIndex, program: &NodeProgram) -> Result<String> {
        let log = self.nodes.file(number(node), OTHER_LOG);
        let process = Process::start(&mut program.command(&self.nodes.config(number(node))), &log)?;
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
        let config = files::write_client(&self.nodes, node, self.advertised(node))?;
        let log = self.nodes.file(number(node), OTHER_LOG);
        let output = run_dynamo(program, (&config, &log), arguments, within).await;
        output.with_context(|| format!("asking {node}"))
    }

    /// Like [`Self::run_command`], with the operator's `client.toml`, whose seeds are the members.
    pub(crate) async fn operate(
        &self,
        program: &Path,
        arguments: &[&str],
        within: Duration,
    ) -> Result<String> {
        let (config, log) = self.operator_files()?;
        run_dynamo(program, (&config, &log), arguments, within).await
    }

    /// Like [`Self::operate`], but returns the running process and discards its standard output.
    pub(crate) fn start_operation(&self, program: &Path, arguments: &[&str]) -> Result<Process> {
        let (config, log) = self.operator_files()?;
        Process::start(&mut dynamo_command(program, &config, arguments), &log)
    }

    /// Updates the operator's `client.toml`, and returns its path and that of the operator's log.
    fn operator_files(&self) -> Result<(PathBuf, PathBuf)> {
        let seeds = self.members.iter().map(|node| self.advertised(*node).to_string());
        let config = files::set_client_seeds(&self.nodes, seeds.collect())?;
        Ok((config, self.nodes.directory().join(OPERATOR_LOG)))
    }
}

fn dynamo_command(program: &Path, config: &Path, arguments: &[&str]) -> Command {
    let mut dynamo = confined(program);
    dynamo.env("RUST_BACKTRACE", "1").arg("--config").arg(config).args(arguments);
    dynamo
}

async fn run_dynamo(
    program: &Path,
    (config, log): (&Path, &Path),
    arguments: &[&str],
    within: Duration,
) -> Result<String> {
    let mut dynamo = dynamo_command(program, config, arguments);
    let process = Process::start(dynamo.stdout(Stdio::piped()), log)?;
    let status = process.end_within(within).await;
    let failed = || format!("`dynamo {}` fails", arguments.join(" "));
    let status = status.with_context(failed)?;
    ensure!(status.success(), "{} with {status}\n{}", failed(), log_end(log));
    let output = process.child().stdout.take().expect("the output is piped");
    std::io::read_to_string(output).with_context(failed)
}
