//! `cluster plan`, `cluster commit`, `cluster cancel` and `cluster force`.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dynamo_client::{
    ChangeError, Client, ClusterChange, ClusterView, MemberView, PlanView, Replication,
};
use dynamo_json::ResizeBody;
use indicatif::HumanBytes;

use super::names::{called, find, is_removed};
use super::resizing;
use crate::arguments::{
    ChangeArguments, ClusterCommand, CommitArguments, ForceArguments, JsonArguments, PlanArguments,
};
use crate::{clock, output};

/// A node refuses to force for nine seconds after a member has connected. Twice that lets several start.
const START_MAX: Duration = Duration::from_secs(20);
/// A plan becomes outdated when a joined node turns active. Nodes that have joined together do so within a second.
const NEW_PLANS_MAX: usize = 3;

pub(super) async fn run(client: &Client, command: ClusterCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClusterCommand::Health(arguments) => super::health::health(client, &arguments).await,
        ClusterCommand::Wait(arguments) => super::health::wait(client, &arguments).await,
        ClusterCommand::Plan(arguments) => plan(client, arguments).await,
        ClusterCommand::Commit(arguments) => commit(client, arguments).await,
        ClusterCommand::Cancel(arguments) => cancel(client, &arguments).await,
        ClusterCommand::Force(arguments) => force(client, arguments).await,
        ClusterCommand::Revoke(arguments) => super::revocations::revoke(client, arguments).await,
        ClusterCommand::Revocations(arguments) => {
            super::revocations::list(client, &arguments).await
        }
    }
}

async fn plan(client: &Client, arguments: PlanArguments) -> anyhow::Result<ExitCode> {
    let PlanArguments { change, json } = arguments;
    let view = informed_view(client, &change).await?;
    let plan = client.plan_resize(changes(&change, &view)?, change.replication).await?.view;
    let resize = resizing::describe(client, &view, change.replication).await?;
    if json {
        resize.iter().for_each(resizing::warn);
        output::json(&dynamo_json::plan(&plan).with_resize(resize))?;
        return Ok(ExitCode::SUCCESS);
    }
    show(&plan, &view, resize.as_ref())?;
    output::line(&format!(
        "nothing is done yet; do it with: dynamo cluster commit{} --plan {:032x}",
        options_text(&change),
        plan.plan
    ))?;
    Ok(ExitCode::SUCCESS)
}

async fn commit(client: &Client, arguments: CommitArguments) -> anyhow::Result<ExitCode> {
    let CommitArguments { change, plan: wanted, yes, json } = arguments;
    let view = informed_view(client, &change).await?;
    let planned = client.plan_resize(changes(&change, &view)?, change.replication).await?;
    let resize = resizing::describe(client, &view, change.replication).await?;
    let plan = &planned.view;
    if let Some(wanted) = wanted.filter(|wanted| *wanted != plan.plan) {
        if planned.changes.is_empty() && change.replication.is_none() {
            bail!(
                "nothing was changed: this command names no changes; repeat those of plan \
                 {wanted:032x}, such as --join NODE, or plan again if it had none"
            );
        }
        bail!(
            "nothing was changed: the cluster has changed since plan {wanted:032x} was made, or \
             that plan had other changes; see the new plan with `dynamo cluster plan{}`",
            options_text(&change)
        );
    }
    if wanted.is_none() && !yes {
        show(plan, &view, resize.as_ref())?;
        confirm("commit this?").await?;
    } else if json {
        resize.iter().for_each(resizing::warn);
    } else {
        resize.iter().try_for_each(resizing::show)?;
    }
    if !yes {
        confirm_reachable(&change.remove, &view).await?;
    }
    let mut done = client.commit_resize(&planned, change.replication).await;
    // The user has accepted any plan for these changes, so a new one may replace an outdated one.
    let new_plans_max = if yes && wanted.is_none() { NEW_PLANS_MAX } else { 0 };
    for _ in 0..new_plans_max {
        let Err(ChangeError::Invalid { .. }) = done else { break };
        let again = client.plan_resize(planned.changes.clone(), change.replication).await?;
        done = client.commit_resize(&again, change.replication).await;
    }
    committed(&with_advice(done)?, &view, resize, json)
}

async fn cancel(client: &Client, arguments: &JsonArguments) -> anyhow::Result<ExitCode> {
    let moves = with_advice(client.cancel_moves().await)?;
    if arguments.json {
        output::json(&dynamo_json::cancelled(moves))?;
    } else {
        output::line(&format!(
            "{moves} transfers cancelled; transfers that were already decided continue"
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn force(client: &Client, arguments: ForceArguments) -> anyhow::Result<ExitCode> {
    let ForceArguments { given_up, replication, yes, json } = arguments;
    let view = client.cluster().await?;
    let resize = resizing::describe_forced(client, &view, replication).await;
    if !yes {
        let plan = force_when_started(client, (&given_up, replication), false).await?;
        show(&plan, &view, resize.as_ref())?;
        if given_up.is_empty() {
            confirm("force the stuck partitions, without giving up a node?").await?;
        } else {
            output::line(&format!(
                "every write acknowledged by {} alone is lost until these nodes return",
                given_up.join(", ")
            ))?;
            confirm("give them up?").await?;
        }
        confirm_reachable(&given_up, &view).await?;
    } else if json {
        resize.iter().for_each(resizing::warn);
    } else {
        resize.iter().try_for_each(resizing::show)?;
    }
    committed(
        &force_when_started(client, (&given_up, replication), true).await?,
        &view,
        resize,
        json,
    )
}

/// Repeats a force while the node refuses it because other members are starting.
async fn force_when_started(
    client: &Client,
    (given_up, replication): (&[String], Option<Replication>),
    commit: bool,
) -> anyhow::Result<PlanView> {
    let began = clock::now();
    let mut advice = Some("waiting for members that have only just connected");
    loop {
        match client.force_resize(given_up.to_vec(), replication, commit).await {
            Err(ChangeError::Overloaded { retry_after }) if clock::now() - began < START_MAX => {
                advice.take().into_iter().for_each(output::note);
                tokio::time::sleep(retry_after.min(START_MAX)).await;
            }
            Err(ChangeError::Overloaded { .. }) => bail!(
                "cannot force: the node is overloaded, or a member keeps restarting or losing its \
                 link; `dynamo cluster health` shows which; stop that member, or try again"
            ),
            done => return with_advice(done),
        }
    }
}

/// If the outcome is unknown, advises the user how to find out what happened.
fn with_advice<T>(done: Result<T, ChangeError>) -> anyhow::Result<T> {
    match done {
        Err(error @ ChangeError::OutcomeUnknown) => bail!(
            "{error}; it was not tried again: `dynamo cluster` and `dynamo transfers` show whether it \
             was done"
        ),
        done => Ok(done?),
    }
}

fn committed(
    plan: &PlanView,
    view: &ClusterView,
    resize: Option<ResizeBody>,
    as_json: bool,
) -> anyhow::Result<ExitCode> {
    // With --yes, the user has not seen the plan.
    if let Some(loss) = lost_partitions(plan) {
        output::note(&format!("warning: {loss}"));
    }
    if as_json {
        output::json(&dynamo_json::plan(plan).with_resize(resize))?;
        return Ok(ExitCode::SUCCESS);
    }
    output::line(&format!(
        "committed: {} of {} partitions change, {} copies move; `dynamo transfers --watch` shows the \
         progress",
        plan.partitions_changed, view.partition_count, plan.copies_moved
    ))?;
    Ok(ExitCode::SUCCESS)
}

/// Fails unless the user answers yes.
pub(super) async fn confirm(question: &str) -> anyhow::Result<()> {
    let answer = ask(&format!("{question} [y/N]")).await?.to_ascii_lowercase();
    ensure!(answer == "y" || answer == "yes", "nothing was changed");
    Ok(())
}

/// On a terminal, fails unless the user types the name of each reachable node among `removed`.
/// Removing a node that runs is usually a typing error.
async fn confirm_reachable(removed: &[String], view: &ClusterView) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        return Ok(());
    }
    for member in view.members.iter().filter(|member| !is_removed(member)) {
        if is_reachable(member, view) && removed.iter().any(|name| called(name)(&member)) {
            let name = &member.name;
            let question = format!(
                "{name} is running. Removing it gives up its data; `--leave {name}` hands the data \
                 over first.\nTo remove it anyway, type its name:"
            );
            ensure!(
                ask(&question).await? == *name,
                "nothing was changed: the answer is not {name}"
            );
        }
    }
    Ok(())
}

async fn ask(question: &str) -> anyhow::Result<String> {
    output::note(question);
    // On another thread, so that the connections stay alive while the user thinks.
    let answer = tokio::task::spawn_blocking(|| io::stdin().lines().next().transpose()).await?;
    Ok(answer.context("cannot read the answer")?.unwrap_or_default().trim().to_owned())
}

fn is_reachable(member: &MemberView, view: &ClusterView) -> bool {
    member.reachable || member.node == view.answered_by
}

/// The members, as seen by a node that can tell whether the replaced ones are down. A node that
/// started after they died, such as their replacement, has never heard of them.
async fn informed_view(client: &Client, change: &ChangeArguments) -> anyhow::Result<ClusterView> {
    let can_tell =
        |view: &ClusterView| change.replace.iter().all(|(old, _)| departure(old, view).is_ok());
    let first = client.cluster().await?;
    if !can_tell(&first) {
        let others = first.members.iter().filter(|m| m.reachable && m.node != first.answered_by);
        let others = others.filter(|member| !is_removed(member));
        for other in others {
            // If no other node can tell either, `departure` reports that.
            if let Ok(view) = client.cluster_at(other.node).await
                && can_tell(&view)
            {
                return Ok(view);
            }
        }
    }
    Ok(first)
}

/// Converts the options to the changes that the nodes understand.
fn changes(arguments: &ChangeArguments, view: &ClusterView) -> anyhow::Result<Vec<ClusterChange>> {
    let ChangeArguments { join, leave, remove, replace, weight, zone, replication: _ } = arguments;
    let mut changes = Vec::new();
    for (old, new) in replace {
        changes.push(departure(old, view)?);
        changes.push(ClusterChange::Join { node: new.clone() });
    }
    changes.extend(join.iter().map(|node| ClusterChange::Join { node: node.clone() }));
    changes.extend(leave.iter().map(|node| ClusterChange::Leave { node: node.clone() }));
    changes.extend(remove.iter().map(|node| ClusterChange::Remove { node: node.clone() }));
    let reweight = |(node, weight): &(String, u32)| ClusterChange::Reweight {
        node: node.clone(),
        weight: *weight,
    };
    changes.extend(weight.iter().map(reweight));
    let rezone = |(node, zone): &(String, String)| ClusterChange::Rezone {
        node: node.clone(),
        zone: zone.clone(),
    };
    changes.extend(zone.iter().map(rezone));
    Ok(changes)
}

/// Decides whether a replaced node leaves or is removed. A reachable node leaves, and so hands over
/// its data. A node that is judged down is removed, which gives up its data. A missing link alone
/// does not justify that, because the node may only be slow.
fn departure(old: &str, view: &ClusterView) -> anyhow::Result<ClusterChange> {
    let Some(member) = find(view, old) else {
        bail!("there is no member {old} to replace; `dynamo cluster` lists the members");
    };
    let node = old.to_owned();
    if is_reachable(member, view) {
        Ok(ClusterChange::Leave { node })
    } else if member.liveness == "down" {
        Ok(ClusterChange::Remove { node })
    } else {
        bail!(
            "cannot tell how to replace {old}: it cannot be reached, but is not known to be down ({}); \
             wait, or choose with --leave {old} or --remove {old}",
            member.liveness
        );
    }
}

/// The options for the same changes, for the user to type again.
fn options_text(arguments: &ChangeArguments) -> String {
    let ChangeArguments { join, leave, remove, replace, weight, zone, replication } = arguments;
    let mut text = String::new();
    let mut add = |option: &str, value: &str| {
        text.push_str(&format!(" --{option} {}", dynamo_text::shell_word(value)));
    };
    join.iter().for_each(|node| add("join", node));
    leave.iter().for_each(|node| add("leave", node));
    remove.iter().for_each(|node| add("remove", node));
    replace.iter().for_each(|(old, new)| add("replace", &format!("{old}={new}")));
    weight.iter().for_each(|(node, weight)| add("weight", &format!("{node}={weight}")));
    zone.iter().for_each(|(node, zone)| add("zone", &format!("{node}={zone}")));
    replication.iter().for_each(|n| add("replication", &n.get().to_string()));
    text
}

fn show(plan: &PlanView, view: &ClusterView, resize: Option<&ResizeBody>) -> anyhow::Result<()> {
    let partitions = view.partition_count;
    let time = humantime::format_duration(Duration::from_secs(plan.seconds.into()));
    output::line(&format!("plan {:032x}", plan.plan))?;
    output::line(&format!("  partitions changed  {} of {partitions}", plan.partitions_changed))?;
    output::line(&format!(
        "  copies moved        {} of {}, at least {} in any fair layout",
        plan.copies_moved, plan.copies, plan.copies_lower_bound
    ))?;
    output::line(&format!(
        "  data                about {}, about {time} under load",
        HumanBytes(plan.bytes)
    ))?;
    output::line(&format!(
        "  zone-safe           {} of {partitions} partitions, {} before",
        plan.zone_safe_after, plan.zone_safe_before
    ))?;
    output::line(&format!("  out of reach        {} partitions", plan.out_of_reach))?;
    resize.into_iter().try_for_each(resizing::show)?;
    let row = |node: &dynamo_client::PlannedNodeView| {
        vec![
            node.name.clone(),
            node.node.to_string(),
            node.before.to_string(),
            node.after.to_string(),
            node.received.to_string(),
            node.sent.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = plan.nodes.iter().map(row).collect();
    output::table(&["name", "id", "before", "after", "received", "sent"], &rows)?;
    Ok(lost_partitions(plan).map_or(Ok(()), |loss| output::line(&loss))?)
}

fn lost_partitions(plan: &PlanView) -> Option<String> {
    (plan.out_of_reach > 0).then(|| {
        format!(
            "no node that is up has a copy of {} partitions: their data is given up until a node \
             with a copy returns",
            plan.out_of_reach
        )
    })
}
