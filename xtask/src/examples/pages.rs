//! Runs the shell blocks of a page, which must print the page's text blocks.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, output_of};

pub(super) const TUTORIAL_PAGE: &str = "docs/getting-started.md";
pub(super) const CONDITIONS_PAGE: &str = "docs/use/conditions.md";
pub(super) const CHANGES_PAGE: &str = "docs/use/changes.md";
pub(super) const KEYS_PAGE: &str = "docs/use/keys.md";
/// The node of a local cluster that the pages ask.
const ADDRESS: &str = "127.0.0.1:8101";
/// A page waits for its lock without an end. This ends the script after 300 of its pauses.
const BOUNDED_SLEEP: &str = r#"pauses=0
sleep() {
  [ $((pauses += 1)) -le 300 ] || { echo 'gave up waiting for the lock' >&2; exit 1; }
  command sleep "$1"
}
"#;

pub(super) fn run(workspace: &Workspace, cluster: &Cluster, path: &str) -> Result<()> {
    let page = fs_err::read_to_string(workspace.root().join(path))?;
    let blocks = |language: &str| -> String {
        page.split("```").filter_map(|block| block.strip_prefix(language)).collect()
    };
    let (script, expected) = (blocks("sh\n"), blocks("text\n"));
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
