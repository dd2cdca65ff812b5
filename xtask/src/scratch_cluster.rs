//! A local cluster for one task, on a loopback address of its own.

use std::env;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::cluster;
use crate::workspace::{Workspace, must_succeed};

/// A cluster that is removed even if this program is interrupted.
pub(crate) struct Cluster {
    pub(crate) directory: PathBuf,
    host: Ipv4Addr,
    quic_base: u16,
    http_base: u16,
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
        let cluster = Self::prepare(workspace)?;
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
        format!("{}:{}", self.host, self.http_base + node)
    }

    /// Where a node serves native clients, as `host:port`.
    pub(crate) fn quic(&self, node: u16) -> String {
        format!("{}:{}", self.host, self.quic_base + node)
    }

    /// The certificate that clients of HTTPS must trust.
    pub(crate) fn authority(&self) -> PathBuf {
        self.directory.join("ca/certificate.pem")
    }

    fn prepare(workspace: &Workspace) -> Result<Self> {
        // Process numbers have at most 22 bits, so each run has a loopback address of its own.
        let process = std::process::id();
        let host = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 0, 0, 0)) | process);
        let free = TcpListener::bind((host, 0)).and_then(|listener| listener.local_addr());
        let http_base = free.context("the system has no free port")?.port().min(60_000);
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
        Ok(Self { directory, host, quic_base: http_base - 1000, http_base, remover })
    }

    fn start(&self, programs: &Path, options: &[&str]) -> Result<()> {
        let mut up = cluster::command(&self.directory, &["up", "--binaries"])?;
        up.arg(programs).args(options).args(["--host", &self.host.to_string()]);
        up.args(["--quic-base", &self.quic_base.to_string()]);
        must_succeed(up.args(["--http-base", &self.http_base.to_string()]))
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
