//! `cargo xtask package --check`: installs the package in an empty directory, runs a cluster of three
//! nodes from there, and removes the package.
//!
//! The packages, users and services of this machine stay as they are: dpkg keeps its own records below
//! the directory, and hands it to the package's scripts as `DPKG_ROOT`.

mod cluster;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use fs_err as fs;

use crate::console::progress;
use crate::workspace::{create_empty, output_of, written};

/// Files that are checked by name, because the cluster runs without them.
const FILES: [&str; 14] = [
    "usr/lib/sysctl.d/50-dynamo.conf",
    "usr/lib/systemd/system/dynamo.service",
    "usr/lib/systemd/system/dynamo-backup.service",
    "usr/lib/systemd/system/dynamo-backup.timer",
    "usr/share/bash-completion/completions/dynamo",
    "usr/share/bash-completion/completions/dynamo-node",
    "usr/share/doc/dynamo/copyright",
    "usr/share/doc/dynamo/third-party-licences",
    "usr/share/fish/vendor_completions.d/dynamo.fish",
    "usr/share/fish/vendor_completions.d/dynamo-node.fish",
    "usr/share/man/man1/dynamo.1",
    "usr/share/man/man1/dynamo-node.1",
    "usr/share/zsh/vendor-completions/_dynamo",
    "usr/share/zsh/vendor-completions/_dynamo-node",
];

/// Where nodes keep their configuration and their databases.
const CONFIGURATION: &str = "etc/dynamo";
const DATA: &str = "var/lib/dynamo";

/// Checks a package below `directory`, which is removed before and after.
pub(super) fn run(package: &Path, directory: &Path) -> Result<()> {
    let root = Root::create(directory)?;
    let has_systemd = Command::new("systemd-analyze").arg("--version").output().is_ok();
    // The scripts create a user, and directories that belong to it.
    let is_installed = has_systemd && fs::metadata(directory)?.uid() == 0;
    if is_installed {
        progress("installing the package in an empty directory");
        root.dpkg(&["--install".as_ref(), package])?;
    } else {
        progress("unpacking the package; its scripts are not checked without root and systemd");
        output_of(Command::new("dpkg-deb").arg("--extract").args([package, directory]))?;
    }
    for file in FILES {
        ensure!(root.0.join(file).is_file(), "the package has no /{file}");
    }
    let timers = root.0.join("etc/systemd/system/timers.target.wants");
    ensure!(!timers.exists(), "installing the package enables the backup timer");
    if has_systemd {
        root.check_service()?;
    }
    cluster::run(&root.0)?;
    if is_installed { root.check_removal() } else { Ok(()) }
}

/// The root directory of a machine that has nothing but this package.
struct Root(PathBuf);

impl Root {
    fn create(directory: &Path) -> Result<Self> {
        create_empty(directory)?;
        let root = Self(directory.to_owned());
        // dpkg keeps its records in the first folder, systemd-sysusers the user in the second.
        for folder in ["var/lib/dpkg", "etc"] {
            fs::create_dir_all(directory.join(folder))?;
        }
        Ok(root)
    }

    fn dpkg(&self, action: &[&Path]) -> Result<()> {
        let mut dpkg = Command::new("dpkg");
        dpkg.arg(format!("--root={}", self.0.display()));
        // This machine's settings may name its own log, and leave out man pages.
        dpkg.arg(format!("--log={}", self.0.join("dpkg.log").display())).arg("--path-include=*");
        // The scripts know DPKG_ROOT. The directory has none of the packages that this one depends on.
        dpkg.args(["--force-script-chrootless", "--force-depends"]);
        output_of(dpkg.args(action)).map(drop)
    }

    /// Checks the unit files. systemd does not have to run for that.
    fn check_service(&self) -> Result<()> {
        let mut analyze = Command::new("systemd-analyze");
        analyze.arg(format!("--root={}", self.0.display()));
        analyze.args(["--man=no", "--recursive-errors=no", "verify", "dynamo.service"]);
        analyze.args(["dynamo-backup.service", "dynamo-backup.timer"]);
        // systemd ignores a line that it does not know, and only says so.
        let (_, said) = output_of(&mut analyze)?;
        ensure!(said.is_empty(), "{} says:\n{said}", written(&analyze));
        Ok(())
    }

    /// Removes the package, which keeps the files of the nodes, and purges it, which removes them.
    fn check_removal(&self) -> Result<()> {
        let folders = [CONFIGURATION, DATA].map(|folder| self.0.join(folder));
        let is_kept = |folder: &PathBuf| {
            fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
        };
        self.dpkg(&["--remove".as_ref(), "dynamo".as_ref()])?;
        for folder in &folders {
            ensure!(is_kept(folder), "removing the package empties {}", folder.display());
        }
        self.dpkg(&["--purge".as_ref(), "dynamo".as_ref()])?;
        for folder in &folders {
            ensure!(!folder.exists(), "purging the package leaves {}", folder.display());
        }
        Ok(())
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            progress(&error.to_string());
        }
    }
}
