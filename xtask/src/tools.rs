//! Third-party Rust programs, which are compiled once per machine.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::console::progress;
use crate::shared_cache;
use crate::workspace::{Workspace, must_succeed};

/// A tool's name and version.
type Tool = (&'static str, &'static str);

pub(crate) const CARGO_DEB: Tool = ("cargo-deb", "3.8.0");
/// The tool must understand the toolchain's JSON. This version reads that of Rust 1.100.
pub(crate) const CARGO_SEMVER_CHECKS: Tool = ("cargo-semver-checks", "0.51.0");

/// Variables that would make Cargo build a tool for another machine, or leave files elsewhere.
const MISLEADING: [&str; 3] = ["CARGO_BUILD_TARGET", "CARGO_BUILD_TARGET_DIR", "CARGO_TARGET_DIR"];

/// The tools run for seconds, and optimising them would take minutes. Settings for single packages
/// still apply, so the manifest of cargo-deb keeps its compression optimised.
const UNOPTIMISED: [(&str, &str); 3] = [
    ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0"),
    ("CARGO_PROFILE_RELEASE_LTO", "off"),
    ("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "4"),
];

/// Compiles a tool unless this machine has it, and returns its path.
pub(crate) fn install(workspace: &Workspace, (name, version): Tool) -> Result<PathBuf> {
    let program = Path::new("bin").join(name);
    let is_complete = |directory: &Path| directory.join(&program).is_file();
    let directory = shared_cache::tool(&format!("{name}-{version}"), is_complete, |directory| {
        progress(&format!("compiling {name} {version} once for this machine: a minute or two"));
        let mut cargo = workspace.cargo();
        cargo.args(["install", name, "--locked", "--version", version, "--root"]).arg(directory);
        for variable in MISLEADING {
            cargo.env_remove(variable);
        }
        // Outside the workspace, so that the workspace's Cargo settings do not apply.
        must_succeed(cargo.envs(UNOPTIMISED).current_dir(directory))
    })?;
    Ok(directory.join(program))
}
