//! The program `dynamo-node`, of this or another release.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::process::{confined, output_of};

/// What a node runs.
#[derive(Debug, Clone)]
pub struct NodeProgram {
    /// The executable.
    pub path: PathBuf,
    /// Settings that override the node's file, as `KEY=VALUE`. Other releases may not know them.
    pub settings: Vec<String>,
    /// The environment of the process, which inherits only `PATH`.
    pub environment: Vec<(OsString, OsString)>,
    /// If not empty, the command line of a program that runs the node, such as valgrind.
    pub wrapper: Vec<String>,
}

impl NodeProgram {
    /// A program without settings of its own.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, settings: Vec::new(), environment: Vec::new(), wrapper: Vec::new() }
    }

    /// Adds to [`Self::settings`].
    #[must_use]
    pub fn with_settings(mut self, settings: impl IntoIterator<Item: ToString>) -> Self {
        self.settings.extend(settings.into_iter().map(|setting| setting.to_string()));
        self
    }

    /// Adds to [`Self::environment`]. If a name occurs twice, its last value counts.
    #[must_use]
    pub fn with_environment(
        mut self,
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Self {
        self.environment.extend(variables.into_iter().map(|(name, it)| (name.into(), it.into())));
        self
    }

    /// Passes on the environment of this process, so that a user can configure the nodes with it.
    #[must_use]
    pub fn with_own_environment(self) -> Self {
        self.with_environment(std::env::vars_os())
    }

    /// Overrides the `sizing = "auto"` that `init` writes, so that a check of memory or
    /// disk use has the same bounds on every host. [`Self::environment`] and [`Self::settings`] still win.
    #[must_use]
    pub fn with_fixed_sizes(mut self) -> Self {
        // Other releases refuse an unknown `--set`, but only warn of an unknown variable.
        self.environment.insert(0, ("DYNAMO_SIZING".into(), "fixed".into()));
        self
    }

    /// Runs a subcommand that writes files to a directory, such as `init` or `renew`. Spaces separate
    /// the words of `line`.
    pub fn make(&self, line: &str, directory: &Path) -> Result<()> {
        let mut command = Command::new(&self.path);
        command.args(line.split_whitespace()).arg("--dir").arg(directory);
        output_of(&mut command).map(drop).with_context(|| format!("`dynamo-node {line}`"))
    }

    /// The [`confined`] command that runs a node with this configuration file.
    #[must_use]
    pub fn command(&self, config: &Path) -> Command {
        let mut command = confined(self.wrapper.first().map_or(self.path.as_path(), Path::new));
        if let Some((_, options)) = self.wrapper.split_first() {
            command.args(options).arg(&self.path);
        }
        command.env("RUST_BACKTRACE", "1").envs(self.environment.iter().cloned());
        command.args(["run", "--config"]).arg(config);
        command.args(self.settings.iter().flat_map(|setting| ["--set", setting]));
        command
    }
}
