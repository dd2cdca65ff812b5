//! Collects the members' reports about one bucket for a client.
//!
//! Reports are much larger than figures, so a round asks for one bucket only. Only buckets with an
//! SLA get a round, which bounds the rounds and the kept answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamo_json::SlaBody;
use dynamo_json::measurements::{Measurements, MeasuringNode, NodeReport};
use dynamo_messages::{EXTRAS_FROM, PeerMessage, Reply};
use dynamo_overview::words::natural_order;
use dynamo_types::{Bucket, Instant, NodeId};
use serde::Serialize;

use super::slas::MeasuredBuckets;
use super::{ROUND_TIMEOUT, Shell, VIEWERS_MAX};
use crate::native;
use crate::waiters::Waiter;

/// The rounds of the overview take their numbers from the clock, which stays far below this one.
const FIRST_ROUND: u64 = 1 << 63;
/// How long an answer serves further clients. However often they ask, the members report seldom.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The reports in one answer, which may have 8 MiB in all. Later reports are left out.
const REPORT_BYTES_MAX: usize = 6 << 20;

pub(super) struct MeasurementRounds {
    own: NodeId,
    next_number: u64,
    under_way: BTreeMap<Bucket, Round>,
    kept: BTreeMap<Bucket, Kept>,
}

struct Round {
    number: u64,
    began: Instant,
    awaited: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, NodeReport>,
    report_bytes: usize,
    clients: Vec<Waiter>,
}

struct Kept {
    until: Instant,
    /// The version of the bucket's settings, which include the SLA.
    version: u64,
    json: String,
}

impl MeasurementRounds {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, next_number: FIRST_ROUND, under_way: BTreeMap::new(), kept: BTreeMap::new() }
    }

    /// When [`advance`](Self::advance) is due at the latest.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.under_way.values().map(|round| round.began + ROUND_TIMEOUT).min()
    }

    /// Answers a client at once, or lets it wait for a round.
    pub(super) fn request(&mut self, shell: &mut Shell<'_>, bucket: Bucket, client: Waiter) {
        let (table, now) = (shell.node.buckets(), shell.now.monotonic);
        if table.sla(&bucket).is_none() {
            let none = Measurements { bucket: bucket.to_string(), sla: None, nodes: Vec::new() };
            return answer(shell, client, Reply::Measurements(encode(&none)));
        }
        let is_current =
            |kept: &&Kept| now < kept.until && kept.version == table.get(&bucket).version;
        if let Some(kept) = self.kept.get(&bucket).filter(is_current) {
            return answer(shell, client, Reply::Measurements(kept.json.clone()));
        }
        let round = self.under_way.entry(bucket).or_insert_with_key(|bucket| {
            self.next_number += 1;
            Round::begin(shell, self.next_number, bucket)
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
        match serde_json::from_str(json) {
            Ok(report) => drop(round.reports.insert(from, report)),
            Err(error) => tracing::warn!(%from, %error, "a member's measurements cannot be read"),
        }
    }

    /// Ends the rounds that are complete or out of time, and drops old answers.
    pub(super) fn advance(&mut self, shell: &mut Shell<'_>, measured: &MeasuredBuckets) {
        if self.under_way.is_empty() && self.kept.is_empty() {
            return;
        }
        let now = shell.now.monotonic;
        self.kept.retain(|_, kept| now < kept.until);
        let is_over = |_: &Bucket, round: &mut Round| {
            round.awaited.is_empty() || now >= round.began + ROUND_TIMEOUT
        };
        for (bucket, mut round) in self.under_way.extract_if(.., is_over) {
            round.reports.insert(self.own, measured.report(shell, &bucket));
            let json = encode(&document(shell, &bucket, round.reports));
            for client in round.clients {
                answer(shell, client, Reply::Measurements(json.clone()));
            }
            let version = shell.node.buckets().get(&bucket).version;
            self.kept.insert(bucket, Kept { until: round.began + KEPT_FOR, version, json });
        }
    }
}

impl Round {
    fn begin(shell: &mut Shell<'_>, number: u64, bucket: &Bucket) -> Self {
        let is_asked = |id: &NodeId| shell.is_member(*id) && shell.node.may_ask(*id, EXTRAS_FROM);
        let awaited: BTreeSet<NodeId> = shell.links.nodes().filter(is_asked).collect();
        for member in &awaited {
            let question = PeerMessage::AskMeasurements { round: number, bucket: bucket.clone() };
            shell.links.tell(*member, question);
        }
        let (began, reports, clients) = (shell.now.monotonic, BTreeMap::new(), Vec::new());
        Self { number, began, awaited, reports, report_bytes: 0, clients }
    }
}

pub(super) fn encode(measurements: &impl Serialize) -> String {
    serde_json::to_string(measurements).expect("measurements are plain data")
}

fn document(
    shell: &Shell<'_>,
    bucket: &Bucket,
    mut reports: BTreeMap<NodeId, NodeReport>,
) -> Measurements {
    let members = shell.node.members().iter().filter(|(id, _)| shell.is_member(*id));
    let nodes = members.map(|(id, member)| MeasuringNode {
        node: id.to_string(),
        name: member.details.name.clone(),
        zone: member.details.zone.to_string(),
        report: reports.remove(&id),
    });
    let mut nodes: Vec<MeasuringNode> = nodes.collect();
    nodes.sort_by(|a, b| natural_order(&a.name).cmp(&natural_order(&b.name)));
    let sla = shell.node.buckets().sla(bucket).map(SlaBody);
    Measurements { bucket: bucket.to_string(), sla, nodes }
}

fn answer(shell: &mut Shell<'_>, client: Waiter, reply: Reply) {
    match client {
        Waiter::Task(task) => {
            shell.links.counters.replies_lost += u64::from(task.send(reply).is_err())
        }
        Waiter::Native(call) => shell.native.reply(shell.links, call, reply),
    }
}
