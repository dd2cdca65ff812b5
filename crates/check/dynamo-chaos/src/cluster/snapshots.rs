//! Snapshots of the volumes of running nodes.

use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_checker::history::HostIndex;

use super::{Cluster, SAVED_DATA, number};
use crate::clock;

/// How long a node may take to stop after SIGSTOP. A thread first finishes its disk sync.
const PAUSE_WITHIN: Duration = Duration::from_secs(60);

impl Cluster {
    /// Copies the data of running nodes as of one moment, for [`Self::restore_disk`]. The nodes are
    /// paused meanwhile. Earlier copies are replaced.
    pub(crate) async fn save_live_disks(&mut self, nodes: &[HostIndex]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.set_paused(*node, true))?;
        let are_stopped = async || nodes.iter().try_for_each(|node| self.check_stopped(*node));
        self.retry(clock::now() + PAUSE_WITHIN, clock::POLL_INTERVAL, are_stopped).await?;
        for node in nodes {
            let earlier = self.nodes.file(number(*node), SAVED_DATA);
            if earlier.exists() {
                fs_err::remove_dir_all(earlier)?;
            }
            self.save_disk(*node)?;
        }
        nodes.iter().try_for_each(|node| self.set_paused(*node, false))
    }

    /// SIGSTOP is asynchronous, so threads may still write files after the signal was sent.
    fn check_stopped(&self, node: HostIndex) -> Result<()> {
        let id = self.process(node)?.child().id();
        for thread in fs_err::read_dir(format!("/proc/{id}/task"))? {
            let status = fs_err::read_to_string(thread?.path().join("status"))?;
            ensure!(status.contains("State:\tT"), "a thread of {node} still runs after SIGSTOP");
        }
        Ok(())
    }
}
