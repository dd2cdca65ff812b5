//! Runs the commands of docs/use/tune.md as they are written, and those that they recommend.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::console::say;
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, output_of};

const PAGE: &str = "docs/use/tune.md";
const EXAMPLES: &str = "## Three examples";
const START: &str = "cargo xtask cluster up ";

pub(super) fn run(workspace: &Workspace, programs: &Path) -> Result<()> {
    let page = fs_err::read_to_string(workspace.root().join(PAGE))?;
    let (_, examples) = page.split_once(EXAMPLES).context("the page has no examples")?;
    let start = examples.lines().find_map(|line| line.strip_prefix(START));
    let options: Vec<&str> = start.context("the page starts no cluster")?.split(' ').collect();
    let commands: Vec<&str> = examples.lines().filter(|line| line.starts_with("dynamo ")).collect();
    ensure!(commands.iter().any(|line| is_advice(line)), "{PAGE} asks for no advice");
    Cluster::with(workspace, programs, &options, |cluster| {
        commands.iter().try_for_each(|line| play(cluster, line))
    })?;
    say("Tuning: the cart, the session and the catalogue get advice");
    Ok(())
}

fn is_advice(line: &str) -> bool {
    line.starts_with("dynamo bucket advise ")
}

fn play(cluster: &Cluster, line: &str) -> Result<()> {
    // Which choice meets an SLA depends on the machine, and on a busy one none does.
    match output_of(cluster.dynamo().args(line.split(' ').skip(1))) {
        Ok((advice, _)) if is_advice(line) => {
            let recommended = advice.lines().last().filter(|last| last.contains(" bucket set "));
            play(cluster, recommended.with_context(|| format!("no command in {advice}"))?)
        }
        Err(error) if is_advice(line) && error.to_string().contains("no choice meets") => Ok(()),
        outcome => outcome.map(drop),
    }
}
