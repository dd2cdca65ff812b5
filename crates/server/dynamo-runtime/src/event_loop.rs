//! The event loop, the only code that calls the state machine.
//!
//! Each turn takes all inputs that have arrived, up to a bound, passes them to the state machine
//! and carries out its effects. Rows found in memory return to the state machine within the same
//! turn, so that all stores of a turn form one batch and share one sync.
//!
//! A nearly full disk is the exception. It accepts deletes and refuses puts, but a batch is atomic:
//! its one journal row describes all its records. So each event then gets a batch of its own.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use dynamo_admission::{Admission, Refusal, Verdict};
use dynamo_membership::gossip::MEMBERS_JOINED_MAX;
use dynamo_membership::{ClockOffset, Liveness, Member, MemberStatus};
use dynamo_messages::Request;
use dynamo_protocol::{ClientId, Effect, Event, Node};
use dynamo_service::clock::Clock;
use dynamo_service::input::{Input, NodeStatus, Starting};
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_transport::{Events, LinkId, PeerIdentity, Role};
use dynamo_types::{Format, Instant, NodeId, Now};
use tokio::sync::mpsc;

use crate::clock_warning::ClockWarning;
use crate::effect_executor::EffectExecutor;
use crate::links::Peer;
use crate::native;
use crate::peer_writes::Intake;
use crate::survey::{self, Shell, Survey, Viewer};
use crate::waiters::Waiter;

/// Most inputs that a turn takes from each source. A large batch makes good use of its sync, but a
/// turn must end within a few milliseconds, because the socket tasks may share its thread.
const INPUTS_PER_TURN: usize = 256;

/// The event loop reports delays of at least this length to the state machine. A full turn takes
/// less, and the state machine's timeouts are longer.
const LAG_REPORTED_MIN: Duration = Duration::from_millis(20);

/// Most links from unknown nodes at once. Such a node has a certificate of the cluster's authority
/// and wants to join. Operators admit few nodes at a time, and unknown nodes must not take
/// resources that the members need.
const UNKNOWN_NODES_MAX: usize = 16;

/// How often a stopping event loop checks whether it is idle: so often that nobody notices the
/// delay.
const STOP_CHECK: Duration = Duration::from_millis(5);

/// When a new node first warns that no member knows it, and how often it repeats that. Members answer
/// well within the first time.
const UNKNOWN_WARNINGS: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(60));

/// Where the loop's inputs come from.
pub(crate) struct Sources {
    /// Requests of the listeners, queries of the node's state, and the order to stop.
    pub(crate) inputs: mpsc::Receiver<Input>,
    /// Results of the storage threads.
    pub(crate) results: mpsc::Receiver<Vec<Event>>,
    /// Links, frames and datagrams from the transport.
    pub(crate) events: Events,
}

impl Sources {
    fn is_empty(&self) -> bool {
        self.inputs.is_empty() && self.results.is_empty() && self.events.is_empty()
    }
}

/// The state machine with everything that it needs to run.
pub(crate) struct EventLoop {
    /// Boxed, because the event loop's future is moved and the state machine is its largest part.
    node: Box<Node>,
    clock: Clock,
    executor: EffectExecutor,
    survey: Survey,
    /// How long the last turn took. Inputs that arrived meanwhile waited up to this long.
    last_turn: Duration,
    /// When to stop at the latest. Set by [`Input::Stop`].
    stop_at: Option<Instant>,
    clock_warning: ClockWarning,
    /// When to warn next if no member knows this node.
    warns_unknown_at: Instant,
    starting: Starting,
}

impl EventLoop {
    pub(crate) fn new(
        node: Node,
        clock: Clock,
        executor: EffectExecutor,
        survey: Survey,
        starting: Starting,
    ) -> Self {
        starting.set(node.is_starting());
        let node = Box::new(node);
        let (last_turn, clock_warning) = (Duration::ZERO, ClockWarning::new());
        let warns_unknown_at = clock.monotonic() + UNKNOWN_WARNINGS.0;
        Self {
            node,
            clock,
            executor,
            survey,
            last_turn,
            stop_at: None,
            clock_warning,
            warns_unknown_at,
            starting,
        }
    }

    /// Runs until [`Input::Stop`] has arrived and no request is in progress, or until the time to
    /// stop is over. Then finishes all writes and syncs the database.
    pub(crate) async fn run(mut self, mut sources: Sources) -> Events {
        let _aborts = AbortOnPanic;
        // The first effects of the state machine name the members to connect to.
        Turn::begin(&mut self).finish();
        let mut timer = pin!(tokio::time::sleep_until(self.clock.sleep_target(Instant::ZERO)));
        loop {
            let wake_at = self.wake_at();
            if let Some(at) = wake_at {
                let target = self.clock.sleep_target(at);
                // Postponing the timer at every request would cost more than a turn that begins too
                // early.
                if timer.is_elapsed() || target < timer.deadline() {
                    timer.as_mut().reset(target);
                }
            }
            let first = tokio::select! {
                biased;
                Some(events) = sources.results.recv() => First::Results(events),
                event = sources.events.next() => match event {
                    Some(event) => First::Transport(event),
                    None => break,
                },
                Some(input) = sources.inputs.recv() => First::Input(input),
                () = timer.as_mut(), if wake_at.is_some() => First::Timer,
            };
            let mut turn = Turn::begin(&mut self);
            turn.report_lag(wake_at);
            match first {
                First::Results(events) => turn.results(events),
                First::Transport(event) => turn.transport(event),
                First::Input(input) => turn.input(input),
                First::Timer => {}
            }
            turn.take_waiting_inputs(&mut sources);
            turn.finish();
            turn.survey(Survey::advance);
            let began = turn.now.monotonic;
            self.last_turn = self.clock.monotonic().saturating_since(began);
            if let Some(seconds) = self.clock_warning.due(began, self.clock_offset()) {
                tracing::warn!(
                    %seconds,
                    "this machine's clock is ahead of the other nodes' clocks, or behind them if \
                     negative: synchronize it, for example by NTP"
                );
            }
            self.note_start();
            self.warn_if_unknown(began);
            if self.is_done() {
                break;
            }
            // If the socket tasks share this thread, they must run between two turns. Without inputs
            // they run while the loop waits, and yielding would only cost a system call.
            if !sources.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        let unanswered = self.executor.waiters.len();
        tracing::info!(unanswered, "the event loop ends");
        let Sources { inputs, results, events } = sources;
        // From here on, late requests fail at once, and no storage thread waits for room in the
        // queue.
        drop((inputs, results));
        self.executor.finish();
        events
    }

    /// Tells the listeners and the log when the node begins or ends to wait for its peers.
    fn note_start(&self) {
        let is_starting = self.node.is_starting();
        if is_starting == self.starting.get() {
            return;
        }
        self.starting.set(is_starting);
        if is_starting {
            tracing::warn!("this process stood still; requests wait until it has tried its peers");
        } else {
            let unreachable = self.node.unreachable_members().len();
            tracing::info!(unreachable, "this node has tried its peers");
        }
    }

    fn warn_if_unknown(&mut self, now: Instant) {
        if now >= self.warns_unknown_at {
            self.warns_unknown_at = now + UNKNOWN_WARNINGS.1;
            if let Some(reason) = self.why_unknown() {
                tracing::warn!("{reason}");
            }
        }
    }

    /// What to tell the operator of a new node that no member knows.
    fn why_unknown(&self) -> Option<String> {
        self.node.is_unknown_to_members().then(|| {
            if self.node.members().iter().count() > MEMBERS_JOINED_MAX {
                format!(
                    "no member knows this node: the cluster has had {MEMBERS_JOINED_MAX} nodes, and \
                     takes no more; restore a backup into a new cluster"
                )
            } else {
                "no member knows this node yet, or most members have not connected to it; set `seeds` \
                 to the addresses of running members, and check `advertise.address`"
                    .to_owned()
            }
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        let machine = self.node.poll_timeout();
        let stop = self.stop_at.map(|_| self.clock.monotonic() + STOP_CHECK);
        let EffectExecutor { admission, disk, .. } = &self.executor;
        let all = [machine, stop, admission.wake_at(), disk.wake_at(), Some(self.survey.wake_at())];
        all.into_iter().flatten().min()
    }

    fn is_done(&self) -> bool {
        self.stop_at.is_some_and(|at| {
            let idle = self.executor.waiters.len() == 0 && self.node.is_idle();
            idle || self.clock.monotonic() >= at
        })
    }

    fn clock_offset(&self) -> Option<ClockOffset> {
        self.node.clock_offset(self.executor.peers.own())
    }

    /// This node's membership status, as far as this node knows.
    fn own_status(&self) -> Option<MemberStatus> {
        let own = self.executor.peers.own();
        self.node.members().get(own).map(|member| member.status)
    }

    fn status(&self) -> NodeStatus {
        let mut counters: Vec<_> = self.node.counters().each().collect();
        counters.extend(self.executor.links.counters.each());
        let mut members_by_liveness = BTreeMap::new();
        for liveness in [Liveness::Up, Liveness::Suspect, Liveness::Down, Liveness::Unknown] {
            members_by_liveness.insert(liveness.name(), 0);
        }
        let current = |(_, member): &(NodeId, &Member)| member.status != MemberStatus::Removed;
        for (node, _) in self.node.members().iter().filter(current) {
            *members_by_liveness.entry(self.node.liveness(node).name()).or_default() += 1;
        }
        NodeStatus {
            counters,
            thread_cpu: dynamo_service::metrics::thread_cpu(),
            anti_entropy: self.node.anti_entropy().each().collect(),
            background_share: self.node.background_share(),
            unreachable: self.node.unreachable_members(),
            awaited: self.node.awaited_members(),
            shut_out: self.executor.peers.shut_out(),
            why_unknown: self.why_unknown(),
            members_by_liveness,
            local_health: self.node.local_health(),
            clock_offset: self.clock_offset(),
            requests_waiting: self.executor.waiters.len(),
            read_memory_bytes: self.executor.read_memory.bytes(),
            peer_write_bytes: self.executor.peer_writes.bytes(),
            disk: self.executor.disk.report(self.clock.monotonic()),
            client_links: self.executor.links.client_count(),
            hints: self.node.hints().collect(),
            zones: crate::zones::views(self.executor.peers.own(), &self.node, &self.executor.links),
            hint_bytes: self.node.hint_bytes(),
            incomplete_partitions: self.node.incomplete_partitions(),
            deleted_records: self.node.dead_records(),
            settled_age_seconds: self.node.settled_age().as_secs(),
            unsettled_partitions: self.node.unsettled_partitions(),
            leftover_partitions: self.node.leftover_partitions(),
            index_complete: self.node.is_indexed().into(),
            own_status: self.own_status(),
            is_starting: self.node.is_starting(),
            has_caught_up: self.node.has_caught_up(),
            is_retiring: self.node.is_retiring(),
            revocations: self.node.revoked().iter().len(),
            expiries: self.survey.expiries.get(),
            format: self.node.format().0,
            format_wait: self.node.format_wait(),
        }
    }
}

/// The input that begins a turn.
enum First {
    Results(Vec<Event>),
    Transport(dynamo_transport::Event),
    Input(Input),
    Timer,
}

/// One turn of the event loop. It reads the clock once, at its beginning.
struct Turn<'a> {
    event_loop: &'a mut EventLoop,
    now: Now,
    batch_per_event: bool,
}

impl<'a> Turn<'a> {
    fn begin(event_loop: &'a mut EventLoop) -> Self {
        let now = event_loop.clock.now();
        event_loop.executor.begin_turn(now.monotonic);
        let batch_per_event = event_loop.executor.is_disk_nearly_full();
        Self { now, batch_per_event, event_loop }
    }

    fn handle(&mut self, event: Event) {
        self.event_loop.node.handle(self.now, event);
        if self.batch_per_event {
            self.execute_effects();
        }
    }

    fn survey<T>(&mut self, step: impl FnOnce(&mut Survey, &mut Shell<'_>) -> T) -> T {
        let now = self.now;
        let EventLoop { node, executor, survey, .. } = &mut *self.event_loop;
        let EffectExecutor { links, native, disk, peers, .. } = executor;
        step(survey, &mut Shell { now, node, links, native, disk, peers })
    }

    /// Tells the state machine if the event loop ran late: the last turn took long, or the process
    /// did not run when a timer was due. This comes before any event that arrived meanwhile, so
    /// that the state machine does not blame its peers for the delay.
    fn report_lag(&mut self, wake_at: Option<Instant>) {
        let now = self.now.monotonic;
        let overdue = wake_at.map_or(Duration::ZERO, |at| now.saturating_since(at));
        let lag = overdue.max(self.event_loop.last_turn);
        if lag >= LAG_REPORTED_MIN {
            self.handle(Event::LoopLag(lag));
        }
    }

    fn take_waiting_inputs(&mut self, sources: &mut Sources) {
        for _ in 0..INPUTS_PER_TURN {
            let Ok(events) = sources.results.try_recv() else { break };
            self.results(events);
        }
        self.review_disk();
        for _ in 0..INPUTS_PER_TURN {
            let Some(event) = sources.events.try_next() else { break };
            self.transport(event);
        }
        for _ in 0..INPUTS_PER_TURN {
            let Ok(input) = sources.inputs.try_recv() else { break };
            self.input(input);
        }
    }

    fn results(&mut self, events: Vec<Event>) {
        self.event_loop.executor.note_results(&events);
        for event in events {
            self.handle(event);
        }
    }

    fn input(&mut self, input: Input) {
        match input {
            Input::Request { request, answer } => {
                if self.event_loop.stop_at.is_some() {
                    // Refuse, so that the client asks another node. If the client has gone, nobody
                    // needs the answer.
                    let _sent = answer.send(native::overloaded());
                    return;
                }
                self.request(Waiter::Task(answer), request);
            }
            Input::Status { answer } => {
                // The task that asked may have ended.
                let _sent = answer.send(self.event_loop.status());
            }
            Input::Overview { answer } => {
                self.survey(|survey, shell| survey.request(shell, Viewer::Task(answer)));
            }
            Input::Stop { by } => {
                self.event_loop.stop_at.get_or_insert(by);
                self.handle(Event::Stopping);
            }
        }
    }

    fn transport(&mut self, event: dynamo_transport::Event) {
        match event {
            // The handshake ended just before this node switched to a format that the peer lacks.
            dynamo_transport::Event::Connected(link)
                if link.peer.role == Role::Node
                    && link.version < self.event_loop.node.format().0 =>
            {
                link.sender.close();
            }
            // The handshake ended on another thread before the transport knew of the revocation.
            dynamo_transport::Event::Connected(link)
                if self.event_loop.node.revoked().get(&link.public_key_digest()).is_some() =>
            {
                link.sender.close();
            }
            dynamo_transport::Event::Connected(link) => {
                let node = match link.peer.role {
                    Role::Node => match self.admit_node(&link.peer) {
                        Some(node) => Some(node),
                        None => {
                            link.sender.close();
                            return;
                        }
                    },
                    Role::Client | Role::Admin => None,
                };
                tracing::info!(peer = %link.peer, address = %link.remote_address, "connected");
                let format = Format(link.version);
                if let Peer::Node(node) = self.event_loop.executor.links.add(link, node) {
                    self.handle(Event::Connected { node, format });
                }
            }
            dynamo_transport::Event::Disconnected { link, peer, reason, .. } => {
                tracing::info!(%peer, %reason, "disconnected");
                if let Some(node) = self.event_loop.executor.links.remove(link) {
                    self.handle(Event::Disconnected { node });
                }
            }
            dynamo_transport::Event::Frames { link, frames, .. } => {
                match self.event_loop.executor.links.peer(link) {
                    Some(Peer::Node(from)) => {
                        frames.into_iter().for_each(|frame| self.peer_frame(from, frame));
                    }
                    Some(Peer::Client) => {
                        frames.into_iter().for_each(|frame| self.client_frame(link, frame));
                    }
                    None => {}
                }
            }
            dynamo_transport::Event::Datagram { link, bytes } => {
                // Only nodes send datagrams, so ignore those of clients.
                if let Some(Peer::Node(from)) = self.event_loop.executor.links.peer(link) {
                    self.handle(Event::Datagram { from, bytes });
                }
            }
        }
    }

    /// The node that the peer's certificate names, or `None` if the link must be closed. A
    /// certified node that is no member yet connects in order to join. The state machine decides
    /// what such a node may do. This function only bounds how many of them are connected at once.
    fn admit_node(&mut self, peer: &PeerIdentity) -> Option<NodeId> {
        let Ok(node) = peer.name.as_str().parse() else {
            tracing::warn!(%peer, "refused a peer: its certificate holds no node id");
            return None;
        };
        let EffectExecutor { links, peers, .. } = &mut self.event_loop.executor;
        if peers.contains(node) {
            return Some(node);
        }
        links.counters.links_of_strangers += 1;
        let unknown = links.nodes().filter(|other| *other != node && !peers.contains(*other));
        if unknown.count() >= UNKNOWN_NODES_MAX {
            links.counters.strangers_refused += 1;
            tracing::warn!(%peer, "refused an unknown node: too many are connected; add fewer at a time");
            return None;
        }
        tracing::info!(%peer, "an unknown node connected; it may want to join");
        Some(node)
    }

    fn peer_frame(&mut self, from: NodeId, frame: Bytes) {
        let EffectExecutor { read_memory, peer_writes, admission, links, .. } =
            &mut self.event_loop.executor;
        let large = (frame.len() > SMALL_BYTES_MAX).then(|| frame.clone());
        let intake = read_memory.decode(frame).and_then(|envelope| match large {
            Some(frame) => {
                admission.note_peer_message(&envelope.message, frame.len());
                peer_writes.admit(envelope, frame)
            }
            None => Ok(Intake::Admitted(envelope)),
        });
        match intake {
            Ok(Intake::Refused(reply)) => {
                links.counters.peer_writes_refused += 1;
                if let Some(reply) = reply {
                    links.tell(from, reply);
                }
            }
            Ok(Intake::Admitted(envelope)) => {
                if let Some(delay) = survey::told_disk_delay(from, &envelope.message) {
                    self.event_loop.node.note_disk_delay(self.now, from, delay);
                } else if !self
                    .survey(|survey, shell| survey.receive(shell, from, &envelope.message))
                {
                    self.handle(Event::Received { from, envelope });
                }
            }
            Err(error) => {
                // The checksum was correct, so the sender wrote these bytes: it has a newer version
                // or a bug.
                tracing::warn!(%from, %error, "a message cannot be decoded");
                self.event_loop.executor.links.counters.undecodable_peer_frames += 1;
            }
        }
    }

    fn client_frame(&mut self, link: LinkId, frame: Bytes) {
        let now = self.now.monotonic;
        let EffectExecutor { native: server, links, .. } = &mut self.event_loop.executor;
        // A revocation closes the link, but frames may already wait in the queue.
        let revoked = self.event_loop.node.revoked();
        if links.client(link).is_some_and(|client| revoked.get(&client.key).is_some()) {
            return;
        }
        let Some((call, request)) = server.accept(links, link, frame, now) else { return };
        if self.event_loop.stop_at.is_some() {
            server.reply(links, call, native::overloaded());
            return;
        }
        if matches!(request, Request::Overview) {
            return self.survey(|survey, shell| survey.request(shell, Viewer::Native(call)));
        }
        self.request(Waiter::Native(call), request);
    }

    fn request(&mut self, waiter: Waiter, request: Request) {
        if let Request::Measurements { bucket } = request {
            return self.survey(|survey, shell| survey.measurements(shell, bucket, waiter));
        }
        let EventLoop { node, executor, .. } = &mut *self.event_loop;
        let is_bulk = matches!(&waiter, Waiter::Native(call) if call.is_bulk());
        let client = executor.waiters.add(waiter);
        let refused_reads = executor.read_memory.refusals();
        let admit = if is_bulk { Admission::admit_bulk } else { Admission::admit };
        let verdict =
            admit(&mut executor.admission, node, self.now, client, request, refused_reads);
        self.follow(client, verdict);
    }

    fn follow(&mut self, client: ClientId, verdict: Verdict) {
        match verdict {
            Verdict::Start(request) => self.handle(Event::Requested { client, request }),
            Verdict::Wait => {}
            Verdict::Refuse(refusal) => {
                let executor = &mut self.event_loop.executor;
                if refusal == Refusal::SlowDisks {
                    executor.disk.refused_put(self.now.monotonic);
                }
                executor.reply(client, refusal.reply());
            }
        }
    }

    /// Starts or refuses the requests whose wait has ended. Returns whether there were any.
    fn end_waits(&mut self) -> bool {
        let mut has_ended = false;
        loop {
            let EventLoop { node, executor, .. } = &mut *self.event_loop;
            let Some((client, verdict)) = executor.admission.poll(node, self.now) else {
                return has_ended;
            };
            self.follow(client, verdict);
            has_ended = true;
        }
    }

    /// Tells the state machine and the members how far this node's disk has fallen behind.
    fn review_disk(&mut self) {
        let Some(delay) = self.event_loop.executor.review_disk() else { return };
        let own = self.event_loop.executor.peers.own();
        self.event_loop.node.note_disk_delay(self.now, own, delay);
        self.survey(|_, shell| shell.tell_disk_delay(delay));
    }

    /// Fires due timers, then carries out all effects.
    fn finish(&mut self) {
        if self.event_loop.node.poll_timeout().is_some_and(|at| self.now.monotonic >= at) {
            self.event_loop.node.handle_timeout(self.now);
        }
        self.execute_effects();
        // Replies make room for waiting requests, and those may be answered within this turn too.
        while self.end_waits() {
            self.execute_effects();
        }
    }

    /// Carries out effects until the state machine has no more, which closes its batch.
    fn execute_effects(&mut self) {
        let EventLoop { node, executor, .. } = &mut *self.event_loop;
        // Before the stores, so that a revoked link is closed by the time that this node confirms.
        executor.peers.refuse(node.revoked());
        let mut deferred = VecDeque::new();
        loop {
            while let Some(effect) = node.poll_effect() {
                let result = match effect {
                    Effect::Load { load, column, key } if node.loads_for_read(load) => {
                        executor.load(load, column, key, Some(executor.read_memory.clone()))
                    }
                    // A refusal could recur at every attempt, and the work would never end.
                    Effect::Load { load, column, key } if node.loads_for_background(load) => {
                        executor.load(load, column, key, None)
                    }
                    Effect::Store { store, .. } if node.is_late_sync(store) => {
                        executor.sync_late(store)
                    }
                    effect => executor.execute(effect),
                };
                match result {
                    Some(Event::Stored { store, .. }) => node.handle_full_queue(self.now, store),
                    Some(event) if self.batch_per_event => deferred.push_back(event),
                    Some(event) => node.handle(self.now, event),
                    None => {}
                }
            }
            let Some(event) = deferred.pop_front() else { return };
            node.handle(self.now, event);
        }
    }
}

/// Aborts the process if the event loop panics: the state machine may be inconsistent then, and
/// must not answer anyone.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!("the event loop panicked: the process ends");
            std::process::abort();
        }
    }
}
