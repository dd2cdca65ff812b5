//! Coordinates the requests for one key of an always-writable bucket, and the changes of settings. Each is
//! an operation that waits for answers.
//!
//! | request | modules, in the order in which it passes them |
//! |---|---|
//! | get | `read_batches`, and then `short_gets` or `gets` |
//! | put, delete | `writes`, `slow_disks`, `forwarding`, `minting`, `replication` |
//! | renewal | `writes`, `slow_disks`, `forwarding`, a get, `renewals`, `minting`, `replication` |
//! | update of a typed value | `writes`, `forwarding`, a get or `entry_answers`, `updates`, `minting`, `replication` |
//! | change of a bucket's settings | `settings` |
//!
//! A write is a [`KeyRequest`] until its coordinator is chosen, an [`intent::WriteIntent`] until its
//! version is minted, and then an [`operations::PutOperation`], which counts the copies.
//!
//! `rivals` says whether another attempt at a write may run, and `takeovers` cancels that of a silent
//! coordinator. `relaxed_quorum` decides on local and degraded quorums. `terms` checks a stored put against
//! newer settings. `operations` keeps the operations between two events.
//!
//! Puts and gets form one machine because they call each other: a delete without a context begins a
//! get, which mints the delete.

mod entry_answers;
mod forwarding;
mod gets;
mod intent;
mod merges;
mod minting;
mod operations;
mod patches;
mod read_batches;
mod reads;
mod relaxed_quorum;
mod renewals;
mod replication;
mod rivals;
mod settings;
mod short_gets;
mod slow_disks;
mod takeovers;
mod terms;
mod updates;
mod writes;

use alloc::collections::VecDeque;

use dynamo_coordination::hedge_budget::HedgeBudget;
use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_membership::LatencyTracker;
use dynamo_messages::{Failure, Reply};
use dynamo_repair::ReadRepair;
use dynamo_replica::Registers;
use dynamo_types::Instant;

use crate::machines::anti_entropy::AntiEntropyState;
use crate::machines::base::replies::Origin;
use crate::machines::base::{Base, Owner, Table};
use crate::machines::buckets::BucketsState;
use crate::machines::health::HealthState;
use crate::machines::holder::{Holder, HolderState};
use crate::machines::linearizable::KeyFound;
use crate::machines::membership::MembershipState;
use crate::machines::placement::{PlacementState, Preference};
use crate::machines::sampling::{Sampling, SamplingState};
use crate::machines::time::TimeState;
use gets::{GetPurpose, Query};
use merges::Merges;
use operations::Operation;
use read_batches::NewGet;
use settings::{GATED_MAX, Gated};
use short_gets::ShortGets;

#[derive(Debug)]
pub(crate) struct RequestsState {
    /// Bounded by `NodeConfig::requests_max`, and by the deadlines of those that outlive their reply.
    operations: Table<Operation>,
    /// The gets that begin at the end of the turn. They are bounded like the operations.
    new_gets: VecDeque<NewGet>,
    short_gets: ShortGets,
    /// Answers that carry a newer version of a bucket's settings than this node knows.
    gated: VecDeque<Gated>,
    /// Results that `Node` has yet to pass to `linearizable`, which bounds its reads.
    keys_found: VecDeque<KeyFound>,
    merges: Merges,
    read_latency: LatencyTracker,
    hedges: HedgeBudget,
    read_repair: ReadRepair,
}

pub(crate) struct Requests<'a> {
    pub(crate) state: &'a mut RequestsState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a mut PlacementState,
    pub(crate) buckets: &'a mut BucketsState,
    pub(crate) time: &'a TimeState,
    pub(crate) holder: &'a mut HolderState,
    pub(crate) anti_entropy: &'a mut AntiEntropyState,
    pub(crate) sampling: &'a mut SamplingState,
    pub(crate) health: &'a mut HealthState,
}

impl RequestsState {
    pub(crate) fn new() -> Self {
        Self {
            operations: Table::new(Owner::Requests),
            new_gets: VecDeque::new(),
            short_gets: ShortGets::default(),
            gated: VecDeque::new(),
            keys_found: VecDeque::new(),
            merges: Merges::default(),
            read_latency: LatencyTracker::new(),
            hedges: HedgeBudget::new(),
            read_repair: ReadRepair::new(),
        }
    }

    /// The next result of a [read for a home](Requests::read_for_home).
    pub(crate) fn poll_key_found(&mut self) -> Option<KeyFound> {
        self.keys_found.pop_front()
    }

    /// The gets under way that [`Base::operations`] does not list.
    pub(crate) fn unlisted_gets(&self) -> usize {
        self.new_gets.len() + self.short_gets.len()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.short_gets.poll_timeout()
    }

    pub(crate) fn check_invariants(&self) {
        self.short_gets.check_invariants();
        assert!(self.gated.len() <= GATED_MAX, "gated answers are bounded");
    }
}

impl Requests<'_> {
    /// Begins a request for one key. Any node coordinates a read itself.
    pub(crate) fn begin(&mut self, origin: Origin, request: KeyRequest, deadline: Instant) {
        let is_write = request.is_write();
        let purpose = match request.action {
            Action::Get => GetPurpose::Answer(origin),
            Action::Update { commands, .. } if !is_write => GetPurpose::Commands(origin, commands),
            Action::Put { .. } | Action::Delete | Action::Renew(_) | Action::Update { .. } => {
                return match origin {
                    // Another node has chosen this one, so the write goes no further.
                    Origin::Peer { .. } => self.coordinate_forwarded(origin, request, deadline),
                    _ => self.begin_write(origin, request, deadline),
                };
            }
            Action::Transaction(_) => unreachable!("only linearizable buckets take transactions"),
        };
        let KeyRequest { name, position, options, scope, .. } = request;
        self.queue_get(purpose, Query { name, position, options, scope, deadline }, 0);
    }

    fn preference(&mut self) -> Preference<'_> {
        let Self { placement: state, base, membership, registers, .. } = self;
        Preference { state, base, membership, registers }
    }

    fn holder(&mut self) -> Holder<'_> {
        let Self { holder: state, base, membership, registers, buckets, .. } = self;
        Holder { state, base, membership, registers, buckets }
    }

    fn sampling(&mut self) -> Sampling<'_> {
        let Self { sampling: state, base, membership, registers, buckets, time, holder, .. } = self;
        Sampling { state, base, membership, registers, buckets, time, holder }
    }

    fn answer(&mut self, origin: Origin, reply: Reply) {
        match origin {
            Origin::Forward(operation) => self.forward_replied(operation, self.base.here, reply),
            _ => self.base.answer(origin, reply),
        }
    }

    fn fail(&mut self, origin: Origin, failure: Failure) {
        self.answer(origin, Reply::Failed(failure));
    }
}
