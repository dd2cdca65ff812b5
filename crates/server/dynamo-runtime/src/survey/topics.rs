//! The subjects of the members' reports, and how the reports on each become one answer.

use std::collections::BTreeMap;

use dynamo_activity::{Activity, Load};
use dynamo_json::SlaBody;
use dynamo_json::measurements::{Measurements, MeasuringNode};
use dynamo_membership::Member;
use dynamo_messages::{PeerMessage, Reply, Request};
use dynamo_overview::words::natural_order;
use dynamo_types::{Bucket, NodeId};
use serde::Serialize;

use super::Shell;
use super::slas::MeasuredBuckets;

/// The activity reports of all members share this size, so that the event loop merges them in a few milliseconds.
const ACTIVITY_BYTES_MAX: usize = 512 << 10;
/// One member's share is at most this, because its message may have 256 KiB.
const MEMBER_ACTIVITY_BYTES_MAX: usize = 192 << 10;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Measurements(Bucket),
    Activity,
}

impl Topic {
    pub(crate) fn of_request(request: &Request) -> Option<Self> {
        match request {
            Request::Measurements { bucket } => Some(Self::Measurements(bucket.clone())),
            Request::Activity => Some(Self::Activity),
            _ => None,
        }
    }

    /// Also returns the number of the round.
    pub(super) fn of_question(message: &PeerMessage) -> Option<(Self, u64)> {
        match message {
            PeerMessage::AskMeasurements { round, bucket } => {
                Some((Self::Measurements(bucket.clone()), *round))
            }
            PeerMessage::AskActivity { round } => Some((Self::Activity, *round)),
            _ => None,
        }
    }

    pub(super) fn question(&self, round: u64) -> PeerMessage {
        match self {
            Self::Measurements(bucket) => {
                PeerMessage::AskMeasurements { round, bucket: bucket.clone() }
            }
            Self::Activity => PeerMessage::AskActivity { round },
        }
    }

    /// The answer for a bucket without an SLA, which no member measures.
    pub(super) fn immediate_reply(&self, shell: &Shell<'_>) -> Option<Reply> {
        let Self::Measurements(bucket) = self else { return None };
        let none = Measurements { bucket: bucket.to_string(), sla: None, nodes: Vec::new() };
        shell.node.buckets().sla(bucket).is_none().then(|| Reply::Measurements(encode(&none)))
    }

    /// The version of the settings on which an answer depends.
    pub(super) fn version(&self, shell: &Shell<'_>) -> u64 {
        match self {
            Self::Measurements(bucket) => shell.node.buckets().get(bucket).version,
            Self::Activity => 0,
        }
    }

    /// This node's report, as JSON.
    pub(super) fn report(&self, shell: &mut Shell<'_>, measured: &MeasuredBuckets) -> String {
        match self {
            Self::Measurements(bucket) => encode(&measured.report(shell, bucket)),
            Self::Activity => {
                let name = shell.peers.name(shell.peers.own());
                let metrics = shell.native.door.metrics();
                let mut requests = metrics.request_log().report(&name);
                requests.load = Some(metrics.load().report(shell.now.monotonic));
                let keys = shell.keys.report(shell.now.monotonic);
                let share = ACTIVITY_BYTES_MAX / shell.members().count().max(1);
                Activity::merged(vec![requests, keys])
                    .into_json(share.min(MEMBER_ACTIVITY_BYTES_MAX))
            }
        }
    }

    pub(super) fn reply(&self, shell: &Shell<'_>, reports: &BTreeMap<NodeId, String>) -> Reply {
        let mut members: Vec<(NodeId, &Member)> = shell.members().collect();
        members.sort_by_key(|(_, member)| natural_order(&member.details.name));
        match self {
            Self::Measurements(bucket) => {
                let nodes = members.into_iter().map(|(id, member)| MeasuringNode {
                    node: id.to_string(),
                    name: member.details.name.clone(),
                    zone: member.details.zone.to_string(),
                    report: decode(reports, id, |json| serde_json::from_str(json)),
                });
                let (sla, nodes) = (shell.node.buckets().sla(bucket).map(SlaBody), nodes.collect());
                Reply::Measurements(encode(&Measurements {
                    bucket: bucket.to_string(),
                    sla,
                    nodes,
                }))
            }
            Self::Activity => {
                let (mut found, mut missing) = (Vec::new(), Vec::new());
                for (id, member) in members {
                    match decode(reports, id, Activity::from_json) {
                        Some(mut report) => {
                            if report.load.is_none() {
                                let load = report.load.insert(Load::default());
                                load.missing_nodes.push(member.details.name.clone());
                            }
                            found.push(report);
                        }
                        None => missing.push(member.details.name.clone()),
                    }
                }
                let mut all = Activity::merged(found);
                all.missing_nodes = missing;
                Reply::Activity(all.into_json(ACTIVITY_BYTES_MAX))
            }
        }
    }
}

fn encode(report: &impl Serialize) -> String {
    serde_json::to_string(report).expect("a report is plain data")
}

fn decode<T>(
    reports: &BTreeMap<NodeId, String>,
    from: NodeId,
    parse: fn(&str) -> serde_json::Result<T>,
) -> Option<T> {
    let report = parse(reports.get(&from)?);
    report
        .inspect_err(|error| tracing::warn!(%from, %error, "a member's report cannot be read"))
        .ok()
}
