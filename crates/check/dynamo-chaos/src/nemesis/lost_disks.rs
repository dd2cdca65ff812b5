//! Destroys two of the three copies of some partitions, which makes their keys unreadable.

use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use super::Journal;
use crate::clock;
use crate::cluster::{Cluster, nodes};
use crate::health::judgement::has_lasting_failure;
use crate::health::watch::Watch;

/// How long the probes may take to meet the loss. An idle machine needs about ten seconds.
const MET_WITHIN: Duration = Duration::from_secs(120);

/// Empties the disks of two of these replicas. Returns once gets have failed at every node for so
/// long that its overview must show it.
///
/// # Errors
/// If a node does not start or ends by itself, or if gets do not fail.
pub async fn lose_disks(
    cluster: &mut Cluster,
    replicas: &[HostIndex],
    seed: u64,
    watch: &Watch,
    journal: &Journal,
) -> Result<()> {
    let mut victims = replicas.to_vec();
    victims.swap_remove(Stream::new(seed, "lost disks").index(replicas.len()));
    journal.fault("lost disks", &format!("{victims:?} killed and wiped"));
    journal.kill(cluster, &victims)?;
    victims.iter().try_for_each(|node| cluster.wipe(*node))?;
    cluster.start(&victims).await?;
    cluster.wait_ready(&cluster.members(), MET_WITHIN).await?;
    journal.note("all nodes ready again");
    // Failures while the nodes were down do not count: any overview shows a missing node.
    let earlier = watch.samples();
    let is_met = async || {
        let samples = watch.samples();
        for node in nodes() {
            let all = samples.get(&node).map_or(&[][..], Vec::as_slice);
            let later = &all[earlier.get(&node).map_or(0, Vec::len)..];
            ensure!(has_lasting_failure(later), "gets at {node} do not keep failing");
        }
        Ok(())
    };
    cluster.retry(clock::now() + MET_WITHIN, Duration::from_millis(250), is_met).await
}
