//! Serves the feeds of changed keys (protocol rule 18).
//!
//! | role | module |
//! |---|---|
//! | the coordinator asks all members for their logs, and gives a follower a page | `followers` |
//! | it finds the replica sets by which cursors count their losses | `layout` |
//! | it lets followers wait, and watches the ends of the logs for them | `waits` |
//! | members report those ends to it | `subscriptions` |
//! | it reads new entries once for all waiting requests with a filter | `watchers` |
//! | a member reads its own log | `readings` |
//!
//! The replica writes the logs.

mod followers;
mod layout;
mod readings;
mod subscriptions;
mod waits;
mod watchers;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::feed::{CursorKey, Layout, Roster};
use dynamo_membership::MemberStatus;
use dynamo_messages::OperationId;
use dynamo_messages::feed::LogPage;
use dynamo_replica::Registers;
use dynamo_types::{Format, Instant, NodeId};

use crate::config::NodeConfig;
use crate::effect::ScanId;
use crate::machines::anti_entropy::AntiEntropyState;
use crate::machines::base::Base;
use crate::machines::buckets::BucketsState;
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;
use crate::machines::stragglers::Stragglers;
use crate::machines::transfers::TransfersState;
use followers::Follower;
pub(crate) use layout::settled_layout;
use readings::{Reading, Scan};
use subscriptions::Subscriptions;
use watchers::SharedRead;

/// While anything waits or subscribes, the node looks at its deadlines and at the ends of the logs this often.
const TICK: Duration = Duration::from_millis(50);
/// From this format, the roster and its digest specify which members are idle.
const IDLE_MEMBERS_FROM: Format = Format(6);

#[derive(Debug)]
pub(crate) struct FeedsState {
    key: CursorKey,
    /// The last result of [`settled_layout`], with the fingerprint of its inputs.
    layout: Option<(u128, Option<Layout>)>,
    /// By the operation of each one's last round. Bounded by `FOLLOWERS_MAX`.
    followers: BTreeMap<OperationId, Follower>,
    /// At most one for each member and change feed.
    shared_reads: BTreeMap<OperationId, SharedRead>,
    subscriptions: Subscriptions,
    /// Whether some follower may be able to go on.
    has_news: bool,
    is_stopping: bool,
    /// The questions that this node cannot answer yet. `READINGS_MAX` bounds them together with the scans.
    held: Vec<Reading>,
    scans: BTreeMap<ScanId, Scan>,
    tick_at: Option<Instant>,
}

pub(crate) struct Feeds<'a> {
    pub(crate) state: &'a mut FeedsState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
    pub(crate) buckets: &'a BucketsState,
    pub(crate) anti_entropy: &'a AntiEntropyState,
    pub(crate) transfers: &'a TransfersState,
}

impl FeedsState {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        Self {
            key: CursorKey::derive(&config.cluster_secret),
            layout: None,
            followers: BTreeMap::new(),
            shared_reads: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            has_news: false,
            is_stopping: false,
            held: Vec::new(),
            scans: BTreeMap::new(),
            tick_at: None,
        }
    }

    pub(crate) fn has_followers(&self) -> bool {
        !self.followers.is_empty()
    }

    fn needs_ticks(&self) -> bool {
        self.has_followers() || !self.held.is_empty() || self.subscriptions.has_subscribers()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.tick_at
    }
}

impl Feeds<'_> {
    /// Takes all steps that are possible. Call it at the end of each turn.
    pub(crate) fn advance(&mut self) {
        if !self.state.needs_ticks() {
            return;
        }
        self.review_held();
        while core::mem::take(&mut self.state.has_news) {
            self.advance_followers();
            self.review_held();
        }
        if self.state.needs_ticks() {
            self.state.tick_at.get_or_insert(self.base.now.monotonic + TICK);
        }
    }

    pub(crate) fn feeds_timeout(&mut self) {
        let now = self.base.now.monotonic;
        if self.state.tick_at.take_if(|at| *at <= now).is_some() {
            self.review_subscribers();
            self.review_waits();
            self.state.has_news = true;
        }
    }

    /// Takes the answer of a member, which may be this node. Without a page, the member counts as silent.
    pub(crate) fn log_read(&mut self, from: NodeId, id: OperationId, page: Option<LogPage>) {
        if self.state.shared_reads.contains_key(&id) {
            self.shared_read_ended(id, page);
        } else {
            self.state.note_answer(self.base.now.monotonic, from, id, page);
        }
    }

    fn stragglers(&self) -> Stragglers<'_> {
        Stragglers { base: self.base }
    }

    fn roster(&self) -> Roster {
        let statuses = || self.membership.members().iter().map(|(node, it)| (node, it.status));
        // Members answer only if their digest equals the coordinator's. A coordinator that has missed
        // the admission of a node therefore cannot report a complete page without that node's log.
        let is_idle = |(node, status): &(NodeId, MemberStatus)| {
            *status == MemberStatus::Joining
                && self.membership.format() >= IDLE_MEMBERS_FROM
                && self.registers.involving(*node).next().is_none()
        };
        Roster::new(statuses().map(|(node, status)| (node, status == MemberStatus::Removed)))
            .with_idle(statuses().filter(is_idle).map(|(node, _)| node))
    }
}
