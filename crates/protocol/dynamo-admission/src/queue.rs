//! A queue in which requests for large objects, or those of bulk work, wait for their turn.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_types::Instant;
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_types::planted::{PlantedBug, planted};

use crate::access::{Access, Kind, copied_bytes};
use crate::large_keys::LargeKeys;

/// How long a request counts as in progress, for each MiB or part of one. A slower request probably
/// waits for a silent replica, and holds up the large requests for other keys only for that long.
const COUNTED_SECONDS_PER_MIB: u64 = 1;

/// How long a request of bulk work waits at most. If turns come more slowly, the requests wait for
/// a distant site and not for this node, so holding them back would help nobody.
const BULK_WAIT_MAX: Duration = Duration::from_millis(250);

/// How long the queue rests when a turn has started its share, so that the sockets are served. An idle shell
/// rounds it up to a millisecond.
const TURN_PAUSE: Duration = Duration::from_micros(100);

/// How much may be in progress.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Room {
    /// Objects of `total` bytes, of which a turn starts about `per_turn`. A request that has waited too long is
    /// refused.
    Bytes { total: usize, per_turn: usize },
    /// This many requests. One whose turn comes too late starts out of turn.
    Requests(usize),
}

/// Starts requests in the order of their arrival, while there is room.
#[derive(Debug)]
pub(crate) struct Queue {
    room: Room,
    waiting: VecDeque<Waiting>,
    started: Vec<Started>,
    paused_until: Option<Instant>,
    /// The time of the last turn that has started a request, and the bytes that its requests copy.
    last_turn: (Instant, usize),
}

#[derive(Debug)]
struct Waiting {
    client: ClientId,
    request: Request,
    kind: Kind,
    late_at: Instant,
    deadline: Instant,
}

#[derive(Debug)]
struct Started {
    client: ClientId,
    /// In the unit of the queue's room.
    share: usize,
    counts_until: Instant,
}

/// How the wait of a request ends.
pub(crate) enum Exit {
    /// It is the turn of this request, whose timeout is shortened by its wait.
    Turn(ClientId, Request),
    /// The request has waited for half of its timeout.
    TooLate(ClientId, Request),
}

impl Queue {
    pub(crate) fn new(room: Room) -> Self {
        let (waiting, started) = Default::default();
        Self { room, waiting, started, paused_until: None, last_turn: (Instant::ZERO, 0) }
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(
        &mut self,
        client: ClientId,
        request: Request,
        kind: Kind,
        arrived: Instant,
        timeout: Duration,
    ) {
        // A request that starts too late may end with an unknown outcome. A refusal is certain, and
        // leaves the client time for another node.
        let wait = match self.room {
            Room::Bytes { .. } => timeout / 2,
            Room::Requests(_) => BULK_WAIT_MAX.min(timeout / 2),
        };
        let (late_at, deadline) = (arrived + wait, arrived + timeout);
        self.waiting.push_back(Waiting { client, request, kind, late_at, deadline });
    }

    /// Stops counting a request that has ended.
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
        if let Some(late) = self.waiting.iter().position(|waiting| now >= waiting.late_at) {
            if planted(PlantedBug::RefusedRequestStarts) {
                self.waiting[late].late_at = now + Duration::from_secs(60);
                return Some(Exit::TooLate(
                    self.waiting[late].client,
                    self.waiting[late].request.clone(),
                ));
            }
            let late = self.waiting.remove(late)?;
            if planted(PlantedBug::LateBulkRequestRefused) {
                return Some(Exit::TooLate(late.client, late.request));
            }
            return Some(match self.room {
                Room::Bytes { .. } => Exit::TooLate(late.client, late.request),
                Room::Requests(_) => late.start(now, keys),
            });
        }
        let first = self.waiting.front_mut()?;
        let (share, room) = match (self.room, first.kind) {
            (Room::Requests(room), _) => (1, room),
            (Room::Bytes { total: room, .. }, Kind::Put { bytes }) => (bytes, room),
            // The gets before this one may have shown the object's true size.
            (Room::Bytes { total: room, .. }, Kind::Get) => {
                (keys.size_of(Access::of_kept(&mut first.request, keys).name), room)
            }
        };
        self.started.retain(|started| now < started.counts_until);
        self.paused_until.take_if(|until| now >= *until);
        let taken = self.taken();
        // An object above the bound starts alone, or it would never start.
        if self.paused_until.is_some() || (taken > 0 && taken + share > room) {
            return None;
        }
        // A cached answer frees its room at once. Without this bound, one turn could serve the whole queue.
        let in_turn = if self.last_turn.0 == now { self.last_turn.1 } else { 0 };
        if matches!(self.room, Room::Bytes { per_turn, .. } if in_turn >= per_turn) {
            self.pause_until(now + TURN_PAUSE);
            return None;
        }
        let first = self.waiting.pop_front()?;
        self.last_turn = (now, in_turn + copied_bytes(&first.request, share));
        let seconds = COUNTED_SECONDS_PER_MIB * share.div_ceil(1 << 20) as u64;
        let counts_until = now + Duration::from_secs(seconds);
        self.started.push(Started { client: first.client, share, counts_until });
        Some(first.start(now, keys))
    }

    /// When [`poll`](Self::poll) is due even if no request is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let late = self.waiting.iter().map(|waiting| waiting.late_at).min()?;
        let ends = self.started.iter().map(|started| started.counts_until);
        Some(ends.chain(self.paused_until).fold(late, Instant::min))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.started.is_empty()
    }

    pub(crate) fn check_invariants(&self) {
        let (Room::Bytes { total: room, .. } | Room::Requests(room)) = self.room;
        let is_alone = self.started.iter().filter(|started| started.share > 0).count() == 1;
        assert!(is_alone || self.taken() <= room, "too much has started");
    }

    fn taken(&self) -> usize {
        self.started.iter().map(|started| started.share).sum()
    }
}

impl Waiting {
    fn start(mut self, now: Instant, keys: &LargeKeys) -> Exit {
        let left = self.deadline.saturating_since(now);
        let left_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let options = Access::of_kept(&mut self.request, keys).options;
        options.timeout_ms = Some(left_ms.clamp(1, TIMEOUT_MS_MAX));
        Exit::Turn(self.client, self.request)
    }
}
