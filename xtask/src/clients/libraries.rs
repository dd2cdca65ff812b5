//! Installs the pinned libraries, checks the programs that use them, and starts those programs.
//!
//! The programs run from a copy in `target/clients`, so that nothing is installed into the tree.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, ensure};

use super::php;
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed, output_of};
use crate::{npm, python, sdk};

const SOURCES: &str = "scripts/checks/clients";
const PYTHON: [&str; 5] = ["redis-py", "django", "django-redis", "flask-session", "flask-limiter"];
const JAVASCRIPT: [&str; 6] =
    ["node-redis", "ioredis", "connect-redis", "keyv", "rate-limit-redis", "rate-limiter-flexible"];
const GO_REDIS: &str = "go-redis";
pub(super) const PHPREDIS_SESSION: &str = "phpredis-session";
const PHP: [&str; 3] = [PHPREDIS_SESSION, "laravel", "symfony"];
pub(super) const WITH_LOCKS: [&str; 4] = ["redis-py", PHPREDIS_SESSION, "laravel", "symfony"];

pub(crate) const GO: Need =
    program!("go", "golang-go", "to run go-redis; scripts/checks/clients/go.mod names the release");

pub(super) fn names() -> Vec<&'static str> {
    [&PYTHON[..], &JAVASCRIPT, &[GO_REDIS], &PHP].concat()
}

/// An interpreter that has the Python libraries, and the dependencies of our own library.
pub(crate) fn python(workspace: &Workspace) -> Result<PathBuf> {
    let file = |folder| workspace.root().join(folder).join("requirements.txt");
    python::with_requirements(&[SOURCES, sdk::PYTHON].map(file))
}

pub(crate) fn provide_tools(workspace: &Workspace) -> Result<()> {
    provide(&[GO, npm::NPM, super::REDIS])?;
    provide(&php::NEEDS)?;
    python(workspace).map(drop)
}

pub(super) struct Installed {
    copy: PathBuf,
    python: PathBuf,
}

impl Installed {
    /// Installs the libraries, and checks the programs in JavaScript, Go and PHP.
    /// `cargo xtask scripts` checks those in Python.
    pub(super) fn check(workspace: &Workspace, fix: bool) -> Result<Self> {
        provide(&[GO])?;
        let (sources, copy) = (workspace.root().join(SOURCES), workspace.target().join("clients"));
        if fix {
            must_succeed(Command::new("gofmt").arg("-w").arg(&sources))?;
        }
        let (differences, _) = output_of(Command::new("gofmt").arg("-d").arg(&sources))?;
        ensure!(differences.is_empty(), "run `cargo xtask clients --fix`:\n{differences}");
        npm::install(&sources, &copy)?;
        // Debian's installer often waits for the disk, so it runs beside the others.
        let python = thread::scope(|scope| {
            let php = scope.spawn(|| php::check(&sources, fix));
            npm::check(workspace, &copy, &[SOURCES], fix)
                .context("`cargo xtask clients --fix` repairs the format")?;
            build_go(&copy)?;
            let python = python(workspace)?;
            php.join().expect("the check does not panic").map(|()| python)
        })?;
        Ok(Self { copy, python })
    }

    /// The program that uses this library.
    pub(super) fn command(&self, library: &str, address: SocketAddr) -> Command {
        let (program, script) = if PYTHON.contains(&library) {
            (self.python.clone(), Some("python_clients.py"))
        } else if JAVASCRIPT.contains(&library) {
            ("node".into(), Some("node-clients.js"))
        } else if PHP.contains(&library) {
            ("php".into(), Some(php::CLIENTS))
        } else {
            (self.copy.join(GO_REDIS), None)
        };
        self.program(&program, script, library, address)
    }

    /// The program that takes the locks of one of [`WITH_LOCKS`]. It needs a database as a further
    /// argument.
    pub(super) fn lock_command(&self, library: &str, address: SocketAddr) -> Command {
        if PHP.contains(&library) {
            self.program(Path::new("php"), Some(php::LOCKS), library, address)
        } else {
            self.program(&self.python, Some("python_locks.py"), library, address)
        }
    }

    fn program(
        &self,
        program: &Path,
        script: Option<&str>,
        library: &str,
        address: SocketAddr,
    ) -> Command {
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
