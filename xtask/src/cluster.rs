//! `cargo xtask cluster`: starts, kills, pauses and stops real nodes on this machine, by number.
//!
//! Nodes run detached, in sessions of their own, and outlive this program; what it knows about
//! them is in the cluster's directory. Node `i` counts from 1 and listens on the bases plus `i`.
//!
//! ```text
//! target/cluster/
//!     cluster.json     the options of `up`; `wipe` removes only a directory that has this file
//!     genesis.toml  ca/  client/          made by `dynamo-node init`
//!     network.*        with `--sites`: the proxy's rules, process and log
//!     node-1/          dynamo.toml  identity/  data/
//!         pid          process id and start time, so that a reused id is never signalled
//!         log          all that the node ever printed
//! ```
//!
//! [`description`] is `cluster.json`, [`process`] one node's process, [`http`] one request;
//! [`up`], [`stop`], [`status`], [`add`] and [`remove`] are the commands; the last
//! two ask the cluster itself, through [`change`]. [`sites`] has the proxy between sites.

mod add;
mod change;
mod description;
mod directory;
pub(crate) mod http;
mod process;
mod redis;
mod remove;
mod sites;
mod status;
mod stop;
mod up;

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use clap::Subcommand;

use crate::console::{progress, say};
use crate::workspace::Workspace;
use description::Description;
use directory::{Directory, Locked};
use process::{Process, State};
pub(crate) use sites::NODES_MAX as NODES_IN_SITES_MAX;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: ClusterCommand,
    /// Where the cluster lives; another directory is another cluster.
    #[arg(long, global = true, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Make a cluster if there is none, start the stopped nodes, and wait until all are ready.
    Up(up::Options),
    /// Stop every node: SIGTERM, then SIGKILL for those that take longer than ten seconds.
    Down,
    /// Show every node: process, state, readiness, addresses.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Kill a node without warning (SIGKILL).
    Kill { node: u32 },
    /// Pause a node (SIGSTOP): it stays alive but silent.
    Pause { node: u32 },
    /// Resume a paused node (SIGCONT).
    Resume { node: u32 },
    /// Stop a node if it runs and start it; waits until it serves HTTP, not for its peers.
    Restart(up::RestartOptions),
    /// Make one more node, start it and let it join; returns when the join is committed.
    Add(add::Options),
    /// Let a node leave, wait until it has handed over its data, and stop it.
    Remove(remove::Options),
    /// Cut a site off from the others, in a cluster that was made with `--sites`.
    Cut {
        /// The site's number [default: the last].
        site: Option<u32>,
    },
    /// Let all sites reach each other again.
    Heal,
    /// Print a node's log.
    Logs {
        node: u32,
        /// Keep printing new lines.
        #[arg(long, short)]
        follow: bool,
    },
    /// Stop everything and remove it, or remove the data of one stopped node.
    Wipe { node: Option<u32> },
}

/// Carries out one command.
pub(crate) fn run(workspace: &Workspace, options: Options) -> Result<()> {
    let directory = Directory::new(workspace, options.dir)?;
    match options.command {
        ClusterCommand::Up(options) => up::run(workspace, &directory, &options),
        ClusterCommand::Down => match directory.lock_if_there()? {
            Some(cluster) => stop::down(&cluster),
            None => nothing_there(&directory),
        },
        ClusterCommand::Status { json } => status::run(&directory, json),
        ClusterCommand::Kill { node } => {
            let cluster = directory.lock()?;
            stop::kill(&cluster, cluster.check_node(node)?)?;
            done(node, "is dead")
        }
        ClusterCommand::Pause { node } => {
            let cluster = directory.lock()?;
            running(&cluster, node)?.pause()?;
            done(node, "is paused")
        }
        ClusterCommand::Resume { node } => {
            let cluster = directory.lock()?;
            running(&cluster, node)?.resume()?;
            done(node, "is running")
        }
        ClusterCommand::Restart(options) => up::restart(workspace, &directory, &options),
        ClusterCommand::Add(options) => add::run(workspace, &directory, &options),
        ClusterCommand::Remove(options) => remove::run(&directory, &options),
        ClusterCommand::Cut { site } => sites::cut(workspace, directory.lock()?, site),
        ClusterCommand::Heal => sites::heal(workspace, directory.lock()?),
        ClusterCommand::Logs { node, follow } => logs(&directory, node, follow),
        ClusterCommand::Wipe { node: None } => match directory.lock_if_there()? {
            Some(cluster) => stop::wipe(cluster),
            None => nothing_there(&directory),
        },
        ClusterCommand::Wipe { node: Some(node) } => {
            let cluster = directory.lock()?;
            stop::wipe_data(&cluster, cluster.check_node(node)?)?;
            done(node, "has no data left; `cargo xtask cluster restart` starts it empty")
        }
    }
}

/// This program as `cluster ARGUMENTS`, for a task that needs a cluster of its own.
pub(crate) fn command(directory: &Path, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program")?);
    command.args(["cluster", "--dir"]).arg(directory).args(arguments).stdout(Stdio::null());
    Ok(command)
}

/// Becomes `tail`, which prints a node's log. With `follow` it never ends by itself.
fn logs(directory: &Directory, node: u32, follow: bool) -> Result<()> {
    let cluster = directory.existing()?;
    let log = cluster.node(cluster.check_node(node)?).join("log");
    let mut tail = Command::new("tail");
    tail.args(["-n", "+1"]).args(follow.then_some("-f")).arg(log);
    Err(tail.exec()).context("cannot start tail")
}

fn nothing_there(directory: &Directory) -> Result<()> {
    progress(&format!("no cluster in {}: nothing to do", directory.path().display()));
    Ok(())
}

fn done(node: u32, what: &str) -> Result<()> {
    say(&format!("node {node} {what}"));
    Ok(())
}

/// The process of a node that must be alive.
fn running(cluster: &Locked, node: u32) -> Result<Process> {
    cluster.process(cluster.check_node(node)?)?.with_context(|| {
        format!("node {node} is not running; start it with `cargo xtask cluster restart {node}`")
    })
}

/// Names the members that do not run, because transfers wait for them.
fn warn_of_stopped_members(cluster: &Locked) -> Result<()> {
    for node in cluster.description.members() {
        if cluster.state(node)? != State::Running {
            progress(&format!(
                "transfers wait for node {node}, which is not running; press Ctrl-C, then restart \
                 the node or remove it with --dead"
            ));
        }
    }
    Ok(())
}
