//! The decision about each request, from its arrival to its reply.

use core::time::Duration;

use dynamo_messages::{Failure, PeerMessage, Reply, Request};
use dynamo_protocol::{ClientId, Node};
use dynamo_types::id_map::IdMap;
use dynamo_types::limits::{OBJECT_BYTES_MAX, TIMEOUT_MS_MAX};
use dynamo_types::{Instant, Now};

use crate::access::{Access, Kind, Work, indexing_weight, object_bytes};
use crate::classes::Class;
use crate::foreground::Foreground;
use crate::large_keys::LargeKeys;
use crate::limits::Limits;
use crate::pipelines::{Pipelined, Pipelines};
use crate::queue::{Entry, Exit, Queue, Ticket, Weight};

/// What a waiting put is assumed to hold besides its values: its keys, context and content type.
const WAITING_PUT_OVERHEAD: usize = 8 << 10;

/// The pause after a get has found no memory, in which other reads end.
const PAUSE: Duration = Duration::from_millis(50);

/// The memory that a waiting pipelined get takes in addition to its frame.
const PIPELINED_ENTRY_BYTES: usize = 1 << 10;

/// What the shell must do with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Pass this request to the state machine, and its reply to [`Admission::finish`].
    Start(Request),
    /// Do nothing yet: [`Admission::poll`] gives another verdict later.
    Wait,
    /// Answer with [`Refusal::reply`]. The request has changed nothing.
    Refuse(Refusal),
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// Other requests of the same class take up the capacity.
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
    /// One for each [`Class`].
    queues: [Queue; Class::ALL.len()],
    pipelines: Pipelines,
    is_stopping: bool,
    /// The last count that [`poll`](Self::poll) can know, for the pipelined gets that it starts.
    refused_reads: u64,
    foreground: Foreground,
    /// Every get without an answer. The state machine bounds those that have started.
    gets: IdMap<ClientId, Get>,
    /// The last request that has waited too long.
    late: Option<Request>,
}

/// A get, kept in case it needs a second attempt.
#[derive(Debug)]
struct Get {
    /// A copy of the request while it runs. A waiting get is only in its queue, because copying a request
    /// with many set members takes milliseconds, and most requests of a large burst are refused without running.
    running: Option<Request>,
    arrived: Instant,
    /// The shell's count when the get arrived.
    refused_reads: u64,
    is_second_attempt: bool,
}

impl Admission {
    /// Begins with no key known to be large.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            keys: LargeKeys::new(limits),
            queues: Class::ALL.map(|class| Queue::new(class.rules(&limits))),
            pipelines: Pipelines::default(),
            is_stopping: false,
            refused_reads: 0,
            foreground: Foreground::new(),
            late: None,
            gets: IdMap::default(),
        }
    }

    /// The timeout of a request that specifies none.
    #[must_use]
    pub fn default_timeout(&self) -> Duration {
        self.limits.default_timeout
    }

    /// Decides about a new request. Admission only asks `node` how slow the disks are, and what its indexes cost.
    pub fn admit(
        &mut self,
        node: &mut Node,
        now: Now,
        client: ClientId,
        request: Request,
        refused_reads: u64,
    ) -> Verdict {
        if request.object().is_some() {
            self.foreground.note_request(now.monotonic);
        }
        self.decide(node, now, (client, request), None, refused_reads)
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
        let weight = self.foreground.requests_per_second(now.monotonic).min(self.limits.busy_rate);
        self.decide(node, now, (client, request), Some(weight), refused_reads)
    }

    /// Like [`admit`](Self::admit), for a get behind other requests on its connection. After its wait
    /// among the pipelined gets, it is admitted like any other get, and so may wait again.
    pub fn admit_pipelined(
        &mut self,
        node: &mut Node,
        now: Now,
        (client, mut request): (ClientId, Request),
        get: Pipelined,
        refused_reads: u64,
    ) -> Verdict {
        if get.reply_bytes <= self.limits.small_reply_bytes_max {
            return self.admit(node, now, client, request, refused_reads);
        }
        self.refused_reads = refused_reads;
        let timeout = self.limits.capped_timeout(&mut request);
        // The listeners count the memory of longer frames.
        let space = PIPELINED_ENTRY_BYTES + get.frame_bytes.min(self.limits.small_put_bytes_max);
        let weight = Weight::OfReplies(get.connection);
        let entry = Entry { client, request, weight, space, arrived: now.monotonic, timeout };
        let weight = self.limits.pipelined_weight(get.reply_bytes);
        let (verdict, ticket) = self.enqueue(node, now, Class::PipelinedReads, entry, weight);
        if let Some(ticket) = ticket {
            self.pipelines.add(get, ticket);
        }
        verdict
    }

    /// Whether any pipelined get waits. Only then does [`note_reply_size`](Self::note_reply_size) matter.
    #[must_use]
    #[inline]
    pub fn has_waiting_pipelines(&self) -> bool {
        !self.pipelines.is_empty()
    }

    /// Updates [`Pipelined::reply_bytes`] for the waiting gets of a connection. If the estimate is
    /// small, [`poll`](Self::poll) starts them all.
    pub fn note_reply_size(&mut self, connection: u64, bytes: usize) {
        let is_small = bytes <= self.limits.small_reply_bytes_max;
        self.pipelines.note_reply_size(connection, bytes, is_small);
    }

    /// Makes [`poll`](Self::poll) refuse all waiting pipelined gets, which would delay a shutdown.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// `bulk` is the weight of a request of bulk work, which is 0 unless it must yield.
    fn decide(
        &mut self,
        node: &mut Node,
        now: Now,
        (client, mut request): (ClientId, Request),
        bulk: Option<usize>,
        refused_reads: u64,
    ) -> Verdict {
        let bulk_weight = bulk.unwrap_or(0);
        let (arrived, yields) = (now.monotonic, bulk_weight > 0);
        let mut space = 1;
        let (class, weight, timeout) = match Work::of(&mut request, &self.keys) {
            Work::Exempt => return Verdict::Start(request),
            Work::Administration => {
                (Class::Administration, Weight::Fixed(0), self.limits.capped_timeout(&mut request))
            }
            Work::Listing { permits } => {
                (Class::Listings, Weight::Fixed(permits), self.limits.capped_timeout(&mut request))
            }
            Work::Object(Access { kind, options, .. }) => {
                // The state machine refuses an invalid timeout at once, and says what is wrong.
                let Some(timeout) = self.limits.timeout(options) else {
                    return Verdict::Start(request);
                };
                match kind {
                    Kind::Put { bytes } if bytes > self.limits.small_put_bytes_max => {
                        self.keys.note_request(&request, bytes);
                        let weight = bytes + indexing_weight(&request, node);
                        (Class::LargeWrites, Weight::Fixed(weight), timeout)
                    }
                    // Small bulk writes only yield, so that admission never refuses a restore.
                    Kind::Put { bytes }
                        if bulk.is_none()
                            && let weight = bytes + indexing_weight(&request, node)
                            && weight > self.limits.small_put_bytes_max =>
                    {
                        // No listener counts the memory of a small put.
                        space = bytes + WAITING_PUT_OVERHEAD;
                        (Class::LargeWrites, Weight::Fixed(weight), timeout)
                    }
                    Kind::Put { .. } if yields => {
                        (Class::Bulk, Weight::Fixed(bulk_weight), timeout)
                    }
                    Kind::Put { .. } => return self.start(node, now, client, request),
                    Kind::Get => {
                        let is_large = self.keys.size_of_read(&request) > 0;
                        let get = Get {
                            running: (!is_large && !yields).then(|| request.clone()),
                            arrived,
                            refused_reads,
                            is_second_attempt: false,
                        };
                        self.gets.insert(client, get);
                        match (is_large, yields) {
                            (true, _) => (Class::LargeReads, Weight::OfObject, timeout),
                            (false, true) => (Class::Bulk, Weight::Fixed(bulk_weight), timeout),
                            (false, false) => return Verdict::Start(request),
                        }
                    }
                }
            }
        };
        let entry = Entry { client, request, weight, space, arrived, timeout };
        let weight = weigh(&entry, &self.limits, &self.keys, &self.pipelines);
        self.enqueue(node, now, class, entry, weight).0
    }

    /// The next waiting request that starts or is refused.
    pub fn poll(&mut self, node: &mut Node, now: Now) -> Option<(ClientId, Verdict)> {
        while self.queues.iter().any(Queue::has_waiting) {
            let (class, (ticket, entry, exit)) = self.next_exit(now.monotonic)?;
            if let Weight::OfReplies(connection) = entry.weight {
                self.pipelines.remove(connection, ticket);
            }
            let client = entry.client;
            let verdict = match exit {
                Exit::Start => self.leave_queue(node, now, class, entry),
                Exit::Refuse => {
                    self.forget(client);
                    self.late = Some(entry.request);
                    Verdict::Refuse(Refusal::Busy)
                }
            };
            // A pipelined get may have moved on to the queue of large reads.
            if !matches!(verdict, Verdict::Wait) {
                return Some((client, verdict));
            }
        }
        None
    }

    /// The request that [`poll`](Self::poll) has just refused for its wait. Freeing its lists may
    /// take milliseconds, and hundreds may be late at once, so a shell can do that on another thread.
    pub fn take_late(&mut self) -> impl Iterator<Item = Request> + use<> {
        self.late.take().into_iter()
    }

    /// When [`poll`](Self::poll) is due even if no request is answered.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.queues.iter().filter(|queue| queue.has_waiting()).filter_map(Queue::wake_at).min()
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
        self.refused_reads = refused_reads;
        let get = self.gets.remove(&client);
        let Some((request, get)) = get.and_then(|mut get| Some((get.running.take()?, get))) else {
            self.release(client);
            return Some(reply);
        };
        // To the state machine, an overloaded replica is a missing one. If reads were refused while
        // this get ran, it probably lacked memory and not replicas.
        let lacks_replicas = matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. }));
        if lacks_replicas && refused_reads != get.refused_reads {
            return self.retry(now, client, request, get);
        }
        self.release(client);
        if let Some(bytes) = object_bytes(&request, &reply) {
            self.keys.note_read(&request, bytes);
        }
        Some(reply)
    }

    /// Learns the size of an object from a peer's message of `bytes` bytes, if that writes one.
    pub fn note_peer_message(&mut self, message: &PeerMessage, bytes: usize) {
        let written = match message {
            PeerMessage::Write(write) => Some(&write.name),
            PeerMessage::ForwardToHome { request, .. } => {
                return self.keys.note_request(request, bytes);
            }
            message => message.forwarded().map(|(_, name)| name),
        };
        if let Some(name) = written {
            self.keys.note_write(name, bytes);
        }
    }

    /// Whether no request waits, holds room or is kept for a second attempt.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.queues.iter().all(Queue::is_idle) && self.gets.is_empty() && self.pipelines.is_empty()
    }

    /// For tests and the simulator.
    ///
    /// # Panics
    /// A bound of the [`Limits`] is exceeded.
    pub fn check_invariants(&self) {
        self.keys.check_invariants();
        self.queues.iter().for_each(Queue::check_invariants);
    }

    fn queue(&mut self, class: Class) -> &mut Queue {
        &mut self.queues[class as usize]
    }

    fn release(&mut self, client: ClientId) {
        self.queues.iter_mut().for_each(|queue| queue.release(client));
    }

    /// Drops all state of a refused request.
    fn forget(&mut self, client: ClientId) {
        self.release(client);
        self.gets.remove(&client);
    }

    /// Offers a new request to its queue. The verdict comes with a ticket if the request waits there.
    fn enqueue(
        &mut self,
        node: &mut Node,
        now: Now,
        class: Class,
        entry: Entry,
        weight: usize,
    ) -> (Verdict, Option<Ticket>) {
        let queue = self.queue(class);
        if queue.try_start(now.monotonic, &entry, weight) {
            (self.leave_queue(node, now, class, entry), None)
        } else if queue.has_space_for(&entry) {
            (Verdict::Wait, Some(queue.push(entry)))
        } else {
            self.forget(entry.client);
            (Verdict::Refuse(Refusal::Busy), None)
        }
    }

    fn next_exit(&mut self, now: Instant) -> Option<(Class, (Ticket, Entry, Exit))> {
        let Self { limits, keys, queues, pipelines, .. } = self;
        let pipelined = &mut queues[Class::PipelinedReads as usize];
        let out_of_order = if self.is_stopping {
            pipelined.first().map(|(ticket, _)| (ticket, Exit::Refuse))
        } else {
            pipelines.next_small().map(|ticket| (ticket, Exit::Start))
        };
        if let Some((ticket, exit)) = out_of_order {
            return Some((Class::PipelinedReads, (ticket, pipelined.remove(ticket), exit)));
        }
        Class::ALL.into_iter().zip(queues).find_map(|(class, queue)| {
            Some((class, queue.poll(now, |entry| weigh(entry, limits, keys, pipelines))?))
        })
    }

    /// The next step of a request that its queue has let through.
    fn leave_queue(&mut self, node: &mut Node, now: Now, class: Class, entry: Entry) -> Verdict {
        let Entry { client, mut request, arrived, timeout, .. } = entry;
        match class {
            Class::Administration | Class::Listings => Verdict::Start(request),
            Class::PipelinedReads => self.admit(node, now, client, request, self.refused_reads),
            Class::LargeWrites | Class::LargeReads | Class::Bulk => {
                if let Some(get) = self.gets.get_mut(&client) {
                    get.running = Some(request.clone());
                }
                // The wait is a part of the timeout.
                let left = (arrived + timeout).saturating_since(now.monotonic);
                let left_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
                let options = Access::of_kept(&mut request, &self.keys).options;
                options.timeout_ms = Some(left_ms.clamp(1, TIMEOUT_MS_MAX));
                self.start(node, now, client, request)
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
    fn retry(
        &mut self,
        now: Instant,
        client: ClientId,
        mut request: Request,
        get: Get,
    ) -> Option<Reply> {
        self.queue(Class::LargeReads).pause_until(now + PAUSE);
        // Until a read shows the object's size, assume the worst.
        if self.keys.size_of_read(&request) == 0 {
            self.keys.note_read(&request, OBJECT_BYTES_MAX);
        }
        let options = Access::of_kept(&mut request, &self.keys).options;
        let timeout = self.limits.timeout(options).expect("only valid gets are kept");
        let arrived = get.arrived;
        let entry = Entry { client, request, weight: Weight::OfObject, space: 1, arrived, timeout };
        if get.is_second_attempt || !self.queue(Class::LargeReads).has_space_for(&entry) {
            self.release(client);
            return Some(Refusal::Busy.reply());
        }
        // A pipelined get keeps its weight in that class until its client is answered.
        for class in [Class::LargeReads, Class::Bulk] {
            self.queue(class).release(client);
        }
        self.queue(Class::LargeReads).push(entry);
        self.gets.insert(client, Get { is_second_attempt: true, ..get });
        None
    }
}

/// The current weight of a request. For a pipelined get, this is known only while it waits.
fn weigh(entry: &Entry, limits: &Limits, keys: &LargeKeys, pipelines: &Pipelines) -> usize {
    match entry.weight {
        Weight::Fixed(weight) => weight,
        Weight::OfObject => keys.size_of_read(&entry.request),
        Weight::OfReplies(connection) => limits.pipelined_weight(pipelines.reply_bytes(connection)),
    }
}

#[cfg(test)]
mod tests;
