//! A process of a node, or of a command. It never outlives the program that started it, however that
//! program ends.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::clock;

/// A process that was started and may still run.
#[derive(Debug)]
pub(super) struct Process(Mutex<Child>);

impl Process {
    /// Starts a program, and appends what it reports to a log.
    ///
    /// The command setpriv(1) asks the kernel to kill the process when the thread that starts it
    /// ends, and then becomes the program. The process leads its own group, so Ctrl-C reaches only
    /// this program. It inherits only the path, because other variables would override the settings
    /// in a node's file.
    pub(super) fn start(
        program: &Path,
        arguments: &[&OsStr],
        environment: &[(OsString, OsString)],
        output: Stdio,
        log: &Path,
    ) -> Result<Self> {
        let log_file = File::options().create(true).append(true).open(log);
        let log_file = log_file.with_context(|| format!("cannot open {}", log.display()))?;
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .arg(program)
            .args(arguments)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "PATH"))
            .env("RUST_BACKTRACE", "1")
            .envs(environment.iter().cloned())
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(log_file)
            .spawn()
            .context("cannot start setpriv; `cargo xtask setup` says what is missing")?;
        Ok(Self(Mutex::new(child)))
    }

    pub(super) fn child(&self) -> MutexGuard<'_, Child> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The exit status; none if the process still runs.
    pub(super) fn ended(&self) -> Result<Option<ExitStatus>> {
        self.child().try_wait().context("cannot read the state of a process")
    }

    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// If it still runs after this time.
    pub(super) async fn end_within(&self, time: Duration) -> Result<ExitStatus> {
        let deadline = clock::now() + time;
        loop {
            if let Some(status) = self.ended()? {
                return Ok(status);
            }
            if clock::now() >= deadline {
                bail!("the process still runs after {time:?}");
            }
            clock::pause().await;
        }
    }

    /// Sends a signal. No other process can get it: the system does not reuse a process id until
    /// its process was waited for.
    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.child().id()).context("a process number is too large")?;
        kill(Pid::from_raw(pid), signal).with_context(|| format!("cannot send {signal}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors are harmless: either the process has already ended, or the kernel kills it when
        // this program ends.
        drop(self.child().kill());
        drop(self.child().wait());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::os::unix::process::ExitStatusExt as _;
    use std::path::PathBuf;

    use super::*;

    fn script(directory: &Path, text: &str) -> PathBuf {
        let path = directory.join("node");
        std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    #[test]
    fn a_process_that_ends_by_itself_is_noticed_and_its_log_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let program = script(directory.path(), "echo \"$0 $*\" >&2; exit 7");
        let process =
            Process::start(&program, &["run".as_ref()], &[], Stdio::null(), &log).unwrap();
        assert_eq!(process.child().wait().unwrap().code(), Some(7));
        assert!(process.ended().unwrap().is_some());
        let logged = std::fs::read_to_string(&log).unwrap();
        assert!(logged.ends_with("node run\n"), "{logged}");
    }

    #[test]
    fn a_stopped_process_can_be_woken_and_killed() {
        let directory = tempfile::tempdir().unwrap();
        let program = script(directory.path(), "exec tail -f /dev/null");
        let log = directory.path().join("log");
        let process = Process::start(&program, &[], &[], Stdio::null(), &log).unwrap();
        process.signal(Signal::SIGSTOP).unwrap();
        process.signal(Signal::SIGCONT).unwrap();
        process.signal(Signal::SIGSTOP).unwrap();
        assert!(process.ended().unwrap().is_none());
        process.child().kill().unwrap();
        assert!(!process.child().wait().unwrap().success());
    }

    #[tokio::test]
    async fn a_process_is_asked_to_end_and_waited_for() {
        let directory = tempfile::tempdir().unwrap();
        let program = script(directory.path(), "exec tail -f /dev/null");
        let log = directory.path().join("log");
        let process = Process::start(&program, &[], &[], Stdio::null(), &log).unwrap();
        let error = process.end_within(Duration::from_millis(1)).await.unwrap_err();
        assert_eq!(error.to_string(), "the process still runs after 1ms");
        process.signal(Signal::SIGTERM).unwrap();
        let status = process.end_within(Duration::from_secs(60)).await.unwrap();
        assert_eq!(status.signal(), Some(Signal::SIGTERM as i32));
    }
}
