//! Collects the node's status for the metrics and the health checks.

use std::collections::BTreeMap;

use dynamo_membership::{Liveness, Member, MemberStatus};
use dynamo_protocol::Node;
use dynamo_service::input::NodeStatus;
use dynamo_types::{Instant, NodeId};

use super::notices::why_unknown;
use crate::effect_executor::EffectExecutor;
use crate::survey::Survey;

pub(super) fn collect(
    node: &Node,
    executor: &EffectExecutor,
    survey: &Survey,
    now: Instant,
) -> NodeStatus {
    let own = executor.peers.own();
    let mut counters: Vec<_> = node.counters().each().collect();
    counters.extend(executor.links.counters.each());
    let mut members_by_liveness = BTreeMap::new();
    for liveness in [Liveness::Up, Liveness::Suspect, Liveness::Down, Liveness::Unknown] {
        members_by_liveness.insert(liveness.name(), 0);
    }
    let current = |(_, member): &(NodeId, &Member)| member.status != MemberStatus::Removed;
    for (id, _) in node.members().iter().filter(current) {
        *members_by_liveness.entry(node.liveness(id).name()).or_default() += 1;
    }
    let (dot_clock_intervals, horizon_intervals) = node.clock_intervals();
    NodeStatus {
        counters,
        started_at: survey.started_at,
        findings: survey.findings.kinds(),
        thread_cpu: dynamo_service::metrics::thread_cpu(),
        anti_entropy: node.anti_entropy().each().collect(),
        background_share: node.background_share(),
        unreachable: node.unreachable_members(),
        awaited: node.awaited_members(),
        shut_out: executor.peers.shut_out(),
        why_unknown: why_unknown(node),
        members_by_liveness,
        local_health: node.local_health(),
        clock_offset: node.clock_offset(own),
        turn_steps_max: executor.turn_steps_max,
        requests_waiting: executor.waiters.len(),
        read_memory_bytes: executor.read_memory.bytes(),
        peer_write_bytes: executor.peer_writes.bytes(),
        disk: executor.disk.report(now),
        client_links: executor.links.client_count(),
        hints: node.hints().collect(),
        zones: crate::zones::views(own, node, &executor.links),
        hint_bytes: node.hint_bytes(),
        incomplete_partitions: node.incomplete_partitions(),
        deleted_records: node.dead_records(),
        dot_clock_intervals,
        horizon_intervals,
        settled_age_seconds: node.settled_age().as_secs(),
        unsettled_partitions: node.unsettled_partitions(),
        leftover_partitions: node.leftover_partitions(),
        index_complete: node.is_indexed().into(),
        sorted_index_complete: node.has_sorted_index().into(),
        own_status: node.members().get(own).map(|member| member.status),
        is_starting: super::notices::is_unready(node),
        has_caught_up: node.has_caught_up(),
        is_retiring: node.is_retiring(),
        revocations: node.revoked().iter().len(),
        expiries: survey.expiries.get(),
        format: node.format().0,
        format_wait: node.format_wait(),
    }
}
