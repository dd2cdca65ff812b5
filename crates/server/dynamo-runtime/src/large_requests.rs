//! A queue in which requests for large objects wait until they may start.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_messages::Options;
use dynamo_protocol::ClientId;
use dynamo_types::Instant;
use dynamo_types::limits::TIMEOUT_MS_MAX;

/// Bytes of the objects in progress, unless one object is longer: under half of a lane's queue, and a
/// quarter of the disk's. More at once would only share the same links and processor.
pub(crate) const STARTED_BYTES_MAX: usize = 16 << 20;

/// How long a request counts as in progress, for each MiB or part of one. A slower request probably
/// waits for a silent replica, and holds up the large requests for other keys only for that long.
const COUNTED_SECONDS_PER_MIB: u64 = 1;

/// A request whose timeout the queue shortens by the time that it has waited.
pub(crate) trait Timed {
    fn options(&mut self) -> &mut Options;
}

/// How the wait of a request ends.
#[derive(Debug)]
pub(crate) enum Verdict<R> {
    /// The request begins, with what is left of its timeout.
    Start(ClientId, R),
    /// The request has used half of its timeout.
    Refuse(ClientId),
}

/// Requests of one kind. The owner bounds their number.
#[derive(Debug)]
pub(crate) struct LargeRequests<R> {
    default_timeout: Duration,
    /// Oldest first.
    waiting: VecDeque<Waiting<R>>,
    started: Vec<Started>,
    paused_until: Option<Instant>,
}

#[derive(Debug)]
struct Waiting<R> {
    client: ClientId,
    request: R,
    refuse_at: Instant,
    deadline: Instant,
}

#[derive(Debug)]
struct Started {
    client: ClientId,
    bytes: usize,
    until: Instant,
}

/// Whether a request may wait. The state machine refuses an invalid timeout at once.
pub(crate) fn has_valid_timeout(options: &Options) -> bool {
    options.timeout_ms.is_none_or(|ms| (1..=TIMEOUT_MS_MAX).contains(&ms))
}

impl<R: Timed> LargeRequests<R> {
    pub(crate) fn new(default_timeout: Duration) -> Self {
        Self { default_timeout, waiting: VecDeque::new(), started: Vec::new(), paused_until: None }
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(&mut self, arrived: Instant, client: ClientId, mut request: R) {
        let timeout = request.options().timeout_ms.map(|ms| Duration::from_millis(ms.into()));
        let timeout = timeout.unwrap_or(self.default_timeout);
        let (refuse_at, deadline) = (arrived + timeout / 2, arrived + timeout);
        self.waiting.push_back(Waiting { client, request, refuse_at, deadline });
    }

    /// Notes that a client's attempt has ended without an answer, and starts nothing for a while.
    pub(crate) fn pause_after(&mut self, client: ClientId, until: Instant) {
        self.started.retain(|started| started.client != client);
        self.paused_until = Some(until);
    }

    /// The next request whose wait ends.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        bytes_of: impl FnOnce(&R) -> usize,
        is_unanswered: impl Fn(ClientId) -> bool,
    ) -> Option<Verdict<R>> {
        if let Some(late) = self.waiting.iter().position(|waiting| now >= waiting.refuse_at) {
            return self.waiting.remove(late).map(|waiting| Verdict::Refuse(waiting.client));
        }
        let bytes = bytes_of(&self.waiting.front()?.request);
        self.started.retain(|started| now < started.until && is_unanswered(started.client));
        self.paused_until.take_if(|until| now >= *until);
        let started: usize = self.started.iter().map(|started| started.bytes).sum();
        if self.paused_until.is_some() || (started > 0 && started + bytes > STARTED_BYTES_MAX) {
            return None;
        }
        let Waiting { client, mut request, deadline, .. } = self.waiting.pop_front()?;
        let seconds = COUNTED_SECONDS_PER_MIB * bytes.div_ceil(1 << 20) as u64;
        self.started.push(Started { client, bytes, until: now + Duration::from_secs(seconds) });
        let left_ms = u32::try_from(deadline.saturating_since(now).as_millis()).unwrap_or(u32::MAX);
        request.options().timeout_ms = Some(left_ms.clamp(1, TIMEOUT_MS_MAX));
        Some(Verdict::Start(client, request))
    }

    /// When [`poll`](Self::poll) is due even if no request is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let refusal = self.waiting.iter().map(|waiting| waiting.refuse_at).min()?;
        let ends = self.started.iter().map(|started| started.until).chain(self.paused_until);
        Some(ends.fold(refusal, Instant::min))
    }
}
