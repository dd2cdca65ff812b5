//! A server of etcd or Redis.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use dynamo_testbed::process::{Process, confined, open_log};

/// How to start a server.
#[derive(Debug, Clone)]
pub(super) struct Launch {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
    pub(super) log: PathBuf,
    /// Where the server answers clients.
    pub(super) address: SocketAddr,
}

impl Launch {
    pub(super) fn start(&self) -> Result<Process> {
        let mut command = confined(&self.program);
        Process::start(command.args(&self.arguments).stdout(open_log(&self.log)?), &self.log)
    }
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
            address: ([127, 0, 0, 1], 0).into(),
        };
        let process = launch.start().unwrap();
        process.child().wait().unwrap();
        let error = process.usage().unwrap_err().to_string();
        assert!(error.contains("status: 3") && error.ends_with("no luck"), "{error}");
    }
}
