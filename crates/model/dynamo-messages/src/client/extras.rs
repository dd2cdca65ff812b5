//! What requests and replies carry beyond the fields of their released variants.
//!
//! A message is wrapped in [`Request::Extended`] or [`Reply::Extended`] only if its extras say
//! something. All other messages keep their released form, which older programs understand.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_types::{
    BucketPolicy, Expiry, Format, QuorumMet, QuorumScope, Replication, Retention, WallTime,
};
use dynamo_versioning::Dot;

use super::{Reply, Request, TypedVersion};
use crate::attempts::Attempt;
use crate::feed::FeedSetting;
use crate::linearizable::Precondition;

/// The format that introduced extras, and the removal of a bucket's settings.
pub const EXTRAS_FROM: Format = Format(3);

/// The format that introduced replica sets, target layouts and bucket settings of another N than that of
/// the genesis.
pub const RESIZING_FROM: Format = Format(5);

/// Further options of a request. A node refuses an option that does not apply to the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct RequestExtras {
    /// For a put: when its version expires, instead of the bucket's expiry. In a linearizable bucket it
    /// turns a delete into a renewal, which thus gets a request id and contexts.
    pub expiry: Option<Expiry>,
    /// For a get, put or delete: whose answers to wait for, instead of the bucket's `quorum`.
    pub quorum: Option<QuorumScope>,
    /// For [`Request::PutBucket`]: the new policy. Without one, the bucket keeps its policy.
    pub policy: Option<BucketPolicy>,
    /// For a put, delete, renewal or update in a linearizable bucket: what the key must hold. Only
    /// links of format 4 or later carry it.
    pub condition: Option<Precondition>,
    /// For a put, delete or update that its sender repeats on its own. Only links of format 5 or later
    /// carry it.
    pub attempt: Option<Attempt>,
    /// For a plan, its commit or a force: the new N. For a request that sets or reads bucket settings: the N
    /// to which r and w refer, instead of the one that the node shows. Only links of format 5 or later carry it.
    pub replication: Option<Replication>,
    /// For [`Request::PutBucket`]: turns the bucket's feed of changes on or off. Without it, the bucket keeps
    /// its feed. Only links of format 5 or later carry it.
    pub feed: Option<FeedSetting>,
    /// For a put or delete in a last-write-wins bucket: the [latest timestamp](crate::TimeLimit) that this
    /// attempt may get. Other buckets ignore it. Only links of format 7 or later carry it.
    pub time_limit: Option<WallTime>,
    /// For a write that a node forwards while its hybrid clock is ahead of the cluster's time: the cluster's
    /// time of forwarding, which the envelope's timestamp then does not show. Nodes ignore it in a client's
    /// request. Only links of format 7 or later carry it.
    pub forwarded_time: Option<WallTime>,
}

impl RequestExtras {
    /// Whether the extras have one of the times that [`TIME_LIMITS_FROM`](crate::TIME_LIMITS_FROM) introduced.
    pub(crate) fn has_times(&self) -> bool {
        self.time_limit.is_some() || self.forwarded_time.is_some()
    }

    /// Whether the extras ask only for what a cluster below [`EXTRAS_FROM`] does anyway.
    #[must_use]
    pub fn suit_older_formats(&self) -> bool {
        let Self {
            expiry,
            quorum,
            policy,
            condition,
            attempt: _,
            replication: _,
            feed,
            time_limit: _,
            forwarded_time: _,
        } = *self;
        expiry.is_none()
            && feed.and_then(FeedSetting::retention).is_none()
            && condition.is_none()
            && quorum.unwrap_or_default() == QuorumScope::default()
            && policy.unwrap_or_default() == BucketPolicy::default()
    }
}

/// Further facts about a reply. A failure has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ReplyExtras {
    /// The quorum with which a get, put or delete has completed.
    pub quorum: QuorumMet,
    /// The policies of the reply's buckets, in their order. Read them with [`policy`](Self::policy).
    pub(crate) policies: Vec<BucketPolicy>,
    /// For the explanation of a typed value: what its versions hold, except those of deletes.
    pub typed: Vec<TypedVersion>,
    /// In a linearizable bucket: the version of the key's value after the request, if it has a value.
    /// The counter grows with every write of the key, so it serves as a fencing token.
    pub version: Option<Dot>,
    /// The retentions of the reply's buckets, if any has a feed. Read them with [`retention`](Self::retention).
    pub(crate) retentions: Option<Vec<FeedSetting>>,
    /// For a put or delete in a last-write-wins bucket: how many milliseconds ago its
    /// [time limit](RequestExtras::time_limit) passed, if it has.
    pub late_by_ms: Option<u32>,
}

impl ReplyExtras {
    /// The extras of the reply to a get, put or delete.
    #[must_use]
    pub fn of_quorum(quorum: QuorumMet) -> Self {
        Self { quorum, ..Self::default() }
    }

    /// The extras of a reply from a linearizable bucket.
    #[must_use]
    pub fn of_version(version: Option<Dot>) -> Self {
        Self { version, ..Self::default() }
    }

    /// The extras of a reply that describes buckets with these policies.
    #[must_use]
    pub fn of_policies(policies: impl IntoIterator<Item = BucketPolicy>) -> Self {
        let mut policies: Vec<BucketPolicy> = policies.into_iter().collect();
        while policies.pop_if(|last| *last == BucketPolicy::default()).is_some() {}
        Self { policies, ..Self::default() }
    }

    /// These extras for buckets whose feeds have these retentions. Only links of format 5 or later carry any.
    #[must_use]
    pub fn with_retentions(self, retentions: impl IntoIterator<Item = Option<Retention>>) -> Self {
        let mut all: Vec<FeedSetting> = retentions.into_iter().map(FeedSetting::new).collect();
        while all.pop_if(|last| last.retention().is_none()).is_some() {}
        Self { retentions: Some(all).filter(|all| !all.is_empty()), ..self }
    }

    /// How long the feed of the reply's bucket at this index keeps its entries; `None` without a feed.
    #[must_use]
    pub fn retention(&self, index: usize) -> Option<Retention> {
        self.retentions.as_ref()?.get(index)?.retention()
    }

    /// The policy of the reply's bucket at this index. [`Reply::Bucket`] has only the index 0.
    #[must_use]
    pub fn policy(&self, index: usize) -> BucketPolicy {
        self.policies.get(index).copied().unwrap_or_default()
    }
}

/// Gives a message the methods that wrap and unwrap it.
macro_rules! extensible {
    ($type:ident, $field:ident, $extras:ident) => {
        impl $type {
            /// This message with these extras in place of its own. Empty extras leave it plain.
            #[must_use]
            #[inline]
            pub fn with(self, extras: $extras) -> Self {
                let (plain, _) = self.into_parts();
                if extras == $extras::default() {
                    return plain;
                }
                Self::Extended { $field: Box::new(plain), extras }
            }

            /// The plain message and its extras, which are empty unless the message was wrapped.
            #[must_use]
            #[inline]
            pub fn into_parts(mut self) -> (Self, $extras) {
                let mut outermost = None;
                while let Self::Extended { $field, extras } = self {
                    outermost.get_or_insert(extras);
                    self = *$field;
                }
                (self, outermost.unwrap_or_default())
            }

            /// The message without its extras.
            #[must_use]
            #[inline]
            pub fn plain(&self) -> &Self {
                let mut message = self;
                while let Self::Extended { $field, .. } = message {
                    message = $field;
                }
                message
            }
        }
    };
}

extensible!(Request, request, RequestExtras);
extensible!(Reply, reply, ReplyExtras);

impl Request {
    /// This request with [`RequestExtras::replication`] in place of its own.
    #[must_use]
    pub fn for_replication(self, replication: Option<Replication>) -> Self {
        let (request, extras) = self.into_parts();
        request.with(RequestExtras { replication, ..extras })
    }
}
