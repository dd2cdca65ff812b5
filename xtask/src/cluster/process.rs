//! One node's process: started in a session of its own, found again by id and start time.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use dynamo_testbed::process::open_log;
use fs_err as fs;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::directory::replace_file;
use crate::clock::wait_for;
use crate::files::unless_gone;

/// How long the kernel may take to kill, pause or resume a process.
const KERNEL_PATIENCE: Duration = Duration::from_secs(10);

/// What a process is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Running,
    /// Stopped by SIGSTOP: alive, and doing nothing.
    Paused,
    /// Ended, even if another process has its id now.
    Dead,
}

impl State {
    /// The word in `status`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Dead => "dead",
        }
    }
}

/// A process, known by its id and start time, because the system reuses ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    pid: i32,
    /// Clock ticks since boot, as the kernel counts them.
    started: u64,
}

impl Process {
    /// Starts a program detached: its own session, no input, output appended to a log. Writes its
    /// pid file.
    ///
    /// The child is returned too, so that its end can be seen while this program is its parent.
    pub(super) fn start(
        program: &Path,
        arguments: &[&Path],
        variables: Vec<(&str, String)>,
        log: &Path,
        pid_file: &Path,
    ) -> Result<(Self, Child)> {
        // setsid(1) makes the session and becomes the node: it keeps its process number, since a
        // fresh child never leads a process group.
        let child = Command::new("setsid")
            .arg(program)
            .args(arguments)
            .envs(variables)
            .stdin(Stdio::null())
            .stdout(open_log(log)?)
            .stderr(open_log(log)?)
            .spawn()
            .context("cannot start setsid; `cargo xtask setup` says what is missing")?;
        let process = Self::of(&child)?;
        process.save(pid_file).map(|()| (process, child))
    }

    /// The process of a child that nobody has waited for.
    fn of(child: &Child) -> Result<Self> {
        let pid = i32::try_from(child.id()).context("a process number is too large")?;
        let (_, started) = read_stat(pid).context("the node's process cannot be seen in /proc")?;
        Ok(Self { pid, started })
    }

    /// The process of a pid file, unless it is dead.
    pub(super) fn alive(pid_file: &Path) -> Result<Option<Self>> {
        Ok(Self::read(pid_file)?.filter(|process| process.state() != State::Dead))
    }

    /// Reads a pid file; `None` when there is none.
    fn read(pid_file: &Path) -> Result<Option<Self>> {
        let Some(text) = unless_gone(fs::read_to_string(pid_file))? else { return Ok(None) };
        let mut numbers = text.split_whitespace();
        let pid = numbers.next().and_then(|pid| pid.parse().ok()).filter(|pid| *pid > 0);
        let started = numbers.next().and_then(|started| started.parse().ok());
        let process = pid.zip(started).map(|(pid, started)| Self { pid, started });
        let damaged = || format!("{} is damaged; remove it", pid_file.display());
        process.with_context(damaged).map(Some)
    }

    fn save(&self, pid_file: &Path) -> Result<()> {
        replace_file(pid_file, &format!("{} {}\n", self.pid, self.started))
    }

    pub(super) fn pid(&self) -> i32 {
        self.pid
    }

    pub(super) fn state(&self) -> State {
        match read_stat(self.pid) {
            Some((letter, started)) if started == self.started => match letter {
                'T' | 't' => State::Paused,
                // A zombie has released its ports and files.
                'Z' | 'X' | 'x' => State::Dead,
                _ => State::Running,
            },
            _ => State::Dead,
        }
    }

    /// Sends SIGTERM, and then SIGCONT, because a paused process cannot handle a signal.
    pub(super) fn terminate(&self) -> Result<()> {
        self.signal(Signal::SIGTERM)?;
        self.signal(Signal::SIGCONT)
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub(super) fn kill(&self) -> Result<()> {
        self.bring_to(State::Dead, Signal::SIGKILL, "the process survives SIGKILL")
    }

    pub(super) fn pause(&self) -> Result<()> {
        self.bring_to(State::Paused, Signal::SIGSTOP, "the process does not pause")
    }

    pub(super) fn resume(&self) -> Result<()> {
        self.bring_to(State::Running, Signal::SIGCONT, "the process does not resume")
    }

    /// Sends a signal, and waits until the process is in the state.
    fn bring_to(&self, state: State, signal: Signal, failure: &'static str) -> Result<()> {
        self.signal(signal)?;
        wait_for(KERNEL_PATIENCE, || (self.state() == state).then_some(())).context(failure)
    }

    /// Sends a signal, unless the process has ended: its id may then belong to another one.
    fn signal(&self, signal: Signal) -> Result<()> {
        if self.state() == State::Dead {
            return Ok(());
        }
        match kill(Pid::from_raw(self.pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("cannot send {signal} to {}", self.pid))
            }
        }
    }
}

/// The state letter and start time of a process.
fn read_stat(pid: i32) -> Option<(char, u64)> {
    parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// `7 (name) S …`: the name may hold anything, so fields count from the last parenthesis.
fn parse_stat(stat: &str) -> Option<(char, u64)> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    let state = fields.next()?.chars().next()?;
    // The state is field 3 and the start time field 22 of proc_pid_stat(5).
    let started = fields.nth(18)?.parse().ok()?;
    Some((state, started))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::{Command, Stdio};

    use super::{Process, State, parse_stat};

    fn sleeper() -> (Process, std::process::Child) {
        let child = Command::new("sleep").arg("600").stdin(Stdio::null()).spawn().unwrap();
        (Process::of(&child).unwrap(), child)
    }

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let rest = (4..=21).map(|n| n.to_string()).collect::<Vec<_>>().join(" ");
        assert_eq!(parse_stat(&format!("7 (a) b) (c) T {rest} 4242 23")), Some(('T', 4242)));
        assert_eq!(parse_stat("7 (a) T 1"), None);
    }

    #[test]
    fn signals_move_a_process_through_its_states() {
        let (process, mut child) = sleeper();
        process.pause().unwrap();
        assert_eq!(process.state(), State::Paused);
        process.resume().unwrap();
        assert_eq!(process.state(), State::Running);
        process.pause().unwrap();
        process.kill().unwrap();
        assert_eq!(process.state(), State::Dead, "a zombie is dead");
        child.wait().unwrap();
        process.kill().unwrap();
    }

    #[test]
    fn a_paused_process_can_be_terminated() {
        let (process, mut child) = sleeper();
        process.pause().unwrap();
        process.terminate().unwrap();
        assert!(!child.wait().unwrap().success());
    }

    #[test]
    fn a_reused_number_is_never_signalled() {
        let (process, mut child) = sleeper();
        let earlier = Process { started: process.started - 1, ..process };
        assert_eq!(earlier.state(), State::Dead);
        earlier.kill().unwrap();
        earlier.terminate().unwrap();
        assert_eq!(child.try_wait().unwrap(), None, "the newcomer lives");
        process.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn a_pid_file_is_read_back_and_a_damaged_one_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let pid_file = folder.path().join("pid");
        assert_eq!(Process::read(&pid_file).unwrap(), None);
        let process = Process { pid: 12, started: 34 };
        process.save(&pid_file).unwrap();
        assert_eq!(Process::read(&pid_file).unwrap(), Some(process));
        // A negative number would signal a whole process group.
        for damaged in ["", "12", "x 34", "-1 34", "0 34"] {
            fs::write(&pid_file, damaged).unwrap();
            let error = Process::read(&pid_file).unwrap_err().to_string();
            assert!(error.ends_with("is damaged; remove it"), "{error}");
        }
    }
}
