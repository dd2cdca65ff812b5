//! `cargo xtask examples`: runs the programs of docs/use/clients.md against a cluster of their own.
//!
//! One of the three nodes is dead, and every program is given that one first: so each must fail over
//! to another node. The programs that speak HTTP run twice: in clear, and over HTTPS. Two more
//! clusters play the examples of docs/operate/sites.md and docs/use/tune.md. Those of
//! docs/getting-started.md, docs/use/conditions.md, docs/use/keys.md and docs/use/changes.md run on
//! the first cluster, before its node dies.

mod pages;
mod sites;
mod tuning;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::clients::libraries::GO;
use crate::console::{progress, say};
use crate::npm::NPM;
use crate::programs::{self, COMMAND, DEV, EXAMPLES, NODE, PROXY};
use crate::scratch_cluster::Cluster;
use crate::sdk;
use crate::setup::toolchain::{Need, find_program, program, provide};
use crate::workspace::{Workspace, output_of, written};

const NODES: [u16; 3] = [1, 2, 3];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Fail if one of the languages is not installed.
    #[arg(long)]
    require_all: bool,
}

const JAVA: Need = program!("javac", "default-jdk-headless", "to run the Java example");

pub(crate) fn provide_tools(workspace: &Workspace) -> Result<()> {
    provide(&[GO, JAVA, NPM])?;
    sdk::provide_tools(workspace)
}

/// One program of docs/clients. Its command lines end with the source's path.
struct Program {
    language: &'static str,
    file: &'static str,
    /// The programs that must be on the `PATH`.
    needs: &'static [&'static str],
    run: fn(&Workspace, &Path) -> Result<Command>,
    /// The variable that names a file of trusted authorities.
    trusts: &'static str,
    /// A linter or type checker that comes with the language.
    check: Option<&'static str>,
}

const PROGRAMS: [Program; 4] = [
    Program {
        language: "Python",
        file: "cart.py",
        needs: &["python3"],
        run: |workspace, source| {
            let mut python = sdk::python(workspace)?;
            python.arg(source);
            Ok(python)
        },
        trusts: "SSL_CERT_FILE",
        // `cargo xtask scripts` checks all Python files.
        check: None,
    },
    Program {
        language: "Go",
        file: "cart.go",
        needs: &["go"],
        run: |_, source| Ok(command("go run", source)),
        trusts: "SSL_CERT_FILE",
        check: Some("go vet"),
    },
    Program {
        language: "Java",
        file: "Cart.java",
        needs: &["java", "javac"],
        // Programs that run once start in half the time without the optimising compiler.
        run: |_, source| Ok(command("java -XX:TieredStopAtLevel=1", source)),
        trusts: "SSL_CERT_FILE",
        check: Some("javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror -d classes"),
    },
    Program {
        language: "JavaScript",
        file: "cart.mjs",
        needs: &["node", "npm"],
        run: |workspace, source| {
            let copy = sdk::build_typescript(workspace)?.join("build/cart.mjs");
            fs_err::copy(source, &copy)?;
            Ok(command("node", &copy))
        },
        trusts: "NODE_EXTRA_CA_CERTS",
        // `cargo xtask sdk` checks its style and types.
        check: None,
    },
];

/// What each of [`PROGRAMS`] prints. Expected lines are sorted, because siblings come in any order.
pub(crate) const CART_PRINTED: [&str; 3] =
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
    let is_installed = |it: &&Program| it.needs.iter().all(|name| find_program(name).is_some());
    let (installed, missing): (Vec<_>, Vec<_>) = PROGRAMS.iter().partition(is_installed);
    let missing = Vec::from_iter(missing.iter().map(|program| program.language)).join(", ");
    if options.require_all && !missing.is_empty() {
        bail!("not installed: {missing}; install them, or omit --require-all");
    }
    let programs = programs::build(workspace, &[NODE, COMMAND, PROXY], DEV)?;
    let examples = programs::build_examples(workspace, &EXAMPLES)?;

    Cluster::with(workspace, &programs, &["--nodes=3"], |cluster| {
        pages::run_shell(workspace, cluster, "docs/getting-started.md")?;
        say("Getting started: the requests print what the tutorial shows");
        pages::run_shell(workspace, cluster, "docs/use/conditions.md")?;
        say("Conditions: the unique name, the compare-and-set loop and the lock work");
        if find_program("python3").is_some() {
            pages::run_shell(workspace, cluster, "docs/use/changes.md")?;
            say("Changes: the search index follows its bucket, and begins again after 410");
            pages::run_shell(workspace, cluster, "docs/use/keys.md")?;
            pages::run_python(workspace, cluster, "docs/use/keys.md")?;
            pages::run_python(workspace, cluster, "docs/use/indexes.md")?;
            say("Keys and indexes: the orders, the checkout and the queries work");
        }
        run_carts(workspace, cluster, &installed, Scheme::Http)?;
        if find_program("python3").is_some() {
            pages::run_python(workspace, cluster, "docs/use/python.md")?;
            say("Python: the library's page prints what it shows");
        }
        if find_program("npm").is_some() {
            pages::run_typescript(workspace, cluster)?;
            say("TypeScript: the library's page prints what it shows");
        }
        run_rust(&examples, cluster)
    })?;
    Cluster::with(workspace, &programs, &["--nodes=3", "--https"], |cluster| {
        run_carts(workspace, cluster, &installed, Scheme::Https)
    })?;
    sites::run(workspace, &programs)?;
    tuning::run(workspace, &programs)?;
    if !missing.is_empty() {
        progress(&format!("examples: left out, because not installed: {missing}"));
    }
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Scheme {
    Http,
    Https,
}

/// Kills the first node, and runs the programs of docs/clients.
fn run_carts(
    workspace: &Workspace,
    cluster: &Cluster,
    installed: &[&Program],
    scheme: Scheme,
) -> Result<()> {
    cluster.run(&["kill", "1"])?;
    for program in installed {
        let source = workspace.root().join("docs/clients").join(program.file);
        let mut run = (program.run)(workspace, &source)?;
        // What compilers write goes into the cluster's directory, and is removed with it.
        run.current_dir(&cluster.directory);
        match scheme {
            Scheme::Http => {
                if let Some(check) = program.check {
                    output_of(command(check, &source).current_dir(&cluster.directory))?;
                }
                run.args(NODES.map(|node| cluster.http(node)));
            }
            Scheme::Https => {
                // A trailing slash must not change the path of a request.
                run.args(NODES.map(|node| format!("https://{}/", cluster.http(node))));
                run.env(program.trusts, cluster.authority());
            }
        }
        must_print(&mut run, &CART_PRINTED)?;
        let scheme = format!("{scheme:?}").to_uppercase();
        say(&format!("{}: {} works over {scheme}", program.language, program.file));
    }
    let carts = stored_carts(cluster)?;
    if carts != vec![CART_STORED.map(str::to_owned).to_vec(); installed.len()] {
        bail!("{} programs left these carts in the store: {carts:?}", installed.len());
    }
    Ok(())
}

fn command(line: &str, source: &Path) -> Command {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).arg(source);
    command
}

fn run_rust(examples: &Path, cluster: &Cluster) -> Result<()> {
    for (example, expected) in EXAMPLES.iter().zip(RUST_PRINTED) {
        let mut command = Command::new(examples.join(example));
        command.arg(&cluster.directory).args(NODES.map(|node| cluster.quic(node)));
        must_print(&mut command, expected)?;
        say(&format!("Rust: {example}.rs works"));
    }
    Ok(())
}

/// The lines of each version in the bucket `carts`, sorted and without the random ids.
fn stored_carts(cluster: &Cluster) -> Result<Vec<Vec<String>>> {
    let (versions, _) = output_of(cluster.dynamo().args(["export", "carts"]))?;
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
pub(crate) fn must_print(command: &mut Command, expected: &[&str]) -> Result<()> {
    let (text, _) = output_of(command)?;
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    if lines != expected {
        bail!("{} printed\n{text}instead of\n{}", written(command), expected.join("\n"));
    }
    Ok(())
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
