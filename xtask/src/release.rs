//! Programs of the last release, which `cargo xtask chaos` and `bench` run beside those of this tree.
//!
//! Their sources come from the history of this clone. Cargo builds them once per machine and
//! profile, and keeps them in the cache of [`shared_cache`](crate::shared_cache):
//!
//! ```text
//! ~/.cache/dynamo/release-0.1.5-8e75b85-dev/
//!     dynamo
//!     dynamo-node
//! ```

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;

use crate::console::progress;
use crate::programs::{self, COMMAND, DEV, DIST, EXAMPLES, FEATURES, NODE, Program};
use crate::shared_cache::{self, make_once};
use crate::tidy::lock_file;
use crate::workspace::{Workspace, create_empty, must_succeed, output_of};
use crate::{optimise, setup};

/// The release, and its commit.
pub(crate) const VERSION: &str = "0.1.5";
const COMMIT: &str = "8e75b85f662c4e2caf6758348198d6d07f681d9e";
const PROGRAMS: [Program; 2] = [NODE, COMMAND];

/// Builds the release's programs in a Cargo profile, unless they are there, and returns their
/// directory.
pub(crate) fn build(workspace: &Workspace, profile: &str) -> Result<PathBuf> {
    let has_pgo = profile == DIST && optimise::is_possible(workspace)?;
    let directory = directory(if has_pgo { "pgo" } else { profile })?;
    make_once(&directory, is_whole, |directory| {
        unpack(workspace, &directory.join("sources"))?;
        // Optimised programs are measured, so they link the same library as packages.
        setup::provide(workspace, profile != DEV)?;
        progress(&format!("building release {VERSION} once for this machine"));
        compile(workspace, directory, profile)
    })?;
    Ok(directory)
}

/// Replaces a directory with the release's sources.
pub(crate) fn unpack(workspace: &Workspace, sources: &Path) -> Result<()> {
    require_commit(workspace)?;
    create_empty(sources)?;
    let archive = sources.join("sources.tar");
    must_succeed(git(workspace).args(["archive", "--output"]).arg(&archive).arg(COMMIT))?;
    // Without `-m`, Cargo could take what it compiled from an earlier release for up to date.
    must_succeed(Command::new("tar").arg("-xmf").arg(&archive).arg("-C").arg(sources))?;
    Ok(fs::remove_file(&archive)?)
}

fn directory(profile: &str) -> Result<PathBuf> {
    shared_cache::path(&format!("release-{VERSION}-{}-{profile}", short_commit()))
}

fn short_commit() -> &'static str {
    &COMMIT[..7]
}

fn is_whole(directory: &Path) -> bool {
    PROGRAMS.iter().all(|(_, program)| directory.join(program).is_file())
}

fn git(workspace: &Workspace) -> Command {
    let mut git = Command::new("git");
    git.arg("-C").arg(workspace.root());
    git
}

/// Fails if the release's commit is not in this clone, and says how to get it.
pub(crate) fn require_commit(workspace: &Workspace) -> Result<()> {
    let (object, commit) = (format!("{COMMIT}^{{commit}}"), short_commit());
    output_of(git(workspace).args(["cat-file", "-e", &object])).map(drop).with_context(|| {
        format!(
            "this clone has no commit {commit} (release {VERSION}): run `git fetch --unshallow`"
        )
    })
}

/// Compiles the programs from `sources` in a directory, and leaves nothing else there.
fn compile(workspace: &Workspace, directory: &Path, profile: &str) -> Result<()> {
    let (sources, target) = (directory.join("sources"), directory.join("target"));
    if profile == DIST {
        // A fair comparison needs a PGO build of the release too, which its own xtask makes.
        must_succeed(cargo_in(workspace, &sources, &target).args(["xtask", "optimise"]))?;
    } else {
        compile_with_shared_libraries(workspace, &sources, &target, profile)?;
    }
    for (_, program) in PROGRAMS {
        let built = target.join(programs::folder(profile)).join(program);
        fs::copy(&built, directory.join(program))?;
    }
    for rest in [sources, target] {
        fs::remove_dir_all(&rest)?;
    }
    Ok(())
}

fn cargo_in(workspace: &Workspace, sources: &Path, target: &Path) -> Command {
    let mut cargo = workspace.cargo();
    cargo.current_dir(sources).env("CARGO_TARGET_DIR", target).env_remove("ROCKSDB_LIB_DIR");
    cargo
}

/// Reuses the third-party libraries that Cargo has compiled for this tree.
fn compile_with_shared_libraries(
    workspace: &Workspace,
    sources: &Path,
    target: &Path,
    profile: &str,
) -> Result<()> {
    let mut build = cargo_in(workspace, sources, target);
    build.env("CARGO_BUILD_BUILD_DIR", workspace.target());
    if locked_rocksdb(sources)? == locked_rocksdb(workspace.root())? {
        build.env("ROCKSDB_LIB_DIR", workspace.own_target().join("rocksdb/lib"));
        build.arg("--config").arg(workspace.own_target().join("rocksdb.toml"));
    } else {
        // The release links its own RocksDB, which its own setup provides.
        must_succeed(cargo_in(workspace, sources, target).args(["xtask", "setup", "--archive"]))?;
    }
    // The release's crates have another version than those of this tree, and so other file names:
    // neither replace the other.
    build.args(["build", "--locked", "--profile", profile]);
    // These arguments select the same features of the libraries as for this tree.
    if profile == DEV {
        // The release's dynamo-features also enables the Cassandra driver, which changes shared libraries.
        build.args(["--workspace", "--exclude", FEATURES, "--features", "dynamo-perf/trials"]);
        build.args(["--example", EXAMPLES[0]]);
        build.args(PROGRAMS.iter().flat_map(|(_, program)| ["--bin", program]));
    } else {
        build.args(PROGRAMS.iter().flat_map(|(package, _)| ["--package", package]));
    }
    must_succeed(&mut build)
}

/// The version of the RocksDB binding that the lock file of a tree names.
fn locked_rocksdb(tree: &Path) -> Result<String> {
    let path = tree.join("Cargo.lock");
    let lock = fs::read_to_string(&path)?;
    let binding = lock_file::locked(&lock).find(|(name, _)| *name == "librocksdb-sys");
    let (_, version) = binding.with_context(|| format!("{} has no RocksDB", path.display()))?;
    Ok(version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::locked_rocksdb;
    use crate::workspace::Workspace;

    #[test]
    fn the_version_of_rocksdb_is_read_from_the_lock_file() {
        let version = locked_rocksdb(Workspace::find().unwrap().root()).unwrap();
        assert!(version.starts_with(char::is_numeric) && version.contains('+'), "{version}");
    }
}
