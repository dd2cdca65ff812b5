//! The program behind `cargo xtask bench`, `paper` and `chart`. Its first argument is the task.

#![expect(clippy::print_stderr, reason = "a command-line program")]

use std::process::ExitCode;

use anyhow::anyhow;
use clap::Parser as _;
use dynamo_perf::chart::speed;
use dynamo_perf::paper::{self, PaperOptions};
use dynamo_perf::trials::{self, Options};

// One thread, so that the generator leaves the other cores to the servers.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let words = || std::env::args_os().skip(1);
    let outcome = match words().next().unwrap_or_default().to_str() {
        Some("bench") => {
            trials::run(&Options::from_words(words()).unwrap_or_else(|it| it.exit())).await
        }
        Some("paper") => paper::run(&PaperOptions::parse_from(words())).await,
        Some("chart") => speed::draw_saved(),
        _ => Err(anyhow!("the first argument must be the task; run `cargo xtask bench`")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
