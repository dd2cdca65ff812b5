//! The metrics of zones: reach, round trip and lag, as this node sees them.

use std::collections::BTreeMap;

use dynamo_overview::figures::ZoneView;

use super::text::TextFormat;

pub(super) fn render(page: &mut TextFormat, zones: &BTreeMap<String, ZoneView>) {
    let mut gauge = |name, help, value: fn(&ZoneView) -> Option<f64>| {
        let samples = zones.iter().filter_map(|(zone, view)| Some((zone, value(view)?)));
        page.family(name, "gauge", help, "zone", samples);
    };
    gauge("dynamo_zone_members", "Members in a zone.", |view| Some(view.members as f64));
    let help = "Members in a zone that this node has a connection to, itself included.";
    gauge("dynamo_zone_members_reachable", help, |view| Some(view.reachable as f64));
    let help = "The shortest round trip from this node to another member in a zone.";
    gauge("dynamo_zone_round_trip_seconds", help, |view| Some(view.round_trip_us? as f64 / 1e6));
    let help = "Age of this node's oldest comparison with a zone. Both hold all older writes.";
    gauge("dynamo_zone_lag_seconds", help, |view| Some(view.lag_seconds? as f64));
}
