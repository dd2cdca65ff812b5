//! A local cluster for one task, on free ports.

mod ports;

use std::env;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use self::ports::Ports;
use crate::cluster::{self, http};
use crate::workspace::{Workspace, must_succeed};

/// A cluster that is removed even if this program is interrupted.
pub(crate) struct Cluster {
    pub(crate) directory: PathBuf,
    host: Ipv4Addr,
    ports: Ports,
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
        let cluster = Self::prepare(workspace, options.iter().any(|it| it.starts_with("--sites")))?;
        let outcome = cluster.start(programs, options).and_then(|()| task(&cluster));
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
        format!("{}:{}", self.host, self.ports.http_base + node)
    }

    /// Where a node serves native clients, as `host:port`.
    pub(crate) fn quic(&self, node: u16) -> String {
        format!("{}:{}", self.host, self.ports.quic_base + node)
    }

    /// Where a node serves Redis clients, as `host:port`.
    pub(crate) fn redis(&self, node: u16) -> String {
        format!("{}:{}", self.host, self.ports.redis_base + node)
    }

    /// The body of a node's answer to a `GET` over plain HTTP.
    pub(crate) fn get_json(&self, node: u16, path: &str) -> Result<Value> {
        let address = (self.host, self.ports.http_base + node).into();
        Ok(http::json(&http::Server { address, authority: None }, path, None)?.body)
    }

    /// The certificate that clients of HTTPS must trust.
    pub(crate) fn authority(&self) -> PathBuf {
        self.directory.join("ca/certificate.pem")
    }

    fn prepare(workspace: &Workspace, has_sites: bool) -> Result<Self> {
        // Process numbers have at most 22 bits, so each run has a loopback address of its own. The
        // proxy between sites works only with the usual one.
        let process = std::process::id();
        let own = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 0, 0, 0)) | process);
        let host = if has_sites { Ipv4Addr::LOCALHOST } else { own };
        let ports = Ports::reserve(host)?;
        let directory = workspace.own_target().join(format!("scratch-{process}"));
        // `cat` ends when this program closes the pipe or dies.
        let remover = Command::new("sh")
            .args(["-c", r#"cat; exec "$0" cluster wipe --dir "$1""#])
            .args([&env::current_exe().context("cannot find this program")?, &directory])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("cannot start sh")?;
        Ok(Self { directory, host, ports, remover })
    }

    fn start(&self, programs: &Path, options: &[&str]) -> Result<()> {
        let mut up = cluster::command(&self.directory, &["up", "--binaries"])?;
        up.arg(programs).args(options).args(["--host", &self.host.to_string()]);
        up.args(["--quic-base", &self.ports.quic_base.to_string()]);
        up.args(["--redis-base", &self.ports.redis_base.to_string()]);
        must_succeed(up.args(["--http-base", &self.ports.http_base.to_string()]))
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
