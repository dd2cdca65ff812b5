//! The process that uses one library. It answers each line of input with one line. For a round, the
//! input is a prefix for keys, and the answer is `ok`, or what went wrong.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::workspace::written;

/// A round takes a fraction of a second, and a few seconds during a failover.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);

/// Dropping a player kills its process. If this program dies, the process ends with its input.
pub(super) struct Player {
    pub(super) library: &'static str,
    pub(super) passed: u32,
    pub(super) failed: u32,
    process: Child,
    answers: Receiver<io::Result<String>>,
}

impl Player {
    pub(super) fn start(library: &'static str, command: &mut Command) -> Result<Self> {
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.with_context(|| format!("cannot start {}", written(command)))?;
        let output = BufReader::new(process.stdout.take().expect("the output is piped"));
        let (sender, answers) = mpsc::sync_channel(1);
        thread::spawn(move || output.lines().try_for_each(|line| sender.send(line).ok()));
        Ok(Self { library, passed: 0, failed: 0, process, answers })
    }

    /// Plays a round on fresh keys, and returns what went wrong in it. Fails if the process has
    /// ended or hangs.
    pub(super) fn play(&mut self) -> Result<Option<String>> {
        let answer = self.ask(&format!("{}-{}", self.library, self.passed + self.failed))?;
        let failure = (answer != "ok").then_some(answer);
        *(if failure.is_some() { &mut self.failed } else { &mut self.passed }) += 1;
        Ok(failure)
    }

    /// Sends a line, and returns the answer. Fails if the process has ended or hangs.
    pub(super) fn ask(&mut self, line: &str) -> Result<String> {
        let library = self.library;
        let input = self.process.stdin.as_mut().expect("the input is piped");
        writeln!(input, "{line}").with_context(|| format!("{library} has ended"))?;
        match self.answers.recv_timeout(ANSWER_WITHIN) {
            Ok(answer) => answer.with_context(|| format!("cannot read the answer of {library}")),
            Err(RecvTimeoutError::Timeout) => bail!("{library} hangs"),
            Err(RecvTimeoutError::Disconnected) => bail!("{library} has ended"),
        }
    }
}

impl Drop for Player {
    fn drop(&mut self) {
        // Errors are harmless: they mean that the process has ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[cfg(test)]
mod tests {
    use super::{Command, Player};

    #[test]
    fn only_the_answer_ok_passes_and_an_ended_process_is_an_error() {
        let script = r#"read key; echo ok; read key; echo "$key is wrong""#;
        let mut player = Player::start("sh", Command::new("sh").args(["-c", script])).unwrap();
        assert_eq!(player.play().unwrap(), None);
        assert_eq!(player.play().unwrap().as_deref(), Some("sh-1 is wrong"));
        assert_eq!(player.play().unwrap_err().to_string(), "sh has ended");
        assert_eq!((player.passed, player.failed), (1, 1));
    }
}
