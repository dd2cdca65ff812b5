//! A local cluster for one task, on free ports.

use std::env;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::cluster::{self, http};
use crate::workspace::{Workspace, must_succeed};

/// The ports of each protocol that a cluster may use. The proxy between sites takes this many.
const PORTS: u16 = 16;
/// How often the system is asked for a port that has free ports above it.
const ATTEMPTS_MAX: usize = 100;

/// A cluster that is removed even if this program is interrupted.
pub(crate) struct Cluster {
    pub(crate) directory: PathBuf,
    host: Ipv4Addr,
    quic_base: u16,
    http_base: u16,
    redis_base: u16,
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
        format!("{}:{}", self.host, self.http_base + node)
    }

    /// Where a node serves native clients, as `host:port`.
    pub(crate) fn quic(&self, node: u16) -> String {
        format!("{}:{}", self.host, self.quic_base + node)
    }

    /// Where a node serves Redis clients, as `host:port`.
    pub(crate) fn redis(&self, node: u16) -> String {
        format!("{}:{}", self.host, self.redis_base + node)
    }

    /// The body of a node's answer to a `GET` over plain HTTP.
    pub(crate) fn get_json(&self, node: u16, path: &str) -> Result<Value> {
        let address = (self.host, self.http_base + node).into();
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
        let quic_base = free_base(host)?;
        let (http_base, redis_base) = (quic_base + PORTS, quic_base + 2 * PORTS);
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
        Ok(Self { directory, host, quic_base, http_base, redis_base, remover })
    }

    fn start(&self, programs: &Path, options: &[&str]) -> Result<()> {
        let mut up = cluster::command(&self.directory, &["up", "--binaries"])?;
        up.arg(programs).args(options).args(["--host", &self.host.to_string()]);
        up.args(["--quic-base", &self.quic_base.to_string()]);
        up.args(["--redis-base", &self.redis_base.to_string()]);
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

/// A port above which the ports of all three protocols are free.
fn free_base(host: Ipv4Addr) -> Result<u16> {
    let is_free = |port: u16| {
        let is_free_for_tcp = |offset: u16| TcpListener::bind((host, port + offset)).is_ok();
        UdpSocket::bind((host, port)).is_ok() && [PORTS, 2 * PORTS].into_iter().all(is_free_for_tcp)
    };
    for _ in 0..ATTEMPTS_MAX {
        let free = TcpListener::bind((host, 0)).and_then(|listener| listener.local_addr());
        let base = free.context("the system has no free port")?.port().min(60_000);
        if (base + 1..=base + PORTS).all(is_free) {
            return Ok(base);
        }
    }
    bail!("cannot find {PORTS} free ports in a row on {host}")
}
