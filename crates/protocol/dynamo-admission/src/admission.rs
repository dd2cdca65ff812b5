//! The decision about each request, from its arrival to its reply.

use core::time::Duration;

use dynamo_messages::{Failure, PeerMessage, Reply, Request};
use dynamo_protocol::{ClientId, Node};
use dynamo_types::id_map::IdMap;
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::{Instant, Now};

use crate::access::{Access, Kind, object_bytes};
use crate::large_keys::LargeKeys;
use crate::limits::Limits;
use crate::queue::{Exit, Queue, Room};

/// The pause after a get has found no memory, in which other reads end.
const PAUSE: Duration = Duration::from_millis(50);

/// How long bulk work yields after the last get or write of another client. A client that asks less
/// often would slow it down for good, for the sake of few requests.
const YIELD_PERIOD: Duration = Duration::from_secs(1);

/// What the shell must do with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Pass this request to the state machine, and its reply to [`Admission::finish`].
    Start(Request),
    /// Do nothing yet: [`Admission::poll`] gives another verdict within half of the timeout.
    Wait,
    /// Answer with [`Refusal::reply`]. The request has changed nothing.
    Refuse(Refusal),
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// Other large requests take up the room.
    Busy,
    /// The disks could not store the put in time.
    SlowDisks,
}

impl Refusal {
    /// The answer for the client, with the time after which it should try again.
    #[must_use]
    pub fn reply(self) -> Reply {
        let retry_after_ms = match self {
            // Some requests will have ended by then.
            Self::Busy => 20,
            // The delays of the disks will have been reviewed twice by then.
            Self::SlowDisks => 200,
        };
        Reply::Failed(Failure::Overloaded { retry_after_ms })
    }
}

/// Stands between a node's clients and its state machine.
///
/// The shell passes each request to [`admit`](Self::admit), and each reply of the state machine to
/// [`finish`](Self::finish). After the replies of a turn, and at [`wake_at`](Self::wake_at), it
/// drains [`poll`](Self::poll). All calls of a turn must have the same time.
///
/// The shell also owns the memory for reads. Its argument `refused_reads` counts the reads that this
/// node, or a replica that it asked, has refused as overloaded since the process began.
#[derive(Debug)]
pub struct Admission {
    limits: Limits,
    keys: LargeKeys,
    large_puts: Queue,
    large_gets: Queue,
    /// Small requests of bulk work. The listener bounds them, by the requests of each client.
    bulk: Queue,
    bulk_yields_until: Instant,
    /// Every get without an answer. The state machine bounds those that have started.
    gets: IdMap<ClientId, Get>,
    /// The last request that has waited too long, and its copy.
    late: [Option<Request>; 2],
}

/// A get, kept in case it needs a second attempt.
#[derive(Debug)]
struct Get {
    request: Request,
    arrived: Instant,
    /// The shell's count when the get arrived.
    refused_reads: u64,
    is_second_attempt: bool,
}

impl Admission {
    /// Begins with no key known to be large.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        let room = Room::Bytes { total: limits.started_bytes_max, per_turn: limits.turn_bytes_max };
        Self {
            limits,
            keys: LargeKeys::new(limits),
            large_puts: Queue::new(room),
            large_gets: Queue::new(room),
            bulk: Queue::new(Room::Requests(limits.bulk_requests_max)),
            bulk_yields_until: Instant::ZERO,
            late: [None, None],
            gets: IdMap::default(),
        }
    }

    /// Decides about a new request. Admission only asks `node` how slow the disks are.
    pub fn admit(
        &mut self,
        node: &mut Node,
        now: Now,
        client: ClientId,
        request: Request,
        refused_reads: u64,
    ) -> Verdict {
        if request.object().is_some() {
            self.bulk_yields_until = now.monotonic + YIELD_PERIOD;
        }
        self.decide(node, now, (client, request), false, refused_reads)
    }

    /// Like [`admit`](Self::admit), for a request of bulk work.
    pub fn admit_bulk(
        &mut self,
        node: &mut Node,
        now: Now,
        client: ClientId,
        request: Request,
        refused_reads: u64,
    ) -> Verdict {
        let yields = now.monotonic < self.bulk_yields_until;
        self.decide(node, now, (client, request), yields, refused_reads)
    }

    fn decide(
        &mut self,
        node: &mut Node,
        now: Now,
        (client, mut request): (ClientId, Request),
        yields: bool,
        refused_reads: u64,
    ) -> Verdict {
        let Some(Access { kind, name, options }) = Access::of(&mut request, &self.keys) else {
            return Verdict::Start(request);
        };
        // The state machine refuses an invalid timeout at once, and says what is wrong.
        let Some(timeout) = self.limits.timeout(options) else { return Verdict::Start(request) };
        let arrived = now.monotonic;
        let queue = match kind {
            Kind::Put { bytes } if bytes <= self.limits.small_put_bytes_max => {
                if !yields {
                    return self.start(node, now, client, request);
                }
                &mut self.bulk
            }
            Kind::Put { bytes } => {
                self.keys.note_write(name, bytes);
                &mut self.large_puts
            }
            Kind::Get => {
                let is_large = self.keys.size_of(name) > 0;
                if is_large && !self.has_room_for_get() {
                    return Verdict::Refuse(Refusal::Busy);
                }
                let get = Get {
                    request: request.clone(),
                    arrived,
                    refused_reads,
                    is_second_attempt: false,
                };
                self.gets.insert(client, get);
                match (is_large, yields) {
                    (true, _) => &mut self.large_gets,
                    (false, true) => &mut self.bulk,
                    (false, false) => return Verdict::Start(request),
                }
            }
        };
        queue.push(client, request, kind, arrived, timeout);
        // A request that is alone in its queue overtakes nobody, so it may start now.
        let exit = if queue.waiting() == 1 { queue.poll(arrived, &self.keys) } else { None };
        exit.map_or(Verdict::Wait, |exit| self.end_wait(node, now, exit).1)
    }

    /// The next waiting request that starts or is refused.
    pub fn poll(&mut self, node: &mut Node, now: Now) -> Option<(ClientId, Verdict)> {
        let queues = [&mut self.large_puts, &mut self.large_gets, &mut self.bulk];
        let exit = queues.into_iter().find_map(|queue| queue.poll(now.monotonic, &self.keys))?;
        Some(self.end_wait(node, now, exit))
    }

    /// The request that [`poll`](Self::poll) has just refused for its wait, and its copy. Freeing their lists may
    /// take milliseconds, and hundreds may be late at once, so a shell can do that on another thread.
    pub fn take_late(&mut self) -> impl Iterator<Item = Request> + use<> {
        core::mem::take(&mut self.late).into_iter().flatten()
    }

    /// When [`poll`](Self::poll) is due even if no request is answered.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.queues().filter_map(Queue::wake_at).min()
    }

    /// Takes the state machine's reply to a request, and returns the reply for the client. Returns
    /// `None` if the request is a get that now waits for a second attempt.
    pub fn finish(
        &mut self,
        now: Instant,
        client: ClientId,
        reply: Reply,
        refused_reads: u64,
    ) -> Option<Reply> {
        self.release(client);
        let Some(mut get) = self.gets.remove(&client) else { return Some(reply) };
        // To the state machine, an overloaded replica is a missing one. If reads were refused while
        // this get ran, it probably lacked memory and not replicas.
        let lacks_replicas = matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. }));
        if lacks_replicas && refused_reads != get.refused_reads {
            return self.retry(now, client, get);
        }
        if let Some(bytes) = object_bytes(&get.request, &reply) {
            let name = Access::of_kept(&mut get.request, &self.keys).name;
            self.keys.note_size(name, bytes);
        }
        Some(reply)
    }

    /// Learns the size of an object from a peer's message of `bytes` bytes, if that writes one.
    pub fn note_peer_message(&mut self, message: &PeerMessage, bytes: usize) {
        let written = match message {
            PeerMessage::Write(write) => Some(&write.name),
            message => message.forwarded().map(|(_, name)| name),
        };
        if let Some(name) = written {
            self.keys.note_write(name, bytes);
        }
    }

    /// Whether no request waits, holds room or is kept for a second attempt.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.queues().all(Queue::is_idle) && self.gets.is_empty()
    }

    /// For tests and the simulator.
    ///
    /// # Panics
    /// A bound of the [`Limits`] is exceeded.
    pub fn check_invariants(&self) {
        self.keys.check_invariants();
        self.queues().for_each(Queue::check_invariants);
        assert!(self.large_gets.waiting() <= self.limits.waiting_gets_max, "too many gets wait");
    }

    fn queues(&self) -> impl Iterator<Item = &Queue> {
        [&self.large_puts, &self.large_gets, &self.bulk].into_iter()
    }

    fn release(&mut self, client: ClientId) {
        for queue in [&mut self.large_puts, &mut self.large_gets, &mut self.bulk] {
            queue.release(client);
        }
    }

    fn has_room_for_get(&self) -> bool {
        self.large_gets.waiting() < self.limits.waiting_gets_max
    }

    fn end_wait(&mut self, node: &mut Node, now: Now, exit: Exit) -> (ClientId, Verdict) {
        match exit {
            Exit::Turn(client, request) => (client, self.start(node, now, client, request)),
            Exit::TooLate(client, request) => {
                self.late = [Some(request), self.gets.remove(&client).map(|get| get.request)];
                (client, Verdict::Refuse(Refusal::Busy))
            }
        }
    }

    /// The last step of every put: the disks are judged only now, by the time that the put has left.
    fn start(
        &mut self,
        node: &mut Node,
        now: Now,
        client: ClientId,
        mut request: Request,
    ) -> Verdict {
        let Access { kind, name, options } = Access::of_kept(&mut request, &self.keys);
        if kind != Kind::Get && node.are_disks_too_slow_to_write(now, name, options) {
            self.release(client);
            return Verdict::Refuse(Refusal::SlowDisks);
        }
        Verdict::Start(request)
    }

    /// Lets a get that found no memory wait for one more attempt. After that its client should back
    /// off, and not suspect an outage.
    fn retry(&mut self, now: Instant, client: ClientId, mut get: Get) -> Option<Reply> {
        self.large_gets.pause_until(now + PAUSE);
        let Access { kind, name, options } = Access::of_kept(&mut get.request, &self.keys);
        // Until a read shows the object's size, assume the worst.
        if self.keys.size_of(name) == 0 {
            self.keys.note_size(name, OBJECT_BYTES_MAX);
        }
        let timeout = self.limits.timeout(options).expect("only valid gets are kept");
        if get.is_second_attempt || !self.has_room_for_get() {
            return Some(Refusal::Busy.reply());
        }
        self.large_gets.push(client, get.request.clone(), kind, get.arrived, timeout);
        self.gets.insert(client, Get { is_second_attempt: true, ..get });
        None
    }
}

#[cfg(test)]
mod tests;
