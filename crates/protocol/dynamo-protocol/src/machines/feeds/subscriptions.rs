//! Brings the ends of the members' logs to a coordinator whose followers wait.
//!
//! The coordinator subscribes to their buckets at every member. A member answers from memory, and then
//! reports at each tick at which one of those logs has changed. Every renewal is answered too, so a lost
//! message delays a follower by one [`RENEW_EVERY`].

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::PeerMessage;
use dynamo_messages::feed::{LOG_WATCHES_FROM, LOGS_MAX, LogPosition};
use dynamo_types::{Bucket, Instant, NodeId};

use super::Feeds;
use crate::effect::Lane;

/// With the answers, waiting followers cost one message per second and member.
const RENEW_EVERY: Duration = Duration::from_secs(2);
/// A subscription outlasts one lost renewal.
const LIFETIME: Duration = Duration::from_secs(5);

/// Each map has at most one entry for each linked member.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    sent: BTreeMap<NodeId, Sent>,
    received: BTreeMap<NodeId, Received>,
}

#[derive(Debug)]
struct Sent {
    buckets: BTreeSet<Bucket>,
    renew_at: Instant,
}

#[derive(Debug)]
struct Received {
    buckets: BTreeSet<Bucket>,
    expires_at: Instant,
    /// The contents of the last `LogEnds`.
    reported: Option<(Vec<(Bucket, LogPosition)>, bool)>,
}

impl Subscriptions {
    pub(super) fn has_subscribers(&self) -> bool {
        !self.received.is_empty()
    }

    /// Makes a member repeat its report at the next tick, if followers wait then. Call it when a report
    /// could not be acted on, because the member sends no other until its logs change.
    pub(super) fn renew_early(&mut self, member: NodeId) {
        self.sent.remove(&member);
    }

    pub(super) fn peer_lost(&mut self, node: NodeId) {
        self.sent.remove(&node);
        self.received.remove(&node);
    }
}

impl Feeds<'_> {
    /// Subscribes to these buckets wherever that is due. Polls the members that cannot take the subscription.
    pub(super) fn subscribe(&mut self, buckets: &BTreeSet<Bucket>) {
        let (now, sent) = (self.base.now.monotonic, &mut self.state.subscriptions.sent);
        let is_current = |it: &Sent| now < it.renew_at && buckets.is_subset(&it.buckets);
        for node in self.membership.connected(self.base) {
            if !self.membership.may_ask(node, LOG_WATCHES_FROM) || buckets.len() > LOGS_MAX {
                self.base.send(node, Lane::Background, PeerMessage::AskLogEnds);
            } else if !sent.get(&node).is_some_and(is_current) {
                sent.insert(node, Sent { buckets: buckets.clone(), renew_at: now + RENEW_EVERY });
                let buckets = buckets.iter().cloned().collect();
                self.base.send(node, Lane::Background, PeerMessage::WatchLogs { buckets });
            }
        }
    }

    pub(crate) fn log_ends_asked(&mut self, from: NodeId) {
        let (ends, is_closed) = (self.base.replica.logs.ends(), self.transfers.is_retiring());
        self.base.send(from, Lane::Background, PeerMessage::LogEnds { ends, is_closed });
    }

    pub(crate) fn subscribed(&mut self, from: NodeId, buckets: Vec<Bucket>) {
        let (buckets, expires_at) =
            (buckets.into_iter().collect(), self.base.now.monotonic + LIFETIME);
        let subscription = Received { buckets, expires_at, reported: None };
        self.state.subscriptions.received.insert(from, subscription);
        self.report_log_ends(|subscriber| subscriber == from);
    }

    /// Drops the expired subscriptions, and reports to the other subscribers.
    pub(super) fn review_subscribers(&mut self) {
        let now = self.base.now.monotonic;
        self.state.subscriptions.received.retain(|_, it| now < it.expires_at);
        self.report_log_ends(|_| true);
    }

    /// Sends the ends to those of the chosen subscribers that do not know them yet.
    fn report_log_ends(&mut self, is_chosen: impl Fn(NodeId) -> bool) {
        let (all, is_closed) = (self.base.replica.logs.ends(), self.transfers.is_retiring());
        let subscribers = self.state.subscriptions.received.iter_mut();
        for (node, Received { buckets, reported, .. }) in subscribers.filter(|it| is_chosen(*it.0))
        {
            let ends = Vec::from_iter(all.iter().filter(|(it, _)| buckets.contains(it)).cloned());
            if reported.as_ref().is_none_or(|last| last.0 != ends || last.1 != is_closed) {
                *reported = Some((ends.clone(), is_closed));
                self.base.send(*node, Lane::Background, PeerMessage::LogEnds { ends, is_closed });
            }
        }
    }
}
