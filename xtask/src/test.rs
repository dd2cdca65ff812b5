//! `cargo xtask test`: every test of the workspace, doc tests included.
//!
//! [`arguments`] decides which crates to test, and [`runner`] runs their tests with a timeout. As a
//! command of `.ci/run`, this task skips the crates that have passed with the same inputs.

mod arguments;
pub(crate) mod runner;

use std::thread;

use anyhow::Result;

use crate::ci::{self, Checks, Input};
use crate::console::progress;
use crate::programs::FEATURES;
use crate::setup;
use crate::setup::toolchain::{Need, find_program, provide};
use crate::tidy::packages::{self, Package};
use crate::workspace::{Workspace, must_succeed};
use arguments::Arguments;

const STEP: &str = "test";
pub(crate) const STORAGE: &str = "dynamo-storage";

const BTRFS: Need = Need {
    name: "mkfs.btrfs",
    why: "to test the database under a quota",
    debian_package: "btrfs-progs",
    is_there: || find_program("mkfs.btrfs").is_some(),
};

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
    let prepare = || build(workspace).and_then(|()| inputs_by_crate(workspace, checks));
    let Some(crates) = checks.prepare(STEP, "the build of the tests", prepare) else { return };
    if let Err(error) = provide_tools() {
        progress(&format!("one test of dynamo-storage will check nothing: {error:#}"));
    }
    thread::scope(|scope| {
        scope.spawn(|| {
            let inputs: Vec<Input> = crates.iter().map(|(name, _)| Input::tests(name)).collect();
            checks.run(STEP, "doc tests", &inputs, || {
                runner::run_doc_tests(workspace, &Arguments::default().for_cargo())
            });
        });
        checks.run_batch(STEP, "unit and integration tests", &crates, |pending| {
            runner::run(workspace, &Arguments::of_packages(pending).for_cargo())
        });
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

/// The inputs of each crate's tests, including the pages of the manual that they read.
fn inputs_by_crate<'a>(
    workspace: &Workspace,
    checks: &'a Checks,
) -> Result<Vec<(&'a str, Vec<Input>)>> {
    let mut crates = Vec::new();
    for package in checks.packages().iter().filter(|package| package.name != FEATURES) {
        let mut inputs = vec![Input::tests(&package.name), Input::path(runner::CONFIGURATION)];
        if package.name == env!("CARGO_PKG_NAME") {
            // One of xtask's tests applies `tidy` to every file.
            inputs.push(Input::path(""));
        }
        for file in checks.files_in(&package.folder).filter(|file| file.ends_with(".rs")) {
            let source = fs_err::read_to_string(workspace.root().join(file))?;
            inputs.extend(source.lines().flat_map(ci::named_paths).map(Input::Path));
        }
        crates.push((package.name.as_str(), inputs));
    }
    Ok(crates)
}
