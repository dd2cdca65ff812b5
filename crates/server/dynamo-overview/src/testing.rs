//! Made-up facts, for the tests of the findings and of the page.

use std::collections::BTreeMap;

use dynamo_membership::MemberStatus;
use dynamo_messages::RingView;
use dynamo_types::{Instant, NodeId, Replication, WallTime};

use crate::advice::Tools;
use crate::facts::{Facts, Member, Time};
use crate::figures::Figures;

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
        buckets: BTreeMap::new(),
        counts_copies_by_zone: false,
        transfers: Vec::new(),
        transfer_seconds_left: None,
        events: Vec::new(),
        tools: Tools::Installed,
        saw_return: false,
    }
}

/// Makes the node of this number silent, and judged down.
pub fn kill(facts: &mut Facts, number: usize) {
    facts.members[number - 1].figures = None;
    facts.members[number - 1].is_judged_down = true;
}
