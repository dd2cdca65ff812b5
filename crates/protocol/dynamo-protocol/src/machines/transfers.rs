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
//!
//! | module | subject |
//! |---|---|
//! | `plans`, `target_layout` | what operators ask for, and how it reaches all members |
//! | `resizing` | which N a plan has, and when N may change |
//! | `drivers`, `progress` | the reconfigurations that this node drives, and the data that they wait for |
//! | `configurations` | this node's promises and votes, and what follows from a new configuration |
//! | `forgetful` | the other members that have forgotten their promises |
//! | `lone_replicas` | a partition's only replica after the loss of its disk |
//! | `orphans`, `own_status` | the last steps of a node that gives up a partition, joins or leaves |
//! | `view` | the transfers as operators see them |

mod configurations;
mod drivers;
mod forgetful;
mod lone_replicas;
mod orphans;
mod own_status;
mod plans;
mod progress;
mod resizing;
mod target_layout;
mod view;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use dynamo_messages::Reply;
use dynamo_register::Driver;
use dynamo_repair::budget::Work;
use dynamo_replica::Registers;
use dynamo_types::{Instant, NodeId, PartitionId, RegisterTag};

use crate::config::{NodeConfig, Recovered};
use crate::event::ClientId;
use crate::machines::anti_entropy::{AntiEntropy, AntiEntropyState};
use crate::machines::base::Base;
use crate::machines::handoff::HandoffState;
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;
use crate::machines::reports::{Reports, ReportsState};
use orphans::{Offer, Taken};
use progress::Handover;

pub(crate) use plans::Commit;
pub(crate) use target_layout::LayoutOrigin;

#[derive(Debug, Default)]
pub(crate) struct TransfersState {
    /// Whether the shell still waits for [`Effect::IncompletenessRecorded`].
    loss_is_unconfirmed: bool,
    /// Since when this leaving node holds nothing, and only serves its last clients.
    draining_since: Option<Instant>,
    /// Whether a reconfiguration may need attention. If not, a round looks at none.
    needs_review: bool,
    /// Whether the disk refused the target layout, so that the next round has to store it again.
    target_is_unsaved: bool,
    /// How many stores of the target layout were requested. The last one has this number.
    target_stores: u64,
    /// Commits to confirm to their operators once the store with this number has ended.
    commits: Vec<(u64, ClientId, Reply)>,
    drivers: BTreeMap<PartitionId, Driver>,
    /// Partitions whose new configuration this node has not passed on yet.
    changed: BTreeSet<PartitionId>,
    /// Nodes with which this node now shares other partitions than anti-entropy knows of.
    reshare: BTreeSet<NodeId>,
    /// Partitions whose configuration the disk refused to store.
    unsaved: BTreeSet<PartitionId>,
    /// The nodes from which this node has everything that a reconfiguration demands, and the
    /// configuration under which that was reached.
    caught_up_with: BTreeMap<PartitionId, (RegisterTag, BTreeSet<NodeId>)>,
    /// For each committed transfer, the nodes with which this node has exchanged since the commit.
    synced_with: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// For a leaving node: the new members that have all of its data.
    handed_to: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Partitions that this node has left before every new member confirmed that it has everything.
    handovers: BTreeMap<PartitionId, Handover>,
    /// Partitions that all new members have in full: this node need not offer its copy.
    handed_over: BTreeSet<PartitionId>,
    /// The offer under way of orphaned data to the nodes that now hold its partition.
    offer: Option<Offer>,
    /// How much of its orphaned data other members have taken, for each partition not yet finished.
    orphans_taken: BTreeMap<PartitionId, Taken>,
    /// The partition whose orphaned data was offered last.
    offered_last: PartitionId,
    /// When this node last saw a partition's configuration change, for each reconfiguration under
    /// way.
    changed_at: BTreeMap<PartitionId, Instant>,
    /// When each reconfiguration last made progress. A change need not be progress: two drivers
    /// that outbid each other change the configuration forever.
    progressed_at: BTreeMap<PartitionId, Instant>,
    /// How many reconfigurations this node has begun since a partition last needed none, and when it
    /// began the latest. At most one entry for each partition.
    attempts: BTreeMap<PartitionId, (u32, Instant)>,
    /// When other replicas last asked for a partition's configuration in its present epoch. At most
    /// one entry for each replica of each partition.
    asked_at: BTreeMap<PartitionId, BTreeMap<NodeId, Instant>>,
    /// When this node learned of each partition's present epoch, unless it started with it.
    epoch_began: BTreeMap<PartitionId, Instant>,
    /// The members that have told this node the configuration of a partition whose lone replica it is,
    /// since it lost its disk. At most one entry for each member and each such partition.
    answered_by: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Whether a member has shown this process the same partition configurations as its own.
    has_agreed_with_member: bool,
    started: Instant,
    /// When the next round looks at all reconfigurations.
    at: Instant,
    /// When the background budget has room for more of them.
    resume_at: Option<Instant>,
    /// Whether this node needed a new epoch for any partition at the last review.
    needs_epochs: bool,
}

pub(crate) struct Transfers<'a> {
    pub(crate) state: &'a mut TransfersState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a mut Registers,
    pub(crate) placement: &'a mut PlacementState,
    pub(crate) handoff: &'a mut HandoffState,
    pub(crate) reports: &'a mut ReportsState,
    pub(crate) anti_entropy: &'a mut AntiEntropyState,
}

/// Like [`Transfers`], for the questions that change nothing.
pub(crate) struct TransferFacts<'a> {
    pub(crate) state: &'a TransfersState,
    pub(crate) base: &'a Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
}

impl TransfersState {
    pub(crate) fn new(config: &NodeConfig, recovered: &Recovered, now: Instant) -> Self {
        Self {
            loss_is_unconfirmed: recovered.incomplete,
            needs_review: true,
            started: now,
            at: now + config.timing.move_interval,
            ..Self::default()
        }
    }

    pub(crate) fn has_agreed_with_member(&self) -> bool {
        self.has_agreed_with_member
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.resume_at.map_or(self.at, |resume_at| resume_at.min(self.at))
    }
}

impl Transfers<'_> {
    fn facts(&self) -> TransferFacts<'_> {
        let Self { state, base, membership, registers, placement, .. } = self;
        TransferFacts { state, base, membership, registers, placement }
    }

    fn reports(&mut self) -> Reports<'_> {
        let Self { reports: state, base, membership, registers, .. } = self;
        Reports { state, base, membership, registers }
    }

    fn anti_entropy_machine(&mut self) -> AntiEntropy<'_> {
        let Self { anti_entropy: state, base, membership, registers, reports, .. } = self;
        AntiEntropy { state, base, membership, registers, reports }
    }

    /// Advances all reconfigurations, about once a second. Returns whether it did.
    pub(crate) fn run_round(&mut self) -> bool {
        if self.base.now.monotonic < self.state.at {
            return false;
        }
        let interval = self.base.config.timing.move_interval;
        let soon = if self.state.draining_since.is_some() { interval / 10 } else { interval };
        self.state.at = self.base.now.monotonic + soon;
        if self.base.replica.is_stopped() {
            return false;
        }
        self.base.replica.copies.checkpoint_incomplete();
        for id in core::mem::take(&mut self.state.unsaved) {
            self.registers.acceptor(id).store_again();
            self.base.replica.mark_orphaned(id);
            self.drive_acceptor(id);
        }
        if self.state.target_is_unsaved {
            self.save_target_layout();
        }
        self.ask_forgotten_registers();
        if self.state.needs_review {
            self.advance_transfers();
            let count = self.registers.count();
            let moving: Vec<PartitionId> =
                count.partitions().filter(|id| self.registers.is_in_transfer(*id)).collect();
            for id in &moving {
                self.exchange_for_transfer(*id);
                self.tell_progress(*id);
            }
            let mut attempts = core::mem::take(&mut self.state.attempts);
            attempts.retain(|id, _| self.facts().is_unfinished(*id));
            self.state.attempts = attempts;
            self.state.needs_review =
                !moving.is_empty() || count.partitions().any(|id| self.facts().is_unfinished(id));
        }
        true
    }

    /// A refill counts only in a new epoch, so a node that has lost its disk brings its next round forward.
    pub(crate) fn start_ended(&mut self) {
        self.ask_forgotten_registers();
        if self.facts().needs_any_epoch() {
            let soon = self.base.now.monotonic + self.base.config.timing.move_interval / 4;
            self.state.at = self.state.at.min(soon);
        }
    }

    /// Resumes work that the background budget held back, as soon as the budget has room.
    fn resume_when_budget_allows(&mut self, work: Work) {
        let next = self.base.next_background_room(work);
        self.state.resume_at = Some(self.state.resume_at.map_or(next, |at| at.min(next)));
    }

    /// Begins the reconfigurations and offers that waited for the background budget.
    pub(crate) fn resume_transfers(&mut self) {
        if self.state.resume_at.is_some_and(|at| at <= self.base.now.monotonic) {
            self.state.resume_at = None;
            if !self.base.replica.is_stopped() {
                self.begin_transfers();
                self.offer_orphans();
            }
        }
    }
}
