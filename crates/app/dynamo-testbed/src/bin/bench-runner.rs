//! The program behind `cargo xtask bench --fill` and `--beside`: see [`dynamo_testbed::trials`].

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

use std::process::ExitCode;

use clap::Parser as _;
use dynamo_testbed::trials::{self, Options};

// One thread, so that the generator leaves the other cores to the servers.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match trials::run(&Options::parse(), |line| println!("{line}")).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
