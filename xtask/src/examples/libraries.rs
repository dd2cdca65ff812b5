//! Runs the code blocks of the libraries' pages. A comment after a print statement is its output.

use std::process::Command;

use anyhow::{Result, ensure};
use fs_err as fs;

use super::{NODES, must_print};
use crate::scratch_cluster::Cluster;
use crate::sdk;
use crate::workspace::Workspace;

const PYTHON_PAGE: &str = "docs/use/python.md";
const TYPESCRIPT_PAGE: &str = "docs/use/typescript.md";

pub(super) fn run_python(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let code = code_of(workspace, cluster, PYTHON_PAGE, "python\n")?;
    must_print(sdk::python(workspace)?.args(["-c", &code]), &expected(&code, "print(", " # "))
}

pub(super) fn run_typescript(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let code = code_of(workspace, cluster, TYPESCRIPT_PAGE, "ts\n")?;
    let copy = sdk::build_typescript(workspace)?;
    let program = copy.join("build/page.ts");
    fs::write(&program, &code)?;
    sdk::compile_program(&copy, &program)?;
    let mut node = Command::new("node");
    node.arg(program.with_extension("js")).env_remove("FORCE_COLOR");
    must_print(&mut node, &expected(&code, "console.log(", " // "))
}

fn code_of(workspace: &Workspace, cluster: &Cluster, path: &str, language: &str) -> Result<String> {
    let page = fs::read_to_string(workspace.root().join(path))?;
    let mut code: String = page.split("```").filter_map(|it| it.strip_prefix(language)).collect();
    ensure!(!code.is_empty(), "{path} has no examples");
    for node in NODES {
        code = code.replace(&format!("127.0.0.1:810{node}"), &cluster.http(node));
    }
    Ok(code)
}

fn expected<'code>(code: &'code str, print: &str, comment: &str) -> Vec<&'code str> {
    let prints = code.lines().filter(|line| line.contains(print));
    let mut lines: Vec<_> = prints.filter_map(|line| Some(line.split_once(comment)?.1)).collect();
    lines.sort_unstable();
    lines
}
