//! A script changes the members as an operator would, and waits for the transfers.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Reply, Request, TransfersView};
use dynamo_types::Replication;

use super::Script;

impl Script {
    /// Plans a change at a node and commits it there. Returns the reply to the commit, or that to
    /// the plan if planning failed.
    pub fn change(&mut self, at: HostIndex, changes: &[ClusterChange]) -> Reply {
        match self.plan(at, changes) {
            Reply::Plan(view) => self.commit(at, changes, view.plan),
            failed => failed,
        }
    }

    /// Like [`change`](Self::change), with a new N.
    ///
    /// # Panics
    /// If `n` is not from 1 to 7.
    pub fn resize(&mut self, at: HostIndex, changes: &[ClusterChange], n: u8) -> Reply {
        let (changes, n) = (changes.to_vec(), Some(Replication::new(n).expect("from 1 to 7")));
        let plan = Request::PlanChange { changes: changes.clone() }.for_replication(n);
        match self.request(at, plan) {
            Reply::Plan(view) => {
                self.cancelled = false;
                self.cluster.note_named_replication(n);
                self.request(
                    at,
                    Request::CommitChange { changes, plan: view.plan }.for_replication(n),
                )
            }
            failed => failed,
        }
    }

    /// Plans a change without committing it.
    pub fn plan(&mut self, at: HostIndex, changes: &[ClusterChange]) -> Reply {
        self.request(at, Request::PlanChange { changes: changes.to_vec() })
    }

    /// Commits a planned change.
    pub fn commit(&mut self, at: HostIndex, changes: &[ClusterChange], plan: u128) -> Reply {
        self.cancelled = false;
        self.request(at, Request::CommitChange { changes: changes.to_vec(), plan })
    }

    /// Cancels all transfers that are not decided yet.
    pub fn cancel(&mut self, at: HostIndex) -> Reply {
        self.cancelled = true;
        self.request(at, Request::CancelMoves)
    }

    /// Forces the transfers through without the nodes that are given up. Like the command, it waits
    /// while members are starting.
    ///
    /// # Panics
    /// If the node does not answer.
    pub fn force(&mut self, at: HostIndex, given_up: &[HostIndex]) -> Reply {
        self.force_resize(at, given_up, None)
    }

    /// Like [`force`](Self::force), with a new N if one is given.
    ///
    /// # Panics
    /// If the node does not answer, or `n` is not from 1 to 7.
    pub fn force_resize(&mut self, at: HostIndex, given_up: &[HostIndex], n: Option<u8>) -> Reply {
        self.cancelled = false;
        let given_up = given_up.iter().map(|host| node_name(*host)).collect();
        let n = n.map(|n| Replication::new(n).expect("from 1 to 7"));
        if self.cluster.options.lockstep {
            self.cluster.note_named_replication(n);
            return self
                .request(at, Request::ForceMoves { given_up, commit: true }.for_replication(n));
        }
        self.cluster.ask_to_force(at, given_up, n).expect("a live node answers")
    }

    /// The transfers under way, as a node knows them.
    ///
    /// # Panics
    /// If the node does not answer with its transfers.
    pub fn transfers(&mut self, at: HostIndex) -> TransfersView {
        match self.request(at, Request::Transfers) {
            Reply::Transfers(view) => view,
            other => panic!("{at} answers {other:?}"),
        }
    }

    /// Waits until all nodes that are not paused know of no unfinished transfer. Nodes that died
    /// start again meanwhile.
    ///
    /// # Panics
    /// If a transfer is still unfinished after this time.
    pub fn await_rest(&mut self, within: Duration) {
        let mut hosts = self.hosts();
        hosts.retain(|host| !self.cluster.hosts[*host].paused);
        self.await_rest_of(&hosts, within);
    }

    /// Waits until these nodes know of no unfinished transfer.
    ///
    /// # Panics
    /// If a transfer is still unfinished after this time.
    pub fn await_rest_of(&mut self, hosts: &[HostIndex], within: Duration) {
        let step = Duration::from_millis(100);
        if !self.wait_for(within, step, |script| script.unrest(hosts).is_none()) {
            panic!("after {within:?}: {}", self.unrest(hosts).unwrap_or_default());
        }
    }

    /// What is still unfinished for these nodes; none if they are at rest.
    #[must_use]
    pub fn unrest(&self, hosts: &[HostIndex]) -> Option<String> {
        let serving: Vec<HostIndex> = self.serving();
        for host in hosts {
            let Some(machine) = self.cluster.machine(*host) else {
                return Some(format!("{host} is down"));
            };
            if machine.unsettled_partitions() > 0 && serving.contains(host) {
                return Some(format!("{host} knows of transfers: {}", machine.moves_told()));
            }
            if machine.leftover_partitions() > 0 {
                return Some(format!("{host} still has orphaned data"));
            }
            if machine.incomplete_partitions() > 0 && serving.contains(host) {
                return Some(format!("{host} is incomplete"));
            }
        }
        let asked: Vec<HostIndex> = hosts.iter().copied().filter(|h| serving.contains(h)).collect();
        for partition in self.partitions() {
            let mut known = asked.iter().map(|host| self.register(*host, partition));
            let first = known.next()?;
            if known.any(|register| register != first) {
                return Some(format!("nodes disagree on the configuration of {partition}"));
            }
        }
        let first = *asked.first()?;
        let holds = |host: HostIndex| {
            self.partitions().into_iter().any(|id| self.replica_set(first, id).contains(&host))
        };
        // A new status takes a moment to reach all nodes.
        let views =
            self.hosts().into_iter().flat_map(|host| asked.iter().map(move |at| (*at, host)));
        for (at, host) in views {
            let status = self.known_status(at, host);
            // Joining and leaving nodes finish by themselves, unless their transfers were
            // cancelled.
            let can_finish = !self.cancelled && hosts.contains(&host);
            let is_unfinished = match status {
                Some(MemberStatus::Joining) => holds(host) && can_finish,
                Some(MemberStatus::Leaving) => !holds(host) && can_finish,
                Some(MemberStatus::Removed) => holds(host),
                Some(MemberStatus::Active) | None => false,
            };
            if is_unfinished {
                return Some(format!("{host} is {status:?}, and holds something: {}", holds(host)));
            }
        }
        None
    }
}

/// The change that admits a joining node.
#[must_use]
pub fn join(host: HostIndex) -> ClusterChange {
    ClusterChange::Join { node: node_name(host) }
}

/// The change that makes a node hand over its data and leave.
#[must_use]
pub fn leave(host: HostIndex) -> ClusterChange {
    ClusterChange::Leave { node: node_name(host) }
}

/// The change that removes a node that is gone for good.
#[must_use]
pub fn remove(host: HostIndex) -> ClusterChange {
    ClusterChange::Remove { node: node_name(host) }
}

/// The change of a node's weight.
#[must_use]
pub fn reweight(host: HostIndex, weight: u32) -> ClusterChange {
    ClusterChange::Reweight { node: node_name(host), weight }
}

fn node_name(host: HostIndex) -> String {
    format!("n{}", host.0)
}
