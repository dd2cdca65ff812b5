//! Drives the failure detector: sends its probes, and wakes the requests that depend on its result.

use std::sync::Arc;
use std::time::Duration;

use dynamo_messages::{ClientFrame, Request, encode_client};
use dynamo_transport::Lane;
use dynamo_types::Bucket;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{Connections, LinkState, NodeLink};
use crate::clock;
use crate::health::{PROMPT, Status, Summary, Traffic};

/// The resolution of the detector's timeouts. An idle client runs no timer.
const REVIEW_INTERVAL: Duration = Duration::from_millis(10);

/// A probe reads this bucket's settings. Nodes of every release answer that from memory with a few
/// bytes, whether or not the bucket exists. Nodes recognize the name, and do not count probes as load.
const PROBE_BUCKET: &str = "probe";

impl Connections {
    /// Reviews all links while any node owes a reply or is suspected. Runs until it is dropped.
    pub(super) async fn monitor(self: Arc<Self>) {
        loop {
            let slept_at = clock::now();
            sleep(REVIEW_INTERVAL).await;
            let now = clock::now();
            let links: Vec<_> = self.nodes().values().cloned().collect();
            if now - slept_at > REVIEW_INTERVAL + PROMPT {
                // This process was stalled, so replies may be waiting unread in its socket.
                links.iter().for_each(|link| link.state().health.restart_silence(now));
            }
            let summary = Summary::of(now, links.iter().map(|link| link.state().health));
            links.iter().for_each(|link| link.review(now, summary));
            if links.iter().any(|link| link.status() != Status::Suspected) {
                links.iter().for_each(|link| link.abandon_requests(now));
            }
            if links.into_iter().all(|link| link.state().health.is_idle()) {
                self.wake_monitor.notified().await;
            }
        }
    }
}

impl NodeLink {
    pub(crate) fn status(&self) -> Status {
        self.state().health.status()
    }

    /// Waits until a review finds that this node is suspected and another node is not.
    pub(crate) async fn suspicion(&self) {
        self.suspected.notified().await;
    }

    /// Probes the node unless it has replied within `age_max`. The returned future waits
    /// until any reply arrives or the link breaks. Concurrent callers share one probe.
    pub(crate) fn probe_if_stale(&self, age_max: Duration) -> Option<impl Future<Output = ()>> {
        let (now, mut state) = (clock::now(), self.state());
        if state.broken || !state.health.needs_probe(now, age_max) {
            return None;
        }
        if !state.health.is_probing() {
            self.send_probe(now, &mut state);
            self.wake_monitor.notify_one();
        }
        Some(self.replied.notified())
    }

    fn review(&self, now: Instant, summary: Summary) {
        let mut state = self.state();
        if state.health.is_probing() {
            let link = self.sender.statistics();
            let traffic = Traffic { sent: link.udp_bytes_sent, received: link.udp_bytes_received };
            state.health.record_traffic(now, traffic);
        }
        let before = state.health.status();
        if state.health.review(now, summary) {
            self.send_probe(now, &mut state);
        }
        if before == Status::Healthy && state.health.status() == Status::Suspected {
            warn!(node = %self.node, "avoiding a node that does not answer its probe");
        }
    }

    /// Releases the requests that should stop waiting for this node, if it is suspected.
    fn abandon_requests(&self, now: Instant) {
        let state = &mut *self.state();
        if state.health.status() == Status::Suspected {
            for requests in [&mut state.waiting, &mut state.held] {
                requests.retain(|_, request| request.abandon_at.is_none_or(|at| now < at));
            }
            self.suspected.notify_waiters();
        }
    }

    fn send_probe(&self, now: Instant, state: &mut LinkState) {
        let id = state.next_id;
        state.next_id += 1;
        state.probe_id = Some(id);
        state.health.probe_sent(now);
        let bucket = Bucket::new(PROBE_BUCKET).expect("the name is valid");
        let probe = ClientFrame::Request { id, request: Request::GetBucket { bucket } };
        // A probe that cannot be sent counts as unanswered.
        if let Err(error) = self.sender.send(Lane::Foreground(0), encode_client(&probe)) {
            debug!(node = %self.node, %error, "cannot send a probe");
        }
    }
}
