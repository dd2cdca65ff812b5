//! Begins all gets of a turn together, so that they choose the same replicas and their questions share a message.
//!
//! A question leaves only after its request has arrived, so no get uses an answer that is older than itself. The
//! exception is an [entry node's answer](super::entry_answers), which that node has read for this very request.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::get::{DegradedGet, Get, GetPlan};
use dynamo_messages::Failure;
use dynamo_ring::ReplicaSet;
use dynamo_sampling::GetStart;
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Instant, NodeId, RegisterTag, Replication};
use smallvec::SmallVec;

use super::Requests;
use super::gets::{GetPurpose, Query};
use super::operations::GetOperation;
use crate::machines::base::Base;
use crate::machines::base::replies::enough;

/// With at most this many operations under way, the node counts as nearly idle. A get then asks all
/// replicas at once: the capacity is free, and a slow replica delays nobody.
const NEARLY_IDLE: usize = 2;
/// A get replaces slow replicas after this time, or after twice the usual time if that is longer.
const STALL_DELAY_MIN: Duration = Duration::from_millis(50);
/// So many gets share one ranking of the peers. The next ones see the load of those.
const GETS_PER_RANKING: usize = 128;

/// A get that waits for the end of the turn.
#[derive(Debug)]
pub(super) struct NewGet {
    purpose: GetPurpose,
    query: Query,
    /// The get's earlier attempts under other configurations.
    resent: u8,
}

/// What a get has decided at its beginning.
#[derive(Debug)]
pub(super) struct GetTerms {
    /// The reachable replicas, best first.
    pub(super) replicas: SmallVec<NodeId, 3>,
    /// How many of them are asked at the beginning.
    at_once: u8,
    pub(super) needed: u8,
    pub(super) needs_values: bool,
    uses_fallbacks: bool,
    /// Whether the get asks only the replicas of this zone.
    pub(super) is_local: bool,
    degraded: Option<DegradedGet>,
    pub(super) register: RegisterTag,
    /// The size of the replica set under that configuration.
    size: Replication,
    pub(super) began: Instant,
    pub(super) hedge_delay: Duration,
    /// Before the query's deadline, if another step may follow the get's failure.
    pub(super) deadline: Instant,
}

impl GetTerms {
    pub(super) fn asked_at_once(&self) -> &[NodeId] {
        &self.replicas[..self.replicas.len().min(self.at_once.into())]
    }
}

/// What the gets of a turn share.
struct Turn {
    is_idle: bool,
    hedge_delay: Duration,
    /// The rank of each node that a get has needed, or `None` if it cannot be reached. Less is better.
    ranks: SmallMap<NodeId, Option<(bool, bool, u64)>>,
}

impl Turn {
    /// The order of [`Base::ranked`].
    fn ranked(&mut self, base: &Base, set: ReplicaSet) -> SmallVec<NodeId, 3> {
        let mut rank_of = |node| {
            self.ranks.get(&node).copied().unwrap_or_else(|| {
                let rank = base.rank_of(node);
                self.ranks.insert(node, rank);
                rank
            })
        };
        let mut ranked: SmallVec<_, 3> =
            set.iter().filter_map(|node| Some((rank_of(node)?, node))).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.iter().map(|(_, node)| *node).collect()
    }
}

impl Requests<'_> {
    /// Lets a get begin at the end of the turn.
    pub(super) fn queue_get(&mut self, purpose: GetPurpose, query: Query, resent: u8) {
        self.state.new_gets.push_back(NewGet { purpose, query, resent });
    }

    /// Begins some of the gets that wait. Returns false if there were none.
    pub(crate) fn begin_gets(&mut self) -> bool {
        let count = self.state.new_gets.len().min(GETS_PER_RANKING);
        if count == 0 {
            return false;
        }
        let mut turn = Turn {
            is_idle: self.base.operations.waiting() + self.state.unlisted_gets() <= NEARLY_IDLE,
            hedge_delay: self.state.read_latency.p95().max(self.base.config.timing.hedge_delay_min),
            ranks: SmallMap::default(),
        };
        for _ in 0..count {
            let get = self.state.new_gets.pop_front().expect("the gets were counted");
            self.begin_get(&mut turn, get);
        }
        true
    }

    fn begin_get(&mut self, turn: &mut Turn, NewGet { mut purpose, query, resent }: NewGet) {
        let terms = match self.terms_of_get(turn, &purpose, &query, resent) {
            Ok(terms) => terms,
            Err(failure) => return self.get_failed(purpose, failure),
        };
        self.base.counters.gets_coordinated += 1;
        self.state.hedges.read_started();
        let (bucket, is_for_write) = (&query.name.bucket, matches!(purpose, GetPurpose::Write(_)));
        let weight = (!bucket.is_linearizable())
            .then(|| self.sampling().count_get(bucket, is_for_write))
            .flatten();
        if let GetPurpose::Write(intent) = purpose {
            let Some(intent) = self.use_entry_answer(intent, &terms, weight.is_none()) else {
                return;
            };
            purpose = GetPurpose::Write(intent);
        }
        let id = self.base.new_operation();
        if let Some(weight) = weight {
            let start = GetStart {
                name: &query.name,
                position: query.position,
                asked: terms.asked_at_once(),
                is_for_write,
                is_node_idle: turn.is_idle,
                hedge_delay: terms.hedge_delay,
            };
            self.sampling().watch_get(id, &start, weight);
        } else if resent == 0
            && let Some(start) = self.short_start(&purpose, &query, &terms)
        {
            return self.begin_short_get(id, (purpose, query, terms), start);
        }
        let mut get = self.general_get(Some(purpose), query, &terms);
        get.resent = resent;
        self.drive_get(id, get);
    }

    fn terms_of_get(
        &mut self,
        turn: &mut Turn,
        purpose: &GetPurpose,
        query: &Query,
        resent: u8,
    ) -> Result<GetTerms, Failure> {
        let Query { ref name, position, options, scope, mut deadline } = *query;
        let partition = self.registers.partition_of(position);
        let (set, quorums) = (self.registers.read_set(partition), self.quorums(name, &options));
        // A write has passed this check when it began.
        if resent == 0 && !matches!(purpose, GetPurpose::Write(_)) {
            quorums.checked()?;
        }
        let mut needed = quorums.r(set.replication());
        let mut replicas = turn.ranked(self.base, set);
        let relaxed = self.relaxed_quorum(name, &options, scope);
        let uses_fallbacks = relaxed.local.is_none() && !options.strict;
        let (needs_values, mut degraded) = (purpose.needs_values(), None);
        if let Some(local) = &relaxed.local {
            replicas.retain(|node| local.replicas().contains(node));
            (needed, deadline) =
                (local.needed(), self.within(deadline, self.base.config.timing.stand_in_delay));
        } else if uses_fallbacks && relaxed.may_degrade {
            let degrade_at = self.degrade_at(deadline);
            // A hint may lack most of what a delete must cover (history 25).
            degraded = Some(DegradedGet::new(degrade_at, !needs_values));
            if purpose.dependent_write().is_some() {
                // Additions go on without any answer, and their put needs time too.
                degraded = degraded.map(DegradedGet::ignoring_overload);
                deadline = degrade_at + deadline.saturating_since(degrade_at) / 4;
            }
        }
        let all = u8::try_from(replicas.len()).unwrap_or(needed);
        let mut at_once = needed;
        if turn.is_idle {
            let preferred = replicas.iter().filter(|node| !self.base.is_avoided(**node)).count();
            at_once = u8::try_from(preferred).unwrap_or(all).max(needed);
        }
        let terms = GetTerms {
            replicas,
            at_once,
            needed,
            needs_values,
            uses_fallbacks,
            is_local: relaxed.local.is_some(),
            degraded,
            register: self.registers.tag(partition),
            size: set.replication(),
            began: self.base.now.monotonic,
            hedge_delay: turn.hedge_delay,
            deadline,
        };
        if all < needed {
            let reachable = terms.replicas.len() + self.fallbacks_of_get(query, &terms).len();
            enough(reachable, relaxed.fewest_nodes().unwrap_or(needed))?;
        }
        Ok(terms)
    }

    /// At most N: no more fallbacks can be among the first N healthy nodes.
    fn fallbacks_of_get(&mut self, query: &Query, terms: &GetTerms) -> Vec<NodeId> {
        let partition = self.registers.partition_of(query.position);
        let most = if terms.uses_fallbacks { terms.size.get() } else { 0 };
        self.preference().healthy_fallbacks(partition, most.into())
    }

    /// The state machine of a get, as it is at the get's beginning.
    pub(super) fn general_get(
        &mut self,
        purpose: Option<GetPurpose>,
        query: Query,
        terms: &GetTerms,
    ) -> Box<GetOperation> {
        let fallbacks = self.fallbacks_of_get(&query, terms);
        let nodes = terms.replicas.iter().chain(&fallbacks).copied();
        let far = nodes.filter(|node| self.base.is_far(*node)).collect();
        let timing = &self.base.config.timing;
        let plan = GetPlan {
            replicas: terms.replicas.to_vec(),
            fallbacks,
            needed: terms.needed,
            at_once: terms.at_once,
            hedge_delay: terms.hedge_delay,
            stand_in_at: terms.began + timing.stand_in_delay,
            deadline: terms.deadline,
            repair_wait: timing.read_repair_wait,
            values: terms.needs_values,
        };
        Box::new(GetOperation {
            machine: Get::degrading(plan, far, terms.degraded, terms.began)
                .stalling_at(terms.began + STALL_DELAY_MIN.max(2 * terms.hedge_delay)),
            purpose,
            query,
            is_local: terms.is_local,
            known: None,
            has_witness: false,
            unusable: Vec::new(),
            twins: Vec::new(),
            asked: SmallMap::default(),
            asked_since: Vec::new(),
            register: terms.register,
            size: terms.size,
            resent: 0,
        })
    }
}
