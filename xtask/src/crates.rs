//! `cargo xtask crates`: checks the libraries as their users get them.
//!
//! 1. `cargo package` packs each library. The other steps see only the unpacked archives.
//! 2. Each offered crate compiles alone, with the internal ones that it needs.
//! 3. No docs have a dead link or another warning, with any set of features.
//!
//! Step 2 replaces the verification of `cargo package`, which also generates code for all
//! dependencies.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::{MetadataCommand, Package};
use fs_err as fs;

use crate::console::{progress, say};
use crate::optimise::Compiler;
use crate::setup;
use crate::workspace::{Workspace, create_empty, must_succeed};

/// The workspace of the unpacked archives. One line for each library follows.
///
/// Its empty root package is part of every command. It gives `syn`, `cc` and `libc` the features that
/// they have when all libraries are built together. Otherwise Cargo compiles them, and everything
/// above them, several times. No library uses them directly, so this hides no missing feature.
const MANIFEST: &str = "\
workspace = { resolver = '3', members = ['dynamo-*'] }
profile.dev.debug = false
package = { name = 'shared-features', edition = '2024' }
lib = { path = 'empty.rs', doc = false }
dependencies.libc = { version = '0.2', features = ['extra_traits'] }
[build-dependencies]
cc = { version = '1', features = ['parallel'] }
syn2 = { package = 'syn', version = '2', features = ['extra-traits', 'full', 'visit', 'visit-mut'] }
syn3 = { package = 'syn', version = '3', features = ['full'] }
[patch.crates-io]
";

/// Checks every package that may be published.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    setup::run(workspace)?;
    let libraries = libraries(workspace.root())?;
    let mut package = workspace.cargo();
    package.args(["package", "--quiet", "--allow-dirty", "--no-verify", "--exclude-lockfile"]);
    must_succeed(package.args(libraries.iter().flat_map(|library| ["--package", &library.name])))?;
    let sources = workspace.target().join("crates/packed");
    unpack(workspace, &libraries, &sources)?;

    let build = build_directory(workspace);
    // Nothing here is linked, so a setting replaces the build script that compiles Luau for minutes.
    let without_luau = format!("target.{}.lua.rustc-link-lib=[]", Compiler::find(workspace)?.host);
    let cargo = |arguments: &[&str]| {
        let mut cargo = workspace.cargo();
        cargo.args(arguments).args(["--quiet", "--manifest-path"]).arg(sources.join("Cargo.toml"));
        cargo.args(["--package", "shared-features", "--config", &without_luau]);
        must_succeed(cargo.env("CARGO_TARGET_DIR", &build).env("RUSTDOCFLAGS", "--deny=warnings"))
    };
    progress("crates: compiling each crate alone");
    // Only the offered crates have settings for docs.rs.
    for library in libraries.iter().filter(|library| library.metadata.get("docs").is_some()) {
        cargo(&["check", "--package", &library.name])?;
    }
    progress("crates: documenting each set of features");
    for library in &libraries {
        for features in proper_subsets(library) {
            cargo(&["doc", "--no-deps", "--package", &library.name, "--features", &features])?;
        }
    }
    cargo(&["doc", "--no-deps", "--workspace", "--all-features", "--keep-going"])?;
    say(&format!("{} packages passed; their docs are in {}/doc", libraries.len(), build.display()));
    Ok(())
}

/// The packages of a tree that may be published.
pub(crate) fn libraries(tree: &Path) -> Result<Vec<Package>> {
    let metadata = MetadataCommand::new().current_dir(tree).no_deps().exec();
    let mut libraries = metadata.context("cannot read the manifests")?.packages;
    libraries.retain(|package| package.publish.is_none());
    Ok(libraries)
}

/// Where the libraries' dependencies are compiled, without optimisation.
pub(crate) fn build_directory(workspace: &Workspace) -> PathBuf {
    workspace.target().join("crates/build")
}

/// Replaces a directory with a workspace of the archives' contents.
fn unpack(workspace: &Workspace, libraries: &[Package], root: &Path) -> Result<()> {
    create_empty(root)?;
    let mut manifest = MANIFEST.to_owned();
    for Package { name, version, .. } in libraries {
        let folder = format!("{name}-{version}");
        let archive = workspace.target().join(format!("package/{folder}.crate"));
        // Archives have fixed dates. Without `-m`, Cargo would not notice changed files.
        must_succeed(Command::new("tar").arg("-xmzf").arg(archive).current_dir(root))?;
        for file in ["LICENSE", "README.md"] {
            ensure!(root.join(&folder).join(file).is_file(), "{folder}.crate has no {file}");
        }
        manifest += &format!("{name}.path = '{folder}'\n");
    }
    fs::copy(workspace.root().join("Cargo.lock"), root.join("Cargo.lock"))?;
    fs::write(root.join("empty.rs"), "")?;
    Ok(fs::write(root.join("Cargo.toml"), manifest)?)
}

/// Every set of a library's features except the full one, as arguments of `--features`.
fn proper_subsets(library: &Package) -> Vec<String> {
    let mut sets = vec![String::new()];
    for feature in library.features.keys() {
        sets.extend(sets.clone().iter().map(|set| format!("{set} {feature}")));
    }
    sets.pop();
    sets
}
