//! A local cluster for one task, on a loopback address that no other process uses.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use dynamo_testbed::Ports;
use serde_json::Value;

use crate::cluster::{self, http};
use crate::programs::COMMAND;
use crate::workspace::{Workspace, must_succeed};

/// The ports of each protocol. In sites, each node takes two for QUIC.
const PORTS: usize = 2 * cluster::NODES_IN_SITES_MAX as usize;

/// A cluster that is removed even if this program is interrupted.
pub(crate) struct Cluster {
    pub(crate) directory: PathBuf,
    programs: PathBuf,
    quic: Ports,
    http: Ports,
    redis: Ports,
    remover: Child,
}

impl Cluster {
    /// Starts a cluster with these options of `cluster up`, lets `task` use it, and removes it.
    pub(crate) fn with(
        workspace: &Workspace,
        programs: &Path,
        options: &[&str],
        task: impl FnOnce(&Self) -> Result<()>,
    ) -> Result<()> {
        let cluster = Self::prepare(workspace, programs)?;
        let outcome = cluster.start(options).and_then(|()| task(&cluster));
        let removed = cluster.remove();
        // Report the first failure, which may have caused the second.
        outcome.and(removed)
    }

    /// Runs a subcommand of `cargo xtask cluster`.
    pub(crate) fn run(&self, words: &[&str]) -> Result<()> {
        must_succeed(&mut cluster::command(&self.directory, words)?)
    }

    /// Where a node serves HTTP or HTTPS, as `host:port`.
    pub(crate) fn http(&self, node: u16) -> String {
        self.http.address(node.into()).to_string()
    }

    /// Where a node serves native clients, as `host:port`.
    pub(crate) fn quic(&self, node: u16) -> String {
        self.quic.address(node.into()).to_string()
    }

    /// Where a node serves Redis clients, as `host:port`.
    pub(crate) fn redis(&self, node: u16) -> String {
        self.redis.address(node.into()).to_string()
    }

    /// The body of a node's answer to a `GET` over plain HTTP.
    pub(crate) fn get_json(&self, node: u16, path: &str) -> Result<Value> {
        let address = self.http.address(node.into());
        Ok(http::json(&http::Server { address, authority: None }, path, None)?.body)
    }

    /// The `dynamo` command, as a client of this cluster.
    pub(crate) fn dynamo(&self) -> Command {
        let mut dynamo = Command::new(self.programs.join(COMMAND.1));
        dynamo.env("DYNAMO_CONFIG", self.directory.join("client/client.toml"));
        dynamo
    }

    /// Restarts the first `nodes` nodes with an HTTP token that has all permissions. They then refuse
    /// requests without it.
    pub(crate) fn require_token(&self, nodes: u16, principal: &str, token: &str) -> Result<()> {
        let entry = format!(
            "[[http.tokens]]\nprincipal = '{principal}'\ntoken = '{token}'\n\
             permissions = ['read', 'write', 'admin']\n"
        );
        for node in 1..=nodes {
            let path = self.directory.join(format!("node-{node}/dynamo.toml"));
            fs_err::write(&path, fs_err::read_to_string(&path)? + &entry)?;
        }
        self.run(&["down"])?;
        self.run(&["up"])
    }

    /// The certificate that clients of HTTPS must trust.
    pub(crate) fn authority(&self) -> PathBuf {
        self.directory.join("ca/certificate.pem")
    }

    fn prepare(workspace: &Workspace, programs: &Path) -> Result<Self> {
        let ports = || Ports::reserve(PORTS);
        let (quic, http, redis) = (ports()?, ports()?, ports()?);
        let directory = workspace.own_target().join(format!("scratch-{}", std::process::id()));
        // `cat` ends when this program closes the pipe or dies.
        let remover = Command::new("sh")
            .args(["-c", r#"cat; exec "$0" cluster wipe --dir "$1""#])
            .args([&env::current_exe().context("cannot find this program")?, &directory])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("cannot start sh")?;
        Ok(Self { directory, programs: programs.to_owned(), quic, http, redis, remover })
    }

    fn start(&self, options: &[&str]) -> Result<()> {
        let mut up = cluster::command(&self.directory, &["up", "--binaries"])?;
        up.arg(&self.programs).args(options).args(["--host", &self.quic.host.to_string()]);
        up.args(["--quic-base", &self.quic.base.to_string()]);
        up.args(["--redis-base", &self.redis.base.to_string()]);
        must_succeed(up.args(["--http-base", &self.http.base.to_string()]))
    }

    fn remove(mut self) -> Result<()> {
        drop(self.remover.stdin.take());
        let status = self.remover.wait().context("cannot wait for the end of the cluster")?;
        if !status.success() {
            bail!("the cluster in {} is still there", self.directory.display());
        }
        Ok(())
    }
}
