//! `cargo xtask optimise`: the programs of packages, images and benchmarks, with profile-guided optimisation.
//!
//! 1. Build a node that counts how often each branch is taken.
//! 2. Run the benchmark on such nodes, and merge their counts with `llvm-profdata`.
//! 3. Build both programs with these counts, and copy them to `target/dist`.
//!
//! The counts stay in `target/training`, and are used again until the node or the benchmark changes.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use crate::console::{complain, progress, say};
use crate::programs::{self, COMMAND, DIST, NODE};
use crate::setup::toolchain::find_program;
use crate::workspace::{Workspace, create_empty, must_succeed, output_of};
use crate::{bench, conda, setup};

/// The options of each training run. The compiler makes code that never runs here small, not fast.
const TRAINING: [&str; 4] = [
    "--rounds 1 --duration 3s --rows put,get,http-put,http-get,buffered-put,half-put,half-get,cas,\
     redis-set,redis-get,redis-mixed",
    "--rounds 1 --duration 1s --records 1000 --beside https --set threads=2",
    "--rounds 1 --duration 1s --records 1000 --value-bytes 65536 --nodes 4 --rows put,get",
    "--fill --nodes 3 --duration 2s --records 20000 --set storage.cache_bytes=8MiB \
     --phases put,restart,get,overwrite,delete",
];

/// Builds the programs, and prints their directory.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    say(&programs_for_users(workspace, DIST)?.display().to_string());
    Ok(())
}

/// Builds both programs, and returns their directory. Only those of the profile `dist` are trained.
pub(crate) fn programs_for_users(workspace: &Workspace, profile: &str) -> Result<PathBuf> {
    if profile == programs::DEV {
        return programs::build_with_archive(workspace, &[NODE, COMMAND]);
    }
    setup::with_archive(workspace)?;
    if profile == DIST {
        let compiler = Compiler::find(workspace)?;
        if let Some(profdata) = compiler.profdata()? {
            return build_trained(workspace, &compiler, &profdata);
        }
        complain(&format!(
            "warning: there is no llvm-profdata of LLVM {}, so the programs get no profile-guided \
             optimisation and are slower; run `rustup component add llvm-tools`, or install micromamba",
            compiler.llvm
        ));
    }
    programs::build(workspace, &[NODE, COMMAND], profile)
}

/// Whether this machine has the tool that a PGO build needs.
pub(crate) fn is_possible(workspace: &Workspace) -> Result<bool> {
    Ok(Compiler::find(workspace)?.profdata()?.is_some())
}

fn build_trained(workspace: &Workspace, compiler: &Compiler, profdata: &Path) -> Result<PathBuf> {
    let training = workspace.target().join("training");
    let (raw, counts) = (training.join("raw"), training.join("node.profdata"));
    progress("building a node that counts its branches");
    let generate = format!("-Cprofile-generate={}", raw.display());
    // rustc keeps unused code in such a build, but our RocksDB lacks the parts that only this code calls.
    let flags = [&generate, "-Clink-arg=-Wl,--gc-sections"];
    let built = compiler.build(workspace, &flags, &["--bin", NODE.1])?;
    let runner = bench::build_runner(workspace, DIST, "")?;
    // The counts follow from the node, the runner and its options.
    let inputs = format!("{:?}", (modified(&built.join(NODE.1))?, modified(&runner)?, TRAINING));
    let stamp = training.join("inputs");
    if !(counts.exists() && stamp.exists() && fs::read_to_string(&stamp)? == inputs) {
        create_empty(&training)?;
        train(&runner, &built, &training)
            .context("the training has failed; `--profile release` needs none")?;
        must_succeed(Command::new(profdata).args(["merge", "--output"]).args([&counts, &raw]))?;
        check_counts(profdata, &counts)?;
        fs::write(stamp, inputs)?;
    }
    progress("building the programs with the counts of the training");
    let built =
        compiler.build(workspace, &[&format!("-Cprofile-use={}", counts.display())], &[])?;
    let dist = workspace.target().join(DIST);
    fs::create_dir_all(&dist)?;
    for (_, program) in [NODE, COMMAND] {
        // The old file may be running, or be a link to a file that Cargo keeps.
        let copy = dist.join(program).with_extension("new");
        fs::copy(built.join(program), &copy)?;
        fs::rename(copy, dist.join(program))?;
    }
    Ok(dist)
}

fn train(runner: &Path, programs: &Path, directory: &Path) -> Result<()> {
    for (number, options) in (1..).zip(TRAINING) {
        progress(&format!("training, run {number} of {}", TRAINING.len()));
        let mut run = Command::new(runner);
        run.arg("bench").args(options.split(' ')).arg("--binaries").arg(programs);
        // The figures of these nodes mean nothing, so only a failure shows them.
        output_of(run.arg("--dir").arg(directory))?;
    }
    Ok(())
}

/// Even `dynamo-node --version` writes counts. With those alone, every request would pass for cold code.
fn check_counts(profdata: &Path, counts: &Path) -> Result<()> {
    let (hottest, _) = output_of(Command::new(profdata).args(["show", "--topn=200"]).arg(counts))?;
    ensure!(hottest.contains("dynamo_protocol"), "the nodes have written no counts of requests");
    Ok(())
}

fn modified(path: &Path) -> Result<SystemTime> {
    Ok(fs::metadata(path)?.modified()?)
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Compiler {
    pub(crate) host: String,
    /// The major version of its LLVM. Other versions have other formats of counts.
    llvm: u32,
}

impl Compiler {
    pub(crate) fn find(workspace: &Workspace) -> Result<Self> {
        let text = workspace.rustc_version()?;
        Self::parse(&text).with_context(|| format!("rustc names no host or LLVM version: {text}"))
    }

    fn parse(text: &str) -> Option<Self> {
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
        let llvm = field("LLVM version: ")?.split('.').next()?.parse().ok()?;
        Some(Self { host: field("host: ")?.to_owned(), llvm })
    }

    /// The tool of rustup, of the system or of conda-forge.
    fn profdata(&self) -> Result<Option<PathBuf>> {
        let (libraries, _) = output_of(Command::new("rustc").args(["--print", "target-libdir"]))?;
        let of_rustup = Path::new(libraries.trim_end()).with_file_name("bin").join("llvm-profdata");
        let name = format!("llvm-profdata-{}", self.llvm);
        if let Some(found) = of_rustup.is_file().then_some(of_rustup).or(find_program(&name)) {
            return Ok(Some(found));
        }
        conda::pinned(&format!("llvm-tools-{0}={0}", self.llvm), &name).or_else(|error| {
            complain(&format!("warning: {error:#}"));
            Ok(None)
        })
    }

    /// Both builds name both packages, because the counts fit only libraries with the same features.
    fn build(&self, workspace: &Workspace, flags: &[&str], selection: &[&str]) -> Result<PathBuf> {
        let given = env::var("RUSTFLAGS").unwrap_or_default();
        let flags: Vec<&str> = given.split_whitespace().chain(flags.iter().copied()).collect();
        let mut cargo = workspace.cargo();
        // With a target, the flags do not reach build scripts and macros.
        cargo.args(["build", "--locked", "--profile", DIST, "--target", &self.host]);
        cargo.args(["--package", NODE.0, "--package", COMMAND.0]).args(selection);
        must_succeed(cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;
        Ok(workspace.target().join(&self.host).join(DIST))
    }
}

#[cfg(test)]
mod tests {
    use super::Compiler;
    use crate::workspace::Workspace;

    #[test]
    fn the_host_and_the_major_version_of_llvm_are_read() {
        let compiler = Compiler::parse("rustc 1.95.0\nhost: a-b-c\nLLVM version: 22.1.2\n");
        assert_eq!(compiler, Some(Compiler { host: "a-b-c".to_owned(), llvm: 22 }));
        assert_eq!(Compiler::parse("host: a-b-c\n"), None);
        assert!(Compiler::find(&Workspace::find().unwrap()).unwrap().llvm >= 22);
    }
}
