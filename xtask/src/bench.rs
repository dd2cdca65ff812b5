//! `cargo xtask bench`: builds or finds the stores, and lets `bench-runner` of `dynamo-perf`
//! measure them.

mod cassandra;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::clients::REDIS;
use crate::optimise::programs_for_users;
use crate::passed::Passed;
use crate::programs::{self, DEV, DIST, Program, RELEASE};
use crate::setup::toolchain::{Need, find_program, program, provide};
use crate::workspace::{Workspace, must_succeed};
use crate::{conda, release, setup};

const RUNNER: Program = ("dynamo-perf", "bench-runner");

const ETCD: Need = program!("etcd", "etcd-server", "to measure it beside Dynamo");

const VALGRIND: Need = Need {
    name: "valgrind",
    why: "to count instructions and copied bytes",
    debian_package: "valgrind",
    is_there: || ["valgrind", "vgdb"].map(find_program).iter().all(Option::is_some),
};

const VALKEY: &str = "valkey-server=9.1.0";

/// Builds the programs and becomes the runner, so that a signal reaches the process that cleans up.
pub(crate) fn run(workspace: &Workspace, mut passed: Passed) -> Result<()> {
    let profile = passed.value("--profile").unwrap_or_else(|| DIST.to_owned());
    if !passed.asks_for_help() && passed.value("--binaries").is_none() {
        setup::with_archive(workspace)?;
    }
    let beside = passed.value("--beside");
    let needs_driver = beside.as_deref() == Some("cassandra") && !passed.asks_for_help();
    let features = if needs_driver { "cassandra" } else { "" };
    // The help text is the same in every profile, and `dev` builds soonest.
    let runner =
        build_runner(workspace, if passed.asks_for_help() { DEV } else { &profile }, features)?;
    if !passed.asks_for_help() {
        passed.check_with(Command::new(&runner).arg("bench"))?;
        passed.default_to("--default-dir", || Ok(workspace.own_target()))?;
        if passed.value("--binaries").is_none() {
            let build = || programs_for_users(workspace, &profile);
            passed.default_to("--default-binaries", build)?;
        }
        if passed.words().any(|word| word == "--count") {
            provide(&[VALGRIND])?;
        }
        let other = "--beside-binaries";
        match beside.as_deref() {
            Some("release") => passed.default_to(other, || release::build(workspace, &profile))?,
            Some("redis") => passed.default_to(other, || installed(REDIS, "redis-server"))?,
            Some("etcd") => passed.default_to(other, || installed(ETCD, "etcd"))?,
            Some("valkey") => passed.default_to(other, valkey)?,
            Some("cassandra") => passed.default_to(other, cassandra::installed)?,
            _ => {}
        }
    }
    let error = Command::new(runner).arg("bench").args(passed.words()).exec();
    Err(error).context("cannot start bench-runner")
}

/// `cargo xtask chart`: draws the README's chart from the results that `--save` has written.
pub(crate) fn draw_chart(workspace: &Workspace) -> Result<()> {
    let mut runner = Command::new(build_runner(workspace, DEV, "")?);
    must_succeed(runner.arg("chart").current_dir(workspace.root()))
}

/// The directory of a program on the PATH.
fn installed(need: Need, program: &str) -> Result<PathBuf> {
    provide(&[need])?;
    let found = find_program(program).with_context(|| format!("{program} is not on the PATH"))?;
    Ok(found.with_file_name(""))
}

fn valkey() -> Result<PathBuf> {
    let missing = "there is no Valkey; install micromamba, or give --beside-binaries DIRECTORY";
    Ok(conda::pinned(VALKEY, "valkey-server")?.context(missing)?.with_file_name(""))
}

/// The runner has a build of its own, so that the features of its libraries do not reach the node.
/// `features` are those of `dynamo-perf`. Development builds enable all except `cassandra`.
pub(crate) fn build_runner(
    workspace: &Workspace,
    profile: &str,
    features: &str,
) -> Result<PathBuf> {
    let (package, program) = RUNNER;
    if profile == DEV && features.is_empty() {
        return Ok(programs::build(workspace, &[RUNNER], DEV)?.join(program));
    }
    // The training has built this runner already, and `dist` would compile all its libraries again.
    let profile = if profile == DIST { RELEASE } else { profile };
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--profile", profile, "--package", package]);
    // The default features would add the drills, and with them the simulator and the checker.
    must_succeed(cargo.args(["--no-default-features", "--features", features]))?;
    Ok(workspace.target().join(programs::folder(profile)).join(program))
}
