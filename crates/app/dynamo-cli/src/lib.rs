//! The `dynamo` command, as a library so that its parts can be tested.
//!
//! - [`arguments`] defines the command line.
//! - [`client_file`] finds and reads the file that says how to reach a cluster.
//! - [`commands`] has a module for each kind of command.
//! - [`help`] writes shell completions and man pages.
//! - [`output`] prints results and messages. [`progress`] shows the progress of long commands.
//!
//! Everything about the cluster itself is asked through `dynamo-client`. `dynamo-backup` and
//! `dynamo-import` implement the bulk commands on top of `dynamo-bulk`, and `reporter` prints their
//! messages. The other public modules only keep released paths to items of those crates.

pub mod arguments;
pub mod client_file;
pub mod commands;
mod compat;
pub mod help;
pub mod output;
pub mod progress;
mod reporter;
mod signals;

use std::process::ExitCode;

use clap::Parser;
use tracing_subscriber::EnvFilter;

use crate::arguments::Arguments;

pub use compat::{import_source, ndjson, redis_source, saved_settings, typed_value};
pub use dynamo_bulk::clock;
pub use dynamo_import::import_file;

/// Runs the command line; the process ends with what this returns.
pub fn run() -> ExitCode {
    let arguments = Arguments::try_parse().unwrap_or_else(|error| exit_with(&error));
    tracing_subscriber::fmt()
        .with_env_filter(
            EnvFilter::try_from_env("DYNAMO_LOG").unwrap_or_else(|_| EnvFilter::new("error")),
        )
        .with_writer(std::io::stderr)
        .init();
    let runtime = signals::end_first_process_too()
        .and_then(|()| tokio::runtime::Builder::new_current_thread().enable_all().build());
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return output::failure(&error.into()),
    };
    let result = runtime.block_on(commands::run(arguments));
    // A name lookup that hangs must not outlast the timeout.
    runtime.shutdown_background();
    match result {
        Ok(code) => code,
        Err(error) => output::failure(&error),
    }
}

/// Prints help or the parser's error, which quotes a misplaced URL with its password.
fn exit_with(error: &clap::Error) -> ! {
    if error.use_stderr() {
        commands::backups::record_usage_error(std::env::args_os());
    }
    let message = error.to_string();
    let harmless = dynamo_import::without_passwords(message.clone(), std::env::args_os());
    let is_long_error = error.use_stderr() && message.len() > dynamo_text::PRINTED_ERROR_BYTES_MAX;
    if harmless == message && !is_long_error {
        error.exit()
    }
    output::note(&harmless);
    std::process::exit(error.exit_code())
}
