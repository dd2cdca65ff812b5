//! `cargo xtask sdk`: lints the Python and TypeScript libraries, and tests them on three real nodes.
//!
//! The TypeScript library is built in `target/sdk`, so that npm's packages stay out of the tree.

pub(crate) mod generated;
mod packages;
pub(crate) mod services;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;

use crate::clients::libraries;
use crate::programs::{self, NODE};
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, create_empty, must_succeed};
use crate::{npm, scripts};

const SOURCES: &str = "scripts/sdk";
pub(crate) const PYTHON: &str = "scripts/sdk/python";
const PYTHON_TESTS: &str = "scripts/sdk/python/tests";
const TYPESCRIPT: &str = "scripts/sdk/typescript";
const PYTHON_CART: &str = "docs/clients/cart.py";
const JAVASCRIPT_CART: &str = "docs/clients/cart.mjs";
/// The nodes live for one run, on loopback.
const TOKEN: &str = "token-of-the-sdk-tests";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Format the sources first.
    #[arg(long, group = "mode")]
    fix: bool,
    /// Instead, install each kind of package outside the checkout, and run the cart with it.
    #[arg(long, group = "mode")]
    packages: bool,
    /// Instead, test clients that are generated from the OpenAPI description.
    #[arg(long, group = "mode")]
    generated: bool,
    /// Instead, run a service under gunicorn, under uvicorn and on Node, through faults.
    #[arg(long, group = "mode")]
    services: bool,
    /// Run `dynamo-node` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn provide_tools(workspace: &Workspace) -> Result<()> {
    scripts::provide_tools(workspace)?;
    install_typescript(workspace).map(drop)
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let programs = || programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE]);
    if options.packages || options.generated || options.services {
        let check = match options {
            Options { packages: true, .. } => packages::run,
            Options { generated: true, .. } => generated::run,
            Options { .. } => services::run,
        };
        let shape = ["--nodes=3", "--partitions=16"];
        return Cluster::with(workspace, &programs()?, &shape, |it| check(workspace, it));
    }
    scripts::run(workspace, &scripts::Options { fix: options.fix })?;
    let copy = install_typescript(workspace)?;
    npm::check(workspace, &copy, &[TYPESCRIPT, generated::SOURCES, JAVASCRIPT_CART], options.fix)
        .context("`cargo xtask sdk --fix` repairs the format")?;
    compile_tests(workspace, &copy)?;
    let shape = ["--nodes=3", "--partitions=16", "--https"];
    Cluster::with(workspace, &programs()?, &shape, |cluster| test(workspace, &copy, cluster))
}

/// An interpreter that can import the Python library.
pub(crate) fn python(workspace: &Workspace) -> Result<Command> {
    Ok(with_library(workspace, &libraries::python(workspace)?))
}

fn with_library(workspace: &Workspace, interpreter: &Path) -> Command {
    let mut python = Command::new(interpreter);
    python.env("PYTHONPATH", workspace.root().join(PYTHON));
    python.env("PYTHONPYCACHEPREFIX", workspace.target().join("pycache"));
    python
}

/// Compiles the TypeScript library. Programs in the returned directory can import it by its name.
pub(crate) fn build_typescript(workspace: &Workspace) -> Result<PathBuf> {
    let copy = install_typescript(workspace)?;
    must_succeed(&mut tsc(&copy))?;
    Ok(copy)
}

/// Compiles one strictly typed program, which must lie beneath the library's directory.
pub(crate) fn compile_program(copy: &Path, program: &Path) -> Result<()> {
    let options = "--ignoreConfig --strict --skipLibCheck --module nodenext --types node";
    must_succeed(tsc(copy).args(options.split(' ')).arg(program))
}

fn tsc(copy: &Path) -> Command {
    let mut tsc = Command::new(copy.join("node_modules/.bin/tsc"));
    tsc.current_dir(copy);
    tsc
}

fn install_typescript(workspace: &Workspace) -> Result<PathBuf> {
    let (sources, copy) = (workspace.root().join(TYPESCRIPT), workspace.target().join("sdk"));
    npm::install(&sources, &copy)?;
    for folder in ["src", "test", "dist", "build"] {
        create_empty(&copy.join(folder))?;
    }
    for folder in ["src", "test"] {
        npm::copy_files(&sources.join(folder), &copy.join(folder))?;
    }
    Ok(copy)
}

fn compile_tests(workspace: &Workspace, copy: &Path) -> Result<()> {
    for cases in ["retries.json", "batches.json"] {
        fs::copy(workspace.root().join(SOURCES).join(cases), copy.join(cases))?;
    }
    fs::copy(workspace.root().join(JAVASCRIPT_CART), copy.join("test/cart.mjs"))?;
    must_succeed(tsc(copy).args(["--project", "test"]))
}

fn test(workspace: &Workspace, copy: &Path, cluster: &Cluster) -> Result<()> {
    cluster.require_token(3, "sdk", TOKEN)?;
    // The faults come last, because the other suites expect healthy nodes.
    for suite in ["retries", "api", "faults"] {
        let mut python = python(workspace)?;
        python.args(["-m", "unittest", &format!("test_{suite}")]);
        run_on(cluster, "https", python.current_dir(workspace.root().join(PYTHON_TESTS)))?;
        let mut node = Command::new("node");
        node.args(["--test-reporter=spec", &format!("build/{suite}.test.js")]);
        run_on(cluster, "https", node.current_dir(copy))?;
    }
    Ok(())
}

fn run_on(cluster: &Cluster, scheme: &str, tests: &mut Command) -> Result<()> {
    let nodes = [1, 2, 3].map(|node| format!("{scheme}://{}", cluster.http(node))).join(" ");
    tests.env("SDK_NODES", nodes).env("SDK_TOKEN", TOKEN);
    tests.env("SDK_CA", cluster.authority()).env("NODE_EXTRA_CA_CERTS", cluster.authority());
    tests.env("SDK_XTASK", env::current_exe().context("cannot find this program")?);
    must_succeed(tests.env("SDK_CLUSTER", &cluster.directory))
}
