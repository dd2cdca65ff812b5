//! Counts each finished request in the metrics, the load tables and the request log.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dynamo_config::access::Credential;
use dynamo_service::load::Exchange;
use dynamo_service::metrics::{Outcome, Route};
use dynamo_service::problem::ProblemKind;
use dynamo_service::request_log::RequestDetails;
use dynamo_service::{Door, Ticket};
use dynamo_types::{Bucket, Key};

use crate::pipeline::Envelope;
use crate::plan::Plan;
use crate::reply::Reply;
use crate::session::Session;

/// The commands, with their subcommands, that libraries send on every new connection and that exporters send on every
/// scrape. Both expect some of them to be rejected.
const PROBES: [&str; 14] = [
    "asking",
    "auth",
    "client",
    "cluster",
    "command",
    "config",
    "hello",
    "latency",
    "memory",
    "module",
    "ping",
    "readonly",
    "readwrite",
    "slowlog",
];

/// What is needed to count a command. The session may have changed by the time of the reply.
pub(crate) struct Origin {
    peer: SocketAddr,
    credential: Option<Arc<Credential>>,
    name: Option<&'static str>,
    bucket: Option<Bucket>,
    /// The key of the first step. Other words of a command may be values or tokens.
    key: Option<Key>,
    received_bytes: usize,
    /// Whether the reply was known immediately. Such a command is only slow behind another one.
    is_immediate: bool,
}

/// How a request has ended. A transaction has several parts, whose replies add up here.
#[derive(Default)]
pub(crate) struct Ending {
    /// The first of the most severe problems.
    problem: Option<ProblemKind>,
    /// The key of the part that had this problem.
    key: Option<Key>,
    sent_bytes: usize,
    has_wrong_token: bool,
}

impl Ending {
    pub(crate) fn of_problem(problem: ProblemKind) -> Self {
        Self { problem: Some(problem), ..Self::default() }
    }

    /// Adds the reply to a part.
    pub(crate) fn add(&mut self, origin: &Origin, reply: &Reply) {
        self.sent_bytes += reply.bulk_bytes();
        if let problem @ Some(_) = reply.problem()
            && Outcome::of(problem) > Outcome::of(self.problem)
        {
            (self.problem, self.key) = (problem, origin.key.clone());
            self.has_wrong_token =
                matches!(reply, Reply::Error(error) if error.code == "WRONGPASS");
        }
    }
}

impl Origin {
    pub(crate) fn new(plan: &Plan, envelope: &Envelope, session: &Session) -> Self {
        let object = if let Plan::Steps(steps, _) = plan {
            steps.first().map(|step| &step.name)
        } else {
            None
        };
        let uses_database = envelope.route != Some(Route::Other) || session.transaction.is_some();
        let selected = uses_database.then(|| session.bucket());
        Self {
            peer: session.peer,
            credential: session.identity(),
            name: envelope.name,
            bucket: object.map(|object| &object.bucket).or(selected).cloned(),
            key: object.map(|object| object.key.clone()),
            received_bytes: envelope.received_bytes,
            is_immediate: matches!(plan, Plan::Reply(_)),
        }
    }

    /// Counts the request, and returns how long it took.
    pub(crate) fn finish(&self, door: &Door, ticket: Ticket, ending: Ending) -> Duration {
        let (route, problem) = (ticket.route(), ending.problem);
        let (credential, took) = (self.credential.as_deref(), door.finish(ticket, problem));
        let exchange = Exchange {
            credential,
            address: &self.peer,
            problem,
            received_bytes: self.received_bytes as u64,
            sent_bytes: ending.sent_bytes as u64,
        };
        door.metrics().load().count(exchange, self.bucket.as_ref());
        if route != Route::Other || self.may_be_logged(&ending) {
            door.log_request(route, took, problem, || {
                let operation = self.name.unwrap_or(route.name());
                let mut details = RequestDetails::new(operation, self.peer, credential);
                details.bucket.clone_from(&self.bucket);
                details.key = ending.key.or_else(|| self.key.clone());
                details
            });
        }
        took
    }

    /// Whether a command that is neither a read nor a write is of interest if it is slow or has a problem.
    fn may_be_logged(&self, ending: &Ending) -> bool {
        let family = || self.name.and_then(|name| name.split('|').next());
        let is_probe = || family().is_some_and(|family| PROBES.contains(&family));
        match Outcome::of(ending.problem) {
            Outcome::Ok => !self.is_immediate && !is_probe(),
            Outcome::Invalid => ending.has_wrong_token || !is_probe(),
            Outcome::Failed | Outcome::Unknown => true,
        }
    }
}

/// Counts the error that replaces a reply for lack of memory. Its command is already counted as a success.
pub(crate) fn count_dropped_reply(session: &Session, problem: ProblemKind) {
    let envelope = Envelope { name: Some("reply"), ..Envelope::new(session.version) };
    let origin = Origin::new(&Plan::Reply(Reply::Null), &envelope, session);
    let ticket = Ticket::new(Route::Other, session.shared.store.clock.monotonic());
    origin.finish(&session.shared.door, ticket, Ending::of_problem(problem));
}
