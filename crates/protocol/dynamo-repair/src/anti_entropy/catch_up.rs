//! The catch-up phase of a session: it avoids scanning the leaves that differed at the opening.
//!
//! 1. Each side asks for the dots that it lacks, and gets their records. An incomplete initiator has no
//!    clock, so it asks for whole leaves instead.
//! 2. The initiator compares the leaves again. A leaf is verified if both sides have had the same sum at
//!    any time since their openings, or if only the order of its writes has prevented that.
//!
//! Only the second step counts towards joining the clocks. If the first step leaves out a record, its leaf
//! still differs and is scanned.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::{NodePath, Sum};
use dynamo_messages::repair::CatchUpStep;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, ObjectName, PartitionId, Position};
use dynamo_versioning::{DotClock, Record};

use super::event::{PartitionState, Partitions};
use super::exchange::Exchange;
use super::push::{Page, Push};
use super::sum_history::{histories, meet};

/// Comparisons that may end with differing leaves before those leaves are scanned. The later ones give
/// both sides time to collect the same garbage.
const ROUNDS_MAX: u8 = 4;
/// The pause of the session divided by the time between two comparisons.
const ROUNDS_PER_PAUSE: u32 = 4;

/// One side of the catch-up phase.
#[derive(Debug)]
pub(super) struct CatchUp {
    partition: PartitionId,
    is_initiator: bool,
    /// The [change count](Partitions::change_count) at this side's opening.
    opened_at: u64,
    stage: Stage,
    /// What the other side has asked for; `None` until it asks.
    push: Option<Push>,
    /// At the initiator: the leaves that are not verified yet.
    leaves: BTreeSet<NodePath>,
    /// At an incomplete initiator: where the fill of an earlier session has stopped.
    pub(super) fill_from: Option<Position>,
    pause: Duration,
    rounds: u8,
    effects: VecDeque<CatchUpAction>,
}

#[derive(Debug)]
enum Stage {
    /// The phase has not begun, and may never begin.
    Idle,
    /// The initiator waits for writes that are in flight, before it asks for records.
    Pausing(Instant),
    /// Records are being sent. The responder says when it has finished.
    Pushing { is_responder_done: bool },
    /// The initiator waits for the next comparison.
    Resting(Instant),
    /// The initiator waits for the responder's sums. It keeps its own from the time of the question, in case
    /// the responder lags behind.
    Comparing(BTreeSet<(NodePath, Sum)>),
    /// The initiator has finished, or the responder only answers comparisons from now on.
    Over,
}

/// What the session must do.
#[derive(Debug)]
pub(super) enum CatchUpAction {
    Send(CatchUpStep),
    Read(Page),
    /// The phase is over at the initiator, and these leaves still differ.
    Scan {
        leaves: Vec<NodePath>,
    },
}

/// The parts of the session and the node that the phase works on.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) partitions: &'a dyn Partitions,
    pub(super) copy: PartitionState<'a>,
    /// The other side's clock at its opening.
    pub(super) theirs: &'a Arc<DotClock>,
    pub(super) exchange: &'a mut Exchange,
}

impl CatchUp {
    pub(super) fn new(partition: PartitionId, is_initiator: bool, opened_at: u64) -> Self {
        Self {
            partition,
            is_initiator,
            opened_at,
            stage: Stage::Idle,
            push: None,
            leaves: BTreeSet::new(),
            fill_from: None,
            pause: Duration::ZERO,
            rounds: 0,
            effects: VecDeque::new(),
        }
    }

    /// Begins the phase at the initiator, which has found these leaves to differ.
    pub(super) fn begin(&mut self, now: Instant, leaves: Vec<NodePath>, pause: Duration) {
        (self.leaves, self.pause) = (BTreeSet::from_iter(leaves), pause);
        self.stage = Stage::Pausing(now + pause);
    }

    /// Takes in a message. One that does not fit the stage is a duplicate, and is ignored.
    pub(super) fn receive(&mut self, context: &mut Context<'_>, step: CatchUpStep) {
        match (step, &mut self.stage) {
            (CatchUpStep::Pull { dots }, Stage::Idle) if !self.is_initiator => {
                self.pull(context);
                self.push = Some(Push::writes(dots));
            }
            (CatchUpStep::Pull { dots }, Stage::Pushing { .. }) => {
                self.push.get_or_insert_with(|| Push::writes(dots));
            }
            (CatchUpStep::Fill { leaves, records, from }, Stage::Idle) if !self.is_initiator => {
                self.stage = Stage::Pushing { is_responder_done: false };
                let from = from.map(|from| (context.copy.tree.leaf_of(from), from));
                self.push = Some(Push::fill(leaves, from, records, context.copy.records));
            }
            (CatchUpStep::Pushed, Stage::Pushing { is_responder_done }) => {
                *is_responder_done = true
            }
            (CatchUpStep::Compare { leaves }, Stage::Over) if !self.is_initiator => {
                let sums = self.sums_of(context, &BTreeSet::from_iter(leaves)).collect();
                self.send(CatchUpStep::Sums { sums });
            }
            (CatchUpStep::Sums { sums }, Stage::Comparing(earlier)) => {
                let mut ours = core::mem::take(earlier);
                let latest: Vec<_> = self.sums_of(context, &self.leaves).collect();
                ours.extend(&latest);
                for (leaf, _) in sums.iter().filter(|sum| ours.contains(sum)) {
                    self.leaves.remove(leaf);
                }
                let (ours, theirs) = (histories(latest), histories(sums));
                self.leaves.retain(|leaf| {
                    !ours
                        .get(leaf)
                        .zip(theirs.get(leaf))
                        .is_some_and(|(ours, theirs)| meet(ours, theirs))
                });
                self.end_round(context.now);
            }
            _ => {}
        }
    }

    /// Takes in a page that [`CatchUpAction::Read`] asked for.
    pub(super) fn page_read(
        &mut self,
        exchange: &mut Exchange,
        records: Vec<(ObjectName, Record)>,
        next: Option<Position>,
    ) {
        if let Some(push) = &mut self.push {
            push.page_read(exchange, records, next);
        }
    }

    /// Does whatever is due.
    pub(super) fn advance(&mut self, context: &mut Context<'_>) {
        if matches!(self.stage, Stage::Pausing(until) if until <= context.now) {
            if context.exchange.is_incomplete_here() {
                self.fill(context);
            } else {
                self.pull(context);
            }
        }
        if let (Stage::Pushing { is_responder_done }, Some(push)) = (&self.stage, &mut self.push) {
            let page = push.advance(context.exchange, self.partition, context.partitions);
            self.effects.extend(page.map(CatchUpAction::Read));
            if !push.is_done(context.exchange) {
                return;
            }
            if !self.is_initiator {
                self.stage = Stage::Over;
                self.send(CatchUpStep::Pushed);
            } else if *is_responder_done {
                self.stage = Stage::Resting(context.now);
            }
        }
        if matches!(self.stage, Stage::Resting(until) if until <= context.now) {
            self.stage = Stage::Comparing(self.sums_of(context, &self.leaves).collect());
            self.send(CatchUpStep::Compare { leaves: self.leaves.iter().copied().collect() });
        }
    }

    pub(super) fn poll_action(&mut self) -> Option<CatchUpAction> {
        self.effects.pop_front()
    }

    /// When [`advance`](Self::advance) is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        match self.stage {
            Stage::Pausing(until) | Stage::Resting(until) => Some(until),
            Stage::Idle | Stage::Pushing { .. } | Stage::Comparing(_) | Stage::Over => None,
        }
    }

    /// Whether the phase has begun, and [`advance`](Self::advance) may have something to do.
    pub(super) fn is_running(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Over)
    }

    /// Whether an answer of the other side or the disk is outstanding.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Pushing { .. } | Stage::Comparing(_))
    }

    fn pull(&mut self, context: &mut Context<'_>) {
        let mut dots = context.theirs.dots.clone();
        dots.subtract(&context.copy.clock.dots);
        context.exchange.accept_pushes();
        self.stage = Stage::Pushing { is_responder_done: false };
        self.send(CatchUpStep::Pull { dots });
    }

    fn fill(&mut self, context: &mut Context<'_>) {
        context.exchange.accept_pushes();
        (self.stage, self.push) =
            (Stage::Pushing { is_responder_done: false }, Some(Push::Nothing));
        let leaves = self.leaves.iter().copied().collect();
        self.send(CatchUpStep::Fill {
            leaves,
            records: context.copy.records,
            from: self.fill_from,
        });
    }

    /// The sums that these leaves have had here since the opening, as far as they are known: the present
    /// ones, and then the earlier ones, oldest first.
    fn sums_of<'a>(
        &self,
        context: &'a Context<'_>,
        leaves: &'a BTreeSet<NodePath>,
    ) -> impl Iterator<Item = (NodePath, Sum)> + use<'a> {
        let mut since = self.opened_at;
        if planted(PlantedBug::SumFromBeforeOpeningCounts) {
            since = 0;
        }
        let tree = context.copy.tree;
        let current = leaves.iter().filter_map(|leaf| Some((*leaf, tree.sum(*leaf)?)));
        let earlier = context.partitions.earlier_sums(self.partition, since).into_iter();
        current.chain(earlier.filter(|(leaf, _)| leaves.contains(leaf)))
    }

    fn end_round(&mut self, now: Instant) {
        self.rounds += 1;
        if self.leaves.is_empty() || self.rounds == ROUNDS_MAX {
            let leaves = core::mem::take(&mut self.leaves).into_iter().collect();
            self.stage = Stage::Over;
            self.effects.push_back(CatchUpAction::Scan { leaves });
        } else {
            self.stage = Stage::Resting(now + self.pause / ROUNDS_PER_PAUSE);
        }
    }

    fn send(&mut self, step: CatchUpStep) {
        self.effects.push_back(CatchUpAction::Send(step));
    }
}
