//! The event loop: waits for an input or a timer, runs an [`Iteration`], and decides when to stop.
//! Only this module calls the state machine.

mod iteration;
mod notices;
mod status;

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use dynamo_protocol::{Event, FinishedWork, Node};
use dynamo_service::clock::Clock;
use dynamo_service::input::{Input, Standing};
use dynamo_service::sockets::drain_time;
use dynamo_transport::Events;
use dynamo_types::Instant;
use tokio::sync::mpsc;

use crate::effect_executor::EffectExecutor;
use crate::storage_results::Results;
use crate::survey::Survey;
use crate::threads::pass_round;
use iteration::Iteration;
use notices::Notices;

/// How often a stopping event loop checks whether it is idle: so often that nobody notices the
/// delay.
const STOP_CHECK: Duration = Duration::from_millis(5);

/// After an iteration of this length, the loop lets all ready tasks of its thread run. That costs a system call,
/// which is too much for shorter ones.
const LONG_ITERATION: Duration = Duration::from_millis(1);

/// Where the loop's inputs come from.
pub(crate) struct Sources {
    /// Requests of the listeners, queries of the node's state, and the order to stop.
    pub(crate) inputs: mpsc::Receiver<Input>,
    pub(crate) results: Results,
    /// Results of the thread for long work.
    pub(crate) finished: mpsc::Receiver<FinishedWork>,
    /// Links, frames and datagrams from the transport.
    pub(crate) events: Events,
}

/// How many events and inputs wait in the [`Sources`].
#[derive(Clone, Copy)]
struct Arrived {
    events: usize,
    inputs: usize,
}

impl Sources {
    fn arrived(&self) -> Arrived {
        Arrived { events: self.events.len(), inputs: self.inputs.len() }
    }

    fn is_empty(&self) -> bool {
        self.inputs.is_empty()
            && self.results.others.is_empty()
            && self.results.of_scans.is_empty()
            && self.results.large.is_empty()
            && self.finished.is_empty()
            && self.events.is_empty()
    }
}

/// The state machine with everything that it needs to run.
pub(crate) struct EventLoop {
    /// Boxed like the executor, because the event loop's future is moved and these are its largest parts.
    node: Box<Node>,
    clock: Clock,
    executor: Box<EffectExecutor>,
    survey: Survey,
    notices: Notices,
    /// Set by [`Input::Stop`].
    stop_at: Option<StopTimes>,
}

/// When a stopping event loop ends.
#[derive(Debug, Clone, Copy)]
struct StopTimes {
    /// Until then, native clients and other nodes may send requests because they have not learned of the
    /// stop. Closing their links would leave the outcome of those requests unknown.
    drained: Instant,
    latest: Instant,
}

impl StopTimes {
    fn new(now: Instant, latest: Instant) -> Self {
        Self { drained: now + drain_time(latest.saturating_since(now)), latest }
    }
}

impl EventLoop {
    pub(crate) fn new(
        node: Node,
        clock: Clock,
        executor: EffectExecutor,
        survey: Survey,
        standing: Standing,
    ) -> Self {
        let notices = Notices::new(&node, clock.monotonic(), standing);
        let (node, executor) = (Box::new(node), Box::new(executor));
        Self { node, clock, executor, survey, notices, stop_at: None }
    }

    /// Runs until [`Input::Stop`] has arrived and no request is in progress, or until the time to
    /// stop is over. Then finishes all writes and syncs the database.
    pub(crate) async fn run(mut self, mut sources: Sources, on_panic: OnPanic) -> Events {
        let _guard = PanicGuard(on_panic);
        // The first effects of the state machine name the members to connect to.
        self.begin_iteration().finish();
        let mut last_iteration = Duration::ZERO;
        let mut timer = pin!(tokio::time::sleep_until(self.clock.sleep_target(Instant::ZERO)));
        loop {
            let wake_at = self.wake_at();
            if let Some(at) = wake_at {
                let target = self.clock.sleep_target(at);
                // Postponing the timer at every request would cost more than an iteration that
                // begins too early.
                if timer.is_elapsed() || target < timer.deadline() {
                    timer.as_mut().reset(target);
                }
            }
            let first = tokio::select! {
                biased;
                Some(events) = sources.results.others.recv() => First::Results(events),
                Some(events) = sources.results.of_scans.recv() => First::Results(events),
                work = sources.finished.recv() => First::Work(work.expect("the worker has not panicked")),
                event = sources.events.next() => match event {
                    Some(event) => First::Transport(event),
                    None => break,
                },
                Some(input) = sources.inputs.recv() => First::Input(input),
                Some(events) = sources.results.large.recv() => First::LargeResults(events),
                () = timer.as_mut(), if wake_at.is_some() => First::Nothing,
                () = ready(()), if self.executor.links.has_unsent_messages() => First::Nothing,
            };
            let steps_before = self.node.counters().work_steps;
            let arrived = sources.arrived();
            let mut iteration = self.begin_iteration();
            let began = iteration.began();
            // The loop is late if a timer is overdue, or if inputs waited for a long iteration.
            let overdue = wake_at.map_or(Duration::ZERO, |at| began.saturating_since(at));
            iteration.report_lag(overdue.max(last_iteration));
            match first {
                First::Results(events) => iteration.handle_results(events),
                First::LargeResults(events) => iteration.handle_large_results(events),
                First::Transport(event) => iteration.handle_transport(event),
                First::Input(input) => iteration.handle_input(input),
                First::Work(work) => iteration.finish_long_work(work),
                First::Nothing => {}
            }
            iteration.take_waiting_inputs(&mut sources, arrived);
            iteration.finish();
            iteration.survey(Survey::advance);
            last_iteration = self.clock.monotonic().saturating_since(began);
            let steps = self.node.counters().work_steps - steps_before;
            self.executor.turn_steps_max = self.executor.turn_steps_max.max(steps);
            self.notices.review(&self.node, self.executor.peers.own(), began);
            if self.is_done() {
                break;
            }
            // If the socket tasks share this thread, they must run between two iterations. Without
            // inputs they usually run while the loop waits. But a task that answers each reply with
            // more long work would wake the loop before the runtime has polled the sockets.
            if last_iteration >= LONG_ITERATION {
                pass_round().await;
            } else if !sources.is_empty() || self.executor.links.has_unsent_messages() {
                tokio::task::yield_now().await;
            }
        }
        let unanswered = self.executor.waiters.len();
        tracing::info!(unanswered, "the event loop ends");
        let Sources { inputs, results, finished, events } = sources;
        // From here on, late requests fail at once, and no storage thread waits for room in the
        // queue.
        drop((inputs, results, finished));
        self.executor.finish();
        events
    }

    fn begin_iteration(&mut self) -> Iteration<'_> {
        let Self { node, clock, executor, survey, stop_at, .. } = self;
        Iteration::begin(node, executor, survey, *clock, stop_at)
    }

    fn wake_at(&self) -> Option<Instant> {
        let machine = self.node.poll_timeout();
        let stop = self.stop_at.map(|_| self.clock.monotonic() + STOP_CHECK);
        let EffectExecutor { admission, disk, .. } = &*self.executor;
        let all = [machine, stop, admission.wake_at(), disk.wake_at(), Some(self.survey.wake_at())];
        all.into_iter().flatten().min()
    }

    fn is_done(&self) -> bool {
        self.stop_at.is_some_and(|at| {
            let idle = self.executor.waiters.len() == 0
                && self.executor.native.is_idle()
                && self.node.is_idle();
            let (links, now) = (&self.executor.links, self.clock.monotonic());
            let has_links = links.client_count() > 0 || links.nodes().next().is_some();
            (idle && (now >= at.drained || !has_links)) || now >= at.latest
        })
    }
}

/// The input that begins an iteration.
enum First {
    Results(Vec<Event>),
    LargeResults(Vec<Event>),
    Transport(dynamo_transport::Event),
    Input(Input),
    Work(FinishedWork),
    /// A timer is due, or large messages wait to be sent.
    Nothing,
}

/// What happens if the event loop or its worker panics. The state machine may be inconsistent then, and
/// must not answer anyone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnPanic {
    /// The process aborts immediately.
    Abort,
    /// [`Runtime::run`](crate::Runtime::run) panics. Queued writes still reach the disk, so use this only
    /// for a node whose data is then discarded.
    Unwind,
}

/// Applies [`OnPanic`] when a panic drops it.
pub(crate) struct PanicGuard(pub(crate) OnPanic);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if self.0 == OnPanic::Abort && std::thread::panicking() {
            tracing::error!("the state machine panicked: the process ends");
            dynamo_service::log_queue::flush_and_abort();
        }
    }
}
