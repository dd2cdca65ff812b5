//! The process of one server, and what it uses. It never outlives this program.

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::process_cpu;

/// Where servers listen. Connections come from 127.0.0.1, so none takes the port of a server that
/// is restarting.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Most ports are free, so the search for a block of them rarely needs a second attempt.
const PORT_ATTEMPTS_MAX: usize = 100;
const LOG_LINES_SHOWN: usize = 15;

/// How to start a server.
#[derive(Debug, Clone)]
pub(super) struct Launch {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
    pub(super) log: PathBuf,
    /// Where the server answers HTTP; for etcd, also gRPC.
    pub(super) address: SocketAddr,
}

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    log: PathBuf,
}

/// What one or more processes have used since they started.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) cpu: Duration,
    pub(super) written_bytes: u64,
    pub(super) memory_bytes: u64,
    pub(super) peak_memory_bytes: u64,
}

impl Process {
    /// Starts a server. setpriv(1) makes the kernel kill it when the calling thread ends. It leads
    /// its own group, so Ctrl-C reaches only this program, and it inherits no variable that could
    /// override its settings.
    pub(super) fn start(launch: &Launch) -> Result<Self> {
        let log = File::options().create(true).append(true).open(&launch.log);
        let log = log.with_context(|| format!("cannot open {}", launch.log.display()))?;
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .arg(&launch.program)
            .args(&launch.arguments)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "PATH"))
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("cannot duplicate the log's handle")?)
            .stderr(log)
            .spawn()
            .context("cannot start setpriv; `cargo xtask setup` says what is missing")?;
        Ok(Self { child, log: launch.log.clone() })
    }

    /// Fails with the end of the log if the process has ended.
    pub(super) fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait().context("cannot read the state of a server")? {
            Some(status) => bail!("a server ended with {status}; {}", self.log_end()),
            None => Ok(()),
        }
    }

    pub(super) fn log_end(&self) -> String {
        match fs::read_to_string(&self.log) {
            Ok(text) => {
                let lines: Vec<&str> = text.lines().collect();
                let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
                format!("its log ends with:\n  {}", shown.join("\n  "))
            }
            Err(error) => format!("its log cannot be read: {error}"),
        }
    }

    /// Adds the usage of this process to a total.
    pub(super) fn add_usage(&mut self, total: &mut Usage) -> Result<()> {
        self.check_running()?;
        let pid = self.child.id().to_string();
        let read = |file| {
            let path = format!("/proc/{pid}/{file}");
            fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
        };
        let status = read("status")?;
        // A dying process gives up its memory before its exit status is available.
        if !status.contains("VmRSS:") {
            bail!("a server has died; {}", self.log_end());
        }
        total.cpu += process_cpu::of_process(&pid).context("cannot read a server's CPU time")?;
        total.written_bytes += field(&read("io")?, "write_bytes")?;
        total.memory_bytes += field(&status, "VmRSS")? * 1024;
        total.peak_memory_bytes += field(&status, "VmHWM")? * 1024;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors are harmless: the process has ended, or the kernel kills it with this program.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The number in the line `name: number` of a file in `/proc`.
pub(super) fn field(text: &str, name: &str) -> Result<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("/proc does not report {name}"))
}

/// The first of `count` consecutive ports that are free for TCP and UDP. The system chooses it.
pub(super) fn free_ports(count: u16) -> Result<u16> {
    let is_free = |port| TcpListener::bind((HOST, port)).and(UdpSocket::bind((HOST, port))).is_ok();
    for _ in 0..PORT_ATTEMPTS_MAX {
        let chosen = TcpListener::bind((HOST, 0)).and_then(|listener| listener.local_addr());
        let first = chosen.with_context(|| format!("cannot bind {HOST}"))?.port();
        if first.checked_add(count).is_some_and(|end| (first..end).all(is_free)) {
            return Ok(first);
        }
    }
    bail!("cannot find {count} free ports in a row on {HOST}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let text = "cancelled_write_bytes: 1\nwrite_bytes_x: 2\nwrite_bytes: 3\nVmRSS:\t 4 kB\n";
        assert_eq!(field(text, "write_bytes").unwrap(), 3);
        assert_eq!(field(text, "VmRSS").unwrap(), 4);
        assert!(field(text, "VmHWM").is_err());
    }

    #[test]
    fn a_server_that_ended_is_reported_with_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let launch = Launch {
            program: "sh".into(),
            arguments: vec!["-c".into(), "echo no luck; exit 3".into()],
            log: directory.path().join("log"),
            address: (HOST, 0).into(),
        };
        let mut process = Process::start(&launch).unwrap();
        process.child.wait().unwrap();
        let error = process.add_usage(&mut Usage::default()).unwrap_err().to_string();
        assert!(error.contains("status: 3") && error.ends_with("no luck"), "{error}");
    }
}
