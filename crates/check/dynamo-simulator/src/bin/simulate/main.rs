//! `simulate`: runs seeds of the simulator and fails if a promise is broken.
//!
//! ```text
//! simulate --runs 2000                 a batch; exit 1 on any violation
//! simulate --runs 2000 --linearizable  the same, with linearizable buckets in every seed
//! simulate --runs 2000 --long-life     the same, with a long life in every seed
//! simulate --runs 220 --one-bad-node   exactly one fault per seed, which clients must not notice
//! simulate --seed 17 --log seed.log    one seed, with its whole event log
//! simulate replay 17                   the same, printed step by step; also takes a log file
//! simulate --planted all               each planted bug must be found (needs --cfg planted_bugs)
//! ```

mod arguments;
mod clock;
mod console;
mod one_bad_node;
mod planted;
mod replay;

use std::process::ExitCode;

use arguments::{Arguments, Command};
use clap::Parser;

/// A seed mostly allocates and frees small vectors, which this allocator does quickly.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    dynamo_simulator::run::capture_panics();
    let has_passed = run(&arguments).inspect_err(|why| console::say(why));
    if has_passed == Ok(true) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns whether all checks have passed, or why they could not run.
fn run(arguments: &Arguments) -> Result<bool, String> {
    match (&arguments.command, arguments.seed, &arguments.planted) {
        (Some(Command::Replay { what }), ..) => replay::replay(what, arguments.clone()),
        _ if arguments.one_bad_node => one_bad_node::run(arguments),
        (None, Some(seed), _) => replay::one_seed(seed, arguments),
        (None, None, Some(name)) => planted::find_bugs(name, arguments),
        (None, None, None) => Ok(console::batch(arguments)),
    }
}
