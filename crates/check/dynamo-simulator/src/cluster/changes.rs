//! Operators change the members during faults, and the simulator checks the resulting replica sets.
//!
//! If the seed has crashes, a node is killed when it is removed. After healing, operators plan again,
//! and force the partitions that lack a majority.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Failure, Reply, Request};
use dynamo_protocol::{MemberInfo, rows};
use dynamo_register::{AcceptorState, Epoch};
use dynamo_ring::ReplicaSet;
use dynamo_types::{PartitionId, Replication};

use super::{Answer, Cluster, Happening};
use crate::disk::Crash;
use crate::markers::Marker;
use crate::options::{FaultClass, narrow};

/// How long transfers may take after healing.
const TRANSFERS_WITHIN: Duration = Duration::from_secs(120);
/// After this time without progress, nodes let an operator force a partition.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// How often to check whether the transfers are done.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Cluster {
    /// What a node announces about itself if it is not a member at genesis; none for the others.
    pub(super) fn spare_info(&self, host: HostIndex) -> Option<MemberInfo> {
        let id = self.hosts[host].id;
        self.spares.iter().find(|spare| spare.node == id).cloned()
    }

    /// An operator plans a change of the members at a node, based on what that node knows, or
    /// cancels all transfers.
    pub(super) fn operator_changes_members(&mut self, host: HostIndex) {
        if self.fault_random.chance(120) {
            self.markers.hit(Marker::MovesCancelled);
            self.send_request(host, Request::CancelMoves);
            return;
        }
        self.check_shown_replication(false);
        let (changes, n) = if let Some((joins, n)) = self.draw_resize(host) {
            (joins, Some(n))
        } else {
            let Some(change) = self.draw_change(host) else { return };
            (Vec::from([change]), None)
        };
        let plan = Request::PlanChange { changes: changes.clone() }.for_replication(n);
        let attempt = self.send_request(host, plan);
        let (low, high) = (Duration::from_millis(10), Duration::from_millis(1_000));
        let thinks = self.fault_random.duration_by_magnitude(low, high);
        self.schedule(thinks, Happening::OperatorCommits { attempt, host, changes, n });
    }

    /// The operator commits the plan, if the node has answered with one.
    pub(super) fn operator_commits(
        &mut self,
        attempt: u64,
        host: HostIndex,
        (changes, n): (Vec<ClusterChange>, Option<Replication>),
    ) {
        if let Some(Answer::Reply(Reply::Plan(view))) = self.answers.remove(&attempt) {
            self.markers.hit(Marker::ChangeCommitted);
            let is_departure = |change: &ClusterChange| {
                matches!(change, ClusterChange::Leave { .. } | ClusterChange::Remove { .. })
            };
            self.departures += u8::from(changes.iter().any(is_departure));
            self.trace.line(self.now, || format!("OPERATOR commits {changes:?}, {n:?} at {host}"));
            self.crash_removed_nodes(&changes);
            self.note_named_replication(n);
            let commit = Request::CommitChange { changes, plan: view.plan };
            self.send_request(host, commit.for_replication(n));
        }
    }

    /// Operators mostly remove a node that is down. It then returns without knowing of its removal.
    fn crash_removed_nodes(&mut self, changes: &[ClusterChange]) {
        if !self.storm || !self.options.faults.contains(&FaultClass::Crash) {
            return;
        }
        for host in self.host_indices() {
            let node = self.hosts[host].id.to_string();
            if changes.contains(&ClusterChange::Remove { node }) {
                self.crash(host, Crash::Process);
            }
        }
    }

    fn draw_change(&mut self, host: HostIndex) -> Option<ClusterChange> {
        let machine = self.machine(host)?;
        let of = |status: MemberStatus| -> Vec<String> {
            let members = machine.members().iter().filter(|(_, member)| member.status == status);
            members.map(|(node, _)| node.to_string()).collect()
        };
        let (joining, active) = (of(MemberStatus::Joining), of(MemberStatus::Active));
        let leaving = of(MemberStatus::Leaving);
        if active.is_empty() {
            return None;
        }
        let may_shrink = self.departures + self.greatest_replication() < self.options.founders;
        let random = &mut self.fault_random;
        let any = random.pick(&active).clone();
        Some(match random.below(100) {
            0..40 if !joining.is_empty() => {
                ClusterChange::Join { node: random.pick(&joining).clone() }
            }
            40..60 if may_shrink => ClusterChange::Leave { node: any },
            60..66 if may_shrink => ClusterChange::Remove { node: any },
            66..72 if !leaving.is_empty() => {
                ClusterChange::Remove { node: random.pick(&leaving).clone() }
            }
            72..90 => {
                let weight = narrow(random.between(1, 4));
                ClusterChange::Reweight { node: any, weight }
            }
            _ => ClusterChange::Rezone { node: any, zone: format!("z{}", random.below(3)) },
        })
    }

    /// Observes a partition configuration that a node stores: each epoch of a partition must have
    /// exactly one replica set.
    pub(super) fn observe_configuration(&mut self, key: &Bytes, value: &Bytes) {
        let Some(partition) = rows::parse_register_key(key) else { return };
        let Ok(state) = AcceptorState::decode(value) else {
            return self.report_anomaly(format!(
                "the stored configuration of {partition} does not decode"
            ));
        };
        let register = state.register;
        let is_new = !self.epochs.contains_key(&(partition, register.cleaned().epoch));
        self.observe_sizes(partition, &register, register.is_decided() && is_new);
        self.observe_set(partition, register.epoch, register.current);
        if register.is_decided() {
            let next = register.cleaned();
            self.observe_set(partition, next.epoch, next.current);
        }
    }

    /// Records an epoch's replica set and reports a second one. Exception: if the only replica of a
    /// partition loses its disk, no node remembers the partition configuration.
    fn observe_set(&mut self, partition: PartitionId, epoch: Epoch, set: ReplicaSet) {
        match self.epochs.get(&(partition, epoch)) {
            None => {
                self.epochs.insert((partition, epoch), set);
                self.markers.hit_if(Marker::SetChanged, epoch != Epoch::FIRST);
            }
            Some(known) if *known == set => {}
            Some(_) if set.len() == 1 && !self.evidence.lost_disks.is_empty() => {}
            Some(known) => {
                let what =
                    format!("epoch {epoch:?} of {partition} has two sets: {known:?}, {set:?}");
                self.report_anomaly(what);
            }
        }
    }

    /// Waits until every partition is where operators want it, and records each key's replicas from
    /// then on.
    pub(super) fn await_transfers(&mut self) {
        if self.evidence.lost_disks.len() > 1 {
            self.force_after_lost_disks();
        }
        self.await_rest();
        // A cancel leaves every partition where it is, so an operator has to plan the rest again.
        if self.transfers_are_under_way() {
            self.plan_again();
            self.await_rest();
        }
        // Some transfers need force: operators on two sides of a split may together have removed a
        // majority, or a lost disk may have held the only memory of a decision.
        for host in self.serving_hosts() {
            if self.transfers_are_under_way() {
                self.force(host);
                self.await_rest();
            }
        }
        if self.force_lone_replicas() {
            self.await_rest();
        }
        self.check_shown_replication(true);
        for key in self.history.key_indices() {
            let partition = self.key(key).partition;
            // Ask the node with the newest partition configuration.
            let known = self.machines().max_by_key(|node| node.register_version(partition));
            let replicas = known.map(|node| self.replicas_known_by(node, partition));
            self.history.keys[usize::from(key.0)].replicas = replicas.unwrap_or_default();
        }
    }

    /// A majority of a partition may have forgotten its votes. An operator then forces the next
    /// epoch, at a node that has lost its disk.
    fn force_after_lost_disks(&mut self) {
        self.pass(STUCK_AFTER);
        let &(_, host) = self.evidence.lost_disks.last().expect("disks were lost");
        self.force(host);
    }

    /// A lone replica that has lost its disk refuses until an operator forces (protocol rule 14). Returns
    /// whether there was one.
    pub(super) fn force_lone_replicas(&mut self) -> bool {
        if self.options.replication.get() > 1 || self.evidence.lost_disks.is_empty() {
            return false;
        }
        let mut has_forced = false;
        for host in self.serving_hosts() {
            let machine = self.machine(host);
            if machine.is_some_and(|node| node.forgotten_promises().next().is_some()) {
                self.pass(STUCK_AFTER);
                self.force(host);
                has_forced = true;
            }
        }
        has_forced
    }

    fn await_rest(&mut self) {
        self.wait_while(TRANSFERS_WITHIN, POLL_INTERVAL, |it| {
            it.transfers_are_under_way().then_some(())
        });
    }

    fn force(&mut self, host: HostIndex) {
        self.markers.hit(Marker::Forced);
        self.linearizable.note_force(self.now);
        let serving = self.serving_hosts();
        let removed = self.host_indices().filter(|other| !serving.contains(other));
        let given_up = removed.map(|other| self.hosts[other].id.to_string());
        let given_up: Vec<String> = given_up.collect();
        for n in self.replications_to_try() {
            let reply = self.ask_to_force(host, given_up.clone(), n);
            self.trace.line(self.now, || format!("OPERATOR forces {n:?} at {host}: {reply:?}"));
            if matches!(reply, Some(Reply::Plan(_))) {
                return;
            }
        }
    }

    /// Forces as `dynamo cluster force` does: again and again for up to 20 seconds, while members are
    /// starting.
    pub(crate) fn ask_to_force(
        &mut self,
        host: HostIndex,
        given_up: Vec<String>,
        n: Option<Replication>,
    ) -> Option<Reply> {
        self.note_named_replication(n);
        let request = Request::ForceMoves { given_up, commit: true }.for_replication(n);
        let until = self.now + Duration::from_secs(20);
        loop {
            match self.ask_one(host, request.clone()) {
                Some(Reply::Failed(Failure::Overloaded { .. })) if self.now < until => {
                    self.pass(Duration::from_secs(1));
                }
                reply => return reply,
            }
        }
    }

    /// Commits an empty change at a node that serves, so that the cluster transfers what is still
    /// misplaced.
    fn plan_again(&mut self) {
        let Some(host) = self.serving_hosts().first().copied() else { return };
        for n in self.replications_to_try() {
            let plan =
                self.ask_one(host, Request::PlanChange { changes: Vec::new() }.for_replication(n));
            if let Some(Reply::Plan(view)) = plan {
                self.note_named_replication(n);
                let commit = Request::CommitChange { changes: Vec::new(), plan: view.plan };
                let reply = self.ask_one(host, commit.for_replication(n));
                self.trace.line(self.now, || format!("OPERATOR plans again at {host}: {reply:?}"));
                return;
            }
        }
    }

    fn transfers_are_under_way(&self) -> bool {
        self.hosts.iter().any(|host| {
            host.machine.as_ref().is_none_or(|machine| {
                let is_out = |node| {
                    let member = machine.members().get(node);
                    member.is_none_or(|member| member.status >= MemberStatus::Leaving)
                };
                let mut partitions = self.options.partitions.partitions();
                machine.unsettled_partitions() > 0
                    || machine.is_resizing()
                    || machine.leftover_partitions() > 0
                    || partitions.any(|id| machine.replica_set(id).iter().any(is_out))
            })
        })
    }
}
