//! One server of a trial: how it starts, where it listens, and what it uses.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dynamo_bench::process_cpu;

use crate::process::{Process, confined, field, log_end, open_log};

/// Where servers listen. Connections come from 127.0.0.1, so none takes the port of a server that
/// is restarting.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Most ports are free, so the search for a block of them rarely needs a second attempt.
const PORT_ATTEMPTS_MAX: usize = 100;

/// How to start a server.
#[derive(Debug, Clone)]
pub(super) struct Launch {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
    pub(super) log: PathBuf,
    /// Where the server answers HTTP; for etcd, also gRPC.
    pub(super) address: SocketAddr,
}

/// What one or more processes have used since they started.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) cpu: Duration,
    /// The part of `cpu` that the main threads took. A node's main thread runs its state machine.
    pub(super) main_thread_cpu: Duration,
    pub(super) written_bytes: u64,
    pub(super) memory_bytes: u64,
    pub(super) peak_memory_bytes: u64,
}

impl Launch {
    pub(super) fn start(&self) -> Result<Process> {
        let mut command = confined(&self.program);
        Process::start(command.args(&self.arguments).stdout(open_log(&self.log)?), &self.log)
    }

    /// Adds the usage of this server's process to a total.
    pub(super) fn add_usage(&self, process: &Process, total: &mut Usage) -> Result<()> {
        process.check_running()?;
        let pid = process.child().id().to_string();
        let read = |file| {
            let path = format!("/proc/{pid}/{file}");
            fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
        };
        let status = read("status")?;
        // A dying process gives up its memory before its exit status is available.
        if !status.contains("VmRSS:") {
            bail!("a server has died; {}", log_end(&self.log));
        }
        let cpu = |id: &str| process_cpu::of_process(id).context("cannot read a server's CPU time");
        total.cpu += cpu(&pid)?;
        total.main_thread_cpu += cpu(&format!("{pid}/task/{pid}"))?;
        total.written_bytes += field(&read("io")?, "write_bytes")?;
        total.memory_bytes += field(&status, "VmRSS")? * 1024;
        total.peak_memory_bytes += field(&status, "VmHWM")? * 1024;
        Ok(())
    }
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
    fn a_server_that_ended_is_reported_with_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let launch = Launch {
            program: "sh".into(),
            arguments: vec!["-c".into(), "echo no luck; exit 3".into()],
            log: directory.path().join("log"),
            address: (HOST, 0).into(),
        };
        let process = launch.start().unwrap();
        process.child().wait().unwrap();
        let error = launch.add_usage(&process, &mut Usage::default()).unwrap_err().to_string();
        assert!(error.contains("status: 3") && error.ends_with("no luck"), "{error}");
    }
}
