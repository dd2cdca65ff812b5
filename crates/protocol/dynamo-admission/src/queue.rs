//! A queue in which requests for large objects wait for their turn.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_types::Instant;
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_types::planted::{PlantedBug, planted};

use crate::access::{Access, Kind};
use crate::large_keys::LargeKeys;

/// How long a request counts as in progress, for each MiB or part of one. A slower request probably
/// waits for a silent replica, and holds up the large requests for other keys only for that long.
const COUNTED_SECONDS_PER_MIB: u64 = 1;

/// Starts requests in the order of their arrival, while their objects fit into a number of bytes.
#[derive(Debug)]
pub(crate) struct Queue {
    started_bytes_max: usize,
    waiting: VecDeque<Waiting>,
    started: Vec<Started>,
    paused_until: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Waiting {
    client: ClientId,
    request: Request,
    kind: Kind,
    refuse_at: Instant,
    deadline: Instant,
}

#[derive(Debug)]
struct Started {
    client: ClientId,
    bytes: usize,
    counts_until: Instant,
}

/// How the wait of a request ends.
pub(crate) enum Exit {
    /// It is the turn of this request, whose timeout is shortened by its wait.
    Turn(ClientId, Request),
    /// The request has waited for half of its timeout.
    TooLate(ClientId),
}

impl Waiting {
    pub(crate) fn new(
        client: ClientId,
        request: Request,
        kind: Kind,
        arrived: Instant,
        timeout: Duration,
    ) -> Self {
        // A request that starts too late may end with an unknown outcome. A refusal is certain, and
        // leaves the client time for another node.
        Self {
            client,
            request,
            kind,
            refuse_at: arrived + timeout / 2,
            deadline: arrived + timeout,
        }
    }
}

impl Queue {
    pub(crate) fn new(started_bytes_max: usize) -> Self {
        Self {
            started_bytes_max,
            waiting: VecDeque::new(),
            started: Vec::new(),
            paused_until: None,
        }
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(&mut self, waiting: Waiting) {
        self.waiting.push_back(waiting);
    }

    /// Stops counting the bytes of a request that has ended.
    pub(crate) fn release(&mut self, client: ClientId) {
        if planted(PlantedBug::AnsweredRequestKeepsRoom) {
            return;
        }
        self.started.retain(|started| started.client != client);
    }

    pub(crate) fn pause_until(&mut self, until: Instant) {
        self.paused_until = Some(until);
    }

    /// The next request whose wait ends.
    pub(crate) fn poll(&mut self, now: Instant, keys: &LargeKeys) -> Option<Exit> {
        // Timeouts differ, so a late request may stand anywhere.
        if let Some(late) = self.waiting.iter().position(|waiting| now >= waiting.refuse_at) {
            if planted(PlantedBug::RefusedRequestStarts) {
                self.waiting[late].refuse_at = now + Duration::from_secs(60);
                return Some(Exit::TooLate(self.waiting[late].client));
            }
            return self.waiting.remove(late).map(|waiting| Exit::TooLate(waiting.client));
        }
        let first = self.waiting.front_mut()?;
        let bytes = match first.kind {
            Kind::Put { bytes } => bytes,
            // The gets before this one may have shown the object's true size.
            Kind::Get => keys.size_of(Access::of_kept(&mut first.request, keys).name),
        };
        self.started.retain(|started| now < started.counts_until);
        self.paused_until.take_if(|until| now >= *until);
        let taken = self.started_bytes();
        // An object above the bound starts alone, or it would never start.
        if self.paused_until.is_some() || (taken > 0 && taken + bytes > self.started_bytes_max) {
            return None;
        }
        let Waiting { client, mut request, deadline, .. } = self.waiting.pop_front()?;
        let seconds = COUNTED_SECONDS_PER_MIB * bytes.div_ceil(1 << 20) as u64;
        let counts_until = now + Duration::from_secs(seconds);
        self.started.push(Started { client, bytes, counts_until });
        let left_ms = u32::try_from(deadline.saturating_since(now).as_millis()).unwrap_or(u32::MAX);
        let options = Access::of_kept(&mut request, keys).options;
        options.timeout_ms = Some(left_ms.clamp(1, TIMEOUT_MS_MAX));
        Some(Exit::Turn(client, request))
    }

    /// When [`poll`](Self::poll) is due even if no request is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let refusal = self.waiting.iter().map(|waiting| waiting.refuse_at).min()?;
        let ends = self.started.iter().map(|started| started.counts_until);
        Some(ends.chain(self.paused_until).fold(refusal, Instant::min))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.started.is_empty()
    }

    pub(crate) fn check_invariants(&self) {
        let is_alone = self.started.iter().filter(|started| started.bytes > 0).count() == 1;
        assert!(is_alone || self.started_bytes() <= self.started_bytes_max, "too much has started");
    }

    fn started_bytes(&self) -> usize {
        self.started.iter().map(|started| started.bytes).sum()
    }
}
