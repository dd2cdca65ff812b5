//! The soak: finds resources that keep growing while the live data does not.
//!
//! Each life is a steady load on three real nodes whose periods are shortened. All lives run side by
//! side. Then one more life fills a small disk. `docs/internals/testing.md` says how to run them.
//!
//! A steady life also fails if a request fails, a get misses the last put, a node exits or panics, or a
//! node uses 512 MiB. At its end, the life `large` deletes all keys, and the space must return within
//! 75 s.
//!
//! # Map, in reading order
//! - `options`: the command line. `life`: the loads and the nodes' settings.
//! - `rounds`: runs one life and samples it. `load` and `mixed`: its requests.
//! - `quantity`: what is sampled, and the tolerances. `growth`: judges a series.
//! - `report`: the verdict and table of a life.
//! - `filling`: the life that fills a disk. `small_disk`: that disk.

mod filling;
mod growth;
mod life;
mod load;
mod mixed;
mod options;
mod quantity;
mod report;
mod rounds;
mod small_disk;

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use dynamo_testbed::process::output_of;
use futures_util::future::join_all;

use crate::console::{name_of, say, table};

pub use options::SoakOptions;

use report::Samples;

/// Runs the chosen lives, each on a new cluster below `directory`, and prints their tables.
///
/// # Errors
/// If a quantity keeps growing, a request fails, a disk overflows, or a node ends by itself.
pub async fn run(options: &SoakOptions, directory: &Path) -> Result<()> {
    let program = options.binaries.join("dynamo-node");
    let is_this_release = is_this_release(&program)?;
    fs_err::create_dir_all(directory)?;
    let lives = options.lives();
    if !lives.is_empty() {
        say!("{} for {}", program.display(), humantime::format_duration(options.time));
    }
    let running = lives.iter().map(async |life| {
        let mut samples = Samples::default();
        let directory = directory.join(name_of(*life));
        let outcome = rounds::run(*life, options, is_this_release, &directory, &mut samples).await;
        (life, samples, outcome)
    });
    let mut failures = Vec::new();
    for (life, samples, outcome) in join_all(running).await {
        let name = name_of(*life);
        say!("{name}: {}", samples.summary());
        let report = samples.judge(*life, options.pace);
        table(report::HEADING, &report.rows);
        let found = outcome.err().map(|error| format!("{error:#}")).into_iter();
        failures.extend(found.chain(report.failures).map(|failure| format!("{name}: {failure}")));
        samples.write(&directory.join(format!("{name}.csv")))?;
    }
    // It runs alone, because its busy process would distort the samples of the others.
    if options.includes(filling::NAME) {
        let directory = directory.join(filling::NAME);
        let outcome = Box::pin(filling::run(options, is_this_release, &directory)).await;
        failures.extend(outcome.err().map(|error| format!("{}: {error:#}", filling::NAME)));
    }
    ensure!(failures.is_empty(), "the soak failed\n{}", failures.join("\n"));
    if !lives.is_empty() {
        say!("nothing keeps growing");
    }
    Ok(())
}

/// Whether a node program has the version of this crate. Only other releases may lack a metric.
fn is_this_release(program: &Path) -> Result<bool> {
    let text = output_of(Command::new(program).arg("--version"))?;
    Ok(text.split_whitespace().any(|word| word == env!("CARGO_PKG_VERSION")))
}
