//! The zones as sites: which are within reach, how far apart they are, and how far each lags.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use crate::facts::Facts;
use crate::summary::{NodeSummary, Summary};

/// More zones are racks or single machines, and their round trips would fill pages.
pub const ZONES_MAX: usize = 12;
/// Zones of one node each are sites only if they are this far apart.
const FAR_MS: f64 = 10.0;

/// One zone, as the members that answered see it.
#[derive(Debug, Serialize, ToSchema)]
pub struct Site {
    pub name: String,
    pub nodes: usize,
    pub nodes_up: usize,
    /// To each other zone with a link to this one.
    pub round_trips_ms: BTreeMap<String, f64>,
    /// Hints that are kept for the zone's nodes.
    pub hints: u64,
    /// The zone has all writes of other zones that are older. `None` if no other zone tells.
    pub lag_seconds: Option<u64>,
}

/// The sites by name. There are none if the zones say no more than the nodes do.
pub(crate) fn of(facts: &Facts, summary: &Summary) -> Vec<Site> {
    let mut zones: BTreeMap<&str, Vec<&NodeSummary>> = BTreeMap::new();
    for node in &summary.nodes {
        zones.entry(&node.zone).or_default().push(node);
    }
    if !(2..=ZONES_MAX).contains(&zones.len()) {
        return Vec::new();
    }
    let site = |(name, nodes): (&&str, &Vec<&NodeSummary>)| {
        let others = zones.keys().filter(|other| *other != name);
        let trips =
            others.filter_map(|to| Some(((*to).to_owned(), round_trip_ms(facts, name, to)?)));
        let elsewhere = facts.reports().filter(|(member, _)| member.zone != *name);
        Site {
            name: (*name).to_owned(),
            nodes: nodes.len(),
            nodes_up: nodes.iter().filter(|node| node.is_up()).count(),
            round_trips_ms: trips.collect(),
            hints: nodes.iter().map(|node| node.hints).sum(),
            lag_seconds: elsewhere.filter_map(|(_, seen)| seen.zones.get(*name)?.lag_seconds).max(),
        }
    };
    let sites: Vec<Site> = zones.iter().map(site).collect();
    let is_site =
        |site: &Site| site.nodes > 1 || site.round_trips_ms.values().any(|ms| *ms >= FAR_MS);
    if sites.iter().any(is_site) { sites } else { Vec::new() }
}

/// The shortest round trip that a member of either zone reports. A longer one includes queues.
fn round_trip_ms(facts: &Facts, one: &str, other: &str) -> Option<f64> {
    let reported = |from, to| {
        let reports = facts.reports().filter(move |(member, _)| member.zone == from);
        reports.filter_map(move |(_, figures)| figures.zones.get::<str>(to)?.round_trip_us)
    };
    Some(reported(one, other).chain(reported(other, one)).min()? as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Overview;
    use crate::figures::ZoneView;
    use crate::testing::{cluster, kill};

    fn see(facts: &mut Facts, number: usize, zone: &str, round_trip_us: Option<u64>, lag: u64) {
        let view = ZoneView { round_trip_us, lag_seconds: Some(lag), ..ZoneView::default() };
        facts.members[number - 1].figures.as_mut().unwrap().zones.insert(zone.into(), view);
    }

    #[test]
    fn a_site_has_the_shortest_round_trip_and_the_longest_lag_that_others_report() {
        let mut facts = cluster(6, 8);
        kill(&mut facts, 3);
        kill(&mut facts, 6);
        see(&mut facts, 1, "zone-2", Some(55_000), 4);
        see(&mut facts, 2, "zone-1", Some(40_500), 3);
        see(&mut facts, 4, "zone-1", Some(300), 99);
        see(&mut facts, 1, "zone-0", None, 70);
        see(&mut facts, 5, "zone-0", None, 75);
        let sites = Overview::of(facts).sites;
        let states: Vec<_> = sites.iter().map(|site| (site.nodes_up, site.lag_seconds)).collect();
        assert_eq!(states, [(0, Some(75)), (2, Some(3)), (2, Some(4))]);
        assert!(sites[0].round_trips_ms.is_empty());
        assert_eq!(sites[1].round_trips_ms, [("zone-2".to_owned(), 40.5)].into());
    }

    #[test]
    fn zones_of_one_node_are_sites_only_if_they_are_far_apart() {
        for (round_trip_us, sites) in [(400, 0), (40_000, 3)] {
            let mut facts = cluster(3, 8);
            see(&mut facts, 1, "zone-2", Some(round_trip_us), 0);
            assert_eq!(Overview::of(facts).sites.len(), sites);
        }
    }
}
