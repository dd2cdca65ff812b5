//! The node as one state machine: it owns the smaller machines, and routes between them.
//!
//! | module | subject |
//! |---|---|
//! | `routing` | which machine gets a request, a message, or a result of the disk |
//! | `news` | which machines hear of a changed link, member, format, setting or target layout |
//! | `status` | what the shell may ask |
//! | `compat` | released methods that newer ones have replaced |

mod compat;
mod news;
mod routing;
mod status;

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_membership::{DecodeGossipError, SwimEvent};
use dynamo_messages::Options;
use dynamo_repair::hinted_handoff::HandoffEvent;
use dynamo_replica::{Registers, Replica, TaskResult};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{ActorId, Instant, NodeId, Now, ObjectName};
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use thiserror::Error;

use crate::config::{NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::{Effect, StoreId};
use crate::event::Event;
use crate::long_work::{FinishedWork, LongWork};
use crate::machines::anti_entropy::{AntiEntropy, AntiEntropyState};
use crate::machines::base::{Base, Owner, Page};
use crate::machines::buckets::{Buckets, BucketsState};
use crate::machines::checks::Checks;
use crate::machines::feeds::{Feeds, FeedsState};
use crate::machines::handoff::{Handoff, HandoffState};
use crate::machines::health::{Health, HealthState};
use crate::machines::holder::{Holder, HolderState};
use crate::machines::linearizable::{Linearizable, LinearizableState};
use crate::machines::listings::{Listings, ListingsState};
use crate::machines::membership::{Membership, MembershipState, removed};
use crate::machines::placement::PlacementState;
use crate::machines::reports::{Reports, ReportsState};
use crate::machines::requests::{Requests, RequestsState};
use crate::machines::revocations::{Revocations, RevocationsState};
use crate::machines::sampling::{Sampling, SamplingState};
use crate::machines::settling::{Settling, SettlingState};
use crate::machines::size_checks::{SizeChecks, SizeChecksState};
use crate::machines::start::{Start, StartState};
use crate::machines::time::{Time, TimeState, last_write};
use crate::machines::transfers::{TransferFacts, Transfers, TransfersState};
use crate::machines::upkeep::{Upkeep, UpkeepState};
use crate::options::NodeOptions;

pub use dynamo_messages::OperationId;
pub use dynamo_sampling::TradeOffs;

pub use crate::machines::membership::FormatWait;

/// Why a node cannot start with this configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StartError {
    /// The members do not list this node, not even as removed.
    #[error("node {0} is not among the members of the cluster")]
    NotAMember(NodeId),
    /// All other members would refuse the node's announcement of its own name and addresses.
    #[error("the other members would refuse this node's name or addresses")]
    Announcement(#[source] DecodeGossipError),
}

/// The whole node, as one state machine without IO.
///
/// 1. Pass each event to [`handle`](Self::handle).
/// 2. Call [`poll_effect`](Self::poll_effect) until it returns `None`.
/// 3. At the time that [`poll_timeout`](Self::poll_timeout) returns, call
///    [`handle_timeout`](Self::handle_timeout), then poll the effects again.
///
/// Requests wait for up to three seconds after [`new`](Self::new), and after a timer that is two seconds
/// late, until the node has [tried its peers](Self::is_starting).
///
/// Time never goes back. Everything stored between two polls that return `None` leaves as one
/// store, and the short messages for a node share [batches](dynamo_messages::Batch). So a shell should pass
/// all events that have arrived before it polls. The time of an `AskClock` or a `Clock` must not precede its arrival.
#[derive(Debug)]
pub struct Node {
    base: Base,
    membership: MembershipState,
    revocations: RevocationsState,
    registers: Registers,
    placement: PlacementState,
    buckets: BucketsState,
    start: StartState,
    time: TimeState,
    holder: HolderState,
    handoff: HandoffState,
    reports: ReportsState,
    anti_entropy: AntiEntropyState,
    settling: SettlingState,
    sampling: SamplingState,
    health: HealthState,
    size_checks: SizeChecksState,
    linearizable: LinearizableState,
    requests: RequestsState,
    listings: ListingsState,
    transfers: TransfersState,
    feeds: FeedsState,
    upkeep: UpkeepState,
}

/// Defines a method for each machine, which lends it its own state and the earlier machines that it needs.
macro_rules! lend {
    ($($method:ident: $machine:ident { $state:ident; $($part:ident),* })*) => {$(
        fn $method(&mut self) -> $machine<'_> {
            $machine { state: &mut self.$state, $($part: &mut self.$part),* }
        }
    )*};
}

impl Node {
    /// Starts a node from what its database held. The seed must differ between any two starts: it
    /// determines the process's actor (protocol rule 1). The node has the default [`NodeOptions`].
    ///
    /// # Errors
    /// Refuses a node that the members do not list, and an announcement that the members would
    /// refuse.
    pub fn new(
        config: NodeConfig,
        recovered: &Recovered,
        now: Now,
        seed: u64,
    ) -> Result<Self, StartError> {
        Self::with_options(config, NodeOptions::default(), recovered, now, seed)
    }

    /// Like [`new`](Self::new), with options such as caches, scripts and zone-aware quorums.
    ///
    /// # Errors
    /// The same as for [`new`](Self::new).
    pub fn with_options(
        config: NodeConfig,
        options: NodeOptions,
        recovered: &Recovered,
        now: Now,
        seed: u64,
    ) -> Result<Self, StartError> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut actor = ActorId(rng.next_u64());
        if planted(PlantedBug::ActorReusedAfterRestart) {
            actor = ActorId(config.node.0);
        }
        let mut counters = Counters::default();
        let next_operation = rng.next_u64();
        let seeds = (rng.next_u64(), rng.next_u64());
        let membership = MembershipState::recover(&config, recovered, now, seeds, &mut counters);
        // A removed node may start: it may hold the only copy of some data, and offers it.
        if membership.status_of(config.node).is_none() {
            return Err(StartError::NotAMember(config.node));
        }
        let (layout, format) = (&config.layout, config.formats.in_use);
        let registers = Registers::recover(config.node, layout, format, recovered, &mut counters);
        let removed = removed(membership.members());
        let involved = registers.involving(config.node);
        let standings = involved.map(|id| (id, registers.standing(id, &removed))).collect();
        // Journal rows carry the cluster's time. This node's own clock may be ahead of it, and
        // would make all of them look old.
        let wall = last_write(recovered).map_or(now.wall, |last| last.min(now.wall));
        let started = Now { wall, ..now };
        let replica = Replica::new(
            &config.for_replica(),
            recovered,
            standings,
            actor,
            started,
            &mut counters,
        );
        let mut node = Self {
            membership,
            revocations: RevocationsState::recover(recovered, &mut counters),
            registers,
            placement: PlacementState::recover(&config, recovered, &mut counters),
            buckets: BucketsState::new(config.layout.replication()),
            start: StartState::new(now.monotonic),
            time: TimeState::recover(config.node, recovered, now, &mut counters),
            holder: HolderState::default(),
            handoff: HandoffState::new(),
            reports: ReportsState::default(),
            anti_entropy: AntiEntropyState::new(&config, rng.next_u64()),
            settling: SettlingState::new(now.monotonic),
            sampling: SamplingState::default(),
            health: HealthState::new(now.monotonic),
            size_checks: SizeChecksState::new(),
            linearizable: LinearizableState::new(config.layout.partition_count(), actor),
            requests: RequestsState::new(),
            listings: ListingsState::new(),
            transfers: TransfersState::new(&config, recovered, now.monotonic),
            feeds: FeedsState::new(&config),
            upkeep: UpkeepState::new(&config, now.monotonic),
            base: Base::new(config, now, counters, replica, next_operation),
        };
        node.membership().start().map_err(StartError::Announcement)?;
        node.spread_members();
        node.bucket_settings().recover_buckets(recovered);
        for id in node.registers.known_acceptors() {
            node.transfers().drive_acceptor(id);
        }
        node.anti_entropy_machine().share_partitions();
        node.pace_handoff();
        for intended in recovered.hints.keys() {
            node.handoff().handoff_event(HandoffEvent::Pending(*intended));
        }
        node.apply_options(options);
        node.end_start_if_due();
        Ok(node)
    }

    /// Applies the options that are set. `None` and `false` change nothing, so each method in `compat` can
    /// set one option without resetting the others.
    fn apply_options(&mut self, options: NodeOptions) {
        let NodeOptions {
            count_copies_by_zone,
            expect_members_at_seeds,
            settling_period,
            dial_time,
            former_format,
            record_cache_bytes,
            collections,
            collection_bytes_max,
            long_work,
            interpreter,
            trace_types,
            large_message_bytes,
            repair_rates,
            recent_writes_bytes,
            backward_scans,
            share_between_tenants,
        } = options;
        if share_between_tenants {
            self.base.requests.distinguish_tenants();
        }
        if backward_scans {
            self.holder.allow_backward_scans();
        }
        if let Some(rates) = repair_rates {
            self.base.set_repair_rates(rates);
        }
        if let Some(bytes) = large_message_bytes {
            self.base.large_message_bytes = bytes.get();
        }
        if count_copies_by_zone {
            self.placement.count_by_zone(self.membership.members());
        }
        if expect_members_at_seeds {
            self.membership.note_seeds();
        }
        if let Some(period) = settling_period {
            self.settling.set_period(period);
        }
        if let Some(time) = dial_time {
            self.membership.set_dial_time(time);
        }
        if let Some(format) = former_format {
            self.membership.return_to_format(format);
        }
        let replica = &mut self.base.replica;
        if let Some(bytes_max) = record_cache_bytes {
            replica.cache_rows(bytes_max);
        }
        if let Some(settings) = collections {
            replica.patch_collections(settings);
        }
        if let Some(bytes_max) = collection_bytes_max {
            replica.limit_collections(bytes_max);
        }
        if let Some(settings) = long_work {
            replica.delegate_long_work(settings);
        }
        if let Some(interpreter) = interpreter {
            replica.set_interpreter(interpreter);
        }
        if trace_types {
            replica.trace_types();
        }
        if let Some(bytes_max) = recent_writes_bytes {
            replica.copies.remember_recent_writes(bytes_max);
        }
    }

    /// Takes in one event. Poll the effects afterwards.
    pub fn handle(&mut self, now: Now, event: Event) {
        let now = self.time().set_time(now);
        self.notice_pause();
        match event {
            Event::Connected { node, format } => {
                self.membership().format_agreed(node, format);
                self.membership().inquire(node);
                self.peer_connected(node);
            }
            Event::Disconnected { node } => {
                self.membership.forget_format(node);
                self.peer_lost(node);
            }
            Event::Received { from, envelope } => self.envelope_arrived(from, envelope),
            Event::Datagram { from, bytes } => self.swim_event(SwimEvent::Datagram { from, bytes }),
            Event::LoopLag(lag) => self.swim_event(SwimEvent::LoopLag(lag)),
            Event::Stopping => {
                self.swim_event(SwimEvent::Stopping);
                self.health.stop(now.monotonic);
                self.feeds().stop();
            }
            Event::Requested { client, request } => self.requested(client, request),
            Event::Loaded { load, row } => self.loaded(load, row, None),
            Event::Stored { store, result } => {
                self.base.store_ended(store);
                self.sampling.store_ended(now.monotonic, store);
                self.base.replica.stored(now, store, result, &mut self.base.counters);
                self.holder().begin_held_walks();
            }
            Event::Scanned { scan, rows, end, failed } => {
                self.scanned(Page { scan, rows: &rows, end, failed: failed.is_some() });
            }
        }
        self.review_inquiry();
        self.end_start_if_due();
        self.base.replica.continue_collecting();
        self.settle();
        self.review_health();
    }

    /// Does the work that is due. Poll the effects afterwards.
    pub fn handle_timeout(&mut self, now: Now) {
        let now = self.time().set_time(now);
        self.notice_pause();
        self.start().start_timeout();
        self.review_inquiry();
        self.end_start_if_due();
        if self.upkeep.take_checkpoint_turn(&self.base) {
            self.bucket_settings().store_refused_buckets();
            self.base.replica.checkpoint(&mut self.base.counters);
            self.reports().resend_reports();
        }
        if self.upkeep.take_tick(&self.base) {
            self.background_tick();
            self.settle();
        }
        self.review_health();
        self.requests().short_gets_timeout();
        self.settle();
        while let Some(operation) = self.base.operations.due(now.monotonic) {
            self.operation_timeout(operation);
            self.settle();
        }
        self.handoff().handoff_timeout();
        self.anti_entropy_machine().repair_timeout();
        self.gossip_timeout();
        self.revocations().revocations_timeout();
        self.time().clocks_timeout();
        self.swim_timeout();
        self.feeds().feeds_timeout();
        self.transfers_timeout();
        self.transfers().resume_transfers();
        self.settle();
        self.review_health();
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let occasional = [
            self.base.replica.poll_timeout(),
            self.base.probes.poll_timeout(),
            self.membership.poll_timeout(),
            self.revocations.poll_timeout(),
            self.start.poll_timeout(),
            self.handoff.poll_timeout(),
            self.anti_entropy.poll_timeout(),
            self.base.operations.poll_timeout(),
            self.requests.poll_timeout(),
            self.feeds.poll_timeout(),
        ];
        let regular = [
            self.time.poll_timeout(),
            self.health.poll_timeout(),
            self.transfers.poll_timeout(),
            self.upkeep.poll_timeout(),
        ];
        occasional.into_iter().flatten().chain(regular).min()
    }

    /// The next effect to carry out. `None` ends the turn: everything that the node wanted to send
    /// or store has been handed out.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        // The loads of these gets come first, so that the writes which follow them share the turn's store.
        while !self.base.has_effects() && self.requests().begin_gets() {
            self.settle();
        }
        if !self.base.has_effects() {
            self.transfers().pass_on_registers();
            self.transfers().reshare();
            self.reports().send_reports();
            self.settle();
            while self.continue_deferred_work() || self.requests().begin_gets() {
                self.settle();
            }
            // Homes run last, so that all requests of the turn share their rounds.
            while self.run_linearizable() || self.requests().begin_gets() {
                self.settle();
            }
            self.feeds().advance();
            self.base.close_batches();
            self.base.replica.flush(self.base.now);
            self.settle();
        }
        self.base.poll_effect()
    }

    /// Ends a [change feed request](dynamo_messages::Request::Changes) whose client has disconnected, so
    /// that a long poll frees its slot. The request still gets a reply, so poll the effects afterwards.
    /// Any other request runs to its end.
    pub fn abandon_feed_request(&mut self, client: crate::ClientId) {
        self.feeds().client_gone(client);
    }

    /// Work to [run](LongWork::run) on another thread, and to [return](Self::finish_long_work). There is one at
    /// a time.
    pub fn poll_long_work(&mut self) -> Option<LongWork> {
        let task = self.base.replica.poll_task()?;
        self.base.counters.long_work_runs += 1;
        Some(LongWork(task))
    }

    /// Takes the result of long work. Poll the effects afterwards.
    ///
    /// # Panics
    /// The work is that of another node.
    pub fn finish_long_work(&mut self, now: Now, FinishedWork(task): FinishedWork) {
        self.time().set_time(now);
        self.notice_pause();
        match self.base.replica.finish_task(task) {
            Some((id, TaskResult::Computed(computed))) => self.computed(id, computed),
            Some((id, TaskResult::Read(outcomes))) => match self.base.operations.owner(id) {
                Some(Owner::Listings) => self.listings().count_finished(id, &outcomes),
                _ => self.requests().read_finished(id, outcomes),
            },
            None => {}
        }
        self.settle();
    }

    /// The [traces](NodeOptions::trace_types) since the last call, oldest first.
    pub fn take_type_traces(&mut self) -> Vec<crate::trace::TypeTrace> {
        self.base.replica.take_type_traces()
    }

    /// Notes how long a new write waits for the disk of a member, which may be this node. Zero says
    /// that the disk keeps up. Any other delay expires after a second, so repeat it while it lasts.
    pub fn note_disk_delay(&mut self, now: Now, node: NodeId, delay: Duration) {
        self.health().note_disk_delay(now.monotonic, node, delay);
    }

    /// Replaces the [limits on the rate of repair](NodeOptions::repair_rates). Poll the effects afterwards.
    pub fn set_repair_rates(&mut self, now: Now, rates: crate::RepairRates) {
        self.time().set_time(now);
        self.base.set_repair_rates(rates);
        self.anti_entropy_machine().continue_repairs();
        self.settle();
    }

    /// Whether a write of this object would wait for half of its timeout or longer until w disks have stored
    /// it. The shell should refuse such a write as overloaded: once begun, it may end with an unknown outcome.
    ///
    /// False if the write is invalid or lacks replicas anyway, because it then has its own answer.
    pub fn are_disks_too_slow_to_write(
        &mut self,
        now: Now,
        name: &ObjectName,
        options: &Options,
    ) -> bool {
        self.requests().are_disks_too_slow_for(now, name, options)
    }

    /// Ends a store for which the shell's write queue had no room. Nothing was applied, as with
    /// [`StoreResult::Refused`](crate::StoreResult::Refused), but its writes are answered as
    /// overloaded and not as refused by a full disk.
    pub fn handle_full_queue(&mut self, now: Now, store: StoreId) {
        let now = self.time().set_time(now);
        self.base.store_ended(store);
        self.sampling.store_ended(now.monotonic, store);
        self.base.replica.found_queue_full(now, store, &mut self.base.counters);
        self.settle();
    }

    fn notice_pause(&mut self) {
        let due = self.upkeep.poll_timeout();
        self.start().notice_pause(due);
    }

    fn background_tick(&mut self) {
        if self.base.adjust_budget() {
            self.pace_handoff();
            self.anti_entropy_machine().continue_repairs();
        }
        if let Some(format) = self.membership().format_due() {
            self.raise_format(format);
        }
        let format = self.membership.format();
        self.bucket_settings().store_settings_known(format);
        self.base.prune_send_windows();
        self.reports().end_recovery();
        self.transfers().tell_logs_smallest_set();
        self.base.replica.logs.tick(self.base.now, self.time.cluster_time().earliest);
        self.settling().tick();
        self.sampling().tick();
        self.holder().begin_held_walks();
        self.linearizable().maintain();
        self.upkeep().collect_and_scrub();
    }

    fn pace_handoff(&mut self) {
        let share = self.base.background_share();
        self.handoff().handoff_event(HandoffEvent::Budget(share));
    }

    lend! {
        membership: Membership { membership; base }
        revocations: Revocations { revocations; base, membership }
        bucket_settings: Buckets { buckets; base, registers }
        start: Start { start; base, membership, registers, buckets }
        time: Time { time; base, membership, registers, placement }
        holder: Holder { holder; base, membership, registers, buckets }
        handoff: Handoff { handoff; base, membership, registers, placement }
        reports: Reports { reports; base, membership, registers }
        anti_entropy_machine: AntiEntropy { anti_entropy; base, membership, registers, reports }
        settling: Settling { settling; base, membership, registers, placement, handoff, anti_entropy }
        sampling: Sampling { sampling; base, membership, registers, buckets, time, holder }
        health: Health { health; base, membership, registers, placement }
        size_checks: SizeChecks { size_checks; base, buckets }
        linearizable: Linearizable {
            linearizable; base, membership, registers, placement, buckets, time, holder, anti_entropy, health
        }
        requests: Requests {
            requests; base, membership, registers, placement, buckets, time, holder, anti_entropy, sampling,
            health
        }
        listings: Listings { listings; base, membership, registers, buckets, time, holder, anti_entropy }
        transfers: Transfers {
            transfers; base, membership, registers, placement, handoff, reports, anti_entropy
        }
        feeds: Feeds {
            feeds; base, membership, registers, placement, buckets, anti_entropy, transfers
        }
        upkeep: Upkeep { upkeep; base, membership, registers, reports, anti_entropy }
    }

    fn checks(&self) -> Checks<'_> {
        let Self { base, membership, registers, placement, .. } = self;
        Checks { base, membership, registers, placement }
    }

    fn transfer_facts(&self) -> TransferFacts<'_> {
        let Self { transfers: state, base, membership, registers, placement, .. } = self;
        TransferFacts { state, base, membership, registers, placement }
    }
}
