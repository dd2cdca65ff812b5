//! `cargo xtask examples`: runs the programs of docs/use/clients.md against a cluster of their own.
//!
//! One of the three nodes is dead, and every program asks that one first: so each must fail over
//! to another node.

use std::env;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::cluster;
use crate::console::{progress, say};
use crate::programs::{self, COMMAND, DEV, EXAMPLES, NODE};
use crate::setup::toolchain::find_program;
use crate::workspace::{Workspace, must_succeed, output_of, written};

const NODES: u16 = 3;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Fail if one of the languages is not installed.
    #[arg(long)]
    require_all: bool,
}

/// One program of docs/clients. The source's path follows each of its command lines.
struct Program {
    language: &'static str,
    file: &'static str,
    /// The programs that must be on the `PATH`.
    needs: &'static [&'static str],
    run: &'static [&'static str],
    /// Linters and type checkers that come with the language.
    checks: &'static [&'static [&'static str]],
}

const PROGRAMS: [Program; 4] = [
    Program {
        language: "Python",
        file: "cart.py",
        needs: &["python3"],
        run: &["python3"],
        // `cargo xtask scripts` checks all Python files.
        checks: &[],
    },
    Program {
        language: "Go",
        file: "cart.go",
        needs: &["go"],
        run: &["go", "run"],
        checks: &[&["go", "vet"]],
    },
    Program {
        language: "Java",
        file: "Cart.java",
        needs: &["java", "javac"],
        // Programs that run once start in half the time without the optimising compiler.
        run: &["java", "-XX:TieredStopAtLevel=1"],
        checks: &[&[
            "javac",
            "-J-XX:TieredStopAtLevel=1",
            "-Xlint:all",
            "-Werror",
            "-d",
            "classes",
        ]],
    },
    Program {
        language: "JavaScript",
        file: "cart.mjs",
        needs: &["node"],
        run: &["node"],
        checks: &[&["node", "--check"]],
    },
];

/// What each of [`PROGRAMS`] prints. Expected lines are sorted, because siblings come in any order.
const CART_PRINTED: [&str; 3] =
    ["merged: bread eggs", "side by side: bread eggs milk", "side by side: eggs"];

/// What each of them leaves in the bucket `carts`, without the random ids.
const CART_STORED: [&str; 4] = ["+ bread", "+ eggs", "+ milk", "- milk"];

/// What each of [`EXAMPLES`] prints.
const RUST_PRINTED: [&[&str]; 4] = [
    &[r#"1 cart: {"bread", "butter", "milk"}"#, "2 carts side by side"],
    &["after signing out: gone", "the session: page=2"],
    &["merged: 1 version", "read: 2 versions"],
    &["best seller: bread, 340", r#"cart: [b"bread", b"eggs"]"#, "visits: 11"],
];

/// Runs every example whose language is installed.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let is_installed = |name: &&str| find_program(name).is_some();
    let (installed, missing): (Vec<&Program>, Vec<&Program>) =
        PROGRAMS.iter().partition(|program| program.needs.iter().all(is_installed));
    let missing = missing.iter().map(|program| program.language).collect::<Vec<_>>().join(", ");
    if options.require_all && !missing.is_empty() {
        bail!("not installed: {missing}; install them, or omit --require-all");
    }
    let programs = programs::build(workspace, &[NODE, COMMAND], DEV)?;

    let cluster = Cluster::prepare(workspace)?;
    let outcome = run_all(workspace, &programs, &cluster, &installed);
    let removed = cluster.remove();
    // Report the first failure, which may have caused the second.
    outcome.and(removed)?;
    if !missing.is_empty() {
        progress(&format!("examples: left out, because not installed: {missing}"));
    }
    Ok(())
}

fn run_all(
    workspace: &Workspace,
    programs: &Path,
    cluster: &Cluster,
    installed: &[&Program],
) -> Result<()> {
    cluster.start(programs)?;
    for program in installed {
        let source = workspace.root().join("docs/clients").join(program.file);
        let command = |words: &[&str]| {
            let mut command = Command::new(words[0]);
            // What compilers write goes into the cluster's directory, and is removed with it.
            command.args(&words[1..]).arg(&source).current_dir(&cluster.directory);
            command
        };
        for check in program.checks {
            output_of(&mut command(check))?;
        }
        let addresses = cluster.addresses(cluster.http_base);
        must_print(command(program.run).args(addresses), &CART_PRINTED)?;
        say(&format!("{}: {} works", program.language, program.file));
    }
    let carts = stored_carts(cluster, programs)?;
    if carts != vec![CART_STORED.map(str::to_owned).to_vec(); installed.len()] {
        bail!("{} programs left these carts in the store: {carts:?}", installed.len());
    }
    for (example, expected) in EXAMPLES.iter().zip(RUST_PRINTED) {
        let mut command = Command::new(programs.join("examples").join(example));
        command.arg(&cluster.directory).args(cluster.addresses(cluster.quic_base));
        must_print(&mut command, expected)?;
        say(&format!("Rust: {example}.rs works"));
    }
    Ok(())
}

/// The lines of each version in the bucket `carts`, sorted and without the random ids.
fn stored_carts(cluster: &Cluster, programs: &Path) -> Result<Vec<Vec<String>>> {
    let mut export = Command::new(programs.join("dynamo"));
    export.arg("--config").arg(cluster.directory.join("client/client.toml"));
    let (versions, _) = output_of(export.args(["export", "carts"]))?;
    let cart = |version: &str| {
        let version: Value = serde_json::from_str(version).context("the export is not JSON")?;
        let text = version["value"].as_str().with_context(|| format!("no text: {version}"))?;
        let without_id = |line: &str| {
            let words: Vec<&str> = line.splitn(3, ' ').collect();
            [words[0], words[words.len() - 1]].join(" ")
        };
        let mut lines: Vec<String> = text.lines().map(without_id).collect();
        lines.sort_unstable();
        Ok(lines)
    };
    versions.lines().map(cart).collect()
}

/// Runs a program that must print these lines in any order.
fn must_print(command: &mut Command, expected: &[&str]) -> Result<()> {
    let (text, _) = output_of(command)?;
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    if lines != expected {
        bail!("{} printed\n{text}instead of\n{}", written(command), expected.join("\n"));
    }
    Ok(())
}

/// A cluster that is removed even if this program is interrupted.
struct Cluster {
    directory: PathBuf,
    host: Ipv4Addr,
    quic_base: u16,
    http_base: u16,
    remover: Child,
}

impl Cluster {
    fn prepare(workspace: &Workspace) -> Result<Self> {
        // Process numbers have at most 22 bits, so each run has a loopback address of its own.
        let process = std::process::id();
        let host = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 0, 0, 0)) | process);
        let free = TcpListener::bind((host, 0)).and_then(|listener| listener.local_addr());
        let http_base = free.context("the system has no free port")?.port().min(60_000);
        let directory = workspace.own_target().join(format!("examples-{process}"));
        // `cat` ends when this program closes the pipe or dies.
        let remover = Command::new("sh")
            .args(["-c", r#"cat; exec "$0" cluster wipe --dir "$1""#])
            .args([&env::current_exe().context("cannot find this program")?, &directory])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("cannot start sh")?;
        Ok(Self { directory, host, quic_base: http_base - 1000, http_base, remover })
    }

    /// Starts all nodes and kills the first.
    fn start(&self, programs: &Path) -> Result<()> {
        let mut up = cluster::command(&self.directory, &["up", "--binaries"])?;
        up.arg(programs).args(["--nodes", &NODES.to_string(), "--host", &self.host.to_string()]);
        up.args(["--quic-base", &self.quic_base.to_string()]);
        must_succeed(up.args(["--http-base", &self.http_base.to_string()]))?;
        must_succeed(&mut cluster::command(&self.directory, &["kill", "1"])?)
    }

    fn addresses(&self, base: u16) -> impl Iterator<Item = String> {
        let host = self.host;
        (1..=NODES).map(move |node| format!("{host}:{}", base + node))
    }

    fn remove(mut self) -> Result<()> {
        drop(self.remover.stdin.take());
        let status = self.remover.wait().context("cannot wait for the end of the cluster")?;
        if !status.success() {
            bail!("the cluster in {} is still there", self.directory.display());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::workspace::Workspace;

    #[test]
    fn the_page_quotes_the_python_program_as_it_is() {
        let workspace = Workspace::find().unwrap();
        let read = |path: &str| fs::read_to_string(workspace.root().join(path)).unwrap();
        let (page, program) = (read("docs/use/clients.md"), read("docs/clients/cart.py"));
        let quotes: Vec<&str> =
            page.split("```").filter_map(|block| block.strip_prefix("python\n")).collect();
        assert!(!quotes.is_empty());
        for quote in quotes {
            assert!(program.contains(quote), "docs/clients/cart.py does not have\n{quote}");
        }
    }
}
