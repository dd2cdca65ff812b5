//! Gets, read repair and listings.

use core::time::Duration;

use bytes::Bytes;
use dynamo_messages::{
    Failure, OperationId, Options, PeerMessage, ReadOutcome, ReplicaRead, ReplicaReadReply, Reply,
    Request,
};
use dynamo_simulator::script::{Script, name};
use dynamo_types::{Bucket, Key, ObjectName};

use super::{bucket, messages, node};

#[test]
fn any_node_answers_any_get() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "v", &[]);
    for at in 1..=5 {
        assert_eq!(script.read(node(at), "k").values, ["v"]);
    }
}

#[test]
fn a_busy_replica_gets_a_long_value_from_its_own_disk_alone() {
    let mut script = Script::lockstep(3, 3);
    let value = "v".repeat(1000);
    script.write(node(1), "k", &value, &[]);
    script.seen().sent.clear();
    let get = || Request::Get { name: name("k"), options: Options::default() };
    for asked in script.ask_together(node(1), [(); 8].map(|()| get())) {
        let Some(Reply::Object(object)) = script.answer(asked) else { panic!("no object") };
        assert_eq!(object.siblings[0].value, value);
    }
    let answers = messages(&mut script).filter_map(|message| match message {
        PeerMessage::ReadReply(ReplicaReadReply {
            outcome: ReadOutcome::Piece { record, .. },
            ..
        }) => Some(record.value_bytes()),
        _ => None,
    });
    let (with_value, without): (Vec<usize>, Vec<usize>) = answers.partition(|bytes| *bytes > 0);
    assert_eq!((with_value.len(), without.len()), (0, 8));
}

#[test]
fn a_stale_coordinator_fetches_a_long_value_and_is_repaired_with_it() {
    let mut script = Script::lockstep(3, 3);
    let value = "v".repeat(1000);
    script.isolate(node(3), true);
    script.write(node(1), "k", &value, &[]);
    script.isolate(node(3), false);
    script.isolate(node(2), true);
    assert!(!script.has_row(node(3), "k"));
    assert_eq!(script.read(node(3), "k").values, [value.as_str()]);
    script.wait(Duration::from_millis(200));
    assert_eq!(script.record(node(3), "k").value_bytes(), value.len());
}

#[test]
fn read_repair_heals_a_replica_that_was_away_and_then_falls_silent() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "old", &[]);
    script.isolate(node(3), true);
    let context = script.read(node(1), "k").context;
    script.write(node(1), "k", "new", &[&context]);
    script.isolate(node(3), false);
    assert_eq!(script.read(node(3), "k").values, ["new"], "r=2 includes one that knows");
    script.wait(Duration::from_millis(200));
    for at in 1..=3 {
        assert!(script.record(node(at), "k").same_versions(&script.record(node(1), "k")));
    }
    let before = script.object_rows_written();
    for at in 1..=3 {
        script.read(node(at), "k");
        script.wait(Duration::from_secs(2));
    }
    assert_eq!(script.object_rows_written(), before, "equal replicas are written nothing");
}

#[test]
fn a_get_repairs_a_coordinator_that_lacks_the_key() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(3), true);
    script.write(node(1), "k", "v", &[]);
    script.isolate(node(3), false);
    assert!(!script.has_row(node(3), "k"));
    assert_eq!(
        script.read(node(3), "k").values,
        ["v"],
        "its own copy is missing, and it is not alone"
    );
    script.wait(Duration::from_millis(200));
    assert!(script.has_row(node(3), "k"));
}

#[test]
fn a_get_without_a_quorum_fails_and_says_what_was_reached() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(1), true);
    let reply = script.get(node(1), "k", None);
    assert_eq!(reply, Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 }));
}

#[test]
fn a_get_that_no_replica_answers_fails_and_does_not_say_not_found() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "v", &[]);
    let (outside, replicas): (Vec<_>, Vec<_>) =
        (1..=5).map(node).partition(|at| !script.has_row(*at, "k"));
    for replica in &replicas {
        script.faults().silent_links.insert((outside[0], *replica));
    }
    let options = Options::default();
    let client = script.ask(outside[0], Request::Get { name: name("k"), options });
    script.wait(Duration::from_secs(3));
    let failed = Reply::Failed(Failure::NotEnoughReplicas { reached: 0, needed: 2 });
    assert_eq!(script.answer(client), Some(&failed), "silence is not absence");
}

#[test]
fn a_slow_replica_is_hedged() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "v", &[]);
    // These two gets stay in progress. So the node is not nearly idle, and the next get asks only
    // two replicas.
    script.faults().silent_links.extend([(node(1), node(2)), (node(1), node(3))]);
    let options = Options::default();
    script.ask(node(1), Request::Get { name: name("x"), options });
    script.ask(node(1), Request::Get { name: name("y"), options });
    script.faults().silent_links.remove(&(node(1), node(3)));
    let client = script.ask(node(1), Request::Get { name: name("k"), options });
    script.wait(Duration::from_secs(1));
    assert!(matches!(script.answer(client), Some(Reply::Object(_))));
}

#[test]
fn a_listing_shows_each_living_key_once() {
    let mut script = Script::lockstep(5, 3);
    for key in ["a1", "a2", "a3", "b1"] {
        script.write(node(1), key, "v", &[]);
    }
    let context = script.read(node(1), "a2").context;
    script.delete(node(2), "a2", &[&context]);
    let mut keys = Vec::new();
    let mut after = None;
    loop {
        let request = Request::List {
            bucket: bucket(),
            after: after.clone(),
            prefix: Bytes::from_static(b"a"),
            limit: 1,
            options: Options::default(),
        };
        match script.request(node(4), request) {
            Reply::Page(page) => {
                keys.extend(page.keys.clone());
                after = page.keys.last().cloned();
                if !page.more {
                    break;
                }
            }
            other => panic!("not a page: {other:?}"),
        }
    }
    let mut shown: Vec<String> = keys.iter().map(ToString::to_string).collect();
    shown.sort();
    assert_eq!(shown, ["a1", "a3"]);
}

#[test]
fn a_listing_from_one_replica_shows_a_key_whose_row_is_corrupt_there() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "v", &[]);
    script.plant_row(node(1), &name("k"), Bytes::from_static(b"damage"));
    let request = Request::List {
        bucket: name("k").bucket,
        after: None,
        prefix: Bytes::new(),
        limit: 10,
        options: Options { r: Some(1), ..Options::default() },
    };
    let Reply::Page(page) = script.request(node(1), request) else { panic!("not a page") };
    assert_eq!(page.keys, [name("k").key]);
}

#[test]
fn a_listing_gets_past_a_row_of_another_bucket_that_fills_a_scan() {
    let mut script = Script::lockstep(3, 3);
    for key in ["a", "b", "c", "d", "e", "f"] {
        script.write(node(1), key, "v", &[]);
    }
    // This name is longer than that of the listed bucket, so its rows come later at the same
    // position.
    let parcels = Bucket::new("parcels").unwrap();
    for at in 1..=3 {
        for key in ["1", "2", "3", "4"] {
            let other = ObjectName { bucket: parcels.clone(), key: Key::new(key).unwrap() };
            script.plant_row(node(at), &other, vec![0; 4 << 20].into());
        }
    }
    let request = Request::List {
        bucket: bucket(),
        after: None,
        prefix: Bytes::new(),
        limit: 10,
        options: Options::default(),
    };
    let Reply::Page(page) = script.request(node(1), request) else { panic!("not a page") };
    assert_eq!(page.keys.len(), 6);
}

#[test]
fn a_node_that_is_no_replica_says_nothing_of_a_key() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "v", &[]);
    let outside = (1..=5).map(node).find(|at| !script.has_row(*at, "k")).unwrap();
    let other = (1..=5).map(node).find(|at| *at != outside).unwrap();
    let read = ReplicaRead {
        operation: OperationId(1),
        name: name("k"),
        value_bytes_max: 0,
        register: None,
        known: None,
        remaining_ms: 1_000,
    };
    script.receive(outside, other, PeerMessage::Read(read));
    let Some(PeerMessage::ReadReply(reply)) = messages(&mut script).last() else {
        panic!("no reply")
    };
    assert_eq!(reply.outcome, ReadOutcome::NoHint);
}
