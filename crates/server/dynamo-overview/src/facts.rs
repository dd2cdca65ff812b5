//! Everything that one round of questions has found out, before any judgement.

use std::collections::BTreeMap;
use std::fmt;

use dynamo_membership::MemberStatus;
use dynamo_messages::{RingView, TransferView};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Degraded, Instant, NodeId, QuorumScope, Replication, Sla,
    WallTime,
};
use serde::{Serialize, Serializer};
use utoipa::ToSchema;

use crate::advice::Tools;
use crate::figures::{CopyRefusal, Figures, Traffic};
use crate::timeline::Timeline;

/// What the answering node knows at the end of a round.
#[derive(Debug)]
pub struct Facts {
    pub time: Time,
    pub asked_at: Instant,
    pub own: NodeId,
    /// Sorted by name, removed members included.
    pub members: Vec<Member>,
    pub ring: RingView,
    /// Set while replica sets differ in size, or a plan wants another size.
    pub resizing: Option<Resizing>,
    /// The names of the buckets that have settings, by what their requests need.
    pub buckets: BTreeMap<Needs, Vec<String>>,
    /// The buckets that have an SLA, by name.
    pub slas: BTreeMap<String, Sla>,
    /// Whether the copies in one zone count once towards w.
    pub counts_copies_by_zone: bool,
    pub transfers: Vec<TransferView>,
    /// Estimated from the rate at which partitions have settled, whatever their sizes.
    pub transfer_seconds_left: Option<u64>,
    pub events: Vec<Event>,
    pub timeline: Timeline,
    pub tools: Tools,
    /// Whether any member has come back after it was away.
    pub saw_return: bool,
}

/// A change of N that has not ended.
#[derive(Debug)]
pub struct Resizing {
    /// The whole set that serves the reads of each partition. The ring cuts them to the smallest.
    pub sets: Vec<Vec<NodeId>>,
    /// `None` after a cancel.
    pub planned: Option<Replication>,
}

/// The least that lets the requests of a bucket succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Needs {
    pub r: u8,
    pub w: u8,
    /// Whether a majority of the replicas in the answering node's zone is enough too.
    pub is_local: bool,
}

impl Needs {
    /// A bucket that serves degraded requests needs one copy.
    pub fn of(settings: &BucketSettings, policy: BucketPolicy) -> Self {
        let (r, w) =
            if policy.degraded == Degraded::Serve { (1, 1) } else { (settings.r, settings.w) };
        Self { r, w, is_local: policy.quorum == QuorumScope::Local }
    }
}

pub(crate) fn majority_of(set: &[NodeId]) -> usize {
    set.len() / 2 + 1
}

pub(crate) fn is_linearizable(bucket: &str) -> bool {
    Bucket::parse(bucket.to_owned()).is_ok_and(|bucket| bucket.is_linearizable())
}

/// What the answering node knows of one member.
#[derive(Debug)]
pub struct Member {
    pub id: NodeId,
    pub name: String,
    pub zone: String,
    pub http_address: String,
    pub status: MemberStatus,
    pub is_judged_down: bool,
    /// Whether the member is linked, but runs release 0.1.0, which reports no figures.
    pub is_too_old: bool,
    pub since: Time,
    pub figures: Option<Figures>,
}

impl Facts {
    /// The members that answered, with their figures.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&Member, &Figures)> {
        self.members.iter().filter_map(|member| Some((member, member.figures.as_ref()?)))
    }

    /// The names of the members whose figures meet a condition.
    pub(crate) fn reporting(&self, condition: impl Fn(&Figures) -> bool) -> Vec<&str> {
        let found = self.reports().filter(|(_, figures)| condition(figures));
        found.map(|(member, _)| member.name.as_str()).collect()
    }

    /// The recent requests of all members together.
    pub(crate) fn traffic(&self) -> Traffic {
        self.reports().fold(Traffic::default(), |all, (_, figures)| all.plus(&figures.traffic))
    }

    /// Set if the members refuse the answering process, because its node runs elsewhere.
    pub fn copy_refusal(&self) -> Option<&CopyRefusal> {
        let (_, figures) = self.reports().find(|(member, _)| member.id == self.own)?;
        figures.copy_refusal.as_ref()
    }

    /// Whether the answering node was removed. The members then ignore its questions.
    pub(crate) fn is_own_removed(&self) -> bool {
        self.members.iter().any(|it| it.id == self.own && it.status == MemberStatus::Removed)
    }

    /// A member's name; its id if it is unknown.
    pub fn name(&self, id: NodeId) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// The replica set of each partition, in order.
    pub fn replica_sets(&self) -> impl ExactSizeIterator<Item = &[NodeId]> {
        let cut = self.ring.replicas.chunks(usize::from(self.ring.replication.get()));
        cut.enumerate().map(|(id, cut)| self.resizing.as_ref().map_or(cut, |it| &it.sets[id][..]))
    }

    /// What this many copies in a set are worth in one of the ring's N: all, a majority, or less.
    pub(crate) fn in_ring_size(&self, copies: usize, set: &[NodeId]) -> usize {
        let n = usize::from(self.ring.replication.get());
        if copies >= set.len() {
            n
        } else if copies >= majority_of(set) {
            (copies * n / set.len()).max(self.majority())
        } else {
            copies.min(self.majority() - 1)
        }
    }

    /// Whether a linearizable bucket has settings, or a member that answered has had a request for one.
    pub(crate) fn uses_linearizable_buckets(&self) -> bool {
        self.reports().any(|(_, figures)| figures.linearizable_requests > 0)
            || self.buckets.values().flatten().any(|name| is_linearizable(name))
    }

    /// A majority of the ring's N.
    pub(crate) fn majority(&self) -> usize {
        usize::from(self.ring.replication.majority())
    }

    /// Whether a member counts: it is neither removed, nor a new node that no plan has admitted.
    pub(crate) fn is_admitted(&self, member: &Member) -> bool {
        match member.status {
            MemberStatus::Active | MemberStatus::Leaving => true,
            MemberStatus::Joining => {
                self.replica_sets().any(|set| set.contains(&member.id))
                    || self.transfers.iter().any(|transfer| transfer.next.contains(&member.id))
            }
            MemberStatus::Removed => false,
        }
    }
}

/// A recent change that the answering node has seen.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Event {
    pub time: Time,
    pub text: String,
}

/// A time that is written as in RFC 3339.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, format = DateTime)]
pub struct Time(pub WallTime);

impl Time {
    /// Whole seconds; 0 if `earlier` is later.
    pub fn seconds_since(self, earlier: Self) -> u64 {
        self.0.0.saturating_sub(earlier.0.0) / 1_000_000
    }

    pub(crate) fn before(self, seconds: u64) -> Self {
        Self(WallTime(self.0.0.saturating_sub(seconds.saturating_mul(1_000_000))))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&dynamo_json::timestamp(self.0))
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
