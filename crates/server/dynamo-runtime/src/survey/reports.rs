//! Collects the members' reports on one topic for a client.
//!
//! Reports are much larger than figures, so a round has one topic. The topics are the activity and the
//! buckets with an SLA, which bounds the rounds and the kept answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamo_messages::Reply;
use dynamo_types::{Instant, NodeId};

use super::slas::MeasuredBuckets;
use super::topics::Topic;
use super::{ROUND_TIMEOUT, Shell, VIEWERS_MAX};
use crate::native;
use crate::waiters::Waiter;

/// The rounds of the overview take their numbers from the clock, which stays far below this one.
const FIRST_ROUND: u64 = 1 << 63;
/// How long an answer serves further clients. However often they ask, the members report seldom.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The reports in one answer, which may have 8 MiB in all. Later reports are left out.
const REPORT_BYTES_MAX: usize = 6 << 20;

pub(super) struct ReportRounds {
    own: NodeId,
    next_number: u64,
    under_way: BTreeMap<Topic, Round>,
    kept: BTreeMap<Topic, Kept>,
}

struct Round {
    number: u64,
    began: Instant,
    awaited: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, String>,
    report_bytes: usize,
    clients: Vec<Waiter>,
}

struct Kept {
    until: Instant,
    /// See [`Topic::version`].
    version: u64,
    reply: Reply,
}

impl ReportRounds {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, next_number: FIRST_ROUND, under_way: BTreeMap::new(), kept: BTreeMap::new() }
    }

    /// When [`advance`](Self::advance) is due at the latest.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.under_way.values().map(|round| round.began + ROUND_TIMEOUT).min()
    }

    /// Answers a client at once, or lets it wait for a round.
    pub(super) fn request(&mut self, shell: &mut Shell<'_>, topic: Topic, client: Waiter) {
        let is_current =
            |kept: &&Kept| shell.now.monotonic < kept.until && kept.version == topic.version(shell);
        let kept = || self.kept.get(&topic).filter(is_current).map(|kept| kept.reply.clone());
        if let Some(reply) = topic.immediate_reply(shell).or_else(kept) {
            return answer(shell, client, reply);
        }
        let round = self.under_way.entry(topic).or_insert_with_key(|topic| {
            self.next_number += 1;
            Round::begin(shell, self.next_number, topic)
        });
        if round.clients.len() == VIEWERS_MAX {
            return answer(shell, client, native::overloaded());
        }
        round.clients.push(client);
    }

    /// Takes a member's answer, if it belongs to one of these rounds.
    pub(super) fn receive(&mut self, from: NodeId, number: u64, json: &str) {
        let Some(round) = self.under_way.values_mut().find(|round| round.number == number) else {
            return;
        };
        if !round.awaited.remove(&from) || round.report_bytes + json.len() > REPORT_BYTES_MAX {
            return;
        }
        round.report_bytes += json.len();
        round.reports.insert(from, json.to_owned());
    }

    /// Ends the rounds that are complete or out of time, and drops old answers.
    pub(super) fn advance(&mut self, shell: &mut Shell<'_>, measured: &MeasuredBuckets) {
        if self.under_way.is_empty() && self.kept.is_empty() {
            return;
        }
        let now = shell.now.monotonic;
        self.kept.retain(|_, kept| now < kept.until);
        let is_over = |_: &Topic, round: &mut Round| {
            round.awaited.is_empty() || now >= round.began + ROUND_TIMEOUT
        };
        for (topic, mut round) in self.under_way.extract_if(.., is_over) {
            round.reports.insert(self.own, topic.report(shell, measured));
            let (reply, version) = (topic.reply(shell, &round.reports), topic.version(shell));
            for client in round.clients {
                answer(shell, client, reply.clone());
            }
            self.kept.insert(topic, Kept { until: round.began + KEPT_FOR, version, reply });
        }
    }
}

impl Round {
    fn begin(shell: &mut Shell<'_>, number: u64, topic: &Topic) -> Self {
        let awaited = shell.ask_members(&topic.question(number));
        let (began, reports, clients) = (shell.now.monotonic, BTreeMap::new(), Vec::new());
        Self { number, began, awaited, reports, report_bytes: 0, clients }
    }
}

fn answer(shell: &mut Shell<'_>, client: Waiter, reply: Reply) {
    match client {
        Waiter::Task(task) => {
            shell.links.counters.replies_lost += u64::from(task.send(reply).is_err())
        }
        Waiter::Native(call) => shell.native.reply(shell.links, call, reply),
    }
}
