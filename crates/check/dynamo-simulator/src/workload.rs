//! The simulated clients and their operations in progress, and the themes' changes to the buckets.

use core::time::Duration;
use std::collections::BTreeMap;

use dynamo_checker::history::{HostIndex, KeyIndex, WriteId};
use dynamo_checker::random::Stream;
use dynamo_checker::workload::{KeyMemory, Then, WorkloadBucket};
use dynamo_messages::TimeLimit;
use dynamo_types::{Degraded, Expiry, Instant, QuorumScope, Reconciliation, Sla};

use crate::options::ExpiryKnobs;

/// Keeps only the buckets in which the last write wins, with equal shares.
pub fn keep_last_write_wins(buckets: &mut Vec<WorkloadBucket>) {
    buckets.retain(|of| of.settings.reconciliation == Reconciliation::LastWriteWins);
    let share = 100 / buckets.len() as u64;
    buckets.iter_mut().for_each(|of| of.share = share);
}

/// Gives most declared buckets a local quorum, and lets half of them serve degraded.
pub fn spread_over_sites(buckets: &mut [WorkloadBucket], random: &mut Stream) {
    for of in buckets.iter_mut().filter(|of| of.declared) {
        if random.chance(750) {
            of.policy.quorum = QuorumScope::Local;
        }
        if random.chance(500) {
            of.policy.degraded = Degraded::Serve;
        }
    }
}

/// Gives all declared buckets the paper's SLA.
pub fn state_slas(buckets: &mut [WorkloadBucket]) {
    let sla = Sla::new(99.9, 300.0).expect("both numbers are in range");
    for of in buckets.iter_mut().filter(|of| of.declared) {
        of.policy.sla = Some(sla);
    }
}

/// Lets the values of all declared buckets expire: soon in those with the suffix `.b`, and after
/// the run in the others. In half of the buckets, each put names that expiry itself, and the
/// bucket has a misleading one or none.
pub fn expire(buckets: &mut [WorkloadBucket], knobs: &ExpiryKnobs, random: &mut Stream) {
    for of in buckets.iter_mut().filter(|of| of.declared) {
        let is_short = of.bucket.as_bytes().ends_with(b".b");
        let (right, wrong) =
            if is_short { (knobs.short, knobs.long) } else { (knobs.long, knobs.short) };
        of.settings.expiry = Some(right);
        if random.chance(500) {
            of.settings.expiry = random.chance(500).then_some(wrong);
            let is_endless = !is_short && random.chance(500);
            of.put_expiry = Some(if is_endless { Expiry::Never } else { Expiry::After(right) });
        }
    }
}

/// What an operation is for.
#[derive(Debug, Clone)]
pub enum Goal {
    /// Read the values of a key.
    Read {
        /// The key.
        key: KeyIndex,
        /// How many replicas have to answer.
        r: u8,
        /// Whether only replicas may answer.
        strict: bool,
        /// What the client does next.
        then: Then,
    },
    /// Make this write of the history.
    Write(WriteId),
    /// List a page of a bucket's keys.
    List,
    /// Let the value of this key live longer.
    Renew(KeyIndex),
    /// Run commands on a typed value.
    Update {
        /// The key's place among the typed keys.
        key: usize,
        /// The update's id; none if it only reads.
        request: Option<dynamo_types::RequestId>,
    },
}

/// The state of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// No answer yet.
    Open,
    /// It failed, and certainly did nothing.
    Failed,
    /// It may have done something.
    Unknown,
}

/// What a client is doing.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The operation's number among those of its client.
    pub serial: u64,
    /// What the operation is for.
    pub goal: Goal,
    /// The request to send.
    pub request: dynamo_messages::Request,
    /// When it began.
    pub began: Instant,
    /// The state of each attempt so far, by the attempt's number.
    pub attempts: BTreeMap<u64, Standing>,
    /// The sending times of attempts marked as retries, by the attempt's number.
    pub retries: BTreeMap<u64, Instant>,
    /// The client stops retrying after this many attempts.
    pub attempts_max: usize,
    /// The node of the first attempt.
    pub first_host: HostIndex,
    /// The least time between a native client's first attempt at a write and its next one.
    pub failover_after: Duration,
    /// The time limit of a native client's latest attempt at a put or delete.
    pub time_limit: Option<TimeLimit>,
}

impl Operation {
    /// Whether all attempts have ended and none may have done anything.
    #[must_use]
    pub fn certainly_failed(&self) -> bool {
        self.attempts.values().all(|standing| *standing == Standing::Failed)
    }
}

/// A client.
#[derive(Debug)]
pub struct Client {
    /// The client's random numbers.
    pub random: Stream,
    /// What the client remembers of each key.
    pub memory: BTreeMap<KeyIndex, KeyMemory>,
    /// The operation under way.
    pub current: Option<Operation>,
    /// How many operations the client has begun.
    pub serial: u64,
    /// The node that it prefers.
    pub favourite: HostIndex,
}
