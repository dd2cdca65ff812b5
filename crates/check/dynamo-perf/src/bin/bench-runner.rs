//! The program behind `cargo xtask bench`: see [`dynamo_perf::trials`].

#![expect(clippy::print_stderr, reason = "a command-line program")]

use std::process::ExitCode;

use dynamo_perf::trials::{self, Options};

// One thread, so that the generator leaves the other cores to the servers.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::from_words(std::env::args_os()).unwrap_or_else(|error| error.exit());
    match trials::run(&options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
