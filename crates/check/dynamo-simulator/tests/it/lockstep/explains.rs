//! Explanations: every node can say what each replica of a key holds.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{Explanation, Failure, Invalid, ReplicaState, Reply, Request};
use dynamo_protocol::LoadId;
use dynamo_simulator::script::{Script, name};

use super::{id, node};

fn explain(script: &mut Script, at: HostIndex, key: &str) -> Explanation {
    let request = Request::Explain { name: name(key), timeout_ms: None };
    match script.request(at, request) {
        Reply::Explanation(explanation) => explanation,
        other => panic!("not an explanation: {other:?}"),
    }
}

fn states(explanation: &Explanation) -> Vec<ReplicaState> {
    explanation.replicas.iter().map(|replica| replica.state).collect()
}

#[test]
fn any_node_tells_what_every_replica_has() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "milk", &[]);
    for at in 1..=5 {
        let explanation = explain(&mut script, node(at), "k");
        assert!(explanation.agrees(), "{explanation:?}");
        assert_eq!(explanation.replicas.len(), 3, "the replica set and nobody else");
        for replica in &explanation.replicas {
            let stored = script.record(script.host_of(replica.node), "k");
            assert_eq!(replica.digest, Some(stored.versions_digest()));
            assert_eq!(replica.siblings[0].dot, stored.siblings()[0].dot);
            assert_eq!((replica.siblings[0].value_bytes, replica.siblings.len()), (4, 1));
        }
    }
    assert_eq!(script.counters(node(5)).explanations_coordinated, 1);
}

#[test]
fn an_explanation_shows_a_stale_replica_and_does_not_repair_it() {
    let mut script = Script::lockstep_with(3, 3, |options| {
        options.timing.anti_entropy_interval = Duration::from_secs(240 * 3600);
    });
    script.write(node(1), "k", "milk", &[]);
    script.isolate(node(3), true);
    let context = script.read(node(1), "k").context;
    script.delete(node(1), "k", &[&context]);

    let explanation = explain(&mut script, node(1), "k");
    let away = explanation.replicas.iter().find(|replica| replica.node == id(3)).unwrap();
    assert_eq!(away.state, ReplicaState::Unreachable);
    assert_eq!(explanation.behind().count(), 0, "nobody knows");
    assert!(!explanation.agrees());

    script.isolate(node(3), false);
    let before = script.object_rows_written();
    for _ in 0..2 {
        let explanation = explain(&mut script, node(2), "k");
        assert_eq!(explanation.behind().collect::<Vec<_>>(), [id(3)]);
        assert_eq!(states(&explanation), [ReplicaState::Present; 3]);
        let held = |replica: &dynamo_messages::ReplicaView| replica.siblings[0].tombstone;
        assert_eq!(explanation.replicas.iter().filter(|replica| held(replica)).count(), 2);
        script.wait(Duration::from_secs(1));
    }
    assert_eq!(script.object_rows_written(), before, "asking changes nothing");
}

#[test]
fn a_key_that_was_never_put_is_missing_everywhere() {
    let mut script = Script::lockstep(3, 3);
    let explanation = explain(&mut script, node(2), "k");
    assert_eq!(states(&explanation), [ReplicaState::Missing; 3]);
    assert!(explanation.agrees());
}

#[test]
fn a_replica_with_a_corrupt_row_is_shown_as_unsure() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "milk", &[]);
    script.plant_row(node(2), &name("k"), Bytes::from_static(b"damage"));
    let explanation = explain(&mut script, node(1), "k");
    let damaged = explanation.replicas.iter().find(|replica| replica.node == id(2)).unwrap();
    assert_eq!(damaged.state, ReplicaState::Unsure);
    assert_eq!(explanation.behind().count(), 0);
}

#[test]
fn without_any_connection_a_node_still_tells_what_it_has() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "milk", &[]);
    script.isolate(node(1), true);
    let mut states = states(&explain(&mut script, node(1), "k"));
    states.sort();
    let unreachable = ReplicaState::Unreachable;
    assert_eq!(states, [ReplicaState::Present, unreachable, unreachable]);
}

#[test]
fn a_replica_that_is_silent_or_lost_midway_does_not_hold_up_the_answer() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "milk", &[]);
    script.faults().silent_links.insert((node(2), node(1)));
    let request = || Request::Explain { name: name("k"), timeout_ms: None };
    let client = script.ask(node(1), request());
    assert_eq!(script.answer(client), None);
    script.wait(Duration::from_secs(1));
    let Some(Reply::Explanation(explanation)) = script.answer(client) else {
        panic!("a second is over");
    };
    let silent = explanation.replicas.iter().find(|replica| replica.node == id(2)).unwrap();
    assert_eq!(silent.state, ReplicaState::Unreachable);

    let client = script.ask(node(1), request());
    script.isolate(node(2), true);
    assert!(matches!(script.answer(client), Some(Reply::Explanation(_))));
}

#[test]
fn the_loads_of_an_explanation_are_needed_for_a_second_however_long_its_timeout_is() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "milk", &[]);
    script.faults().held_loads.extend([1, 2, 3].map(node));
    script.ask(node(1), Request::Explain { name: name("k"), timeout_ms: Some(60_000) });
    for host in script.hosts() {
        let limits = (0..10_000).filter_map(|id| script.node(host).read_time_limit(LoadId(id)));
        assert_eq!(limits.collect::<Vec<_>>(), [Duration::from_secs(1)], "{host}");
    }
}

#[test]
fn a_timeout_out_of_range_is_refused() {
    let mut script = Script::lockstep(3, 3);
    let reply = script.request(node(1), Request::Explain { name: name("k"), timeout_ms: Some(0) });
    let invalid = Failure::Invalid {
        reason: Invalid::Option,
        detail: "timeout_ms is from 1 to 60000, not 0".into(),
    };
    assert_eq!(reply, Reply::Failed(invalid));
}
