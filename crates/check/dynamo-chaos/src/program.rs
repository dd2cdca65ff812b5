//! What the programs `chaos` and `perf-runner` share: signal handling, error output and run directories.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// The exit code that shells use for an interrupted program.
const INTERRUPTED: u8 = 130;

/// Prints a line to standard error, after the name of the running program.
#[expect(clippy::print_stderr, reason = "failures go to standard error")]
pub fn complain(what: &str) {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    eprintln!("{}: {what}", program.file_name().unwrap_or_default().display());
}

/// Runs until the work ends or a signal interrupts it.
pub fn run_on(mut runtime: Builder, work: impl Future<Output = Result<ExitCode>>) -> ExitCode {
    let runtime = runtime.enable_all().build();
    let outcome = runtime.context("cannot start the runtime").and_then(|runtime| {
        runtime.block_on(async {
            tokio::select! {
                outcome = work => outcome,
                interrupted = interrupted() => {
                    interrupted?;
                    complain("interrupted");
                    Ok(ExitCode::from(INTERRUPTED))
                }
            }
        })
    });
    match outcome {
        Ok(code) => code,
        Err(error) => {
            complain(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn interrupted() -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot catch SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot catch SIGTERM")?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

/// The files of a run. Dropping this removes them, also after an interrupt, unless they are to be
/// kept.
#[derive(Debug)]
pub struct RunDirectory {
    /// An absolute path. The run creates the directory.
    pub path: PathBuf,
    /// Whether the files remain after the run.
    pub keep: bool,
}

impl RunDirectory {
    /// Creates `dir`, and chooses a path in it that is unique to this run and process.
    pub fn new(dir: &Path, name: &str, seed: u64, keep: bool) -> Result<Self> {
        fs_err::create_dir_all(dir)?;
        let dir = dir.canonicalize().with_context(|| format!("cannot find {}", dir.display()))?;
        let name = format!("{name}-{seed}-{}", std::process::id());
        Ok(Self { path: dir.join(name), keep })
    }
}

impl Drop for RunDirectory {
    fn drop(&mut self) {
        if self.keep {
            return;
        }
        if let Err(error) = std::fs::remove_dir_all(&self.path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            complain(&format!("cannot remove {}: {error}", self.path.display()));
        }
    }
}
