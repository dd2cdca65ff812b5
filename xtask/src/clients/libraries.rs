//! Installs the pinned libraries, checks the programs that use them, and starts those programs.
//!
//! The programs run from a copy in `target/clients`, so that nothing is installed into the tree.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, must_succeed, output_of};
use crate::{npm, python};

const SOURCES: &str = "scripts/clients";
const PYTHON: [&str; 5] = ["redis-py", "django", "django-redis", "flask-session", "flask-limiter"];
const JAVASCRIPT: [&str; 6] =
    ["node-redis", "ioredis", "connect-redis", "keyv", "rate-limit-redis", "rate-limiter-flexible"];
const GO_REDIS: &str = "go-redis";

const GO: Need = Need {
    name: "Go",
    why: "to run go-redis; scripts/clients/go.mod names the release",
    debian_package: "golang-go",
    is_there: || find_program("go").is_some(),
};

pub(super) fn names() -> Vec<&'static str> {
    [&PYTHON[..], &JAVASCRIPT, &[GO_REDIS]].concat()
}

/// An interpreter that has the Python libraries.
pub(crate) fn python(workspace: &Workspace) -> Result<PathBuf> {
    python::with_requirements(&workspace.root().join(SOURCES).join("requirements.txt"))
}

pub(super) struct Installed {
    copy: PathBuf,
    python: PathBuf,
}

impl Installed {
    /// Installs the libraries, and checks the programs in JavaScript and Go. `cargo xtask scripts`
    /// checks the one in Python.
    pub(super) fn check(workspace: &Workspace, fix: bool) -> Result<Self> {
        provide(&[GO])?;
        let (sources, copy) = (workspace.root().join(SOURCES), workspace.target().join("clients"));
        if fix {
            must_succeed(Command::new("gofmt").arg("-w").arg(&sources))?;
        }
        let (differences, _) = output_of(Command::new("gofmt").arg("-d").arg(&sources))?;
        ensure!(differences.is_empty(), "run `cargo xtask clients --fix`:\n{differences}");
        npm::install(&sources, &copy)?;
        npm::check(workspace, &copy, &[SOURCES], fix)
            .context("`cargo xtask clients --fix` repairs the format")?;
        build_go(&copy)?;
        Ok(Self { copy, python: python(workspace)? })
    }

    /// The program that uses this library.
    pub(super) fn command(&self, library: &str, address: SocketAddr) -> Command {
        let (program, script) = if PYTHON.contains(&library) {
            (self.python.clone(), Some("python_clients.py"))
        } else if JAVASCRIPT.contains(&library) {
            ("node".into(), Some("node-clients.js"))
        } else {
            (self.copy.join(GO_REDIS), None)
        };
        let mut command = Command::new(program);
        command.args(script).args([library, &address.to_string()]).current_dir(&self.copy);
        command
    }
}

fn build_go(copy: &Path) -> Result<()> {
    let go = |words: &[&str]| must_succeed(Command::new("go").args(words).current_dir(copy));
    go(&["build", "-buildvcs=false", "-o", GO_REDIS, "."])?;
    go(&["vet", "."])
}
