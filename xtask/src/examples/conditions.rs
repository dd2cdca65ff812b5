//! Runs the shell blocks of docs/use/conditions.md, which must print the page's text blocks.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::console::say;
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, output_of};

pub(crate) const PAGE: &str = "docs/use/conditions.md";
/// The node of a local cluster that the page asks.
const ADDRESS: &str = "127.0.0.1:8101";
/// The page waits for its lock without an end. This ends the script after 300 of its pauses.
const BOUNDED_SLEEP: &str = r#"pauses=0
sleep() {
  [ $((pauses += 1)) -le 300 ] || { echo 'gave up waiting for the lock' >&2; exit 1; }
  command sleep "$1"
}
"#;

pub(super) fn run(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let page = fs_err::read_to_string(workspace.root().join(PAGE))?;
    let blocks = |language: &str| -> String {
        page.split("```").filter_map(|block| block.strip_prefix(language)).collect()
    };
    let (script, expected) = (blocks("sh\n"), blocks("text\n"));
    ensure!(script.contains(ADDRESS) && !expected.is_empty(), "{PAGE} has no examples");
    let script = BOUNDED_SLEEP.to_owned() + &script.replace(ADDRESS, &cluster.http(1));
    let (printed, _) = output_of(Command::new("sh").args(["-euc", &script]).env("no_proxy", "*"))?;
    ensure!(printed == expected, "the examples of {PAGE} printed\n{printed}instead of\n{expected}");
    say("Conditions: the unique name, the compare-and-set loop and the lock work");
    Ok(())
}
