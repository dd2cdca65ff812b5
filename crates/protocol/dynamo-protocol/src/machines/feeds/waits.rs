//! Followers that wait for a change. The coordinator gives one a round when a member's log ends beyond its
//! cursor.

use alloc::collections::BTreeSet;
use core::time::Duration;

use dynamo_coordination::feed::Layout;
use dynamo_messages::feed::LogPosition;
use dynamo_types::{Bucket, NodeId};

use super::Feeds;
use super::followers::{Follower, Stage};

/// The longest wait while too many members are unreachable. The client can then move to another node,
/// and one that stays sends only one request in this time.
const PARTITIONED_WAIT_MAX: Duration = Duration::from_secs(1);

impl Feeds<'_> {
    /// The node is stopping, so its followers must go on at another one.
    pub(crate) fn stop(&mut self) {
        self.state.is_stopping = true;
        self.review_waits();
    }

    pub(super) fn must_end_waits(&self) -> bool {
        self.state.is_stopping || self.membership.is_removed(self.base.here)
    }

    /// Gives a round to the followers whose time is over, or whose feed or members have changed. Subscribes to
    /// the ends of the logs if any follower goes on waiting.
    pub(super) fn review_waits(&mut self) {
        let waiting = self.followers_where(|follower| matches!(follower.stage, Stage::Waiting(_)));
        if waiting.is_empty() || self.must_end_waits() {
            return waiting.into_iter().for_each(|id| self.end_early(id));
        }
        let (roster, layout) = (self.roster(), self.layout_for_cursors());
        let unreachable = roster.needed().copied().filter(|node| !self.base.is_reachable(*node));
        self.shorten_partitioned_waits(&unreachable.collect(), layout.as_ref());
        let (members, table) = (roster.with_layout(layout).digest(), self.buckets.table());
        let now = self.base.now.monotonic;
        self.state.wake(|follower| {
            let feed = follower.cursor.as_ref().map(|cursor| cursor.feed());
            now >= follower.waits_until
                || !matches!(follower.stage, Stage::Waiting(digest) if digest == members)
                || table.row(&follower.request.bucket).feed_id() != feed
        });
        let waiting =
            self.state.followers.values().filter(|it| matches!(it.stage, Stage::Waiting(_)));
        let buckets = BTreeSet::from_iter(waiting.map(|it| it.request.bucket.clone()));
        if !buckets.is_empty() {
            self.subscribe(&buckets);
            let (ends, is_closed) = (self.base.replica.logs.ends(), self.transfers.is_retiring());
            self.log_ends_received(self.base.here, &ends, is_closed);
        }
    }

    /// Shortens the waits whose pages would lack a majority of some replica set.
    fn shorten_partitioned_waits(
        &mut self,
        unreachable: &BTreeSet<NodeId>,
        layout: Option<&Layout>,
    ) {
        let (now, spare) = (self.base.now.monotonic, self.registers.least_spare_replicas().into());
        if unreachable.len() <= spare {
            return;
        }
        let intact = layout.filter(|layout| layout.most_in_one_set(unreachable) <= spare);
        for follower in self.state.followers.values_mut() {
            let has_quorum = follower
                .cursor
                .as_ref()
                .zip(intact)
                .is_some_and(|(cursor, layout)| cursor.has_layout(layout));
            if matches!(follower.stage, Stage::Waiting(_)) && !has_quorum {
                follower.waits_until =
                    follower.waits_until.min(now.max(follower.arrived + PARTITIONED_WAIT_MAX));
            }
        }
    }

    pub(crate) fn log_ends_received(
        &mut self,
        from: NodeId,
        ends: &[(Bucket, LogPosition)],
        is_closed: bool,
    ) {
        let end_for = |follower: &Follower| {
            ends.iter().find(|(bucket, _)| *bucket == follower.request.bucket).map(|(_, end)| *end)
        };
        for follower in self.state.followers.values_mut() {
            if let (Some(end), Stage::Asking(round)) = (end_for(follower), &mut follower.stage) {
                round.reported.insert(from, (end, is_closed));
            }
        }
        self.state.wake(|follower| {
            end_for(follower).zip(follower.cursor.as_ref()).is_some_and(|(end, cursor)| {
                let can_share = follower.watches(from, end.epoch).is_some_and(|at| at < end.number);
                !can_share && cursor.is_behind(from, end, is_closed)
            })
        });
        for (bucket, end) in ends {
            self.begin_shared_read(from, bucket, *end);
        }
    }
}

impl super::FeedsState {
    /// Gives a round to the waiting followers that have a reason.
    fn wake(&mut self, has_reason: impl Fn(&Follower) -> bool) {
        for follower in
            self.followers.values_mut().filter(|it| matches!(it.stage, Stage::Waiting(_)))
        {
            if has_reason(follower) {
                (follower.stage, self.has_news) = (Stage::Due, true);
            }
        }
    }
}
