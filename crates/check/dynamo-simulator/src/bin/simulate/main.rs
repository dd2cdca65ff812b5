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
    match &arguments.command {
        Some(Command::Replay { what }) => replay::replay(what, &arguments),
        None if arguments.one_bad_node => one_bad_node::run(&arguments),
        None if arguments.seed.is_some() => replay::one_seed(&arguments),
        None if arguments.planted.is_some() => planted::find_bugs(&arguments),
        None => console::batch(&arguments),
    }
}
