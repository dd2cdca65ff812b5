//! Where the tree is, where Cargo puts what it builds, and how Cargo is run.

use std::collections::VecDeque;
use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::console::complain;

/// The lines of a failed program that an error quotes. A program names the cause last, in a few lines.
const QUOTED_LINES_MAX: usize = 4;

/// The repository that this program was built from or is run in.
#[derive(Debug, Clone)]
pub(crate) struct Workspace {
    root: PathBuf,
    target: PathBuf,
    has_lowest_priority: bool,
}

impl Workspace {
    /// The workspace around this program's source; Cargo names it at run time, so that a moved
    /// clone is found where it is now.
    pub(crate) fn find() -> Result<Self> {
        let manifest = env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
        let root = manifest.parent().context("xtask must stand inside the workspace")?;
        if !root.join("Cargo.lock").is_file() {
            bail!("no workspace at {}: run `cargo xtask` inside the clone", root.display());
        }
        let target = match env::var_os("CARGO_TARGET_DIR") {
            // Cargo reads a relative path from the directory that it was started in.
            Some(chosen) => env::current_dir().context("no current directory")?.join(chosen),
            None => root.join("target"),
        };
        Ok(Self { root: root.to_owned(), target, has_lowest_priority: false })
    }

    /// The top of the tree.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Where Cargo builds: `CARGO_TARGET_DIR`, or `target/` of the clone.
    pub(crate) fn target(&self) -> &Path {
        &self.target
    }

    /// `target/` of the clone itself, wherever Cargo builds: the RocksDB link that
    /// `.cargo/config.toml` names and the local cluster live there.
    pub(crate) fn own_target(&self) -> PathBuf {
        self.root.join("target")
    }

    /// The same workspace, whose commands take only the CPU time that other processes leave.
    pub(crate) fn at_lowest_priority(&self) -> Self {
        Self { has_lowest_priority: true, ..self.clone() }
    }

    /// What `rustc -vV` prints at the top of the tree.
    pub(crate) fn rustc_version(&self) -> Result<String> {
        Ok(output_of(Command::new("rustc").arg("-vV").current_dir(&self.root))?.0)
    }

    /// Cargo at the top of the tree.
    pub(crate) fn cargo(&self) -> Command {
        self.command(&cargo_program())
    }

    /// A program at the top of the tree, with the environment that Cargo needs.
    pub(crate) fn command(&self, program: &OsStr) -> Command {
        let mut cargo = if self.has_lowest_priority {
            let mut nice = clean_command("nice".as_ref());
            nice.arg("-n19").arg(program);
            nice
        } else {
            clean_command(program)
        };
        cargo.current_dir(&self.root).env("CARGO_TARGET_DIR", &self.target);
        cargo
    }
}

/// Cargo without the variables that describe the xtask package. They would rerun every build script
/// that watches them.
pub(crate) fn cargo_command() -> Command {
    clean_command(&cargo_program())
}

fn clean_command(program: &OsStr) -> Command {
    let mut cargo = Command::new(program);
    // This program has inherited the value from before its setup, which may have changed the library.
    cargo.env_remove("ROCKSDB_STATIC");
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(is_about_this_package) {
            cargo.env_remove(&name);
        }
    }
    cargo
}

/// The Cargo that runs this program, or the one on the path.
pub(crate) fn cargo_program() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Whether Cargo sets this variable to describe the package that it runs.
fn is_about_this_package(name: &str) -> bool {
    ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
        || name == "CARGO_PRIMARY_PACKAGE"
}

/// Runs a program to its end with this program's own input and output.
///
/// # Errors
/// When it cannot be started or does not succeed; the command line is in the message.
pub(crate) fn must_succeed(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start {}", written(command)))?;
    if !status.success() {
        bail!("{} failed with {status}", written(command));
    }
    Ok(())
}

/// Like [`must_succeed`], but the error also quotes the end of the program's standard error. So the
/// last table of a run gives the cause, however long ago the program printed it.
pub(crate) fn must_succeed_or_quote(command: &mut Command) -> Result<()> {
    let child = command.stderr(Stdio::piped()).spawn();
    let mut child = child.with_context(|| format!("cannot start {}", written(command)))?;
    let errors = BufReader::new(child.stderr.take().expect("it is piped"));
    let mut last = VecDeque::new();
    let copied = errors.split(b'\n').try_for_each(|line| {
        let line = String::from_utf8_lossy(&line?).into_owned();
        complain(&line);
        if last.len() == QUOTED_LINES_MAX {
            last.pop_front();
        }
        last.push_back(line);
        io::Result::Ok(())
    });
    let status = child.wait().with_context(|| format!("cannot wait for {}", written(command)))?;
    if !status.success() {
        // A long command line must not push the cause out of that table.
        bail!("{:.300} failed with {status}:\n{}", written(command), Vec::from(last).join("\n"));
    }
    copied.with_context(|| format!("cannot read the output of {}", written(command)))
}

/// Runs a program without input to its end, and returns its standard output and standard error.
///
/// # Errors
/// As for [`must_succeed`]. The message has both outputs.
pub(crate) fn output_of(command: &mut Command) -> Result<(String, String)> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start {}", written(command)))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (printed, errors) = (text(&output.stdout), text(&output.stderr));
    if !output.status.success() {
        bail!("{} failed with {}:\n{printed}{errors}", written(command), output.status);
    }
    Ok((printed, errors))
}

/// Creates a directory, after removing the directory that has its place.
pub(crate) fn create_empty(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs_err::remove_dir_all(directory)?;
    }
    Ok(fs_err::create_dir_all(directory)?)
}

/// A command line as a person would type it, without its directories and environment.
pub(crate) fn written(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let program = program.file_name().unwrap_or(program.as_os_str()).to_string_lossy();
    let arguments = command.get_args().map(|argument| match argument.to_string_lossy() {
        text if text.contains([' ', '"', '*']) => format!("'{text}'"),
        text => text.into_owned(),
    });
    let words: Vec<String> = std::iter::once(program.into_owned()).chain(arguments).collect();
    format!("`{}`", words.join(" "))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{must_succeed, must_succeed_or_quote, written};

    #[test]
    fn a_failure_names_the_command_line() {
        let error = must_succeed(Command::new("/bin/sh").args(["-c", "exit 3"])).unwrap_err();
        assert_eq!(error.to_string(), "`sh -c 'exit 3'` failed with exit status: 3");
    }

    #[test]
    fn a_failure_can_quote_the_last_lines_of_standard_error() {
        let run = |script| must_succeed_or_quote(Command::new("/bin/sh").args(["-c", script]));
        let error = run("seq 9 >&2; exit 3").unwrap_err();
        assert!(error.to_string().ends_with("exit status: 3:\n6\n7\n8\n9"), "{error}");
        run("echo warning >&2").unwrap();
    }

    #[test]
    fn a_command_line_is_written_without_its_directory() {
        let mut command = Command::new("/usr/local/bin/cargo");
        command.args(["build", "--config", "a=\"b\""]);
        assert_eq!(written(&command), "`cargo build --config 'a=\"b\"'`");
    }
}
