//! Delivers pages of keys to stdout or to the command of `--exec`, and finds out when they have arrived.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dynamo_client::Key;
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::arguments::ChangesArguments;
use crate::commands::key_lines::KeyLines;
use crate::output;

/// The kernel has no event for an empty pipe, so it is polled, at doubling intervals.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Bounds how long a slow consumer sits idle between two pages.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

pub(super) struct Consumer {
    lines: KeyLines,
    command: Option<String>,
    /// The running command. It is kept here so that it can still be awaited after a signal.
    running: Option<JoinHandle<anyhow::Result<()>>>,
    /// Whether stdout is a pipe that must be empty before a cursor is saved.
    drains: bool,
}

impl Consumer {
    pub(super) fn new(arguments: &ChangesArguments) -> io::Result<Self> {
        let lines = match arguments.exec {
            Some(_) => KeyLines::for_program(arguments.format),
            None => KeyLines::new(arguments.format),
        };
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let drains = arguments.cursor_file.is_some() && stdout.metadata()?.file_type().is_fifo();
        Ok(Self { lines, command: arguments.exec.clone(), running: None, drains })
    }

    /// Returns once the cursor may advance past these keys. Another thread writes, so that a slow
    /// consumer stalls neither the connections nor the signals.
    pub(super) async fn deliver(&mut self, keys: &[Key]) -> anyhow::Result<()> {
        let Some(last) = keys.len().checked_sub(1) else { return Ok(()) };
        // A buffered reader can swallow a whole page and crash at its first key. It reads again only
        // when it has processed its buffer, so reading the last key separately confirms all others.
        let pieces = [&keys[..last], &keys[last..]].map(|keys| self.lines.of(keys));
        self.lines.warn_of_escapes();
        if let Some(command) = self.command.clone() {
            self.running = Some(spawn_blocking(move || run(&command, &pieces.concat())));
            return self.finish_command().await;
        }
        for lines in pieces.into_iter().filter(|lines| !lines.is_empty()) {
            let written = spawn_blocking(move || output::bytes(&lines, false)).await?;
            written.context("cannot print the keys")?;
            if self.drains {
                drain_stdout().await.context("cannot deliver the keys")?;
            }
        }
        Ok(())
    }

    pub(super) fn is_command_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) async fn finish_command(&mut self) -> anyhow::Result<()> {
        let Some(running) = &mut self.running else { return Ok(()) };
        let ended = running.await;
        self.running = None;
        ended?
    }
}

/// Waits until the pipe is empty. Fails if its reader exits and leaves bytes unread.
async fn drain_stdout() -> io::Result<()> {
    let is_empty = || rustix::io::ioctl_fionread(io::stdout()).map(|bytes| bytes == 0);
    let (mut closed, mut interval) = (std::pin::pin!(closed_stdout()), FIRST_POLL_INTERVAL);
    while !is_empty()? {
        tokio::select! {
            error = &mut closed => return if is_empty()? { Ok(()) } else { Err(error) },
            () = tokio::time::sleep(interval) => interval = POLL_INTERVAL_MAX.min(2 * interval),
        }
    }
    Ok(())
}

/// Returns once the reader of stdout has exited. A write would notice that only at the next change.
pub(super) async fn closed_stdout() -> io::Error {
    // The checked constructor would make stdout non-blocking. A regular file cannot be watched, and
    // has no reader that could exit.
    let stdout = io::stdout().as_fd().try_clone_to_owned();
    if let Ok(stdout) = stdout.and_then(pipe::Sender::from_owned_fd_unchecked)
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return ErrorKind::BrokenPipe.into();
    }
    std::future::pending().await
}

fn run(command: &str, input: &[u8]) -> anyhow::Result<()> {
    let child = Command::new("/bin/sh").args(["-c", command]).stdin(Stdio::piped()).spawn();
    let mut child = child.context("cannot start /bin/sh for --exec")?;
    let written = child.stdin.take().expect("stdin is piped").write_all(input);
    let status = child.wait().context("cannot wait for the --exec command")?;
    ensure!(
        status.success(),
        "the --exec command failed ({status}), so the cursor was not advanced; fix the cause, and run \
         `dynamo changes` again"
    );
    match written {
        // A command such as a reload does not need the keys. Only its exit status counts.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot pass the keys to the --exec command"),
    }
}
