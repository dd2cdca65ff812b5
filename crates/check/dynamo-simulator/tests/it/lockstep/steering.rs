//! Zones steer forwarded puts, long values and the filling of copies.

use dynamo_checker::history::HostIndex;
use dynamo_messages::Reply;
use dynamo_simulator::script::{Script, join};

use super::{MINUTE, SECOND, in_zones, node};
use crate::steps::{all_are_there, committed, keys, put_all};

const ZONES: u8 = 3;

/// The other node in the zone of this one, among six.
fn neighbour(of: HostIndex) -> HostIndex {
    HostIndex((of.0 + ZONES) % (2 * ZONES))
}

/// The nodes that have sent records in exchanges.
fn sources(script: &Script) -> Vec<HostIndex> {
    let has_sent = |host: &HostIndex| script.node(*host).anti_entropy().records_sent > 0;
    script.hosts().into_iter().filter(|host| script.runs(*host)).filter(has_sent).collect()
}

#[test]
fn a_put_stays_in_its_zone_whatever_its_context_names() {
    let mut script = in_zones(2 * ZONES, ZONES);
    let (replicas, _) = script.replicas_of("k");
    let mut context = script.write(replicas[2], "k", "v", &[]);
    for replica in replicas {
        for at in [neighbour(replica), replica] {
            let before = script.counters(replica).puts_coordinated;
            script.write(at, "k", "v", &[&context]);
            assert_eq!(script.counters(replica).puts_coordinated, before + 1, "at {at}");
        }
        context = script.read(replica, "k").context;
    }
}

#[test]
fn a_long_value_comes_from_the_own_zone_unless_its_replica_hangs() {
    let mut script = Script::lockstep_with(2 * ZONES, 3, |options| {
        options.zones = Some(ZONES);
        options.limits.value_bytes_max = 16 << 10;
    });
    let (replicas, _) = script.replicas_of("k");
    let value = "v".repeat(10_000);
    script.write(replicas[0], "k", &value, &[]);
    let senders = |script: &mut Script| {
        script.seen().sent.clear();
        let reply = script.get(neighbour(replicas[1]), "k", Some(1));
        assert!(matches!(&reply, Reply::Object(object) if object.siblings[0].value == value));
        let long =
            script.seen().sent.iter().filter(|(.., message)| super::length(message) > 10_000);
        long.map(|(from, ..)| *from).collect::<Vec<_>>()
    };
    assert_eq!(senders(&mut script), [replicas[1]]);
    script.pause(replicas[1]);
    let senders = senders(&mut script);
    assert!(!senders.is_empty() && !senders.contains(&replicas[1]), "{senders:?}");
}

/// Four members in three zones with some records. Node 5 is a spare in the zone of node 2.
fn with_a_spare() -> (Script, Vec<String>) {
    let mut script = Script::lockstep_with(5, 3, |options| {
        (options.founders, options.zones) = (4, Some(ZONES));
    });
    script.wait(3 * SECOND);
    let keys = keys("key", 60);
    put_all(&mut script, &[node(1), node(2), node(3)], &keys);
    (script, keys)
}

#[test]
fn a_joining_node_gets_its_records_from_its_own_zone() {
    let (mut script, keys) = with_a_spare();
    committed(&script.change(node(3), &[join(node(5))]));
    script.await_rest(MINUTE);
    assert_eq!(sources(&script), [node(2)]);
    all_are_there(&mut script, &keys);
}

#[test]
fn other_zones_fill_a_joining_node_if_its_own_cannot() {
    for is_linked in [false, true] {
        let (mut script, _) = with_a_spare();
        if is_linked {
            script.faults().held_pages.insert(node(2));
        } else {
            script.cut(node(2), node(5), true);
        }
        committed(&script.change(node(3), &[join(node(5))]));
        let is_filling = script.wait_for(MINUTE, SECOND, |script| script.object_rows(node(5)) > 0);
        assert!(is_filling, "linked: {is_linked}");
        assert!(!sources(&script).contains(&node(2)), "linked: {is_linked}");
    }
}
