//! Made-up facts, for the tests of the findings and of the page.

use std::collections::BTreeMap;

use dynamo_json::measurements::Tally;
use dynamo_membership::MemberStatus;
use dynamo_messages::RingView;
use dynamo_types::{Instant, NodeId, Replication, Sla, WallTime};

use crate::advice::Tools;
use crate::facts::{Facts, Member, Time};
use crate::figures::{BucketFigures, Figures};

/// A healthy cluster as node-1 sees it. Each partition is on three neighbours.
pub fn cluster(nodes: u64, partitions: u64) -> Facts {
    let time = Time(WallTime(1_800_000_000_000_000));
    let member = |number| Member {
        id: NodeId(number),
        name: format!("node-{number}"),
        zone: format!("zone-{}", number % 3),
        http_address: format!("127.0.0.1:{}", 8100 + number),
        status: MemberStatus::Active,
        is_judged_down: false,
        is_too_old: false,
        since: time.before(43),
        figures: Some(Figures { version: "1.2.3".into(), ..Figures::default() }),
    };
    let replicas =
        (0..partitions).flat_map(|p| (p..p + 3).map(|n| NodeId(n % nodes + 1))).collect();
    Facts {
        time,
        asked_at: Instant::ZERO,
        own: NodeId(1),
        members: (1..=nodes).map(member).collect(),
        ring: RingView {
            version: 1,
            replication: Replication::new(3).expect("3 is a valid N"),
            replicas,
        },
        resizing: None,
        buckets: BTreeMap::new(),
        slas: BTreeMap::new(),
        counts_copies_by_zone: false,
        transfers: Vec::new(),
        transfer_seconds_left: None,
        events: Vec::new(),
        tools: Tools::Installed,
        timeline: crate::timeline::Timeline::default(),
        saw_return: false,
    }
}

/// Makes the node of this number silent, and judged down.
pub fn kill(facts: &mut Facts, number: usize) {
    facts.members[number - 1].figures = None;
    facts.members[number - 1].is_judged_down = true;
}

/// Gives a bucket the SLA "99 % within 5 ms", and the node of this number 1,000 gets of it in each
/// window. They take 1 ms, except for the slow ones of the minute and the hour, which take 20 ms.
pub fn measure<'a>(
    facts: &'a mut Facts,
    bucket: &str,
    number: usize,
    slow: [u64; 2],
) -> &'a mut BucketFigures {
    let sla = Sla::new(99.0, 5.0).expect("both numbers are in range");
    facts.slas.insert(bucket.to_owned(), sla);
    let figures = facts.members[number - 1].figures.get_or_insert_default();
    let figures = figures.buckets.entry(bucket.to_owned()).or_default();
    figures.requests.within_us = sla.microseconds();
    [figures.requests.minute.gets, figures.requests.hour.gets] = slow.map(|slow| {
        let mut gets = Tally { requests: 1_000, slow, ..Tally::default() };
        gets.latencies.record(1_000, 1_000 - slow);
        gets.latencies.record(20_000, slow);
        gets
    });
    figures
}
