//! A child process with a log.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
#[cfg(feature = "harness")]
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
pub use nix::sys::signal::Signal;
use nix::unistd::Pid;

const LOG_LINES_SHOWN: usize = 15;

/// A process that was started and may still run. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    child: Mutex<Child>,
    log: PathBuf,
}

/// A command whose process cannot outlive this program, however this program ends.
///
/// setpriv(1) asks the kernel to kill the process when the thread that starts it ends, and then
/// becomes the program. The process leads its own group, so Ctrl-C reaches only this program. It
/// inherits only the path, because other variables would override the settings in a node's file.
#[must_use]
pub fn confined(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(program);
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
    command
}

impl Process {
    /// Starts a command, and appends its standard error to a log.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let child = command.stderr(open_log(log)?).spawn().with_context(|| {
            let program = command.get_program().display();
            format!("cannot start {program}; `cargo xtask setup` says what is missing")
        })?;
        Ok(Self { child: Mutex::new(child), log: log.to_owned() })
    }

    /// The child, for its id, its output or a wait without a deadline.
    pub fn child(&self) -> MutexGuard<'_, Child> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails with the end of the log if the process has ended.
    pub fn check_running(&self) -> Result<()> {
        match self.ended()? {
            Some(status) => bail!("the process ended with {status}\n{}", self.log_end()),
            None => Ok(()),
        }
    }

    /// The last lines of the log, for an error message.
    #[must_use]
    pub fn log_end(&self) -> String {
        log_end(&self.log)
    }

    /// Waits until the process ends by itself. Fails with the end of the log after this time.
    #[cfg(feature = "harness")]
    pub async fn end_within(&self, time: Duration) -> Result<ExitStatus> {
        /// The pause between two checks whether the process has ended.
        const POLL_INTERVAL: Duration = Duration::from_millis(20);

        let deadline = crate::clock::now() + time;
        loop {
            if let Some(status) = self.ended()? {
                return Ok(status);
            }
            if crate::clock::now() >= deadline {
                bail!("the process still runs after {time:?}\n{}", self.log_end());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a signal. No other process can get it: the system does not reuse a process id until
    /// its process was waited for.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.child().id().try_into()?);
        nix::sys::signal::kill(pid, signal).with_context(|| format!("cannot send {signal}"))
    }

    fn ended(&self) -> Result<Option<ExitStatus>> {
        self.child().try_wait().context("cannot read the state of a process")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors are harmless: they mean that the process has ended already.
        drop(self.child().kill());
        drop(self.child().wait());
    }
}

/// Runs a short command, and returns its standard output. If it fails, the error has its message.
pub fn output_of(command: &mut Command) -> Result<String> {
    let (output, program) = (command.output(), command.get_program().display());
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {}", message.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Opens a log for appending.
pub fn open_log(log: &Path) -> Result<File> {
    let file = File::options().create(true).append(true).open(log);
    file.with_context(|| format!("cannot open {}", log.display()))
}

/// The last lines of a log, for an error message.
#[must_use]
pub fn log_end(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_else(|error| format!("(unreadable: {error})"));
    let lines: Vec<&str> = text.lines().collect();
    let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
    format!("the end of {}:\n  {}", log.display(), shown.join("\n  "))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    fn shell(script: &str) -> (Process, tempfile::TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        (Process::start(confined("sh".as_ref()).args(["-c", script]), &log).unwrap(), directory)
    }

    #[test]
    fn a_process_that_ends_by_itself_is_reported_with_its_log() {
        let (process, _directory) = shell("echo no luck >&2; exit 7");
        assert_eq!(process.child().wait().unwrap().code(), Some(7));
        let error = process.check_running().unwrap_err().to_string();
        assert!(error.contains("status: 7") && error.ends_with("no luck"), "{error}");
    }

    #[test]
    fn a_paused_process_can_be_resumed_and_killed() {
        let (process, _directory) = shell("exec tail -f /dev/null");
        for signal in [Signal::SIGSTOP, Signal::SIGCONT, Signal::SIGSTOP] {
            process.signal(signal).unwrap();
        }
        process.check_running().unwrap();
        process.child().kill().unwrap();
        assert!(!process.child().wait().unwrap().success());
    }

    #[tokio::test]
    async fn a_wait_for_a_process_fails_until_a_signal_ends_the_process() {
        let (process, _directory) = shell("exec tail -f /dev/null");
        let error = process.end_within(Duration::from_millis(1)).await.unwrap_err();
        assert!(error.to_string().starts_with("the process still runs after 1ms\n"), "{error}");
        process.signal(Signal::SIGTERM).unwrap();
        let status = process.end_within(Duration::from_secs(60)).await.unwrap();
        assert_eq!(status.signal(), Some(Signal::SIGTERM as i32));
    }
}
