//! Plans and commits changes of the members, through any node that answers.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use fs_err as fs;
use serde_json::{Value, json};

use super::directory::{Locked, replace_file};
use super::http::{self, Answer};
use crate::clock::{self, wait_for};
use crate::console::progress;
use crate::files::unless_gone;

/// The problem type of a change that is impossible, or whose plan is out of date.
const REFUSED: &str = "urn:dynamo:problem:change-refused";
/// How often a change is planned if the cluster keeps changing between plan and commit.
const PLANS_MAX: usize = 5;
/// How often a wait asks for the transfers. The answer lists each of them, which is work for a busy
/// node.
const TRANSFERS_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the current members the seeds of the `dynamo` command.
pub(super) fn write_seeds(cluster: &Locked) -> Result<()> {
    let path = cluster.path().join("client/client.toml");
    let Some(text) = unless_gone(fs::read_to_string(&path))? else { return Ok(()) };
    let description = &cluster.description;
    let seeds: Vec<String> =
        description.members().iter().map(|node| description.quic(*node).to_string()).collect();
    let line = |line: &str| match line.starts_with("seeds = ") {
        true => format!("seeds = {seeds:?}\n"),
        false => format!("{line}\n"),
    };
    replace_file(&path, &text.lines().map(line).collect::<String>())
}

/// The name that `dynamo-node init` gives a node.
pub(super) fn name(node: u32) -> String {
    format!("node-{node}")
}

/// Any member that serves HTTP, except node `but`.
pub(super) fn any_node(cluster: &Locked, but: u32) -> Result<u32> {
    let mut members = cluster.description.members().into_iter().filter(|node| *node != but);
    let serves = |node: &u32| http::status(&cluster.server(*node), "/healthz") == Some(200);
    members.find(serves).with_context(|| {
        format!("cannot change the members: no node other than {but} serves HTTP; start one")
    })
}

/// Lets node `at` plan a change and commit it.
pub(super) fn plan_and_commit(cluster: &Locked, at: u32, change: &Value) -> Result<()> {
    let server = cluster.server(at);
    let changes = json!([change]);
    for _ in 0..PLANS_MAX {
        let plan = http::json(&server, "/v1/cluster/plan", Some(&json!({ "changes": changes })))?;
        let plan = accepted(plan, &format!("node {at} refuses to plan this"))?;
        let wanted = json!({ "changes": changes, "plan": plan["plan"] });
        let done = http::json(&server, "/v1/cluster/commit", Some(&wanted)).context(
            "it is not known whether the change was committed: `dynamo cluster` and `dynamo \
             transfers` show it",
        )?;
        if done.status == 409 && done.body["type"] == REFUSED {
            progress("the cluster changed in between; planning again");
            continue;
        }
        let done = accepted(done, &format!("node {at} did not commit this"))?;
        if done["committed"] != true {
            bail!("node {at} does not confirm the commit: {done}");
        }
        progress(&format!(
            "committed: {} partitions change, {} copies are transferred",
            done["partitions_changed"], done["copies_moved"]
        ));
        return Ok(());
    }
    bail!("the cluster changed {PLANS_MAX} times between plan and commit: try again")
}

/// The body of a successful answer.
fn accepted(answer: Answer, refusal: &str) -> Result<Value> {
    let Answer { status, body } = answer;
    match (status, body["detail"].as_str()) {
        (200, _) => Ok(body),
        (_, Some(detail)) => bail!("{refusal} ({status}): {detail}"),
        (_, None) => bail!("{refusal} ({status})"),
    }
}

/// The state of a node as node `at` sees it; nothing if it does not know that node.
pub(super) fn state_of(cluster: &Locked, at: u32, node: u32) -> Option<String> {
    let answer = http::json(&cluster.server(at), "/v1/cluster", None).ok()?;
    let members = answer.body["members"].as_array()?;
    let member = members.iter().rfind(|member| member["name"] == name(node).as_str())?;
    Some(member["state"].as_str()?.to_owned())
}

/// Waits until node `at` sees the node in this state.
pub(super) fn wait_for_state(
    cluster: &Locked,
    at: u32,
    node: u32,
    state: &str,
    patience: Duration,
) -> Option<()> {
    wait_for(patience, || (state_of(cluster, at, node)? == state).then_some(()))
}

/// Waits until node `at` knows of no open transfer, and prints the progress.
pub(super) fn wait_for_transfers(cluster: &Locked, at: u32, patience: Duration) -> Result<()> {
    progress("waiting until all transfers have ended");
    let server = cluster.server(at);
    let is_empty = |list: &Value| list.as_array().is_some_and(Vec::is_empty);
    let began = clock::now();
    let (mut ask_at, mut first, mut told) = (began, None, None);
    let ended = wait_for(patience, || {
        let now = clock::now();
        if now < ask_at {
            return None;
        }
        ask_at = now + TRANSFERS_INTERVAL;
        let body = http::json(&server, "/v1/transfers", None).ok()?.body;
        let (settled, partitions) = (body["settled"].as_u64()?, body["partitions"].as_u64()?);
        if told.replace(settled) != Some(settled) {
            progress(&progress_line(
                *first.get_or_insert(settled),
                settled,
                partitions,
                now - began,
            ));
        }
        (settled == partitions && is_empty(&body["transfers"]) && is_empty(&body["leaving"]))
            .then_some(())
    });
    ended.with_context(|| {
        format!(
            "transfers are still under way after {} s; `dynamo transfers --watch` shows them",
            patience.as_secs()
        )
    })
}

/// A line of progress. It took `elapsed` to get from `first` settled partitions to `settled`.
fn progress_line(first: u64, settled: u64, partitions: u64, elapsed: Duration) -> String {
    let line = format!("{settled} of {partitions} partitions settled");
    let (done, open) = (settled.saturating_sub(first), partitions.saturating_sub(settled));
    if done == 0 || open == 0 {
        return line;
    }
    let seconds = (elapsed.as_millis() * u128::from(open)).div_ceil(u128::from(done) * 1000);
    format!("{line}; about {seconds} s left")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_that_never_moved_do_not_count_towards_the_pace() {
        let line = |settled| progress_line(256, settled, 1024, Duration::from_secs(5));
        assert_eq!(line(256), "256 of 1024 partitions settled");
        assert_eq!(line(512), "512 of 1024 partitions settled; about 10 s left");
        assert_eq!(line(1024), "1024 of 1024 partitions settled");
    }
}
