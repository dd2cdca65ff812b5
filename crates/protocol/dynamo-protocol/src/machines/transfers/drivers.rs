//! Chooses the reconfigurations that this node drives, and carries out what their drivers ask for.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_register::{Answer, Driver, DriverEffect, Goal, Memory, Stage};
use dynamo_repair::budget::Work;
use dynamo_types::{Instant, NodeId, PartitionId};

use super::{TransferFacts, Transfers};

use crate::machines::base::{EPOCH_UNITS, RECONFIGURATION_UNITS};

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
/// From this many reconfigurations in a row, a partition counts as restarting. A plan needs one, and
/// a lost disk two or three.
const RESTARTING_FROM: u32 = 10;
/// For how long after the latest of them the partition still counts as restarting.
const RESTARTING_FOR: Duration = Duration::from_secs(60);

impl TransferFacts<'_> {
    /// Whether this node has forgotten its promises about the partition, or its copy has lost votes. It
    /// counts again from the next epoch on. A node outside the replica set needs that epoch too: a later
    /// transfer may add it to the set, and its copy would otherwise stay incomplete while any replica is down.
    pub(super) fn needs_next_epoch(&self, id: PartitionId) -> bool {
        !self.registers.remembers_promises(id)
            || self.base.replica.copies.awaits_next_configuration(id)
    }

    pub(super) fn needs_any_epoch(&self) -> bool {
        self.registers.count().partitions().any(|id| self.needs_next_epoch(id))
    }

    /// Whether a partition is being reconfigured, or needs a further reconfiguration.
    pub(super) fn is_unfinished(&self, id: PartitionId) -> bool {
        !self.placement.is_settled(self.registers, id) || self.needs_next_epoch(id)
    }

    /// The number of partitions for which this node keeps beginning reconfigurations, because none of
    /// them achieves its purpose. Each one ends, so they never look stalled.
    pub(crate) fn restarting(&self) -> usize {
        let is_restarting = |(count, latest): &&(u32, Instant)| {
            *count >= RESTARTING_FROM
                && self.base.now.monotonic.saturating_since(*latest) < RESTARTING_FOR
        };
        self.state.attempts.values().filter(is_restarting).count()
    }

    fn has_forgotten_role(&self, id: PartitionId) -> bool {
        !self.registers.remembers_promises(id) && self.registers.is_involved(id, self.base.here)
    }

    /// What the target layout asks of a partition, or a new epoch with the same set if this node
    /// needs one.
    pub(super) fn goal(&self, id: PartitionId) -> Goal {
        let register = self.registers.register(id);
        if self.renews_from_outside(id) {
            return register.movement.map_or(Goal::Move(register.current), |_| Goal::Finish);
        }
        // An undecided transfer may wait for this copy to be complete, which needs another configuration
        // first. So the transfer begins again.
        let blocks_transfer = register.movement.is_some()
            && !register.is_decided()
            && register.current.contains(self.base.here)
            && self.base.replica.copies.awaits_next_configuration(id);
        match self.planned_goal(id) {
            _ if blocks_transfer => Goal::Cancel,
            Goal::Finish if register.movement.is_none() && self.needs_next_epoch(id) => {
                Goal::Move(register.current)
            }
            goal => goal,
        }
    }

    /// Whether this node drives a new epoch with the same replicas for a partition that it does not hold.
    /// It yields to any other reconfiguration, because that ends the epoch too.
    fn renews_from_outside(&self, id: PartitionId) -> bool {
        let register = self.registers.register(id);
        let healthy = register.current.iter().filter(|node| self.base.is_healthy(*node));
        // While the node is still asking, it would have to abstain from the new epoch as well.
        matches!(self.registers.memory(id), Memory::Abstains { .. })
            && !register.current.contains(self.base.here)
            && register.movement.is_none_or(|movement| {
                movement.next == register.current && self.state.drivers.contains_key(&id)
            })
            && healthy.count() >= register.majority()
    }

    /// The goal of the target layout, unless it changes the size of the set while no majority of the next
    /// set is healthy. Puts need both sets, so dead joining nodes would stop a set that works by itself.
    fn planned_goal(&self, id: PartitionId) -> Goal {
        let register = self.registers.register(id);
        let undecided = register.movement.filter(|_| !register.is_decided());
        let goal = self.placement.goal(self.registers, id);
        let next = match goal {
            Goal::Move(next) => Some(next),
            Goal::Finish => undecided.map(|movement| movement.next),
            Goal::Cancel => None,
        };
        let must_wait = next.is_some_and(|next| {
            let is_up =
                |node: &NodeId| self.base.is_healthy(*node) && !self.membership.is_removed(*node);
            next.len() != register.settled_set().len()
                && next.iter().filter(is_up).count() < next.replication().majority().into()
        });
        match (must_wait, undecided) {
            (false, _) => goal,
            (true, Some(_)) => Goal::Cancel,
            (true, None) => Goal::Finish,
        }
    }

    /// Whether this node drives a partition's reconfiguration. The first healthy node of its sets
    /// does, and so does a node that needs the next epoch.
    pub(super) fn drives(&self, id: PartitionId) -> bool {
        let here = self.base.here;
        if self.membership.is_removed(here) {
            // The members ignore a removed node.
            return false;
        }
        let register = self.registers.register(id);
        // No replica could vote for the next epoch of a lone one that has forgotten its promises.
        let needs_epoch =
            self.needs_next_epoch(id) && register.current.contains(here) && !self.is_lost_alone(id);
        let up = |node: &NodeId| {
            self.base.is_healthy(*node) && (*node != here || self.registers.remembers_promises(id))
        };
        let everyone = register.everyone();
        // If the configuration stands still, the other nodes drive it too, in turn: they may reach
        // nodes that the first one does not.
        let place = everyone.iter().position(|node| *node == here);
        let patience = self.base.config.timing.move_interval * TAKEOVER_INTERVALS;
        let waited = self.base.now.monotonic.saturating_since(self.unchanged_since(id));
        let takes_over = place
            .and_then(|place| u32::try_from(place).ok())
            .is_some_and(|place| place > 0 && waited >= patience * place);
        needs_epoch
            || takes_over
            || self.renews_from_outside(id)
            || everyone.into_iter().find(up) == Some(here)
    }

    /// Whether a partition is misplaced, or this node has forgotten its promises for it, and
    /// nothing has advanced for `STUCK_AFTER`. Perhaps other members have forgotten their promises
    /// too, and those that remember are no majority.
    pub(super) fn is_stuck(&self, id: PartitionId) -> bool {
        let waited = self.base.now.monotonic.saturating_since(self.stalled_since(id));
        (!self.placement.is_settled(self.registers, id) || self.has_forgotten_role(id))
            && waited >= STUCK_AFTER
    }

    /// Since when a reconfiguration has made no progress.
    fn stalled_since(&self, id: PartitionId) -> Instant {
        self.state.progressed_at.get(&id).copied().unwrap_or(self.state.started)
    }

    fn unchanged_since(&self, id: PartitionId) -> Instant {
        self.state.changed_at.get(&id).copied().unwrap_or(self.state.started)
    }
}

impl Transfers<'_> {
    /// Advances every reconfiguration that this node drives, and begins more of them.
    pub(super) fn advance_transfers(&mut self) {
        for id in self.registers.count().partitions() {
            let goal = self.facts().goal(id);
            let needs = self.registers.register(id).movement.is_some() || goal != Goal::Finish;
            if !needs || !self.facts().drives(id) {
                self.state.drivers.remove(&id);
            } else if !self.is_yet_to_begin(id, goal) {
                self.step(id, goal);
            }
        }
        self.state.needs_epochs = self.facts().needs_any_epoch();
        self.begin_transfers();
    }

    /// Whether a partition needs a new reconfiguration that this node does not drive yet.
    fn is_yet_to_begin(&self, id: PartitionId, goal: Goal) -> bool {
        let register = self.registers.register(id);
        register.movement.is_none_or(|movement| movement.stage == Stage::Committed)
            && goal != Goal::Finish
            && !self.state.drivers.contains_key(&id)
    }

    /// Begins as many reconfigurations as `DRIVERS_MAX` and the background budget allow.
    pub(super) fn begin_transfers(&mut self) {
        // A proposal on an outdated configuration would hide that the disk has missed a transfer (history 147).
        if self.base.is_starting {
            return;
        }
        let under_way = self.transfers_under_way();
        // Reconfigurations that begin together share the turns and syncs of their votes.
        let room_within =
            |allowed: usize| if 2 * under_way <= allowed { allowed - under_way } else { 0 };
        let transfer_room = room_within(self.base.share_of(DRIVERS_MAX).max(DRIVERS_MIN));
        // New epochs with the same replicas move no data, and every refill waits for one.
        let room = if self.state.needs_epochs { room_within(DRIVERS_MAX) } else { transfer_room };
        if room == 0 {
            return;
        }
        // This node's own partitions come first, because their refill waits for the new epoch.
        let (own, others): (Vec<_>, Vec<_>) = self
            .registers
            .count()
            .partitions()
            .partition(|id| self.registers.is_involved(*id, self.base.here));
        let mut begun = 0;
        for id in own.into_iter().chain(others) {
            if begun == room {
                return;
            }
            let goal = self.facts().goal(id);
            let keeps_set = goal == Goal::Move(self.registers.register(id).current);
            let has_room = keeps_set || begun < transfer_room;
            if !has_room || !self.is_yet_to_begin(id, goal) || !self.facts().drives(id) {
                continue;
            }
            if !self.base.has_background_room(Work::Transfer) {
                return self.resume_when_budget_allows(Work::Transfer);
            }
            begun += 1;
            self.base
                .spend(Work::Transfer, if keeps_set { EPOCH_UNITS } else { RECONFIGURATION_UNITS });
            self.base.counters.moves_begun += 1;
            let earlier = self.state.attempts.get(&id).map_or(0, |(count, _)| *count);
            self.state.attempts.insert(id, (earlier.saturating_add(1), self.base.now.monotonic));
            self.step(id, goal);
        }
    }

    /// How many reconfigurations this node drives. It leaves out those that make no progress or
    /// need an unhealthy node: they may take long, and must not keep others from beginning.
    fn transfers_under_way(&self) -> usize {
        let is_under_way = |(id, driver): &(&PartitionId, &Driver)| {
            let unchanged =
                self.base.now.monotonic.saturating_since(self.facts().stalled_since(**id));
            let everyone = driver.known().everyone();
            unchanged < STUCK_AFTER && everyone.into_iter().all(|node| self.base.is_healthy(node))
        };
        self.state.drivers.iter().filter(is_under_way).count()
    }

    fn step(&mut self, id: PartitionId, goal: Goal) {
        let known = *self.registers.register(id);
        let driver = self.state.drivers.entry(id).or_insert_with(|| Driver::new(known, goal));
        if driver.wish() != goal {
            driver.want(goal);
        }
        if driver.step().is_err() {
            self.base.counters.moves_refused += 1;
        }
        self.drive_driver(id);
        self.tell_own_progress(id);
    }

    pub(super) fn driver_answered(&mut self, from: NodeId, id: PartitionId, answer: &Answer) {
        if let Some(driver) = self.state.drivers.get_mut(&id) {
            driver.answered(from, answer);
            self.drive_driver(id);
        }
    }

    pub(super) fn drive_driver(&mut self, id: PartitionId) {
        self.give_up_removed(id);
        while let Some(driver) = self.state.drivers.get_mut(&id)
            && let Some(effect) = driver.poll_effect()
        {
            match effect {
                DriverEffect::Send { to, request } if to == self.base.here => {
                    self.register_requested(to, id, request);
                }
                DriverEffect::Send { to, request } => self.send_register_request(to, id, &request),
                DriverEffect::Entered(register) => {
                    self.learn_register(id, &register);
                    self.tell_own_progress(id);
                }
            }
        }
        let ended = self.state.drivers.get(&id).is_some_and(Driver::is_done);
        if ended && self.state.drivers.remove(&id).is_some() {
            self.base.counters.moves_ended += 1;
            // Others may begin at once.
            self.state.resume_at = Some(self.base.now.monotonic);
        }
    }

    /// Lets a driver go on without removed nodes: it waits neither for the data that they hold nor
    /// for them to receive any.
    fn give_up_removed(&mut self, id: PartitionId) {
        let Some(driver) = self.state.drivers.get_mut(&id) else { return };
        for node in driver.known().everyone() {
            if self.membership.is_removed(node) {
                driver.give_up(node);
            }
        }
    }
}
