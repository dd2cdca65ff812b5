//! Everything that one round of questions has found out, before any judgement.

use std::fmt;

use dynamo_membership::MemberStatus;
use dynamo_messages::{RingView, TransferView};
use dynamo_types::{Instant, NodeId, WallTime};
use serde::{Serialize, Serializer};

use super::advice::Tools;
use super::figures::{Figures, Traffic};

#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) time: Time,
    pub(crate) asked_at: Instant,
    pub(crate) own: NodeId,
    /// Sorted by name, removed members included.
    pub(crate) members: Vec<Member>,
    pub(crate) ring: RingView,
    pub(crate) transfers: Vec<TransferView>,
    pub(crate) transfer_seconds_left: Option<u64>,
    pub(crate) events: Vec<Event>,
    pub(crate) tools: Tools,
    /// Whether any member has come back after it was away.
    pub(crate) saw_return: bool,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) http_address: String,
    pub(crate) status: MemberStatus,
    pub(crate) is_judged_down: bool,
    /// Whether the member is linked, but runs release 0.1.0, which reports no figures.
    pub(crate) is_too_old: bool,
    pub(crate) since: Time,
    pub(crate) figures: Option<Figures>,
}

impl Facts {
    /// The members that answered, with their figures.
    pub(super) fn reports(&self) -> impl Iterator<Item = (&Member, &Figures)> {
        self.members.iter().filter_map(|member| Some((member, member.figures.as_ref()?)))
    }

    /// The names of the members whose figures meet a condition.
    pub(super) fn reporting(&self, condition: impl Fn(&Figures) -> bool) -> Vec<&str> {
        let found = self.reports().filter(|(_, figures)| condition(figures));
        found.map(|(member, _)| member.name.as_str()).collect()
    }

    /// The recent requests of all members together.
    pub(super) fn traffic(&self) -> Traffic {
        self.reports().fold(Traffic::default(), |all, (_, figures)| all.plus(&figures.traffic))
    }

    pub(crate) fn name(&self, id: NodeId) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// The replica set of each partition, in order.
    pub(crate) fn replica_sets(&self) -> impl ExactSizeIterator<Item = &[NodeId]> {
        self.ring.replicas.chunks(usize::from(self.ring.replication.get()))
    }

    /// The copies that a read needs by default.
    pub(super) fn read_quorum(&self) -> usize {
        usize::from(self.ring.replication.majority())
    }
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Event {
    pub(crate) time: Time,
    pub(crate) text: String,
}

/// A time that is written as in RFC 3339.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time(pub(crate) WallTime);

impl Time {
    pub(crate) fn seconds_since(self, earlier: Self) -> u64 {
        self.0.0.saturating_sub(earlier.0.0) / 1_000_000
    }

    pub(super) fn before(self, seconds: u64) -> Self {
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
