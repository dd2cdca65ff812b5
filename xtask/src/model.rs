//! `cargo xtask model`: random histories of replication against true causality, and each rule left
//! out on purpose.
//!
//! The model lives in the tests of dynamo-versioning. It is compiled like the simulator, with
//! planted bugs and optimised, since every mistake is looked for in thousands of histories.
//!
//! The model must notice each omission of `model/left_out.rs` within 20,000 histories.
//! `DYNAMO_MODEL_PROMISES=1` prints the first history in which a client would notice.

use anyhow::Result;

use crate::simulate::with_planted_bugs;
use crate::workspace::{Workspace, must_succeed};

pub(crate) const PACKAGE: &str = "dynamo-versioning";
/// What the rules are held to.
const HISTORIES: u64 = 300_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// How many histories to play with all rules kept, after every mistake was caught.
    #[arg(long, default_value_t = HISTORIES)]
    histories: u64,
    /// The seed of the first of them; the others follow it.
    #[arg(long, default_value_t = 0)]
    first_seed: u64,
}

impl Options {
    fn seeds(&self) -> String {
        format!("{}..{}", self.first_seed, self.first_seed.saturating_add(self.histories))
    }
}

/// Looks for every mistake, then plays histories; fails when a mistake stays hidden or a history
/// breaks a promise.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let mut cargo = with_planted_bugs(workspace, "test");
    cargo.env("DYNAMO_MODEL_SEEDS", options.seeds());
    cargo.args(["--package", PACKAGE, "--test", "it", "--", "--nocapture"]);
    must_succeed(&mut cargo)
}

#[cfg(test)]
mod tests {
    use super::Options;
    use crate::Task;

    #[test]
    fn seeds_go_from_the_first_as_far_as_there_are_histories() {
        let Task::Model(defaults) = Task::of("model").unwrap() else { unreachable!() };
        assert_eq!(defaults.seeds(), "0..300000");
        assert_eq!(Options { histories: 5, first_seed: 70 }.seeds(), "70..75");
    }
}
