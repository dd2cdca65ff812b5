//! One iteration of the event loop.
//!
//! It takes all inputs that have arrived, up to a bound, passes them to the state machine and
//! carries out its effects. Rows found in memory return to the state machine within the same
//! iteration, so that all stores of an iteration form one batch and share one sync.
//!
//! A nearly full disk is the exception. It accepts deletes and refuses puts, but a batch is atomic:
//! its one journal row describes all its records. So each event, and each message that shares a
//! frame, then gets a batch of its own.

mod transport;

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_admission::{Pipelined, Refusal, Verdict};
use dynamo_messages::Request;
use dynamo_protocol::{ClientId, Effect, Event, FinishedWork, LoadedRow, Node};
use dynamo_service::clock::Clock;
use dynamo_service::deadline::{cluster_time, shorten, time_left};
use dynamo_service::input::Input;
use dynamo_service::memory::discard;
use dynamo_types::{Instant, Now, WallTime};
use tokio::sync::mpsc;

use super::{Arrived, Sources, StopTimes, status};
use crate::effect_executor::{EffectExecutor, ScanMode, ScanRequest};
use crate::native;
use crate::row_loader::Purpose;
use crate::survey::{Shell, Survey, Topic, Viewer};
use crate::waiters::{Waiter, is_long_poll};

/// A large batch makes good use of its sync, but an iteration must end within a few milliseconds,
/// because the socket tasks may share its thread.
const INPUTS_PER_SOURCE_MAX: usize = 256;

/// The state machine takes up to 10 µs for each row of a listing, and a small get lives through five iterations.
const SCANNED_ROWS_MAX: usize = 512;
/// A loaded or received value is checked and copied a few times, which takes up to three milliseconds for a MiB. A
/// get waits for several iterations of two nodes.
const BYTES_PER_SOURCE_MAX: usize = 2 << 20;

/// The state machine hears of delays of at least this length. A full iteration takes less, and the
/// state machine's timeouts are longer.
const LAG_REPORTED_MIN: Duration = Duration::from_millis(20);

/// All events of an iteration see the time of its beginning.
pub(super) struct Iteration<'a> {
    node: &'a mut Node,
    executor: &'a mut EffectExecutor,
    survey: &'a mut Survey,
    clock: Clock,
    stop_at: &'a mut Option<StopTimes>,
    now: Now,
    batch_per_event: bool,
    /// What the iteration has taken from its sources so far.
    scanned_rows: usize,
    loaded_rows: usize,
    result_bytes: usize,
    large_bytes: usize,
    frame_bytes: usize,
}

impl<'a> Iteration<'a> {
    pub(super) fn begin(
        node: &'a mut Node,
        executor: &'a mut EffectExecutor,
        survey: &'a mut Survey,
        clock: Clock,
        stop_at: &'a mut Option<StopTimes>,
    ) -> Self {
        let now = clock.now();
        executor.begin_iteration(now.monotonic);
        let batch_per_event = executor.is_disk_nearly_full();
        Self {
            node,
            executor,
            survey,
            clock,
            stop_at,
            now,
            batch_per_event,
            scanned_rows: 0,
            loaded_rows: 0,
            result_bytes: 0,
            large_bytes: 0,
            frame_bytes: 0,
        }
    }

    pub(super) fn began(&self) -> Instant {
        self.now.monotonic
    }

    fn handle(&mut self, event: Event) {
        if !self.batch_per_event {
            return self.node.handle(self.now, event);
        }
        for event in event.into_parts() {
            self.node.handle(self.now, event);
            self.execute_effects();
        }
    }

    pub(super) fn survey<T>(&mut self, step: impl FnOnce(&mut Survey, &mut Shell<'_>) -> T) -> T {
        let EffectExecutor { links, native, disk, peers, keys, .. } = self.executor;
        step(
            self.survey,
            &mut Shell { now: self.now, node: self.node, links, native, disk, peers, keys },
        )
    }

    /// Call this before any event, so that the state machine does not blame its peers for the lag.
    pub(super) fn report_lag(&mut self, lag: Duration) {
        if lag >= LAG_REPORTED_MIN {
            self.handle(Event::LoopLag(lag));
        }
    }

    /// Takes no more events and inputs than had `arrived` before this iteration read the clock. A later write would
    /// get a timestamp from before its arrival, and a later question for the clock an answer from before it.
    pub(super) fn take_waiting_inputs(&mut self, sources: &mut Sources, arrived: Arrived) {
        self.take_results(&mut sources.results.others, |it| {
            it.result_bytes < BYTES_PER_SOURCE_MAX && it.loaded_rows < INPUTS_PER_SOURCE_MAX
        });
        self.take_results(&mut sources.results.of_scans, |it| it.scanned_rows < SCANNED_ROWS_MAX);
        while self.large_bytes < BYTES_PER_SOURCE_MAX
            && let Ok(events) = sources.results.large.try_recv()
        {
            self.handle_large_results(events);
        }
        if let Ok(work) = sources.finished.try_recv() {
            self.finish_long_work(work);
        }
        self.review_disk();
        for _ in 0..arrived.events.min(INPUTS_PER_SOURCE_MAX) {
            if self.frame_bytes >= BYTES_PER_SOURCE_MAX {
                break;
            }
            let Some(event) = sources.events.try_next() else { break };
            self.handle_transport(event);
        }
        for _ in 0..arrived.inputs.min(INPUTS_PER_SOURCE_MAX) {
            let Ok(input) = sources.inputs.try_recv() else { break };
            self.handle_input(input);
        }
    }

    fn take_results(
        &mut self,
        results: &mut mpsc::Receiver<Vec<Event>>,
        has_room: fn(&Self) -> bool,
    ) {
        for _ in 0..INPUTS_PER_SOURCE_MAX {
            if !has_room(self) {
                break;
            }
            let Ok(events) = results.try_recv() else { break };
            self.handle_results(events);
        }
    }

    pub(super) fn handle_results(&mut self, events: Vec<Event>) {
        self.executor.note_results(&events);
        for event in events {
            self.loaded_rows += usize::from(matches!(event, Event::Loaded { .. }));
            match &event {
                Event::Scanned { rows, .. } => self.scanned_rows += rows.len(),
                Event::Loaded { row: LoadedRow::Found(row), .. } => self.result_bytes += row.len(),
                _ => {}
            }
            self.handle(event);
        }
    }

    pub(super) fn handle_large_results(&mut self, events: Vec<Event>) {
        for event in events {
            self.large_bytes += match &event {
                Event::Loaded { row: LoadedRow::Found(row), .. } => row.len(),
                // A message that was decoded on another thread must not follow the end of its link.
                Event::Received { from, .. } if !self.executor.links.reaches(*from) => continue,
                // The lists of a long reply take a whole iteration.
                _ => BYTES_PER_SOURCE_MAX,
            };
            self.handle(event);
        }
    }

    pub(super) fn finish_long_work(&mut self, work: FinishedWork) {
        self.node.finish_long_work(self.now, work);
        if self.batch_per_event {
            self.execute_effects();
        }
    }

    pub(super) fn handle_input(&mut self, input: Input) {
        match input {
            Input::Request { mut request, answer } => {
                let is_late = answer.deadline().is_some_and(|at| !self.fit_to(at, &mut request));
                if is_late || self.stop_at.is_some() {
                    // Refuse, so that the client asks another node. If the client has gone, nobody
                    // needs the answer.
                    let _sent = answer.send(native::overloaded());
                    return;
                }
                self.admit_request(Waiter::Task(answer), request, None);
            }
            Input::Status { answer } => {
                let now = self.clock.monotonic();
                // The task that asked may have ended.
                let _sent =
                    answer.send(status::collect(self.node, self.executor, self.survey, now));
            }
            Input::Overview { answer } => {
                self.survey(|survey, shell| survey.request(shell, Viewer::Task(answer)));
            }
            Input::RepairRates(rates) => {
                self.node.set_repair_rates(self.now, rates);
                let (min, max) = (rates.bytes_per_second_min, rates.bytes_per_second_max);
                tracing::info!(min, max, "applied the repair rates");
            }
            Input::Stop { by } => {
                self.stop_at.get_or_insert(StopTimes::new(self.now.monotonic, by));
                self.executor.admission.stop();
                self.handle(Event::Stopping);
            }
        }
    }

    /// Shortens the request's timeout to end by the deadline, or returns false if that has passed.
    /// Later waits, for admission or for the end of a start, count towards the timeout.
    fn fit_to(&self, deadline: WallTime, request: &mut Request) -> bool {
        let offset = self.node.clock_offset(self.executor.peers.own());
        let Some(left) = time_left(deadline, cluster_time(self.now.wall, offset)) else {
            return false;
        };
        shorten(request, left, self.executor.admission.default_timeout());
        true
    }

    fn admit_request(&mut self, waiter: Waiter, request: Request, pipelined: Option<Pipelined>) {
        if let Some(topic) = Topic::of_request(&request) {
            return self.survey(|survey, shell| survey.reports(shell, topic, waiter));
        }
        let is_bulk = matches!(&waiter, Waiter::Native(call) if call.is_bulk());
        let tracked = self.executor.keys.begin(self.now.monotonic, &request);
        let client = self.executor.waiters.add(waiter, tracked);
        if is_long_poll(&request) {
            self.executor.waiters.note_long_poll(client);
            self.end_abandoned_long_polls();
        }
        let Self { node, executor, now, .. } = self;
        let (admission, refused_reads) = (&mut executor.admission, executor.read_memory.refusals());
        let verdict = match pipelined {
            Some(get) => {
                admission.admit_pipelined(node, *now, (client, request), get, refused_reads)
            }
            None if is_bulk => admission.admit_bulk(node, *now, client, request, refused_reads),
            None => admission.admit(node, *now, client, request, refused_reads),
        };
        self.apply_verdict(client, verdict);
    }

    fn end_abandoned_long_polls(&mut self) {
        let EffectExecutor { waiters, links, .. } = self.executor;
        for client in waiters.abandoned_long_polls(links, self.now.monotonic) {
            self.node.abandon_feed_request(client);
        }
    }

    fn apply_verdict(&mut self, client: ClientId, verdict: Verdict) {
        match verdict {
            Verdict::Start(request) => self.handle(Event::Requested { client, request }),
            Verdict::Wait => {}
            Verdict::Refuse(refusal) => {
                if refusal == Refusal::SlowDisks {
                    self.executor.disk.refused_put(self.now.monotonic);
                }
                self.executor.reply(client, refusal.reply());
            }
        }
    }

    /// Starts or refuses the requests whose wait has ended. Returns whether there were any.
    fn end_waits(&mut self) -> bool {
        let (mut has_ended, mut late) = (false, Vec::new());
        while let Some((client, verdict)) = self.executor.admission.poll(self.node, self.now) {
            self.apply_verdict(client, verdict);
            late.extend(self.executor.admission.take_late());
            has_ended = true;
        }
        if !late.is_empty() {
            discard(late);
        }
        has_ended
    }

    /// Tells the state machine and the members how far this node's disk has fallen behind.
    fn review_disk(&mut self) {
        let Some(delay) = self.executor.review_disk() else { return };
        let own = self.executor.peers.own();
        self.node.note_disk_delay(self.now, own, delay);
        self.survey(|survey, shell| survey.disk_delay_measured(shell, delay));
    }

    /// Fires due timers, carries out all effects, and starts or refuses the requests whose wait has ended.
    pub(super) fn finish(&mut self) {
        self.end_abandoned_long_polls();
        if self.node.poll_timeout().is_some_and(|at| self.now.monotonic >= at) {
            self.node.handle_timeout(self.now);
        }
        self.execute_effects();
        // Replies make room for waiting requests, which may also be answered in this iteration.
        while self.end_waits() {
            self.execute_effects();
        }
        if let Some(work) = self.node.poll_long_work() {
            self.executor.worker.submit(work);
        }
    }

    /// Carries out effects until the state machine has no more, which closes its batch.
    fn execute_effects(&mut self) {
        let Self { node, executor, .. } = self;
        // This precedes the stores, so that a revoked link is closed before this node confirms.
        executor.peers.refuse(node.revoked());
        let mut deferred = VecDeque::new();
        loop {
            while let Some(effect) = node.poll_effect() {
                let result = match effect {
                    Effect::Load { load, column, key } if node.loads_for_read(load) => {
                        let time_limit = node.read_time_limit(load);
                        executor.load(load, column, key, Purpose::Read { time_limit })
                    }
                    Effect::Load { load, column, key } if node.loads_for_background(load) => {
                        executor.load(load, column, key, Purpose::Background)
                    }
                    Effect::Scan { scan, column, from, to, rows_max, bytes_max } => {
                        let mode = match scan {
                            _ if node.is_backward_scan(scan) => ScanMode::Backward,
                            _ if node.scan_may_yield(scan) => ScanMode::Yielding,
                            _ => ScanMode::Forward,
                        };
                        let request = ScanRequest { scan, column, from, to, rows_max, bytes_max };
                        executor.scan(request, mode)
                    }
                    Effect::Store { store, .. } if node.is_late_sync(store) => {
                        executor.sync_late(store)
                    }
                    effect => executor.execute(effect),
                };
                match result {
                    // A store ends at once only if the commit queue is full.
                    Some(Event::Stored { store, .. }) => node.handle_full_queue(self.now, store),
                    // The event waits until the current batch has closed, and gets its own.
                    Some(event) if self.batch_per_event => deferred.push_back(event),
                    Some(event) => node.handle(self.now, event),
                    None => {}
                }
            }
            deferred.extend(executor.submit_loads());
            let Some(event) = deferred.pop_front() else { return };
            node.handle(self.now, event);
        }
    }
}
