//! When nodes began to listen, so that clients can talk to a node from its first moment.
//!
//! A client that picks nodes at random seldom meets that moment, in which a node knows only what its
//! disk says. So each node has *early clients*, which wait for its next start.
//!
//! The facts `early_http_requests`, `early_native_requests` and `early_redis_requests` count the
//! requests that begin in the first 100 ms. The scenarios `upgrade`, `long-life` and `backups` have no
//! early clients.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use tokio::time::Instant;

use crate::calls::Protocol;
use crate::clients::Stop;
use crate::clock;
use crate::shared::Shared;

/// A request counts as early if it is sent within this time after its node began to listen.
pub(crate) const EARLY: Duration = Duration::from_millis(100);
/// The pause between two checks whether a node listens. A node needs longer to connect to a peer.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(2);
/// How many operations an early client performs after each start.
pub(crate) const EARLY_OPERATIONS: usize = 4;

impl Protocol {
    /// The name under which a report counts the early requests.
    pub(crate) const fn fact(self) -> &'static str {
        match self {
            Self::Http => "early_http_requests",
            Self::Native => "early_native_requests",
            Self::Redis => "early_redis_requests",
        }
    }
}

/// The latest start of each node, and the counts of early requests. Clones share both.
#[derive(Debug, Clone, Default)]
pub(crate) struct Starts(Shared<State>);

#[derive(Debug, Default)]
struct State {
    listened: BTreeMap<HostIndex, Instant>,
    early: BTreeMap<&'static str, u64>,
}

impl Starts {
    pub(crate) fn announce(&self, node: HostIndex, listened: Instant) {
        self.0.lock().listened.insert(node, listened);
    }

    /// When a node last began to listen.
    pub(crate) fn latest(&self, node: HostIndex) -> Option<Instant> {
        self.0.lock().listened.get(&node).copied()
    }

    /// Follows the starts of a node from now on.
    pub(crate) fn follow(&self, node: HostIndex, protocol: Protocol) -> Follower {
        self.0.lock().early.entry(protocol.fact()).or_default();
        Follower { starts: self.clone(), node, protocol, seen: self.latest(node) }
    }

    /// How many early requests the followers have sent in each of their protocols.
    pub(crate) fn early_requests(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().early.clone()
    }
}

/// An early client's view of its node.
#[derive(Debug)]
pub(crate) struct Follower {
    starts: Starts,
    pub(crate) node: HostIndex,
    protocol: Protocol,
    seen: Option<Instant>,
}

impl Follower {
    /// Waits for the node's next start. Returns false as soon as the client must end.
    pub(crate) async fn next_start(&mut self, stop: &mut Stop) -> bool {
        while stop.goes_on_after(CHECK_EVERY).await {
            if self.has_restarted() {
                return true;
            }
        }
        false
    }

    /// Returns true once for each start.
    fn has_restarted(&mut self) -> bool {
        let latest = self.starts.latest(self.node);
        std::mem::replace(&mut self.seen, latest) != latest
    }

    /// Counts a request that is about to be sent, if it is early.
    pub(crate) fn count_request(&self) {
        if self.seen.is_some_and(|listened| clock::now() - listened <= EARLY) {
            *self.starts.0.lock().early.entry(self.protocol.fact()).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_sees_each_later_start_of_its_node_once_and_counts_only_early_requests() {
        let (starts, node) = (Starts::default(), HostIndex(1));
        let long_ago = clock::now() - EARLY * 2;
        starts.announce(node, long_ago);
        let mut follower = starts.follow(node, Protocol::Http);
        starts.announce(HostIndex(2), long_ago);
        assert!(!follower.has_restarted());
        follower.count_request();
        assert_eq!(starts.early_requests(), [("early_http_requests", 0)].into());
        // A start in the future keeps the request early on any machine.
        starts.announce(node, clock::now() + Duration::from_secs(3600));
        assert!(follower.has_restarted() && !follower.has_restarted());
        follower.count_request();
        assert_eq!(starts.early_requests(), [("early_http_requests", 1)].into());
    }
}
