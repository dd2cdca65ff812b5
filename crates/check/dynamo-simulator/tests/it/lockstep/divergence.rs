//! Replicas that hold different values under one dot (protocol rule 6, history 123).

use dynamo_messages::PeerMessage;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{Script, name};
use dynamo_types::{Format, ObjectName, PartitionCount, RequestId};
use dynamo_versioning::{Content, Record, Sibling};

use super::{MINUTE, SECOND, foreign_version, id, messages, node, replica_write};

fn cluster(programs: Programs) -> Script {
    Script::lockstep_with(3, 3, |options| {
        (options.programs, options.check_encoding) = (programs, true);
        options.partitions = PartitionCount::new(4).unwrap();
    })
}

/// Gives node 1 another version of a key than the others, under the same dot.
fn reuse_dot(script: &mut Script, key: &str) {
    for (at, value, request) in [(1, "milk", 901), (2, "eggs", 902), (3, "eggs", 902)] {
        let usual =
            foreign_version(1, Content::Value { bytes: value.into(), content_type: "".into() });
        let sibling = Sibling { request: RequestId(request), ..usual.siblings()[0].clone() };
        let record =
            Record::from_parts(usual.context().clone(), sibling.hlc, vec![sibling]).unwrap();
        script.receive(node(at), node(at % 3 + 1), replica_write(name(key), &record, None));
    }
}

/// The findings of all nodes. Node 1 is one side of each.
fn findings(script: &Script) -> Vec<ObjectName> {
    let mut names = Vec::new();
    for at in 1..=3 {
        for (name, peer) in script.node(node(at)).divergent_keys() {
            assert!(at == 1 || peer == id(1), "{at} and {peer} agree");
            names.push(name.clone());
        }
    }
    names
}

#[test]
fn history_123_a_divergent_key_is_found_without_a_request_and_a_write_mends_it() {
    let mut script = cluster(Programs::New);
    for key in 0..20 {
        script.write(node(1), &key.to_string(), "v", &[]);
    }
    reuse_dot(&mut script, "k");
    script.wait(MINUTE);
    assert_eq!(findings(&script), [name("k"), name("k")]);
    let found = (1..=3).map(|at| script.counters(node(at)).divergent_keys_found);
    assert_eq!(found.sum::<u64>(), 2, "later passes find no new key");

    let context = script.read(node(2), "k").context;
    script.write(node(2), "k", "milk and eggs", &[&context]);
    assert_eq!(findings(&script), []);
    script.wait(MINUTE);
    assert_eq!(findings(&script), []);
}

#[test]
fn a_divergent_key_is_found_beside_a_sibling_while_a_replica_is_away() {
    let mut script = cluster(Programs::New);
    reuse_dot(&mut script, "k");
    script.isolate(node(2), true);
    script.write(node(1), "k", "a sibling", &[]);
    script.wait(10 * SECOND);
    assert_eq!(findings(&script), [name("k"), name("k")]);
}

#[test]
fn a_finding_ends_when_the_other_replica_is_refilled() {
    let mut script = cluster(Programs::New);
    reuse_dot(&mut script, "k");
    script.wait(10 * SECOND);
    assert_eq!(findings(&script).len(), 2);
    script.lose_disk(node(1));
    script.wait(MINUTE);
    assert_eq!(findings(&script), []);
}

#[test]
fn equal_replicas_send_no_fingerprints_and_older_releases_are_not_asked() {
    for (programs, compares) in [(Programs::New, true), (Programs::Old(Format(4)), false)] {
        let mut script = cluster(programs);
        script.write(node(1), "k", "v", &[]);
        script.wait(10 * SECOND);
        assert_eq!(script.counters(node(1)).versions_compared > 0, compares);
        assert!(!messages(&mut script).any(|message| {
            matches!(message, PeerMessage::ValuesCompared { fingerprints, .. } if !fingerprints.is_empty())
        }));
    }
}
