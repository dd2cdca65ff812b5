//! Runs the code blocks of pages.

use std::process::Command;

use anyhow::{Result, ensure};

use super::{NODES, must_print};
use crate::scratch_cluster::Cluster;
use crate::sdk;
use crate::workspace::{Workspace, output_of};

const TYPESCRIPT_PAGE: &str = "docs/use/typescript.md";
/// The node of a local cluster that the pages ask.
const ADDRESS: &str = "127.0.0.1:8101";
/// A page waits for its lock without an end. This ends the script after 300 of its pauses.
const BOUNDED_SLEEP: &str = r#"pauses=0
sleep() {
  [ $((pauses += 1)) -le 300 ] || { echo 'gave up waiting for the lock' >&2; exit 1; }
  command sleep "$1"
}
"#;

/// Runs the shell blocks of a page, which must print the page's text blocks.
pub(super) fn run_shell(workspace: &Workspace, cluster: &Cluster, path: &str) -> Result<()> {
    let (script, expected) = (blocks(workspace, path, "sh\n")?, blocks(workspace, path, "text\n")?);
    ensure!(script.contains(ADDRESS) && !expected.is_empty(), "{path} has no examples");
    let script = script.replace(ADDRESS, &cluster.http(1)).replace(" docs/", r#" "$ROOT"/docs/"#);
    let mut shell = Command::new("sh");
    shell.args(["-euc", &(BOUNDED_SLEEP.to_owned() + &script)]).env("no_proxy", "*");
    // The files that a script makes are removed with the cluster's directory.
    let (printed, _) =
        output_of(shell.env("ROOT", workspace.root()).current_dir(&cluster.directory))?;
    ensure!(printed == expected, "the examples of {path} printed\n{printed}instead of\n{expected}");
    Ok(())
}

pub(super) fn run_python(workspace: &Workspace, cluster: &Cluster, path: &str) -> Result<()> {
    let code = code_of(workspace, cluster, path, "python\n")?;
    must_print(sdk::python(workspace)?.args(["-c", &code]), &expected(&code, "print(", " # "))
}

pub(super) fn run_typescript(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let code = code_of(workspace, cluster, TYPESCRIPT_PAGE, "ts\n")?;
    let copy = sdk::build_typescript(workspace)?;
    let program = copy.join("build/page.ts");
    fs_err::write(&program, &code)?;
    sdk::compile_program(&copy, &program)?;
    let mut node = Command::new("node");
    node.arg(program.with_extension("js")).env_remove("FORCE_COLOR");
    must_print(&mut node, &expected(&code, "console.log(", " // "))
}

fn code_of(workspace: &Workspace, cluster: &Cluster, path: &str, language: &str) -> Result<String> {
    let mut code = blocks(workspace, path, language)?;
    ensure!(!code.is_empty(), "{path} has no examples");
    for node in NODES {
        code = code.replace(&format!("127.0.0.1:810{node}"), &cluster.http(node));
    }
    Ok(code)
}

fn blocks(workspace: &Workspace, path: &str, language: &str) -> Result<String> {
    let page = fs_err::read_to_string(workspace.root().join(path))?;
    Ok(page.split("```").filter_map(|block| block.strip_prefix(language)).collect())
}

/// The sorted output of a program: a comment after a print statement is what that statement prints.
fn expected<'code>(code: &'code str, print: &str, comment: &str) -> Vec<&'code str> {
    let prints = code.lines().filter(|line| line.contains(print));
    let mut lines: Vec<_> = prints.filter_map(|line| Some(line.split_once(comment)?.1)).collect();
    lines.sort_unstable();
    lines
}
