//! Builds the programs that other tasks start.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::setup;
use crate::workspace::{Workspace, must_succeed};

/// A package and its program.
pub(crate) type Program = (&'static str, &'static str);

pub(crate) const NODE: Program = ("dynamo-node", "dynamo-node");
pub(crate) const COMMAND: Program = ("dynamo-cli", "dynamo");
pub(crate) const CHAOS: Program = ("dynamo-chaos", "chaos");

/// The profile of local clusters and drills.
pub(crate) const RELEASE: &str = "release";
/// The profile of packages and benchmarks: [`RELEASE`] with link-time optimisation.
pub(crate) const DIST: &str = "dist";
/// The profile of the tests.
pub(crate) const DEV: &str = "dev";
/// The examples of the Rust client. In [`DEV`] they are built with every program.
pub(crate) const EXAMPLES: [&str; 4] =
    ["shopping_cart", "session_store", "first_steps", "typed_values"];

/// Builds programs, and returns their directory.
pub(crate) fn build(workspace: &Workspace, programs: &[Program], profile: &str) -> Result<PathBuf> {
    setup::run(workspace)?;
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--profile", profile]);
    if profile == DEV {
        // With all features and an example, Cargo takes the libraries that it has built for the tests.
        cargo.args(["--workspace", "--all-features"]);
        cargo.args(programs.iter().flat_map(|(_, program)| ["--bin", program]));
        cargo.args(EXAMPLES.iter().flat_map(|example| ["--example", example]));
    } else {
        cargo.args(programs.iter().flat_map(|(package, _)| ["--package", package]));
    }
    must_succeed(&mut cargo)?;
    Ok(workspace.target().join(folder(profile)))
}

/// Builds an example as for the tests, and returns its program.
pub(crate) fn build_example(workspace: &Workspace, name: &str) -> Result<PathBuf> {
    setup::run(workspace)?;
    let mut cargo = workspace.cargo();
    must_succeed(cargo.args(["build", "--workspace", "--all-features", "--example", name]))?;
    Ok(workspace.target().join(folder(DEV)).join("examples").join(name))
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
/// information. Those that this tree optimises get the given level, and all others none.
///
/// Cargo reuses a compiled library only under equal settings, and the last release has its own.
pub(crate) fn library_settings(workspace: &Workspace, level: u8) -> Result<Vec<String>> {
    let manifest = fs_err::read_to_string(workspace.root().join("Cargo.toml"))?;
    let all = ["'*'.debug=false".to_owned(), "'*'.opt-level=0".to_owned()];
    let named = optimised_libraries(&manifest).map(|name| format!("{name}.opt-level={level}"));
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
        let settings = library_settings(&Workspace::find().unwrap(), 1).unwrap();
        assert!(settings.contains(&"--config=profile.dev.package.tokio.opt-level=1".to_owned()));
        assert!(!settings.iter().any(|it| it.contains("dynamo-") || it.contains("utoipa")));
    }
}
