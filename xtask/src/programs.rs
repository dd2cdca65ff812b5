//! Builds the programs that other tasks start.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::setup;
use crate::workspace::{Workspace, must_succeed};

/// A package and its program.
pub(crate) type Program = (&'static str, &'static str);

pub(crate) const NODE: Program = ("dynamo-node", "dynamo-node");
pub(crate) const COMMAND: Program = ("dynamo-cli", "dynamo");
pub(crate) const CHAOS: Program = ("dynamo-chaos", "chaos");
pub(crate) const PROXY: Program = ("dynamo-testbed", "dynamo-proxy");
pub(crate) const PERF: Program = ("dynamo-perf", "perf-runner");

/// The package that gives a development build the features of the whole workspace. `--workspace`
/// includes it.
pub(crate) const FEATURES: &str = "dynamo-features";

/// The profile of local clusters and drills.
pub(crate) const RELEASE: &str = "release";
/// The profile of packages and benchmarks: [`RELEASE`] with link-time optimisation.
pub(crate) const DIST: &str = "dist";
/// The profile of the tests.
pub(crate) const DEV: &str = "dev";
/// The examples of the Rust client.
pub(crate) const EXAMPLES: [&str; 4] =
    ["shopping_cart", "session_store", "first_steps", "typed_values"];

/// Builds programs, and returns their directory.
pub(crate) fn build(workspace: &Workspace, programs: &[Program], profile: &str) -> Result<PathBuf> {
    setup::run(workspace)?;
    must_succeed(&mut cargo_build(workspace, programs, profile))?;
    Ok(workspace.target().join(folder(profile)))
}

/// Builds programs in [`DEV`] with the static RocksDB, and returns their directory.
pub(crate) fn build_with_archive(workspace: &Workspace, programs: &[Program]) -> Result<PathBuf> {
    let mut cargo = cargo_build(workspace, programs, DEV);
    let target = setup::link_archive_in(workspace, &mut cargo)?;
    must_succeed(&mut cargo)?;
    Ok(target.join(folder(DEV)))
}

fn cargo_build(workspace: &Workspace, programs: &[Program], profile: &str) -> Command {
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--profile", profile]);
    cargo.args(programs.iter().flat_map(|(package, _)| ["--package", package]));
    if profile == DEV {
        cargo.args(["--package", FEATURES]);
        cargo.args(programs.iter().flat_map(|(_, program)| ["--bin", program]));
    }
    cargo
}

/// Builds examples as for the tests, and returns their directory.
pub(crate) fn build_examples(workspace: &Workspace, names: &[&str]) -> Result<PathBuf> {
    setup::run(workspace)?;
    let examples = names.iter().flat_map(|name| ["--example", name]);
    must_succeed(workspace.cargo().args(["build", "--workspace"]).args(examples))?;
    Ok(workspace.target().join(folder(DEV)).join("examples"))
}

/// The directory that `--binaries` names, or else that of these programs, built as for the tests.
pub(crate) fn given_or_built(
    workspace: &Workspace,
    binaries: Option<&Path>,
    programs: &[Program],
) -> Result<PathBuf> {
    match binaries {
        Some(directory) => directory.canonicalize().context("--binaries names no directory"),
        None => build(workspace, programs, DEV),
    }
}

/// The folder of a target directory into which Cargo writes the programs of a profile.
pub(crate) fn folder(profile: &str) -> &str {
    if profile == DEV { "debug" } else { profile }
}

/// Arguments for Cargo that compile the libraries of any tree in the profile `dev`, without debug
/// information or optimisation. Cargo reuses a compiled library only under equal settings.
pub(crate) fn library_settings(workspace: &Workspace) -> Result<Vec<String>> {
    let manifest = fs_err::read_to_string(workspace.root().join("Cargo.toml"))?;
    let all = ["'*'.debug=false".to_owned(), "'*'.opt-level=0".to_owned()];
    let named = optimised_libraries(&manifest).map(|name| format!("{name}.opt-level=0"));
    Ok(all
        .into_iter()
        .chain(named)
        .map(|it| format!("--config=profile.dev.package.{it}"))
        .collect())
}

fn optimised_libraries(manifest: &str) -> impl Iterator<Item = &str> {
    let table = manifest.lines().skip_while(|line| *line != "[profile.dev.package]").skip(1);
    table
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.strip_suffix(".opt-level = 1"))
        .filter(|name| !name.starts_with("dynamo-"))
}

#[cfg(test)]
mod tests {
    use super::library_settings;
    use crate::workspace::Workspace;

    #[test]
    fn the_optimised_libraries_are_read_from_the_manifest() {
        let settings = library_settings(&Workspace::find().unwrap()).unwrap();
        assert!(settings.contains(&"--config=profile.dev.package.tokio.opt-level=0".to_owned()));
        assert!(!settings.iter().any(|it| it.contains("dynamo-") || it.contains("utoipa")));
    }
}
