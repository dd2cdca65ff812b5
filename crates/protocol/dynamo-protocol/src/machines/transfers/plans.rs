//! Plans that change the cluster: those of operators, forced ones, and those that a node renews.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use dynamo_membership::{
    ChangeError, MemberStatus, Members, PlannedChange, WantedLayout, counted_on, find_member,
    plan_resize,
};
use dynamo_messages::{
    ClusterChange, Failure, Invalid, LinkView, PlanView, PlannedNodeView, Reply,
};
use dynamo_register::{Register, Request, Stage};
use dynamo_ring::{Layout, MixedLayout, RebalanceError, ReplicaSet, RingMember, rebalance};
use dynamo_types::{NodeId, PartitionId, Replication};

use super::{TransferFacts, Transfers};

use crate::machines::base::invalid;
use crate::machines::membership::removed;

/// A change that an operator has asked for, and that has passed all checks.
pub(crate) struct Commit {
    /// The members after the change, which the node adopts first.
    pub(crate) members: Option<Members>,
    /// The operator gets this once the target layout is on disk.
    pub(crate) reply: Reply,
    /// The replica sets of the new target layout; `None` cancels the present one.
    sets: Option<Vec<ReplicaSet>>,
    /// Partitions that get their new set by force, without these nodes.
    stuck: BTreeSet<PartitionId>,
    given_up: BTreeSet<NodeId>,
}

impl Commit {
    pub(crate) fn new(members: Option<Members>, layout: Option<&Layout>, reply: Reply) -> Self {
        let sets = layout.map(sets_of);
        Self { members, reply, sets, stuck: BTreeSet::new(), given_up: BTreeSet::new() }
    }
}

impl TransferFacts<'_> {
    /// Without `n`, the plan keeps the cluster's N.
    pub(crate) fn plan(
        &self,
        changes: &[ClusterChange],
        n: Option<Replication>,
    ) -> Result<Reply, Failure> {
        self.planned(changes, n).map(|(_, view)| Reply::Plan(view))
    }

    /// Plans the changes again, and checks that this gives the plan that the operator has seen.
    pub(crate) fn checked_plan(
        &self,
        changes: &[ClusterChange],
        n: Option<Replication>,
        plan: u128,
    ) -> Result<Commit, Failure> {
        let (planned, mut view) = self.planned(changes, n)?;
        if view.plan != plan && !self.is_repeat(changes, n) {
            let detail = "the cluster has changed since this plan was made: plan again";
            return Err(invalid(Invalid::Change, detail.to_string()));
        }
        view.committed = true;
        Ok(Commit::new(Some(planned.members), Some(&planned.plan.layout), Reply::Plan(view)))
    }

    /// Whether a plan only lets nodes join that were let in before, and names the N of the plan in force.
    /// Their transfers change the plan's id all the time, but the operator has accepted them already.
    fn is_repeat(&self, changes: &[ClusterChange], n: Option<Replication>) -> bool {
        let members = self.membership.members();
        let counted = counted_on(members, &self.placement.admitted(self.registers));
        let is_repeat = |change: &ClusterChange| {
            let ClusterChange::Join { node } = change else { return false };
            find_member(members, node).is_ok_and(|id| counted.iter().any(|it| it.node == id))
        };
        let planned = self.placement.target().and_then(WantedLayout::replication);
        let repeats_n =
            |n| !self.changes_replication(n) && (planned.is_some() || !changes.is_empty());
        n.map_or(!changes.is_empty(), repeats_n) && changes.iter().all(is_repeat)
    }

    /// Withdraws the target layout, which cancels the reconfigurations that are not decided yet.
    pub(crate) fn cancel(&self) -> Commit {
        let count = self.registers.count();
        let undecided = |id: &PartitionId| {
            let register = self.registers.register(*id);
            !register.is_decided() && !self.placement.is_settled(self.registers, *id)
        };
        let moves = count.partitions().filter(undecided).count();
        let moves = u32::try_from(moves).unwrap_or(u32::MAX);
        Commit::new(None, None, Reply::Cancelled { moves })
    }

    /// Chooses new holders for partitions whose majority is gone for good (history 21) and for
    /// those that are stuck.
    pub(crate) fn forced_plan(
        &self,
        given_up: &[String],
        n: Option<Replication>,
        commit: bool,
    ) -> Result<Commit, Failure> {
        self.defer_to_holders()?;
        let n = self.replication_of_plan(n)?;
        let gone = self.named(given_up)?;
        // A starting node may not have said yet that it has forgotten its promises. If it has, it would
        // abstain from the forced epoch, which for all it knows began before its loss.
        if self.membership.may_be_starting(self.base.now.monotonic).any(|it| !gone.contains(&it)) {
            return Err(Failure::Overloaded { retry_after_ms: 1_000 });
        }
        let settled = self.registers.settled();
        let after = self.remaining(&gone);
        let all_gone = gone.iter().copied().chain(removed(self.membership.members())).collect();
        let mut stuck = self.without_majority(&all_gone);
        let count = self.registers.count();
        let needs_force =
            |id: &PartitionId| self.is_stuck(*id) || self.lacks_voters(*id, &all_gone);
        stuck.extend(count.partitions().filter(needs_force));
        self.check_lone_replicas(&stuck, &gone)?;
        if gone.is_empty() {
            self.check_witnesses(&stuck)?;
        }
        self.check_zones_for(n, &after)?;
        let plan = settled.rebalance(&after, n).map_err(|error| {
            let help = match error {
                RebalanceError::TooFewMembers { .. } => {
                    "; join nodes first, or lower N with `--replication` and raise it again with the join"
                }
                _ => "",
            };
            invalid(Invalid::Change, alloc::format!("{error}{help}"))
        })?;
        let mut members = self.membership.members().clone();
        for node in &gone {
            members.climb(*node, MemberStatus::Removed);
        }
        let before = self.membership.members().ring_members();
        let planned = PlannedChange { members, plan, before, after };
        let mut view = self.plan_view(&settled, &planned);
        view.partitions_changed = u32::try_from(stuck.len()).unwrap_or(u32::MAX);
        view.committed = commit;
        let commit =
            Commit::new(Some(planned.members), Some(&planned.plan.layout), Reply::Plan(view));
        Ok(Commit { stuck, given_up: gone, ..commit })
    }

    fn planned(
        &self,
        changes: &[ClusterChange],
        n: Option<Replication>,
    ) -> Result<(PlannedChange, PlanView), Failure> {
        self.defer_to_holders()?;
        let n = self.replication_of_plan(n)?;
        let settled = self.registers.settled();
        let members = (self.membership.members(), &self.placement.admitted(self.registers));
        let planned = plan_resize(members, (&settled, n), changes, self.base.here)
            .map_err(|error| invalid(Invalid::Change, error.to_string()))?;
        let gone = removed(&planned.members);
        let lost = self.without_majority(&gone);
        if !lost.is_empty() && gone != removed(self.membership.members()) {
            let detail = alloc::format!(
                "with these nodes removed, {} partitions have no majority left to transfer them: \
                 bring one of the nodes back, or give them up with force",
                lost.len()
            );
            return Err(invalid(Invalid::Change, detail));
        }
        self.check_side(&gone, n)?;
        self.check_zones_for(n, &planned.after)?;
        let view = self.plan_view(&settled, &planned);
        Ok((planned, view))
    }

    /// Sends the operator to another node if this one has no partition. It then knows neither the
    /// size of the data nor, just after its start, the current layout. Clients repeat this failure
    /// elsewhere. Only a node whose fellow members are all out of reach has to plan by itself.
    ///
    /// Incomplete copies are enough to plan: perhaps no living node has a complete one.
    fn defer_to_holders(&self) -> Result<(), Failure> {
        let here = self.base.here;
        if self.registers.involving(here).next().is_some() {
            return Ok(());
        }
        let is_new = self.membership.status_of(here).is_none_or(|is| is == MemberStatus::Joining);
        let members = self.placement.admitted_members(self.membership, self.registers);
        if is_new || members.iter().any(|node| *node != here && self.base.is_reachable(*node)) {
            return Err(Failure::NotEnoughReplicas { reached: 0, needed: 1 });
        }
        Ok(())
    }

    /// Refuses to remove members or to change N unless this node reaches a majority of the members.
    /// Otherwise the two sides of a network partition could remove each other, or undo each other's N.
    fn check_side(&self, gone: &BTreeSet<NodeId>, n: Replication) -> Result<(), Failure> {
        let members = self.placement.admitted_members(self.membership, self.registers);
        let reached = members.iter().filter(|node| self.base.is_reachable(**node)).count();
        let removes = !members.is_disjoint(gone);
        if !removes && !self.changes_replication(n) || reached > members.len() / 2 {
            return Ok(());
        }
        let detail = alloc::format!(
            "cannot {}: this node reaches {reached} of {} members, which is no \
             majority, so the others may be running behind a cut in the network; repair the \
             network, or give them up with force if their machines are gone for good",
            if removes { "remove a member" } else { "change N" },
            members.len()
        );
        Err(invalid(Invalid::Change, detail))
    }

    /// Partitions without a majority once these nodes are gone.
    fn without_majority(&self, gone: &BTreeSet<NodeId>) -> BTreeSet<PartitionId> {
        let count = self.registers.count();
        count.partitions().filter(|id| self.lacks_majority(*id, gone)).collect()
    }

    fn plan_view(&self, settled: &MixedLayout, planned: &PlannedChange) -> PlanView {
        let can_send =
            |node: NodeId| self.base.is_healthy(node) && !self.membership.is_removed(node);
        let preview = settled.preview(&planned.plan, &planned.before, &planned.after, can_send);
        let bytes_of = |copies| self.base.replica.copies.size_of_copies(copies).unwrap_or((0, 0)).1;
        let name_of = |node: NodeId| {
            let member = planned.members.get(node);
            member.map(|member| member.details.name.clone()).unwrap_or_default()
        };
        let nodes: Vec<PlannedNodeView> = preview
            .nodes
            .iter()
            .map(|(node, change)| PlannedNodeView {
                node: *node,
                name: name_of(*node),
                before: change.before,
                after: change.after,
                received: change.received,
                sent: change.sent,
            })
            .collect();
        let links = preview.links().into_iter().map(|((from, to), copies)| LinkView {
            from,
            to,
            copies,
            bytes: bytes_of(copies),
        });
        let most = nodes.iter().map(|node| node.received.max(node.sent)).max().unwrap_or(0);
        let moved = planned.plan.moved;
        PlanView {
            plan: planned.id_from(settled),
            committed: false,
            partitions_changed: preview.partitions_changed,
            copies_moved: moved,
            copies_lower_bound: preview.lower_bound,
            copies: preview.copies,
            bytes: bytes_of(moved),
            seconds: u32::try_from(self.base.transfer_seconds(most)).unwrap_or(u32::MAX),
            zone_safe_before: preview.zone_safe_before,
            zone_safe_after: preview.zone_safe_after,
            out_of_reach: u32::try_from(preview.out_of_reach().count()).unwrap_or(u32::MAX),
            nodes,
            links: links.collect(),
        }
    }

    /// Whether a partition has no majority left once these nodes are gone.
    fn lacks_majority(&self, id: PartitionId, gone: &BTreeSet<NodeId>) -> bool {
        let register = self.registers.register(id);
        let lacks = |set: ReplicaSet| {
            set.iter().filter(|node| !gone.contains(node)).count()
                < set.replication().majority().into()
        };
        // Between decision and commit, a majority of the old set still has to learn of the
        // decision.
        let is_decided = register.stage() == Some(Stage::Decided);
        lacks(register.settled_set()) || is_decided && lacks(register.current)
    }

    /// Members that a plan may place copies on: active nodes, and joining nodes that are admitted.
    fn remaining(&self, gone: &BTreeSet<NodeId>) -> Vec<RingMember> {
        let mut all =
            counted_on(self.membership.members(), &self.placement.admitted(self.registers));
        all.retain(|member| !gone.contains(&member.node));
        all
    }

    pub(super) fn names_of(&self, nodes: &BTreeSet<NodeId>) -> String {
        let members = nodes.iter().filter_map(|node| self.membership.members().get(*node));
        Vec::from_iter(members.map(|member| member.details.name.as_str())).join(", ")
    }

    fn named(&self, names: &[String]) -> Result<BTreeSet<NodeId>, Failure> {
        let mut gone = BTreeSet::new();
        for name in names {
            match find_member(self.membership.members(), name) {
                Ok(node) if node == self.base.here => {
                    let detail = "a node cannot give itself up: send the request to another node"
                        .to_string();
                    return Err(invalid(Invalid::Change, detail));
                }
                Ok(node) => {
                    gone.insert(node);
                }
                // A removed node is given up anyway.
                Err(ChangeError::Gone { .. }) => {}
                Err(error) => return Err(invalid(Invalid::Change, error.to_string())),
            }
        }
        Ok(gone)
    }
}

impl Transfers<'_> {
    /// Forces the stuck partitions of a commit, if it has any, and returns its target layout.
    pub(crate) fn begin_commit(&mut self, commit: &Commit) -> WantedLayout {
        // Forcing may change the sizes of sets, by which a change of N is recognised.
        let target_layout = self.next_target_layout(commit.sets.clone());
        for id in &commit.stuck {
            let sets = commit.sets.as_ref().expect("a forced plan has a layout");
            self.force(*id, sets[usize::from(id.0)], &commit.given_up);
        }
        target_layout
    }

    /// Names a partition's holders in a new epoch, above all that this node knows. If a member that
    /// was not reached knows a later epoch, that one wins. The losing holders then offer their data
    /// to the winning ones.
    fn force(&mut self, id: PartitionId, set: ReplicaSet, gone: &BTreeSet<NodeId>) {
        let seen = [*self.registers.register(id)];
        // Any survivor may alone have a write, so only a transfer may leave one out (history 148).
        let survives = |node: &NodeId| !gone.contains(node) && !self.membership.is_removed(*node);
        let survivors = Vec::from_iter(seen[0].settled_set().iter().filter(survives));
        let set = with_survivors(set, survivors);
        let Ok(forced) = Register::force_any_size(&seen, set, gone) else {
            self.base.counters.moves_refused += 1;
            return;
        };
        self.base.counters.moves_forced += 1;
        // If this node is a lone replica that has lost its disk, the plan has checked that no member is
        // left to ask.
        self.registers.acceptor(id).told_by_all();
        self.learn_register(id, &forced.register);
        for node in self.membership.connected(self.base) {
            self.send_register_request(node, id, &Request::Learn(forced.register));
        }
    }

    /// Plans again if the target layout counts on a node that is leaving or removed. That happens
    /// when two operators change the cluster on both sides of a network partition. The first
    /// healthy active member does it for all.
    pub(crate) fn renewed_plan(&mut self) -> Option<WantedLayout> {
        let sets = self.placement.target()?.sets.as_ref()?;
        // The layout may arrive before the members that it names, above all on an empty disk. A plan
        // without them would undo their joins (history 92).
        let lacks_members =
            sets.iter().flatten().any(|node| self.membership.status_of(node).is_none());
        let is_out =
            |node| self.membership.status_of(node).is_none_or(|is| is >= MemberStatus::Leaving);
        let active =
            self.membership.current_members().filter(|(_, m)| m.status == MemberStatus::Active);
        let first = active.map(|(node, _)| node).find(|node| self.base.is_healthy(*node));
        if lacks_members || first != Some(self.base.here) || !sets.iter().flatten().any(is_out) {
            return None;
        }
        let (count, n) = (self.registers.count(), sets[0].replication());
        let members = self.facts().remaining(&BTreeSet::new());
        let old = Layout::new(count, n, sets.clone(), 1).ok()?;
        // With too few members left, no plan is possible until operators add some.
        let plan = rebalance(Some(&old), &members, n, count).ok()?;
        self.base.counters.plans_renewed += 1;
        Some(self.next_target_layout(Some(sets_of(&plan.layout))))
    }

    fn next_target_layout(&self, sets: Option<Vec<ReplicaSet>>) -> WantedLayout {
        let (earlier, here) = (self.placement.target(), self.base.here);
        match sets {
            Some(sets) if self.facts().changes_replication(sets[0].replication()) => {
                WantedLayout::resizing(earlier, here, sets)
            }
            sets => WantedLayout::after(earlier, here, sets),
        }
    }
}

fn sets_of(layout: &Layout) -> Vec<ReplicaSet> {
    layout.iter().map(|(_, set)| *set).collect()
}

/// The planned set if it has all survivors. Otherwise the survivors, and planned nodes up to the planned size.
fn with_survivors(planned: ReplicaSet, mut nodes: Vec<NodeId>) -> ReplicaSet {
    if nodes.iter().all(|node| planned.contains(*node)) {
        return planned;
    }
    for node in planned.iter() {
        if nodes.len() < planned.len() && !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    ReplicaSet::new(&nodes).expect("distinct nodes, and no more than one of the two sets has")
}
