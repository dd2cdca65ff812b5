//! The way of every request to a node, and of its answer back to whoever has sent it.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Reply, Request};
use dynamo_protocol::{ClientId, Event};
use dynamo_types::Instant;

use super::{Answer, Cluster, Happening, linearizable, ranges};
use crate::markers::Marker;

/// How long [`Cluster::await_replies`] waits. Nodes give up long before.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// A request that was sent to a node.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) sender: Sender,
    pub(super) host: HostIndex,
    /// The process that handles the request; none before it arrives and after it is answered.
    process: Option<u64>,
}

/// Who has sent a request, and what that sender needs to handle the answer.
#[derive(Debug, Clone)]
pub(super) enum Sender {
    /// An operator, a script or the audit, which looks the answer up later.
    Caller,
    /// An ordinary client, by its index, and the number of its operation.
    Client {
        client: usize,
        serial: u64,
    },
    /// A put's number, and the version of the settings that its entry node must apply.
    ChangingPut {
        number: usize,
        entry_knew: u64,
    },
    Linearizable(linearizable::Pending),
    Teller(usize),
    Follower(usize),
    RangeReader(Box<ranges::Pending>),
    /// A request for a page of a query, or the get of one of its candidates, by their numbers.
    QueryReader(u64, Option<usize>),
    /// The native clients, which asked for the node's time at this instant.
    ClockReader(Instant),
}

impl Sender {
    /// Whether this is an ordinary client, or one of linearizable buckets.
    pub(super) fn is_client(&self) -> bool {
        matches!(
            self,
            Self::Client { .. }
                | Self::Teller(_)
                | Self::Linearizable(linearizable::Pending { client: Some(_), .. })
        )
    }
}

impl Cluster {
    /// Sends a request of an operator, a script or the audit. Returns the number of the attempt.
    pub(crate) fn send_request(&mut self, host: HostIndex, request: Request) -> u64 {
        self.send_as(Sender::Caller, host, request)
    }

    pub(super) fn send_as(&mut self, sender: Sender, host: HostIndex, request: Request) -> u64 {
        let attempt = self.open_attempt(sender, host);
        self.send_attempt(Duration::ZERO, attempt, request);
        attempt
    }

    /// Numbers an attempt, for senders that need the number before they have the request.
    pub(super) fn open_attempt(&mut self, sender: Sender, host: HostIndex) -> u64 {
        let attempt = self.attempts.len() as u64 + 1;
        self.attempts.insert(attempt, Attempt { sender, host, process: None });
        attempt
    }

    pub(super) fn send_attempt(&mut self, delay: Duration, attempt: u64, request: Request) {
        self.schedule(delay, Happening::RequestArrives { attempt, request: Box::new(request) });
    }

    pub(super) fn client_latency(&mut self) -> Duration {
        self.random.duration(Duration::from_micros(30), Duration::from_millis(2))
    }

    pub(super) fn request_arrives(&mut self, attempt: u64, request: Request) {
        let Some(waiting) = self.attempts.get_mut(&attempt) else { return };
        let (host, state) = (waiting.host, &self.hosts[waiting.host.index()]);
        if state.machine.is_none() {
            return self.send_answer(attempt, Answer::Refused);
        }
        waiting.process = Some(state.process);
        self.note_get_without_settings(host, &request);
        self.note_request_at_start(host);
        self.deliver(host, Event::Requested { client: ClientId(attempt), request });
    }

    pub(super) fn reply(&mut self, host: HostIndex, ClientId(attempt): ClientId, reply: Reply) {
        let process = self.hosts[host].process;
        let waiting = self.attempts.get_mut(&attempt);
        if waiting.and_then(|it| it.process.take_if(|of| *of == process)).is_none() {
            self.report_anomaly(format!("{host} answers attempt {attempt} twice: {reply:?}"));
        } else if self.storm && self.random.chance(self.options.workload.reply_loss_per_mille) {
            self.markers.hit(Marker::ReplyLost);
        } else {
            self.send_answer(attempt, Answer::Reply(reply));
        }
    }

    /// Breaks all requests that a process was handling. No two processes of a run share a number.
    pub(super) fn break_attempts(&mut self, process: u64) {
        let broken = self.attempts.iter_mut().filter_map(|(attempt, waiting)| {
            waiting.process.take_if(|of| *of == process).map(|_| *attempt)
        });
        for attempt in Vec::from_iter(broken) {
            self.send_answer(attempt, Answer::Broken);
        }
    }

    fn send_answer(&mut self, attempt: u64, answer: Answer) {
        let latency = self.client_latency();
        self.schedule(latency, Happening::AnswerArrives { attempt, answer: Box::new(answer) });
    }

    pub(super) fn answer_arrives(&mut self, attempt: u64, answer: Answer) {
        let Attempt { ref sender, host, .. } = self.attempts[&attempt];
        if sender.is_client() || matches!(sender, Sender::Linearizable(_) | Sender::RangeReader(_))
        {
            self.trace.line(self.now, || format!("attempt {attempt} gets {answer:?}"));
        }
        match sender.clone() {
            Sender::Caller => {}
            Sender::Client { .. } => return self.client_answered(attempt, host, answer),
            Sender::ChangingPut { number, entry_knew } => {
                self.changing_put_answered(attempt, number, entry_knew, &answer);
            }
            Sender::Linearizable(pending) => self.call_answered(attempt, pending, &answer),
            Sender::Teller(client) => return self.teller_answered(client, attempt, answer),
            Sender::Follower(follower) => self.follower_answered(follower, attempt, &answer),
            Sender::RangeReader(pending) => self.page_answered(*pending, &answer),
            Sender::QueryReader(page, get) => self.query_answered(page, get, &answer),
            Sender::ClockReader(asked) => self.time_answered(host, asked, &answer),
        }
        self.answers.insert(attempt, answer);
    }

    /// The reply to an attempt, if it has arrived and is not that of an ordinary client.
    pub(crate) fn reply_to(&self, attempt: u64) -> Option<&Reply> {
        match self.answers.get(&attempt)? {
            Answer::Reply(reply) => Some(reply),
            Answer::Refused | Answer::Broken => None,
        }
    }

    /// Sends requests to nodes, all at the same time, and runs the cluster until all have answered.
    pub(super) fn ask(&mut self, questions: Vec<(HostIndex, Request)>) -> Vec<Option<Reply>> {
        let sent = questions.into_iter().map(|(host, request)| self.send_request(host, request));
        let attempts = sent.collect();
        self.await_replies(attempts)
    }

    pub(crate) fn ask_one(&mut self, host: HostIndex, request: Request) -> Option<Reply> {
        self.ask(vec![(host, request)]).pop().flatten()
    }

    /// Runs the cluster until all these attempts have their answers.
    pub(super) fn await_replies(&mut self, attempts: Vec<u64>) -> Vec<Option<Reply>> {
        let until = self.now + ANSWER_WITHIN;
        while !attempts.iter().all(|attempt| self.answers.contains_key(attempt))
            && self.queue.next_at().is_some_and(|at| at <= until)
        {
            self.step();
        }
        let take = |attempt| match self.answers.remove(&attempt)? {
            Answer::Reply(reply) => Some(reply),
            Answer::Refused | Answer::Broken => None,
        };
        attempts.into_iter().map(take).collect()
    }
}
