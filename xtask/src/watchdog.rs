//! Stops a check that hangs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpgid, getpgrp};

use crate::console::complain;

/// How long a check may take to notice that its programs were killed.
const GRACE: Duration = Duration::from_mins(1);

/// Runs a check, and makes it fail after the timeout by killing all programs that this process has
/// started, including those of concurrent checks. If the check still hangs, this process exits with 1.
pub(crate) fn watch<T>(
    check: &str,
    timeout: Duration,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let reason = format!("{check} has not ended after {} minutes", timeout.as_secs() / 60);
    let has_timed_out = AtomicBool::new(false);
    let stop = || {
        complain(&format!("error: {reason}; killing the programs of all running checks"));
        has_timed_out.store(true, Ordering::SeqCst);
        kill_descendants(Pid::this());
    };
    let exit = || {
        stop();
        std::process::exit(1);
    };
    let outcome = with_alarm(timeout + GRACE, || with_alarm(timeout, work, stop), exit);
    ensure!(!has_timed_out.into_inner(), reason);
    outcome
}

fn with_alarm<T>(timeout: Duration, work: impl FnOnce() -> T, alarm: impl FnOnce() + Send) -> T {
    thread::scope(|scope| {
        // The sender is dropped when the work returns or panics, which ends the wait.
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            if ended.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
                alarm();
            }
        });
        work()
    })
}

/// Spares other process groups: the process that removes a scratch cluster must outlive this one.
fn kill_descendants(ancestor: Pid) {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    for child in processes.map(Pid::from_raw).filter(|it| parent(*it) == Some(ancestor)) {
        if getpgid(Some(child)) == Ok(getpgrp()) {
            kill_descendants(child);
            match kill(child, Signal::SIGKILL) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => complain(&format!("cannot kill process {child}: {error}")),
            }
        }
    }
}

fn parent(process: Pid) -> Option<Pid> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    parent.trim().parse().ok().map(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use super::{Pid, kill_descendants, with_alarm};

    #[test]
    fn work_that_ends_in_time_raises_no_alarm() {
        assert_eq!(with_alarm(Duration::from_hours(1), || 7, || panic!("false alarm")), 7);
    }

    #[test]
    fn the_alarm_can_kill_a_program_that_hangs() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sleep 60 & echo; wait $!"]).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut shell = shell.spawn().unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let id = Pid::from_raw(shell.id().try_into().unwrap());
        let status = with_alarm(Duration::ZERO, || shell.wait(), || kill_descendants(id));
        assert_eq!(status.unwrap().code(), Some(128 + 9));
    }
}
