//! The files that the package and the archive hold, laid out as below `/usr`.
//!
//! ```text
//! INSTALL, LICENSE        in the archive only; the package has its own form of the license
//! bin/                    both programs
//! lib/                    for systemd: the service, its user, its directories and its UDP buffers
//! share/                  man pages, completions for bash, fish and zsh, and the libraries' licences
//! ```

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use fs_err::{self as fs, File};

use crate::licences;
use crate::programs::{COMMAND, NODE};
use crate::workspace::{Workspace, create_empty, must_succeed};

/// The files that are not generated, from the top of the tree.
const FILES: &str = "crates/app/dynamo-node/package/files";

/// Where each shell looks for the completions of a program; `*` stands for the program's name.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/*"),
    ("fish", "share/fish/vendor_completions.d/*.fish"),
    ("zsh", "share/zsh/site-functions/_*"),
];

/// Replaces the directory `into`. The programs write their own man pages and completions.
pub(super) fn lay_out(workspace: &Workspace, programs: &Path, into: &Path) -> Result<()> {
    create_empty(into)?;
    fs::create_dir(into.join("bin"))?;
    let files = workspace.root().join(FILES).join(".");
    let license = workspace.root().join("LICENSE");
    must_succeed(Command::new("cp").arg("--recursive").args([&files, &license]).arg(into))?;
    licences::write(workspace, into)?;
    let pages = into.join("share/man/man1");
    for (_, name) in [COMMAND, NODE] {
        let program = into.join("bin").join(name);
        // Line numbers make up most of a program. The names that a backtrace shows stay.
        let mut strip = Command::new("strip");
        strip.arg("--strip-debug").arg("-o").args([&program, &programs.join(name)]);
        must_succeed(&mut strip)?;
        must_succeed(Command::new(&program).args(["man", "--dir"]).arg(&pages))?;
        for (shell, place) in COMPLETIONS {
            let path = into.join(place.replace('*', name));
            fs::create_dir_all(path.parent().context("a path of completions has a folder")?)?;
            let file = File::create(&path)?.into_file();
            must_succeed(Command::new(&program).args(["completions", shell]).stdout(file))?;
        }
    }
    Ok(())
}
