//! Installs the libraries as a user would, outside the checkout, and runs the cart with them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;

use super::{JAVASCRIPT_CART, PYTHON, PYTHON_CART};
use crate::clients::libraries;
use crate::console::say;
use crate::examples::{CART_PRINTED, must_print};
use crate::npm;
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, output_of};

/// The packages must have the version of the workspace, which is part of their file names.
const WHEEL: &str = concat!("dynamo_client-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl");
const ARCHIVE: &str = concat!("dynamo-client-", env!("CARGO_PKG_VERSION"), ".tgz");

pub(super) fn run(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let outside = PathBuf::from(output_of(Command::new("mktemp").arg("-d"))?.0.trim_end());
    let nodes = [1, 2, 3].map(|node| cluster.http(node));
    let outcome =
        python(workspace, &outside, &nodes).and_then(|()| javascript(workspace, &outside, &nodes));
    outcome.and(fs::remove_dir_all(&outside).context("cannot clean up"))
}

fn python(workspace: &Workspace, outside: &Path, nodes: &[String]) -> Result<()> {
    let (sources, interpreter) = (workspace.root().join(PYTHON), libraries::python(workspace)?);
    let python = |words: &[&str]| {
        let mut python = Command::new(&interpreter);
        python.args(words).current_dir(outside);
        python
    };
    output_of(python(&["-m", "pip", "wheel", "--no-deps"]).arg(&sources))?;
    let repository = outside.join("repository");
    commit_copy(&sources, &repository)?;
    let url = format!("git+file://{}#subdirectory={PYTHON}", repository.display());
    fs::copy(workspace.root().join(PYTHON_CART), outside.join("cart.py"))?;
    for (name, package) in [("wheel", WHEEL), ("git", &url)] {
        let site = outside.join(format!("from-{name}"));
        let mut install = python(&["-m", "pip", "install", package, "--no-compile", "--target"]);
        output_of(install.arg(&site).arg("--constraint").arg(sources.join("requirements.txt")))?;
        fs::metadata(site.join("dynamo_client/py.typed"))?;
        // `-S` hides the interpreter's own packages, so an undeclared dependency fails.
        must_print(python(&["-S", "cart.py"]).args(nodes).env("PYTHONPATH", site), &CART_PRINTED)?;
        say(&format!("Python: the cart works with the library installed from {package}"));
    }
    Ok(())
}

/// The checkout's own URL would leave out uncommitted changes.
fn commit_copy(sources: &Path, repository: &Path) -> Result<()> {
    for folder in ["", "dynamo_client"] {
        npm::copy_files(&sources.join(folder), &repository.join(PYTHON).join(folder))?;
    }
    for words in ["init", "add .", "commit --no-gpg-sign --no-verify --message=copy"] {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=xtask", "-c", "user.email=xtask@localhost"]);
        // In a git hook, these would point to the checkout.
        git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
        output_of(git.args(words.split(' ')).current_dir(repository))?;
    }
    Ok(())
}

fn javascript(workspace: &Workspace, outside: &Path, nodes: &[String]) -> Result<()> {
    let copy = super::install_typescript(workspace)?;
    let pack = ["pack", "--ignore-scripts=false", "--pack-destination"];
    output_of(Command::new("npm").args(pack).arg(outside).current_dir(copy))?;
    fs::write(outside.join("package.json"), "{}")?;
    let install = ["install", "--offline", "--no-audit", "--no-fund"];
    output_of(Command::new("npm").args(install).arg(outside.join(ARCHIVE)).current_dir(outside))?;
    fs::metadata(outside.join("node_modules/dynamo-client/dist/index.d.ts"))?;
    let cart = outside.join("cart.mjs");
    fs::copy(workspace.root().join(JAVASCRIPT_CART), &cart)?;
    must_print(Command::new("node").arg(cart).args(nodes), &CART_PRINTED)?;
    say(&format!("JavaScript: the cart works with the library installed from {ARCHIVE}"));
    Ok(())
}
