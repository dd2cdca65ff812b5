//! Faults of processes: kills, pauses, restarts, emptied disks.

use std::time::Duration;

use anyhow::Result;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use tokio::time::Instant as Deadline;

use super::{Journal, calm, draw_nodes, last};
use crate::clock;
use crate::cluster::{Cluster, nodes};

/// How long a killed node stays down.
const DOWN: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// How long a node is paused.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(20));
/// How long a node stays down if all nodes are killed, at once or one after the other.
const DOWN_IN_STORM: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// What may happen to processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessFault {
    /// SIGKILL to one node, which starts again later.
    Kill,
    /// SIGKILL to two nodes, which start again later.
    KillTwo,
    /// SIGSTOP to one node, for 1 to 20 seconds.
    Pause,
    /// SIGSTOP to two nodes at once.
    PauseTwo,
    /// SIGKILL to all nodes at once, which start again together. Unlike a power loss, this keeps
    /// what the system still has to write.
    KillAll,
    /// SIGKILL to one node after the other. Each starts again before the next one is killed.
    Roll,
    /// SIGKILL to one node, which starts again with an empty disk.
    Wipe,
}

/// Causes faults of processes.
#[derive(Debug)]
pub struct ProcessNemesis<'a> {
    cluster: &'a mut Cluster,
    random: Stream,
    journal: Journal,
    /// The only node whose disk may be destroyed, any number of times. Every acknowledged write has
    /// two synced copies, so it survives.
    victim: HostIndex,
}

impl<'a> ProcessNemesis<'a> {
    /// A nemesis without any fault under way.
    #[must_use]
    pub fn new(cluster: &'a mut Cluster, seed: u64, journal: Journal) -> Self {
        let mut random = Stream::new(seed, "process faults");
        let victim = draw_nodes(&mut random, 1)[0];
        Self { cluster, random, journal, victim }
    }

    /// Causes one fault after the other until the time is up. The last one stays. Without faults,
    /// it only checks that all nodes run.
    ///
    /// # Errors
    /// If a node ended by itself, or does not start.
    pub async fn run(mut self, faults: &[ProcessFault], until: Deadline) -> Result<()> {
        if faults.is_empty() {
            while clock::now() < until {
                self.cluster.check_running()?;
                last(Duration::from_millis(500), until).await;
            }
        }
        while !faults.is_empty() && calm(&mut self.random, until).await {
            let fault = *self.random.pick(faults);
            self.perform(fault, until).await?;
            self.cluster.check_running()?;
        }
        Ok(())
    }

    async fn perform(&mut self, fault: ProcessFault, until: Deadline) -> Result<()> {
        match fault {
            ProcessFault::Kill => self.kill_some(1, until).await,
            ProcessFault::KillTwo => self.kill_some(2, until).await,
            ProcessFault::Pause => self.pause_some(1, until).await,
            ProcessFault::PauseTwo => self.pause_some(2, until).await,
            ProcessFault::KillAll => {
                let down = self.random.duration_by_magnitude(DOWN_IN_STORM.0, DOWN_IN_STORM.1);
                let all: Vec<HostIndex> = nodes().collect();
                self.kill("kill all", &all, down, until).await
            }
            ProcessFault::Roll => self.roll(until).await,
            ProcessFault::Wipe => self.wipe(until).await,
        }
    }

    async fn kill_some(&mut self, count: usize, until: Deadline) -> Result<()> {
        let which = draw_nodes(&mut self.random, count);
        let down = self.random.duration_by_magnitude(DOWN.0, DOWN.1);
        self.kill("kill", &which, down, until).await
    }

    async fn kill(
        &mut self,
        name: &'static str,
        which: &[HostIndex],
        down: Duration,
        until: Deadline,
    ) -> Result<()> {
        self.journal.fault(name, &format!("{which:?} killed for {down:?}"));
        self.journal.kill(self.cluster, which)?;
        self.start_after(which, down, until).await
    }

    /// Starts nodes again after a while. If the time is up by then, they stay down until all faults
    /// heal.
    async fn start_after(
        &mut self,
        which: &[HostIndex],
        down: Duration,
        until: Deadline,
    ) -> Result<()> {
        last(down, until).await;
        if clock::now() < until {
            self.cluster.start(which).await?;
            self.journal.note(&format!("{which:?} listening again"));
        }
        Ok(())
    }

    async fn pause_some(&mut self, count: usize, until: Deadline) -> Result<()> {
        let which = draw_nodes(&mut self.random, count);
        let time = self.random.duration_by_magnitude(PAUSE.0, PAUSE.1);
        self.journal.fault("pause", &format!("{which:?} paused for {time:?}"));
        for node in &which {
            self.cluster.set_paused(*node, true)?;
        }
        last(time, until).await;
        if clock::now() < until {
            for node in &which {
                self.cluster.set_paused(*node, false)?;
            }
            self.journal.note(&format!("{which:?} resumed"));
        }
        Ok(())
    }

    async fn roll(&mut self, until: Deadline) -> Result<()> {
        let order = draw_nodes(&mut self.random, nodes().count());
        for node in order {
            if clock::now() >= until {
                break;
            }
            let down = self.random.duration_by_magnitude(DOWN_IN_STORM.0, DOWN_IN_STORM.1);
            self.kill("roll", &[node], down, until).await?;
        }
        Ok(())
    }

    async fn wipe(&mut self, until: Deadline) -> Result<()> {
        let which = [self.victim];
        let down = self.random.duration_by_magnitude(DOWN.0, DOWN.1);
        self.journal.fault("wipe", &format!("{which:?} killed and wiped"));
        self.journal.kill(self.cluster, &which)?;
        self.cluster.wipe(self.victim)?;
        self.start_after(&which, down, until).await
    }
}
