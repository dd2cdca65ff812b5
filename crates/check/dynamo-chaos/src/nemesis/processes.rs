//! Faults of processes: kills, pauses, restarts, emptied disks.

use std::time::Duration;

use anyhow::Result;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use tokio::time::Instant as Deadline;

use super::{Journal, calm, draw_nodes, last};
use crate::clock;
use crate::cluster::{Cluster, NODES, nodes};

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

impl ProcessFault {
    fn is_pause(self) -> bool {
        matches!(self, Self::Pause | Self::PauseTwo)
    }
}

/// Causes one fault after the other until the time is up. The last one stays. Without faults, it only
/// checks that all nodes run. Fails if a node ends by itself, or does not start.
pub(crate) async fn cause_until(
    (cluster, journal): (&mut Cluster, &Journal),
    seed: u64,
    faults: &[ProcessFault],
    until: Deadline,
) -> Result<()> {
    while faults.is_empty() && clock::now() < until {
        cluster.check_running()?;
        last(Duration::from_millis(500), until).await;
    }
    let mut random = Stream::new(seed, "process faults");
    // The only node whose disk may be destroyed, any number of times. Every acknowledged write has
    // two synced copies, so it survives.
    let victim = draw_nodes(&mut random, 1);
    while !faults.is_empty() && calm(&mut random, until).await {
        let fault = *random.pick(faults);
        let (name, which, lasts) = match fault {
            ProcessFault::Kill => ("kill", draw_nodes(&mut random, 1), DOWN),
            ProcessFault::KillTwo => ("kill", draw_nodes(&mut random, 2), DOWN),
            ProcessFault::Pause => ("pause", draw_nodes(&mut random, 1), PAUSE),
            ProcessFault::PauseTwo => ("pause", draw_nodes(&mut random, 2), PAUSE),
            ProcessFault::KillAll => ("kill all", nodes().collect(), DOWN_IN_STORM),
            ProcessFault::Roll => ("roll", draw_nodes(&mut random, NODES.into()), DOWN_IN_STORM),
            ProcessFault::Wipe => ("wipe", victim.clone(), DOWN),
        };
        for group in which.chunks(if fault == ProcessFault::Roll { 1 } else { which.len() }) {
            let time = random.duration_by_magnitude(lasts.0, lasts.1);
            journal.fault(name, &format!("{name}: {group:?} for {time:?}"));
            begin(cluster, journal, fault, group)?;
            if !last(time, until).await {
                break;
            }
            if fault.is_pause() {
                group.iter().try_for_each(|node| cluster.set_paused(*node, false))?;
            } else {
                cluster.start(group).await?;
            }
            journal.note(&format!("{group:?} running again"));
            if clock::now() >= until {
                break;
            }
        }
        cluster.check_running()?;
    }
    Ok(())
}

/// Pauses or kills nodes, and empties their disks if the fault is a wipe.
pub(crate) fn begin(
    cluster: &mut Cluster,
    journal: &Journal,
    fault: ProcessFault,
    which: &[HostIndex],
) -> Result<()> {
    if fault.is_pause() {
        return which.iter().try_for_each(|node| cluster.set_paused(*node, true));
    }
    journal.kill(cluster, which)?;
    if fault == ProcessFault::Wipe {
        which.iter().try_for_each(|node| cluster.wipe(*node))?;
    }
    Ok(())
}
