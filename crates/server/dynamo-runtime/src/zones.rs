//! What this node sees of each zone, for the metrics and the overview.

use std::collections::BTreeMap;

use dynamo_membership::MemberStatus;
use dynamo_overview::figures::ZoneView;
use dynamo_overview::sites::ZONES_MAX;
use dynamo_protocol::Node;
use dynamo_types::NodeId;

use crate::links::Links;

/// The zones by name; none if there are more than [`ZONES_MAX`].
pub(crate) fn views(own: NodeId, node: &Node, links: &Links) -> BTreeMap<String, ZoneView> {
    let mut zones: BTreeMap<String, ZoneView> = BTreeMap::new();
    for (id, member) in node.members().iter() {
        if member.status == MemberStatus::Removed {
            continue;
        }
        let view = zones.entry(member.details.zone.to_string()).or_default();
        view.members += 1;
        view.reachable += u64::from(id == own || links.reaches(id));
        let round_trip = links.round_trip(id).map(|time| time.as_micros() as u64);
        view.round_trip_us = view.round_trip_us.into_iter().chain(round_trip).min();
        view.lag_seconds = view.lag_seconds.max(node.lag_of(id).map(|lag| lag.as_secs()));
        if zones.len() > ZONES_MAX {
            return BTreeMap::new();
        }
    }
    zones
}
