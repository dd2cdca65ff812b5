//! The commands of one connection that have no reply yet.
//!
//! Steps enter their keys' queues in the order of their commands, and then run in parallel. Replies
//! leave in the order of the commands.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{mem, vec};

use dynamo_datatypes::{Command, Outcome};
use dynamo_service::memory::{discard, discard_outcomes};
use dynamo_service::metrics::Route;
use dynamo_service::problem::ProblemKind;
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};
use dynamo_service::slices::Allowance;
use dynamo_service::{SHORT_ELEMENTS_MAX, Ticket};
use dynamo_types::Instant;
use tokio::sync::oneshot;

use crate::accounting::{Ending, Origin};
use crate::budget::{Budget, ReplyWork};
use crate::error::Error;
use crate::plan::{Finish, Plan, Task};
use crate::queues::{Answer, Outcomes, Sender, Step};
use crate::reply::{Reply, Version};
use crate::session::Session;
use crate::shared::Shared;
use crate::window::{self, Window};

/// The commands in progress, oldest first.
pub(crate) struct Pipeline {
    shared: Arc<Shared>,
    sender: Sender,
    /// The session's, which begins anew with each reply.
    budget: Budget,
    calls: VecDeque<Call>,
    /// How many of the first calls have submitted all their steps.
    started: usize,
    steps_in_flight: usize,
    request_bytes: usize,
    /// The memory of the replies that were made at once, which no budget counts.
    ready_bytes: usize,
    /// The size of the outcomes that the first call has collected.
    outcome_bytes: usize,
    window: Window,
    /// The finished parts of the oldest request.
    ending: Ending,
}

/// What the pipeline keeps of a request besides its plan.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Envelope {
    pub(crate) version: Version,
    /// How the metrics count the request. `None` for a wait or a part, which the rest of its request follows.
    pub(crate) route: Option<Route>,
    /// The memory that the request is charged with.
    pub(crate) bytes: usize,
    /// The command to which the metrics add the time until the reply.
    pub(crate) command: Option<&'static str>,
    /// The name for the request log, which a refused command has too.
    pub(crate) name: Option<&'static str>,
    /// The length of the request's words.
    pub(crate) received_bytes: usize,
}

impl Envelope {
    /// For a reply that is neither counted nor charged.
    pub(crate) fn new(version: Version) -> Self {
        Self { version, route: None, bytes: 0, command: None, name: None, received_bytes: 0 }
    }

    /// For a whole request of which nothing is known.
    pub(crate) fn of_request(version: Version) -> Self {
        Self { route: Some(Route::Other), ..Self::new(version) }
    }
}

struct Call {
    work: Work,
    version: Version,
    ticket: Option<Ticket>,
    origin: Origin,
    command: Option<&'static str>,
    began: Instant,
    bytes: usize,
    ready_bytes: usize,
    writes: bool,
}

enum Work {
    Done(Reply),
    Steps(Steps),
    Alone(Task),
}

struct Steps {
    unsent: vec::IntoIter<Step>,
    /// Each with its place of `redis.requests_max`.
    sent: VecDeque<(oneshot::Receiver<Answer>, Share, ReplyWork)>,
    answered: Vec<Outcomes>,
    /// Whether no step so far can have written anything.
    has_only_read: bool,
    /// Whether the outcomes have outgrown the node's memory, and are dropped.
    is_too_large: bool,
    /// Why the reads that are not sent yet fail at once. Otherwise several long calls could each hold a part of
    /// the memory, while thousands of their steps wait for more.
    refusal: Option<Error>,
    /// The memory of the lists in `answered`.
    list_bytes: usize,
    /// Whether a step has asked for more work than its outcomes show.
    is_computed: bool,
    finish: Finish,
}

impl Steps {
    /// Whether the reply must be [built](dynamo_service::Door::build) beside the listeners.
    fn is_long(&self) -> bool {
        let outcomes = self.answered.iter().flatten().flatten();
        self.is_computed
            || self.answered.len() > SHORT_ELEMENTS_MAX
            || outcomes.map(Outcome::element_count).sum::<usize>() > SHORT_ELEMENTS_MAX
    }
}

impl Pipeline {
    pub(crate) fn new(shared: Arc<Shared>, budget: Budget) -> Self {
        Self {
            budget,
            window: Window::new(shared.settings.timing.hop_timeout),
            sender: shared.queues.new_sender(),
            shared,
            calls: VecDeque::new(),
            started: 0,
            steps_in_flight: 0,
            request_bytes: 0,
            ready_bytes: 0,
            outcome_bytes: 0,
            ending: Ending::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether the connection may add another command.
    pub(crate) fn is_open(&self) -> bool {
        self.started == self.calls.len()
            && self.calls.len() < window::STEPS_MAX
            && self.request_bytes < window::BYTES_MAX
            && self.ready_bytes < SMALL_BYTES_MAX
    }

    /// Whether no command in progress may change a key, and the oldest has waited for a busy node.
    pub(crate) fn has_only_late_reads(&self) -> bool {
        let late_from = |call: &Call| call.began + self.shared.settings.timing.hop_timeout;
        self.calls
            .front()
            .is_some_and(|call| self.shared.store.clock.monotonic() >= late_from(call))
            && self.calls.iter().all(|call| !call.writes)
    }

    /// Ends the commands in progress, because their client has gone. Their queues then skip them.
    pub(crate) fn give_up(&mut self) {
        for call in &mut self.calls {
            let Some(ticket) = call.ticket.take() else { continue };
            call.origin.finish(
                &self.shared.door,
                ticket,
                Ending::of_problem(ProblemKind::Overloaded),
            );
        }
        discard(mem::take(&mut self.calls));
    }

    /// The memory of the requests in progress.
    pub(crate) fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// The memory of the reply that is being collected.
    pub(crate) fn outcome_bytes(&self) -> usize {
        self.outcome_bytes
    }

    /// Adds a command for the selected bucket, and submits its steps if the window allows.
    pub(crate) fn push(&mut self, plan: Plan, envelope: Envelope, session: &Session) {
        let writes = plan.writes();
        let origin = Origin::new(&plan, &envelope, session);
        let work = match plan {
            Plan::Reply(reply) => Work::Done(reply),
            Plan::Alone(task) => Work::Alone(task),
            Plan::Steps(steps, finish) => {
                let (sent, answered) = (VecDeque::new(), Vec::with_capacity(steps.len()));
                Work::Steps(Steps {
                    unsent: steps.into_iter(),
                    sent,
                    answered,
                    has_only_read: true,
                    is_too_large: false,
                    refusal: None,
                    list_bytes: 0,
                    is_computed: false,
                    finish,
                })
            }
            Plan::Sequence(mut plans) => {
                // The last part stands for the request, in the metrics and in memory.
                let last = plans.pop();
                for plan in plans {
                    self.push(plan, Envelope::new(envelope.version), session);
                }
                return last.into_iter().for_each(|plan| self.push(plan, envelope, session));
            }
        };
        let Envelope { version, route, bytes, command, .. } = envelope;
        let began = self.shared.store.clock.monotonic();
        let ticket = route.map(|route| {
            let mut ticket = Ticket::new(route, began);
            self.shared.door.measure(&mut ticket, || session.bucket().as_bytes());
            ticket
        });
        let ready_bytes = if let Work::Done(reply) = &work { reply.ready_bytes() } else { 0 };
        self.request_bytes += bytes;
        self.ready_bytes += ready_bytes;
        self.calls.push_back(Call {
            work,
            version,
            ticket,
            origin,
            command,
            began,
            bytes,
            ready_bytes,
            writes,
        });
        self.submit_steps();
    }

    /// The reply of the oldest command. `has_room` is asked before its outcomes grow to a size.
    ///
    /// An empty pipeline is pending, and wakes nobody.
    pub(crate) fn poll_reply(
        &mut self,
        cx: &mut Context<'_>,
        allowance: &mut Allowance,
        mut has_room: impl FnMut(usize) -> bool,
    ) -> Poll<(Reply, Version)> {
        while let Some(Call { work: Work::Steps(steps), .. }) = self.calls.front_mut()
            && let Some((answered, ..)) = steps.sent.front_mut()
        {
            let answer = ready!(Pin::new(answered).poll(cx)).unwrap_or_else(|_| Answer::lost());
            let (.., work) = steps.sent.pop_front().expect("it has just answered");
            let Answer { mut outcomes, bytes, is_read, is_large_script_reply, took, share } =
                answer;
            drop(share);
            steps.is_computed |= matches!(work, ReplyWork::Computes);
            let mut kept_bytes = bytes;
            if let ReplyWork::Combines(inputs) = work
                && let Err(too_much) = inputs.add(bytes)
            {
                fail(&mut outcomes, too_much);
                kept_bytes = 0;
            }
            let has_not_run = outcomes.as_ref().is_err_and(|error| !error.is_uncertain());
            steps.has_only_read &= is_read || has_not_run;
            // The records of a call's outcomes count until its reply is sent, so a call that holds most
            // of the memory would be refused again at each attempt.
            let holds_most = self.outcome_bytes > self.shared.settings.bytes_in_flight_max / 2;
            let lacks_room = |error: &Error| error.kind == ProblemKind::Overloaded;
            let is_starved = holds_most && outcomes.as_ref().is_err_and(lacks_room);
            steps.list_bytes += outcomes.iter().flatten().map(Outcome::list_memory).sum::<usize>();
            let has_long_lists =
                !steps.answered.is_empty() && steps.list_bytes > self.shared.door.list_bytes_max();
            if steps.has_only_read && !steps.is_too_large && (is_starved || has_long_lists) {
                (steps.is_too_large, self.outcome_bytes) = (true, 0);
                steps.refusal = Some(Error::reply_too_large());
                steps.answered.iter_mut().for_each(|it| fail(it, Error::reply_too_large()));
            }
            if steps.is_too_large && steps.has_only_read {
                fail(&mut outcomes, Error::reply_too_large());
            } else if has_room(self.outcome_bytes + kept_bytes)
                || !(is_read || is_large_script_reply)
            {
                self.outcome_bytes += kept_bytes;
            } else {
                let error =
                    if is_read { Error::no_room("replies") } else { Error::reply_dropped() };
                fail(&mut outcomes, error);
            }
            if let Err(error) = &outcomes
                && lacks_room(error)
            {
                steps.refusal.get_or_insert_with(|| error.clone());
            }
            steps.answered.push(outcomes);
            self.steps_in_flight -= 1;
            self.window.note(bytes, is_read, took);
            self.submit_steps();
        }
        if let Some(Call { work, version, .. }) = self.calls.front_mut()
            && let Work::Steps(steps) = work
            && steps.is_long()
            && let Work::Steps(Steps { finish, answered, .. }) =
                mem::replace(work, Work::Done(Reply::Null))
        {
            let version = *version;
            let built = self.shared.door.build(move || Ok(finish(answered).built(version)));
            *work = Work::Alone(Box::pin(built));
        }
        if let Some(Call { work, .. }) = self.calls.front_mut()
            && let Work::Alone(task) = work
        {
            *work = Work::Done(ready!(task.as_mut().poll(cx)).into());
        }
        ready!(allowance.poll_allows(cx, self.outcome_bytes));
        let Some(call) = self.calls.pop_front() else { return Poll::Pending };
        let reply = match call.work {
            Work::Done(reply) => reply,
            Work::Steps(steps) => (steps.finish)(steps.answered),
            Work::Alone(_) => unreachable!("the task has just been replaced by its reply"),
        };
        self.ending.add(&call.origin, &reply);
        if let Some(ticket) = call.ticket {
            let took = call.origin.finish(&self.shared.door, ticket, mem::take(&mut self.ending));
            if let Some(command) = call.command {
                self.shared.metrics.add_time(command, took);
            }
        }
        self.started = self.started.saturating_sub(1);
        self.request_bytes -= call.bytes;
        self.ready_bytes -= call.ready_bytes;
        self.outcome_bytes = 0;
        self.budget.renew();
        self.submit_steps();
        Poll::Ready((reply, call.version))
    }

    /// Submits waiting steps in order. A connection's first step needs no place, so the oldest call
    /// always has a step in flight until it has all its answers.
    fn submit_steps(&mut self) {
        let window = self.window.steps();
        while let Some(call) = self.calls.get_mut(self.started) {
            match &mut call.work {
                Work::Done(_) => {}
                Work::Alone(_) => return,
                Work::Steps(steps) => {
                    while steps.unsent.len() > 0 {
                        let place = match self.steps_in_flight {
                            0 => Some(Share::default()),
                            count if count < window => self.shared.places.take(1),
                            _ => None,
                        };
                        let Some(place) = place else { return };
                        let step = steps.unsent.next().expect("a step is left");
                        let work = step.reply_work.clone();
                        let answered = match &work {
                            ReplyWork::Combines(inputs) if let Err(too_much) = inputs.add(0) => {
                                Answer::failed(too_much).at_once()
                            }
                            _ if let Some(refusal) = &steps.refusal
                                && step.commands.iter().all(Command::is_read) =>
                            {
                                Answer::failed(refusal.clone()).at_once()
                            }
                            _ => self.shared.queues.submit(self.sender, step),
                        };
                        steps.sent.push_back((answered, place, work));
                        self.steps_in_flight += 1;
                    }
                }
            }
            self.started += 1;
        }
    }
}

fn fail(outcomes: &mut Outcomes, error: Error) {
    mem::replace(outcomes, Err(error)).into_iter().for_each(discard_outcomes);
}
