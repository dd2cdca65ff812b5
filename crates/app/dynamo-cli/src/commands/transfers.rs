//! `transfers`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use dynamo_bulk::metadata::{Metadata, is_settled};
use dynamo_bulk::retries::LONG_PATIENCE;
use dynamo_client::{Client, DescribeError, NodeId, TransferView, TransfersView};
use indicatif::HumanDuration;

use super::names::{Names, find};
use crate::arguments::TransfersArguments;
use crate::output;
use crate::progress::Progress;

/// How many partitions the table lists: as many as fit on a screen.
const ROWS_MAX: usize = 20;
/// How often `--watch` asks the node: often enough to look alive, and cheap, because the request is
/// small.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn transfers(
    client: &Client,
    arguments: &TransfersArguments,
) -> anyhow::Result<ExitCode> {
    let source = Source::new(client, arguments.node.as_deref()).await?;
    if arguments.watch {
        return watch(&source, arguments.json).await;
    }
    let view = source.fetch().await?;
    if arguments.json {
        output::json(&dynamo_json::transfers(&view))?;
    } else {
        show(&view, &source)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Shows the progress until all transfers are done. As JSON, prints a line whenever something has
/// changed.
async fn watch(source: &Source<'_>, as_json: bool) -> anyhow::Result<ExitCode> {
    let mut view = source.fetch().await?;
    // Partitions that were settled before say nothing about the pace.
    let mut settled_before = view.settled;
    let open = view.partitions.saturating_sub(view.settled);
    let mut progress =
        (!as_json).then(|| Progress::new("more partitions settled", Some(open.into())));
    let mut reported = None;
    let mut printed: Option<TransfersView> = None;
    let mut doubt = Some("waiting: other members still report transfers");
    loop {
        if let Some(progress) = &mut progress {
            settled_before = settled_before.min(view.settled);
            let done = view.settled - settled_before;
            let now = (stages(&view), view.leaving.clone(), source.orphaned_data(&view));
            if reported.as_ref() != Some(&now) {
                let open = view.partitions.saturating_sub(view.settled);
                progress
                    .note(&(source.summary(&view) + &time_left(progress.elapsed(), done, open)));
                reported = Some(now);
            }
            progress.set(done.into());
        } else if printed.as_ref() != Some(&view) {
            output::json(&dynamo_json::transfers(&view))?;
            printed = Some(view.clone());
        }
        if source.is_done(&view) {
            // The node may not have heard of the latest change, as during a network partition.
            if source.is_majority_done().await.context("cannot confirm that nothing moves")? {
                break;
            }
            doubt.take().into_iter().for_each(output::note);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
        view = source.fetch().await?;
    }
    if let Some(progress) = progress {
        progress.finish();
        output::line("nothing moves")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// How long the open partitions take at the pace so far; empty while there is no pace.
fn time_left(elapsed: Duration, done: u32, open: u32) -> String {
    match elapsed.saturating_mul(open).checked_div(done).filter(|_| open > 0) {
        Some(left) => format!("; about {} left", HumanDuration(left.max(Duration::from_secs(1)))),
        None => String::new(),
    }
}

/// The node that is asked, and the members' names for people.
struct Source<'a> {
    client: &'a Client,
    node: Option<NodeId>,
    names: Names,
}

impl<'a> Source<'a> {
    async fn new(client: &'a Client, node: Option<&str>) -> anyhow::Result<Self> {
        let view = client.cluster().await?;
        let node = match node {
            None => None,
            Some(wanted) => match find(&view, wanted) {
                Some(member) => Some(member.node),
                None => bail!("there is no member {wanted}; `dynamo cluster` lists the members"),
            },
        };
        Ok(Self { client, node, names: Names::new(view) })
    }

    async fn fetch(&self) -> Result<TransfersView, DescribeError> {
        match self.node {
            Some(node) => self.client.transfers_at(node).await,
            None => self.client.transfers().await,
        }
    }

    fn all(&self, nodes: &[NodeId]) -> String {
        self.names.join(nodes.iter().copied(), " ")
    }

    fn is_done(&self, view: &TransfersView) -> bool {
        let has_orphaned_data = self.node.is_some() && view.left_over.partitions > 0;
        is_settled(view) && !has_orphaned_data
    }

    async fn is_majority_done(&self) -> anyhow::Result<bool> {
        Metadata::discover(self.client, None, LONG_PATIENCE).await?.are_transfers_done().await
    }

    /// The progress of all transfers, in one line.
    fn summary(&self, view: &TransfersView) -> String {
        let mut text = format!("{} of {} partitions settled", view.settled, view.partitions);
        let stages: Vec<String> =
            stages(view).into_iter().map(|(stage, count)| format!("{count} {stage}")).collect();
        if !stages.is_empty() {
            text.push_str(&format!("; on their way: {}", stages.join(", ")));
        }
        if !view.leaving.is_empty() {
            text.push_str(&format!("; still leaving: {}", self.all(&view.leaving)));
        }
        text + &self.orphaned_data(view)
    }

    /// The orphaned data on the node that `--node` names, or an empty text.
    fn orphaned_data(&self, view: &TransfersView) -> String {
        let (Some(node), view) = (self.node, &view.left_over) else { return String::new() };
        if view.partitions == 0 {
            return String::new();
        }
        let untaken = |(node, count): &(NodeId, u32)| format!("{} ({count})", self.names.of(*node));
        let untaken: Vec<String> = view.untaken.iter().map(untaken).collect();
        let by = if untaken.is_empty() { "nobody any more".to_owned() } else { untaken.join(" ") };
        let node = self.names.of(node);
        format!("; left over at {node}: {}, still to be taken by {by}", view.partitions)
    }
}

fn stages(view: &TransfersView) -> BTreeMap<String, usize> {
    let mut stages = BTreeMap::new();
    for transfer in &view.transfers {
        *stages.entry(transfer.stage.clone()).or_default() += 1;
    }
    stages
}

fn show(view: &TransfersView, source: &Source<'_>) -> anyhow::Result<()> {
    output::line(&source.summary(view))?;
    if view.transfers.is_empty() {
        return Ok(());
    }
    let row = |transfer: &TransferView| {
        let waiting = |(node, with): &(NodeId, NodeId)| {
            format!("{}<>{}", source.names.of(*node), source.names.of(*with))
        };
        let waiting: Vec<String> = transfer.waiting.iter().map(waiting).collect();
        vec![
            transfer.partition.0.to_string(),
            transfer.stage.clone(),
            source.all(&transfer.current),
            source.all(&transfer.next),
            if waiting.is_empty() { "-".to_owned() } else { waiting.join(" ") },
            transfer.records.map_or_else(|| "-".to_owned(), |records| records.to_string()),
        ]
    };
    let rows: Vec<Vec<String>> = view.transfers.iter().take(ROWS_MAX).map(row).collect();
    output::table(&["partition", "stage", "from", "to", "waits for", "records"], &rows)?;
    if let Some(more) = view.transfers.len().checked_sub(ROWS_MAX).filter(|more| *more > 0) {
        output::line(&format!("and {more} more; --json shows them"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_the_pace_so_far() {
        let elapsed = Duration::from_secs(10);
        assert_eq!(time_left(elapsed, 200, 600), "; about 30 seconds left");
        assert_eq!(time_left(elapsed, 0, 600), "");
        assert_eq!(time_left(elapsed, 800, 0), "");
    }
}
