//! Links to nodes, and the requests that wait for replies on them.

mod probes;
mod time;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::index::INDEXES_FROM;
use dynamo_messages::listing::LISTED_VALUES_FROM;
use dynamo_messages::range::RANGES_FROM;
use dynamo_messages::{
    ACTIVITY_FROM, ATTEMPTS_FROM, BULK_ID_BIT, ClientFrame, EXTRAS_FROM, Failure, GROUPS_FROM,
    Invalid, LINEARIZABLE_FROM, RESIZING_FROM, Reply, Request, decode_client, encode_client,
};
use dynamo_transport::{
    DisconnectReason, Event, Events, Lane, Link, LinkId, LinkSender, PeerName, Role, SendError,
};
use dynamo_types::{Bucket, Format, NodeId};
use dynamo_versioning::Content;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::clock;
use crate::health::{Health, Status};
use crate::outcome::{AttemptError, STOPPING_RETRY_AFTER_MS};
use crate::routing::{Candidate, Latency};

/// Puts with values of at least this size travel on the second lane, so that small requests need
/// not wait behind them. Writing this many bytes takes about half a millisecond.
const LARGE_VALUE_BYTES: usize = 64 * 1024;

/// How many disconnected nodes stay suspected. Removed nodes never reconnect, so the table needs a
/// bound. Forgetting a node only means that it is used again a few seconds earlier.
const DISCONNECTED_SUSPECTS_MAX: usize = 256;

/// A link to a node, with the requests that wait for its replies.
#[derive(Debug)]
pub(crate) struct NodeLink {
    pub(crate) node: NodeId,
    /// The newest format that both ends know.
    pub(crate) format: Format,
    id: LinkId,
    sender: LinkSender,
    state: Mutex<LinkState>,
    /// Notified when a reply arrives during a probe, and when the link breaks.
    replied: Notify,
    /// Notified at each review while the node is suspected and another node is not.
    suspected: Notify,
    wake_monitor: Arc<Notify>,
}

#[derive(Debug)]
struct LinkState {
    /// The requests that wait, by id. The client's limit on requests in flight bounds them.
    waiting: BTreeMap<u64, Pending>,
    /// The requests that the node holds back until a key changes, by id. It owes no reply to them yet,
    /// so they say nothing about its speed. The node refuses them beyond a few hundred. If it dies
    /// meanwhile, the transport's idle timeout breaks the link.
    held: BTreeMap<u64, Pending>,
    next_id: u64,
    broken: bool,
    latency: Latency,
    /// When `waiting` last got its first request.
    busy_since: Instant,
    /// When the node last replied.
    replied_at: Option<Instant>,
    /// Since when the node has owed a reply and has sent none. A caller that gives up does not reset it.
    unanswered_since: Option<Instant>,
    health: Health,
    /// The id of the latest probe. Probes count only for `health`, except that the probe which completes
    /// a recovery also resets `unanswered_since`.
    probe_id: Option<u64>,
    clock: time::NodeClock,
}

#[derive(Debug)]
struct Pending {
    answer: oneshot::Sender<Reply>,
    /// From this time on, the request times out if its node is suspected and another node is not.
    abandon_at: Option<Instant>,
}

impl NodeLink {
    fn new(node: NodeId, link: &Link, health: Health, of: &Connections) -> Self {
        let state = LinkState {
            waiting: BTreeMap::new(),
            held: BTreeMap::new(),
            next_id: 0,
            broken: false,
            latency: Latency::default(),
            busy_since: clock::now(),
            replied_at: None,
            unanswered_since: None,
            health,
            probe_id: None,
            clock: time::NodeClock::new(of.origin),
        };
        Self {
            node,
            format: Format(link.version),
            id: link.id,
            sender: link.sender.clone(),
            state: Mutex::new(state),
            replied: Notify::new(),
            suspected: Notify::new(),
            wake_monitor: of.wake_monitor.clone(),
        }
    }

    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn candidate(&self) -> Candidate {
        let (state, now) = (self.state(), clock::now());
        let mut latency = state.latency.estimate(now);
        // A dead node keeps its good average until a request times out, and its link lasts longer
        // still. So the time for which it has owed a reply counts as its latency.
        if !state.waiting.is_empty() {
            let since = state.replied_at.map_or(state.busy_since, |at| at.max(state.busy_since));
            latency = latency.max(now.saturating_duration_since(since));
        }
        Candidate::new(self.node, latency, state.waiting.len())
    }

    /// How many requests wait for a change at this node.
    pub(crate) fn held(&self) -> usize {
        self.state().held.len()
    }

    /// Whether the node has replied to no request since that time.
    pub(crate) fn is_silent_since(&self, since: Instant) -> bool {
        self.state().replied_at.is_none_or(|at| at < since)
    }

    /// How long the node has owed a reply without sending any.
    pub(crate) fn silence(&self) -> Duration {
        let since = self.state().unanswered_since;
        since.map_or(Duration::ZERO, |since| clock::now().saturating_duration_since(since))
    }

    /// Sends a request and waits for its reply. If the request waits for a change, `wait` counts from
    /// the end of that time.
    pub(crate) async fn ask(
        &self,
        request: Request,
        wait: Duration,
    ) -> Result<Reply, AttemptError> {
        self.ask_as(false, request, wait, None).await
    }

    /// Like [`ask`](Self::ask), and tells the node whether the request is part of bulk work.
    /// After `abandon_after`, the request also times out if the node is suspected.
    pub(crate) async fn ask_as(
        &self,
        is_bulk: bool,
        request: Request,
        wait: Duration,
        abandon_after: Option<Duration>,
    ) -> Result<Reply, AttemptError> {
        let request = self.readable(request)?;
        let lane = lane_of(&request);
        let hold = hold_of(&request);
        let sent_at = clock::now();
        let due_at = sent_at + hold;
        let (answer, answered) = oneshot::channel();
        let pending = Pending { answer, abandon_at: abandon_after.map(|after| sent_at + after) };
        let id = {
            let mut state = self.state();
            if state.broken {
                return Err(AttemptError::NotSent);
            }
            let id = state.next_id | if is_bulk { BULK_ID_BIT } else { 0 };
            state.next_id += 1;
            if hold.is_zero() {
                if state.waiting.is_empty() {
                    state.busy_since = due_at;
                    self.wake_monitor.notify_one();
                }
                state.unanswered_since.get_or_insert(due_at);
                state.health.request_sent(due_at);
                state.waiting.insert(id, pending);
            } else {
                state.held.insert(id, pending);
            }
            id
        };
        // Removes the request from its map in every case, even if the caller drops the future.
        let _guard = WaitingGuard { link: self, id };
        let frame = encode_client(&ClientFrame::Request { id, request });
        self.note_size(&frame);
        self.sender.send(lane, frame).map_err(|error| match error {
            SendError::QueueFull => AttemptError::QUEUE_FULL,
            SendError::Gone | SendError::TooLong { .. } => AttemptError::NotSent,
        })?;
        let result = match tokio::time::timeout(hold + wait, answered).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) if self.state().broken => Err(AttemptError::Lost),
            Ok(Err(_)) | Err(_) => Err(AttemptError::TimedOut),
        };
        let (now, mut state) = (clock::now(), self.state());
        if hold.is_zero() {
            state.latency.record(now, now - due_at);
            if result.is_ok() {
                state.health.record_latency(now, now - due_at);
            }
        } else if result == Err(AttemptError::TimedOut) && now >= due_at {
            // Only the time after the end of the hold counts against the node.
            state.latency.record(now, now - due_at);
            if state.replied_at.is_none_or(|at| at < due_at) {
                state.unanswered_since.get_or_insert(due_at);
            }
        }
        if result.is_ok() {
            state.replied_at = Some(now);
        }
        drop(state);
        result
    }

    /// The request in a form that the node can read. An older node would close the link on a form
    /// that it does not know.
    fn readable(&self, request: Request) -> Result<Request, AttemptError> {
        if self.format < GROUPS_FROM && needs_groups(&request) {
            return Err(self.too_old("a grouped bucket", GROUPS_FROM));
        }
        if self.format < INDEXES_FROM && needs_indexes(&request) {
            return Err(self.too_old("a secondary index", INDEXES_FROM));
        }
        if self.format < LISTED_VALUES_FROM
            && let Request::ListObjects { bucket, after, prefix, limit, options } = request
        {
            return self.readable(Request::List { bucket, after, prefix, limit, options });
        }
        if self.format < RANGES_FROM && matches!(request.plain(), Request::ListRange(_)) {
            return Err(self.too_old("a sorted listing", RANGES_FROM));
        }
        if self.format < ACTIVITY_FROM && matches!(request, Request::Activity) {
            return Err(self.too_old("an activity report", ACTIVITY_FROM));
        }
        if self.format >= ATTEMPTS_FROM {
            return Ok(request);
        }
        let (request, mut extras) = request.into_parts();
        // An older node takes the attempt for the application's own retry.
        extras.attempt = None;
        // Its cluster has only ever had one N.
        if matches!(request, Request::GetBucket { .. } | Request::PutBucket { .. }) {
            extras.replication = None;
        }
        // An older node has no feed, so there is nothing to turn off.
        extras.feed.take_if(|feed| feed.retention().is_none());
        let (subject, needed) = if extras.feed.is_some() || matches!(request, Request::Changes(_)) {
            ("a feed of changes", dynamo_messages::feed::FEEDS_FROM)
        } else if extras.replication.is_some() {
            ("changing N", RESIZING_FROM)
        } else if self.format >= LINEARIZABLE_FROM {
            return Ok(request.with(extras));
        } else if request.linearizable_bucket().is_some() {
            ("a linearizable bucket", LINEARIZABLE_FROM)
        } else if extras.condition.is_some() {
            ("a condition", LINEARIZABLE_FROM)
        } else if self.format >= EXTRAS_FROM {
            return Ok(request.with(extras));
        } else if extras.suit_older_formats()
            && request.typed_bucket().is_none()
            && is_of_format_2(&request)
        {
            return Ok(request);
        } else {
            ("the request", EXTRAS_FROM)
        };
        Err(self.too_old(subject, needed))
    }

    fn too_old(&self, subject: &str, needed: Format) -> AttemptError {
        let detail = format!(
            "{subject} needs {needed}, and node {} knows only {}; upgrade all nodes",
            self.node, self.format
        );
        AttemptError::Refused(Failure::Invalid { reason: Invalid::Unsupported, detail })
    }

    fn note_size(&self, frame: &Bytes) {
        if frame.len() >= LARGE_VALUE_BYTES {
            self.state().health.record_large_value(clock::now());
        }
    }

    fn answer(&self, id: u64, reply: Reply) {
        let waiting = {
            let (now, mut state) = (clock::now(), self.state());
            let time = if let Reply::Time(time) = reply { Some(time) } else { None };
            if state.clock.take_reply(id, time, now) {
                return;
            }
            let waiting = state.waiting.remove(&id).or_else(|| state.held.remove(&id));
            let (is_probe, owes_more) = (state.probe_id == Some(id), !state.waiting.is_empty());
            if let Reply::Failed(Failure::Overloaded { retry_after_ms: STOPPING_RETRY_AFTER_MS }) =
                reply
            {
                state.health.stop_announced();
            }
            if state.health.is_probing() {
                self.replied.notify_waiters();
            }
            if is_probe {
                let was_avoided = state.health.status() != Status::Healthy;
                state.health.probe_answered(now);
                if was_avoided && state.health.status() == Status::Healthy {
                    // Linearizable requests skip a silent leader, so none of them would end its silence.
                    state.unanswered_since = owes_more.then_some(now);
                }
                return state.health.reply_arrived(now, owes_more);
            }
            state.health.reply_arrived(now, owes_more);
            state.unanswered_since = owes_more.then_some(now);
            waiting
        };
        if waiting.is_none_or(|waiting| waiting.answer.send(reply).is_err()) {
            debug!(node = %self.node, id, "a reply that nobody waits for any more");
        }
    }

    /// Tells all waiting requests that their connection is gone.
    fn fail_waiting(&self) {
        let mut state = self.state();
        state.broken = true;
        state.waiting.clear();
        state.held.clear();
        self.replied.notify_waiters();
    }
}

struct WaitingGuard<'a> {
    link: &'a NodeLink,
    id: u64,
}

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.link.state();
        state.waiting.remove(&self.id);
        state.held.remove(&self.id);
    }
}

/// How long the node may hold a request back before it owes a reply.
fn hold_of(request: &Request) -> Duration {
    match request.plain() {
        Request::Changes(request) => Duration::from_millis(request.wait_ms.into()),
        _ => Duration::ZERO,
    }
}

fn lane_of(request: &Request) -> Lane {
    let large = match request {
        Request::Extended { request, .. } => return lane_of(request),
        Request::Mutate(mutation) => match &mutation.content {
            Content::Value { bytes, .. } => bytes.len() >= LARGE_VALUE_BYTES,
            Content::Tombstone => false,
        },
        Request::Update(update) => update.size() >= LARGE_VALUE_BYTES,
        Request::Commit(commit) => commit.value_bytes() >= LARGE_VALUE_BYTES,
        Request::Get { .. }
        | Request::Snapshot(_)
        | Request::Renew { .. }
        | Request::List { .. }
        | Request::Changes(_)
        | Request::BucketSizes { .. }
        | Request::DeleteKeys { .. }
        | Request::GetBucket { .. }
        | Request::PutBucket { .. }
        | Request::RemoveBucket { .. }
        | Request::ListBuckets
        | Request::ListFrom { .. }
        | Request::ListObjects { .. }
        | Request::ListRange(_)
        | Request::Query(_)
        | Request::PutIndex(_)
        | Request::DropIndex { .. }
        | Request::ListIndexes { .. }
        | Request::Cluster
        | Request::Ring
        | Request::Overview
        | Request::Measurements { .. }
        | Request::Activity
        | Request::Time
        | Request::PlanChange { .. }
        | Request::CommitChange { .. }
        | Request::CancelMoves
        | Request::Revoke { .. }
        | Request::Revocations
        | Request::ForceMoves { .. }
        | Request::Transfers
        | Request::Explain { .. } => false,
    };
    Lane::Foreground(u8::from(large))
}

/// The nodes that are connected now.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    nodes: Mutex<BTreeMap<NodeId, Arc<NodeLink>>>,
    /// Notified when a node connects.
    pub(crate) connected: Notify,
    /// Notified when a connection breaks, because members or partition table may have changed.
    pub(crate) broken: Notify,
    /// The first such reason. A client keeps its certificate, so the reason stays true.
    pub(crate) certificate_problem: OnceLock<String>,
    pub(crate) origin: clock::Origin,
    /// Notified when a link may have stopped being idle.
    wake_monitor: Arc<Notify>,
}

impl Connections {
    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<NodeLink>>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn link(&self, node: NodeId) -> Option<Arc<NodeLink>> {
        self.nodes().get(&node).cloned()
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.nodes().contains_key(&node)
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes().len()
    }

    /// All connected nodes.
    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        self.nodes().values().map(|link| link.candidate()).collect()
    }

    /// The connected nodes among these.
    pub(crate) fn candidates_among(&self, among: &[NodeId]) -> Vec<Candidate> {
        let nodes = self.nodes();
        among.iter().filter_map(|node| nodes.get(node)).map(|link| link.candidate()).collect()
    }

    /// Handles the endpoint's events until the endpoint is gone.
    pub(crate) async fn run(self: Arc<Self>, mut events: Events) {
        let mut open = OpenLinks { connections: &self, links: BTreeMap::new() };
        let links = &mut open.links;
        let mut suspects = BTreeMap::new();
        // The set aborts the monitor when this future is dropped.
        let mut monitor = JoinSet::new();
        monitor.spawn(self.clone().monitor());
        while let Some(event) = events.next().await {
            match event {
                Event::Connected(link) => {
                    let Some(node) = node_of(&link) else {
                        warn!(peer = %link.peer, "not the name of a node");
                        link.sender.close();
                        continue;
                    };
                    let health = suspects
                        .remove(&node)
                        .or_else(|| self.link(node)?.state().health.after_reconnect())
                        .unwrap_or_else(|| Health::new(link.sender.statistics().rtt));
                    let connected = Arc::new(NodeLink::new(node, &link, health, &self));
                    connected.refresh_clock();
                    links.insert(link.id, connected.clone());
                    self.nodes().insert(node, connected);
                    self.connected.notify_waiters();
                    self.wake_monitor.notify_one();
                }
                Event::Frames { link, frames, .. } => {
                    let Some(link) = links.get(&link) else { continue };
                    for frame in frames {
                        accept(link, frame);
                    }
                }
                Event::Disconnected { link, reason, .. } => {
                    if let DisconnectReason::Other(text) = &reason
                        && text.starts_with("certificate")
                    {
                        self.certificate_problem.get_or_init(|| text.clone());
                    }
                    if let Some(gone) = links.remove(&link) {
                        info!(node = %gone.node, %reason, "connection lost");
                        gone.fail_waiting();
                        let mut nodes = self.nodes();
                        if nodes.get(&gone.node).is_some_and(|known| known.id == gone.id) {
                            nodes.remove(&gone.node);
                            let health = gone.state().health.after_reconnect();
                            suspects.extend(health.map(|health| (gone.node, health)));
                            if suspects.len() > DISCONNECTED_SUSPECTS_MAX {
                                suspects.pop_first();
                            }
                        }
                        drop(nodes);
                        self.broken.notify_one();
                    }
                }
                Event::Datagram { .. } => {}
            }
        }
    }
}

/// The links on which [`Connections::run`] receives replies. They fail when its task ends, for example
/// with its runtime, so that no later write is sent on them.
struct OpenLinks<'a> {
    connections: &'a Connections,
    /// The key is the link, because a node's old link may outlive its new one for a moment.
    links: BTreeMap<LinkId, Arc<NodeLink>>,
}

impl Drop for OpenLinks<'_> {
    fn drop(&mut self) {
        self.connections.nodes().clear();
        self.links.values().for_each(|link| link.fail_waiting());
    }
}

fn accept(link: &NodeLink, frame: Bytes) {
    link.note_size(&frame);
    match decode_client(frame) {
        Ok(ClientFrame::Reply { id, reply }) => link.answer(id, reply),
        Ok(ClientFrame::Request { .. }) => {
            warn!(node = %link.node, "a node sent a request to its client");
            link.sender.close();
        }
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            warn!(node = %link.node, error, "a node's reply cannot be read");
            link.sender.close();
        }
    }
}

fn node_of(link: &Link) -> Option<NodeId> {
    let is_node = link.peer.role == Role::Node;
    is_node.then(|| link.peer.name.as_str().parse().ok()).flatten()
}

/// The name of a node in its certificate.
pub(crate) fn peer_name(node: NodeId) -> PeerName {
    PeerName::new(&node.to_string()).expect("hexadecimal digits are a DNS label")
}

/// Whether only nodes from [`GROUPS_FROM`] on can decode the request.
fn needs_groups(request: &Request) -> bool {
    match request.plain() {
        Request::Commit(_) | Request::Snapshot(_) => true,
        Request::Measurements { bucket } => bucket.is_grouped(),
        other => other.bucket().is_some_and(Bucket::is_grouped),
    }
}

fn needs_indexes(request: &Request) -> bool {
    use Request::{DropIndex, ListIndexes, PutIndex, Query};
    matches!(request.plain(), Query(_) | PutIndex(_) | DropIndex { .. } | ListIndexes { .. })
}

/// Whether nodes below [`EXTRAS_FROM`] know this kind of request.
fn is_of_format_2(request: &Request) -> bool {
    match request {
        Request::Get { .. }
        | Request::Mutate(_)
        | Request::List { .. }
        | Request::Explain { .. }
        | Request::GetBucket { .. }
        | Request::PutBucket { .. }
        | Request::ListBuckets
        | Request::Cluster
        | Request::Ring
        | Request::Overview
        | Request::PlanChange { .. }
        | Request::CommitChange { .. }
        | Request::CancelMoves
        | Request::ForceMoves { .. }
        | Request::Transfers => true,
        Request::RemoveBucket { .. }
        | Request::Revoke { .. }
        | Request::Revocations
        | Request::BucketSizes { .. }
        | Request::DeleteKeys { .. }
        | Request::Renew { .. }
        | Request::Measurements { .. }
        | Request::Activity
        | Request::Time
        | Request::Update(_)
        | Request::Commit(_)
        | Request::Snapshot(_)
        | Request::ListFrom { .. }
        | Request::ListObjects { .. }
        | Request::ListRange(_)
        | Request::Query(_)
        | Request::PutIndex(_)
        | Request::DropIndex { .. }
        | Request::ListIndexes { .. }
        | Request::Changes(_)
        | Request::Extended { .. } => false,
    }
}
