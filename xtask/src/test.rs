//! `cargo xtask test`: every test of the workspace, doc tests included.
//!
//! [`arguments`] decides which crates to test, and [`runner`] runs their tests with a timeout. As a
//! command of `.ci/run`, this task skips the tests if they have passed with the same tree.

mod arguments;
pub(crate) mod runner;

use std::thread;

use anyhow::Result;

use crate::ci::{self, Checks, Tier};
use crate::console::progress;
use crate::setup;
use crate::setup::toolchain::{Need, program, provide};
use crate::tidy::packages::{self, Package};
use crate::workspace::{Workspace, must_succeed};
use arguments::Arguments;

const STORAGE: &str = "dynamo-storage";

const BTRFS: Need = program!("mkfs.btrfs", "btrfs-progs", "to test the database under a quota");

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The arguments of `cargo test`: a filter, `-p <crate>`, `-- --nocapture`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Sets up and runs the tests.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    if !options.arguments.is_empty() {
        return selected(workspace, &Arguments::parse(&options.arguments));
    }
    let checks = Checks::begin(workspace, ci::journal().is_some() && ci::gate_resumes())?;
    all(workspace, &checks);
    checks.end()
}

pub(crate) fn provide_tools() -> Result<()> {
    provide(&[BTRFS])
}

/// Builds all tests except the doc tests.
pub(crate) fn build(workspace: &Workspace) -> Result<()> {
    setup::run(workspace)?;
    must_succeed(workspace.cargo().args(["test", "--workspace", "--tests", "--no-run"]))
}

/// Runs the doc tests and the tests of every crate.
pub(crate) fn all(workspace: &Workspace, checks: &Checks) {
    if !checks.prepare("the build of the tests", || build(workspace)) {
        return;
    }
    if let Err(error) = provide_tools() {
        progress(&format!("one test of dynamo-storage will check nothing: {error:#}"));
    }
    let all = Arguments::default().for_cargo();
    let run = |name, runner: fn(&Workspace, &[String]) -> Result<()>| {
        checks.run(Tier::Gate, name, || runner(workspace, &all));
    };
    thread::scope(|scope| {
        scope.spawn(|| run("doc tests", runner::run_doc_tests));
        run("unit and integration tests", runner::run);
    });
}

/// Runs the storage tests against the static RocksDB that packages contain.
pub(crate) fn storage_on_archive(workspace: &Workspace, options: &[&str]) -> Result<()> {
    let mut cargo = runner::cargo_test(workspace);
    setup::link_archive_in(workspace, &mut cargo)?;
    cargo.args(Arguments::of_packages(&[STORAGE]).for_cargo());
    must_succeed(cargo.arg("--tests").args(options))
}

fn selected(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    let packages = packages::read(workspace)?;
    // These options also select the program of `dynamo-features`, which depends on RocksDB.
    let builds_all_crates = arguments.has_option(&["--all-targets", "--bins", "--benches"]);
    if builds_all_crates || !arguments.selects_only(&packages, Package::is_pure) {
        setup::run(workspace)?;
    }
    let words = arguments.for_cargo();
    if arguments.needs_cargo_test() {
        return must_succeed(runner::cargo_test(workspace).args(words));
    }
    runner::run(workspace, &words)?;
    // Like `cargo test`, a filter leaves out the doc tests.
    if arguments.has_filter() || arguments.selects_only(&packages, |it| !it.has_library()) {
        return Ok(());
    }
    runner::run_doc_tests(workspace, &words)
}
