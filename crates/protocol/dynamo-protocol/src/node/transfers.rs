//! Transfers partitions to where the target layout places them (protocol rule 8, Paper §6.2
//! strategy 3).
//!
//! All nodes learn the same target layout. A partition that differs from it needs a
//! reconfiguration, which the first healthy node of its replica sets drives. If two nodes drive the
//! same one, that costs some messages and harms nothing. A driver's state need not survive a
//! restart.
//!
//! Exchanges of anti-entropy carry the data: a joining node starts as an incomplete copy, and
//! receives only what differs. An interrupted transfer therefore resumes with what is still
//! missing, and the hash trees of both sides verify what has arrived.

mod own_status;
mod progress;
mod target_layout;
mod view;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_membership::{MemberStatus, WantedLayout};
use dynamo_messages::{PeerMessage, Reply};
use dynamo_register::{Answer, Driver, DriverEffect, Goal, Register, Stage};
use dynamo_repair::budget::Work;
use dynamo_ring::{Layout, RingMember, rebalance};
use dynamo_types::{Instant, NodeId, PartitionId, RegisterTag};

use super::Node;
use super::budget::RECONFIGURATION_UNITS;
use super::operations::Origin;
use super::orphans::Taken;
use crate::config::{NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::Lane;
use crate::rows;

/// Reconfigurations that this node drives at once. Each joining node needs one or two exchanges,
/// and a node runs at most 32. While clients send requests, the background budget allows fewer. A
/// partition that waits is at rest: puts go to one replica set only, and no changes pile up that an
/// exchange would have to compare.
const DRIVERS_MAX: usize = 16;
/// Reconfigurations that this node may drive under any load, so that data flows for some while
/// others wait for votes.
const DRIVERS_MIN: usize = 4;
/// How many intervals a reconfiguration may stand still before the next node of its sets drives it
/// too.
const TAKEOVER_INTERVALS: u32 = 10;
/// An operator may force a reconfiguration that has made no progress for this long. A healthy one
/// advances within a second, and any disk delivers the data of one partition within this time.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// The target layout, and the reconfigurations that lead there.
#[derive(Debug)]
pub(super) struct Transfers {
    pub(super) target_layout: Option<WantedLayout>,
    /// Digest and bytes of the target layout, kept because each round of gossip needs them.
    pub(super) target_digest: u128,
    target_bytes: Bytes,
    /// Since when this leaving node holds nothing, and only serves its last clients.
    draining_since: Option<Instant>,
    /// Whether a reconfiguration may need attention. If not, a round looks at none.
    pub(super) needs_review: bool,
    /// Whether the disk refused the target layout, so that the next round has to store it again.
    target_is_unsaved: bool,
    /// How many stores of the target layout were requested. The last one has this number.
    target_stores: u64,
    /// Commits to confirm to their operators once the store with this number has ended.
    commits: Vec<(u64, Origin, Reply)>,
    drivers: BTreeMap<PartitionId, Driver>,
    /// Partitions whose new configuration this node has not passed on yet.
    pub(super) changed: BTreeSet<PartitionId>,
    /// Nodes with which this node now shares other partitions than anti-entropy knows of.
    pub(super) reshare: BTreeSet<NodeId>,
    /// Partitions whose configuration the disk refused to store.
    pub(super) unsaved: BTreeSet<PartitionId>,
    /// The nodes from which this node has everything that a reconfiguration demands, and the
    /// configuration under which that was reached.
    caught_up_with: BTreeMap<PartitionId, (RegisterTag, BTreeSet<NodeId>)>,
    /// For a leaving node: the new members that have all of its data.
    handed_to: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Partitions that this node has left before every new member confirmed that it has everything.
    handovers: BTreeMap<PartitionId, Handover>,
    /// Partitions that all new members have in full: this node need not offer its copy.
    pub(super) handed_over: BTreeSet<PartitionId>,
    /// How much of its orphaned data other members have taken, for each partition not yet finished.
    pub(super) orphans_taken: BTreeMap<PartitionId, Taken>,
    /// The partition whose orphaned data was offered last.
    pub(super) offered_last: PartitionId,
    /// When this node last saw a partition's configuration change, for each reconfiguration under
    /// way.
    changed_at: BTreeMap<PartitionId, Instant>,
    /// When each reconfiguration last made progress. A change need not be progress: two drivers
    /// that outbid each other change the configuration forever.
    progressed_at: BTreeMap<PartitionId, Instant>,
    started: Instant,
    /// When the next round looks at all reconfigurations.
    at: Instant,
    /// When the background budget has room for more of them.
    resume_at: Option<Instant>,
}

/// A partition that this node has left before every new member confirmed that it has everything.
/// The confirmations may still be on their way: one new member may have reported the end of the
/// reconfiguration before the others did.
#[derive(Debug)]
struct Handover {
    /// The configuration under which this node handed the partition over.
    tag: RegisterTag,
    /// New members that have not confirmed yet.
    missing: BTreeSet<NodeId>,
    since: Instant,
}

impl Transfers {
    pub(super) fn recover(
        config: &NodeConfig,
        recovered: &Recovered,
        now: Instant,
        counters: &mut Counters,
    ) -> Self {
        let (count, n) = (config.layout.partition_count(), config.layout.replication());
        let row = recovered.meta.iter().find(|(key, _)| *key == rows::wanted_layout_key());
        let target_layout = row.and_then(|(_, value)| {
            let read = value.as_ref().and_then(|v| WantedLayout::decode(v, count, n).ok());
            // The other members send the layout again.
            counters.meta_rows_damaged += u64::from(read.is_none());
            read
        });
        let target_bytes = target_layout.as_ref().map(WantedLayout::encode).unwrap_or_default();
        let target_digest = target_layout.as_ref().map_or(0, WantedLayout::digest);
        Self {
            target_layout,
            target_digest,
            target_bytes,
            needs_review: true,
            draining_since: None,
            target_is_unsaved: false,
            target_stores: 0,
            commits: Vec::new(),
            drivers: BTreeMap::new(),
            changed: BTreeSet::new(),
            reshare: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            caught_up_with: BTreeMap::new(),
            handed_to: BTreeMap::new(),
            handovers: BTreeMap::new(),
            handed_over: BTreeSet::new(),
            orphans_taken: BTreeMap::new(),
            offered_last: PartitionId(0),
            changed_at: BTreeMap::new(),
            progressed_at: BTreeMap::new(),
            started: now,
            at: now + config.timing.move_interval,
            resume_at: None,
        }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.resume_at.map_or(self.at, |resume_at| resume_at.min(self.at))
    }
}

impl Node {
    /// What shall happen to a partition: finish its reconfiguration, cancel it, or begin one.
    fn goal(&self, id: PartitionId) -> Goal {
        let register = self.registers.register(id);
        let undecided = register.movement.filter(|_| !register.is_decided());
        let target_layout = self.transfers.target_layout.as_ref();
        let target = target_layout.and_then(|layout| layout.set_of(id));
        let is_there = target.is_none_or(|target| register.settled_set().same_members(&target));
        let goal = match (undecided, target) {
            (Some(_), None) if target_layout.is_some() => Goal::Cancel,
            // The partition is already in place: cancel its reconfiguration to another set. A
            // renewal keeps the set, and may go on.
            (Some(movement), Some(_)) if is_there && !is_renewal(register, movement.next) => {
                Goal::Cancel
            }
            (Some(movement), Some(target)) if movement.next.same_members(&target) => Goal::Finish,
            (_, Some(target)) if !is_there => Goal::Move(target),
            _ => Goal::Finish,
        };
        let forgot = register.movement.is_none() && !self.registers.remembers_promises(id);
        // A member that has forgotten its votes can take part from the next epoch on: begin one,
        // with the same set.
        if forgot && goal == Goal::Finish { Goal::Move(register.current) } else { goal }
    }

    /// Whether a partition is placed as the target layout says, with no reconfiguration under way.
    /// If this node has forgotten its promises for the partition, only the second condition counts.
    pub(super) fn is_settled(&self, id: PartitionId) -> bool {
        self.registers.register(id).movement.is_none()
            && (self.goal(id) == Goal::Finish || !self.registers.remembers_promises(id))
    }

    /// Whether a partition is misplaced, or this node has forgotten its promises for it, and
    /// nothing has advanced for `STUCK_AFTER`. Perhaps other members have forgotten their promises
    /// too, and those that remember are no majority.
    pub(super) fn is_stuck(&self, id: PartitionId) -> bool {
        let waited = self.now.monotonic.saturating_since(self.stalled_since(id));
        let forgot = !self.registers.remembers_promises(id);
        (!self.is_settled(id) || forgot) && waited >= STUCK_AFTER
    }

    /// Runs a round of all transfer work, about once a second.
    pub(super) fn transfers_timeout(&mut self) {
        if self.now.monotonic < self.transfers.at {
            return;
        }
        let interval = self.config.timing.move_interval;
        let soon = if self.transfers.draining_since.is_some() { interval / 10 } else { interval };
        self.transfers.at = self.now.monotonic + soon;
        if self.is_stopped() {
            return;
        }
        self.replica.checkpoint_incomplete();
        for id in core::mem::take(&mut self.transfers.unsaved) {
            self.registers.acceptor(id).store_again();
            self.replica.mark_orphaned(id);
            self.drive_acceptor(id);
        }
        if self.transfers.target_is_unsaved {
            self.save_target_layout();
        }
        for id in self.registers.forgotten() {
            self.ask_registers_of(id);
        }
        if self.transfers.needs_review {
            self.advance_transfers();
            let count = self.registers.count();
            let moving: Vec<PartitionId> =
                count.partitions().filter(|id| self.takes_part_in_transfer(*id)).collect();
            for id in &moving {
                self.exchange_for_transfer(*id);
                self.tell_progress(*id);
            }
            self.transfers.needs_review = !moving.is_empty()
                || count
                    .partitions()
                    .any(|id| !self.is_settled(id) || !self.registers.remembers_promises(id));
        }
        self.advance_own_status();
        self.offer_orphans();
        self.reroute_hints();
        self.renew_plan();
    }

    /// Plans again if the target layout counts on a node that is leaving or removed. That happens
    /// when two operators change the cluster on both sides of a network partition. The first
    /// healthy active member does it for all.
    fn renew_plan(&mut self) {
        let Some(target_layout) = &self.transfers.target_layout else { return };
        let Some(sets) = &target_layout.sets else { return };
        let is_out = |node| self.status_of(node).is_none_or(|is| is >= MemberStatus::Leaving);
        let active = self.current_members().filter(|(_, m)| m.status == MemberStatus::Active);
        let first = active.map(|(node, _)| node).find(|node| self.is_healthy(*node));
        if first != Some(self.config.node) || !sets.iter().flatten().any(is_out) {
            return;
        }
        let (count, n) = (self.registers.count(), self.registers.replication());
        let members: Vec<RingMember> = self.counted_on();
        let Ok(old) = Layout::new(count, n, sets.clone(), 1) else { return };
        // With too few members left, no plan is possible until operators add some.
        let Ok(plan) = rebalance(Some(&old), &members, n, count) else { return };
        self.counters.plans_renewed += 1;
        let sets = plan.layout.iter().map(|(_, set)| *set).collect();
        self.adopt_target_layout(self.next_target_layout(Some(sets)), None);
    }

    pub(super) fn takes_part_in_transfer(&self, id: PartitionId) -> bool {
        self.registers.register(id).movement.is_some()
            && self.registers.is_involved(id, self.config.node)
    }

    /// Advances every reconfiguration that this node drives, and begins more of them.
    fn advance_transfers(&mut self) {
        for id in self.registers.count().partitions() {
            let goal = self.goal(id);
            let needs = self.registers.register(id).movement.is_some() || goal != Goal::Finish;
            if !needs || !self.drives(id) {
                self.transfers.drivers.remove(&id);
            } else if !self.is_yet_to_begin(id, goal) {
                self.step(id, goal);
            }
        }
        self.begin_transfers();
    }

    /// Whether a partition needs a new reconfiguration that this node does not drive yet.
    fn is_yet_to_begin(&self, id: PartitionId, goal: Goal) -> bool {
        let register = self.registers.register(id);
        register.movement.is_none_or(|movement| movement.stage == Stage::Committed)
            && goal != Goal::Finish
            && !self.transfers.drivers.contains_key(&id)
    }

    /// Begins as many reconfigurations as `DRIVERS_MAX` and the background budget allow.
    fn begin_transfers(&mut self) {
        let allowed = self.share_of(DRIVERS_MAX).max(DRIVERS_MIN);
        let mut room = allowed.saturating_sub(self.transfers_under_way());
        for id in self.registers.count().partitions() {
            if room == 0 {
                return;
            }
            let goal = self.goal(id);
            if !self.is_yet_to_begin(id, goal) || !self.drives(id) {
                continue;
            }
            if !self.has_background_room(Work::Transfer) {
                return self.resume_when_budget_allows(Work::Transfer);
            }
            room -= 1;
            self.spend(Work::Transfer, RECONFIGURATION_UNITS);
            self.counters.moves_begun += 1;
            self.step(id, goal);
        }
    }

    /// Resumes work that the background budget held back, as soon as the budget has room.
    pub(super) fn resume_when_budget_allows(&mut self, work: Work) {
        let next = self.next_background_room(work);
        self.transfers.resume_at = Some(self.transfers.resume_at.map_or(next, |at| at.min(next)));
    }

    /// Begins the reconfigurations and offers that waited for the background budget.
    pub(super) fn resume_transfers(&mut self) {
        if self.transfers.resume_at.is_some_and(|at| at <= self.now.monotonic) {
            self.transfers.resume_at = None;
            if !self.is_stopped() {
                self.begin_transfers();
                self.offer_orphans();
            }
        }
    }

    /// How many reconfigurations this node drives. It leaves out those that make no progress or
    /// need an unhealthy node: they may take long, and must not keep others from beginning.
    fn transfers_under_way(&self) -> usize {
        let is_under_way = |(id, driver): &(&PartitionId, &Driver)| {
            let unchanged = self.now.monotonic.saturating_since(self.stalled_since(**id));
            let everyone = driver.known().everyone();
            unchanged < STUCK_AFTER && everyone.into_iter().all(|node| self.is_healthy(node))
        };
        self.transfers.drivers.iter().filter(is_under_way).count()
    }

    /// Whether this node drives a partition's reconfiguration. The first healthy node of its sets
    /// does, and so does a member that has forgotten its votes.
    fn drives(&self, id: PartitionId) -> bool {
        let here = self.config.node;
        if self.is_removed(here) {
            // The members ignore a removed node.
            return false;
        }
        let register = self.registers.register(id);
        let forgot = !self.registers.remembers_promises(id) && register.current.contains(here);
        let up = |node: &NodeId| {
            self.is_healthy(*node) && (*node != here || self.registers.remembers_promises(id))
        };
        let everyone = register.everyone();
        // If the configuration stands still, the other nodes drive it too, in turn: they may reach
        // nodes that the first one does not.
        let place = everyone.iter().position(|node| *node == here);
        let patience = self.config.timing.move_interval * TAKEOVER_INTERVALS;
        let waited = self.now.monotonic.saturating_since(self.unchanged_since(id));
        let takes_over = place
            .and_then(|place| u32::try_from(place).ok())
            .is_some_and(|place| place > 0 && waited >= patience * place);
        forgot || takes_over || everyone.into_iter().find(up) == Some(here)
    }

    /// Since when a reconfiguration has made no progress.
    fn stalled_since(&self, id: PartitionId) -> Instant {
        self.transfers.progressed_at.get(&id).copied().unwrap_or(self.transfers.started)
    }

    fn unchanged_since(&self, id: PartitionId) -> Instant {
        self.transfers.changed_at.get(&id).copied().unwrap_or(self.transfers.started)
    }

    fn step(&mut self, id: PartitionId, goal: Goal) {
        let known = *self.registers.register(id);
        let driver = self.transfers.drivers.entry(id).or_insert_with(|| Driver::new(known, goal));
        if driver.wish() != goal {
            driver.want(goal);
        }
        if driver.step().is_err() {
            self.counters.moves_refused += 1;
        }
        self.drive_driver(id);
        self.tell_own_progress(id);
    }

    pub(super) fn driver_answered(&mut self, from: NodeId, id: PartitionId, answer: &Answer) {
        if let Some(driver) = self.transfers.drivers.get_mut(&id) {
            driver.answered(from, answer);
            self.drive_driver(id);
        }
    }

    fn drive_driver(&mut self, id: PartitionId) {
        self.give_up_removed(id);
        while let Some(driver) = self.transfers.drivers.get_mut(&id)
            && let Some(effect) = driver.poll_effect()
        {
            match effect {
                DriverEffect::Send { to, request } if to == self.config.node => {
                    self.register_requested(to, id, request);
                }
                DriverEffect::Send { to, request } => {
                    let bytes = request.encode();
                    let message = PeerMessage::RegisterRequest { partition: id, bytes };
                    self.send(to, Lane::Background, message);
                }
                DriverEffect::Entered(register) => {
                    self.learn_register(id, &register);
                    self.tell_own_progress(id);
                }
            }
        }
        let ended = self.transfers.drivers.get(&id).is_some_and(Driver::is_done);
        if ended && self.transfers.drivers.remove(&id).is_some() {
            self.counters.moves_ended += 1;
            // Another one may begin at once.
            self.transfers.resume_at = Some(self.now.monotonic);
        }
    }

    /// Lets a driver go on without removed nodes: it waits neither for the data that they hold nor
    /// for them to receive any.
    fn give_up_removed(&mut self, id: PartitionId) {
        let Some(driver) = self.transfers.drivers.get(&id) else { return };
        let removed: Vec<NodeId> =
            driver.known().everyone().into_iter().filter(|node| self.is_removed(*node)).collect();
        if let Some(driver) = self.transfers.drivers.get_mut(&id) {
            for node in removed {
                driver.give_up(node);
            }
        }
    }
}

/// Whether a reconfiguration keeps the current set and only begins a new epoch.
fn is_renewal(register: &Register, next: dynamo_ring::ReplicaSet) -> bool {
    register.current.same_members(&next)
}
