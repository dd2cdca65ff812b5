//! What the node does when its disk refuses, stalls or fails.

use dynamo_messages::{Failure, Reply, Request};
use dynamo_simulator::script::{Script, name};
use dynamo_types::{Bucket, Profile};
use dynamo_versioning::Content;

use super::{MINUTE, foreign_version, has_settings, is_stored, node, replica_write, settings_of};

#[test]
fn a_store_may_be_refused_while_earlier_ones_are_being_written() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_disks.insert(node(1));
    let first = script.ask_put(node(1), "k", Some("v"), &[]);
    // The write queue is full from now on: it refuses at once.
    script.faults().full_disks.insert(node(1));
    let second = script.ask_put(node(1), "l", Some("v"), &[]);
    script.faults().full_disks.clear();
    script.release_disks();
    assert!(script.answer(first).is_some_and(is_stored), "two others and the held disk have it");
    assert!(script.answer(second).is_some_and(is_stored), "two others have it");
    assert!(script.has_row(node(1), "k"));
    assert!(!script.has_row(node(1), "l"));
}

#[test]
fn a_node_whose_disk_failed_hands_puts_to_the_other_replicas() {
    let mut script = Script::lockstep(3, 3);
    script.faults().failing_disks.insert(node(1));
    let first = script.ask_put(node(1), "k", Some("v"), &[]);
    assert!(script.answer(first).is_some_and(is_stored), "two others have it");
    script.write(node(1), "l", "v", &[]);
    assert_eq!(script.counters(node(1)).puts_forwarded, 1);
    assert_eq!(script.read(node(1), "l").values, ["v"]);
}

#[test]
fn a_row_that_is_being_loaded_when_a_store_fails_stays_unchanged() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_loads.insert(node(1));
    let waits = script.ask_put(node(1), "l", Some("v"), &[]);
    script.faults().held_loads.clear();
    script.faults().failing_disks.insert(node(1));
    script.ask_put(node(1), "k", Some("v"), &[]);
    script.release_loads();
    assert_eq!(script.answer(waits), Some(&Reply::Failed(Failure::StorageFailed)));
    assert!(!script.has_row(node(2), "l"), "it was neither made nor sent");
}

#[test]
fn deletes_that_wait_for_the_disk_are_bounded_too() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_loads.insert(node(1));
    for counter in 1..=300 {
        let tombstone = foreign_version(counter, Content::Tombstone);
        script.receive(
            node(1),
            node(2),
            replica_write(name(&counter.to_string()), &tombstone, None),
        );
    }
    script.release_loads();
    let taken = script.counters(node(1)).replica_writes;
    assert!((100..300).contains(&taken), "{taken} waited in 64 KiB");
}

#[test]
fn the_loads_of_exchanges_and_collection_are_told_apart_from_those_of_requests() {
    let all_loads_are = |script: &mut Script, in_background: bool| {
        let loads = std::mem::take(&mut script.seen().loads_in_background);
        assert!(!loads.is_empty() && !loads.contains(&!in_background), "{loads:?}");
    };
    let mut script = Script::lockstep(3, 3);
    script.back_up(node(3));
    script.write(node(1), "k", "v", &[]);
    let context = script.read(node(1), "k").context;
    all_loads_are(&mut script, false);

    script.wait(MINUTE);
    script.restore(node(3));
    script.wait(MINUTE);
    assert!(script.has_row(node(3), "k"));
    all_loads_are(&mut script, true);

    script.delete(node(1), "k", &[&context]);
    all_loads_are(&mut script, false);
    script.wait(MINUTE);
    assert!(!script.has_row(node(1), "k"));
    all_loads_are(&mut script, true);
}

/// Seed 51077: after a restart, the node used the default settings until it met another node.
#[test]
fn settings_that_a_full_disk_refused_are_stored_once_it_has_room() {
    let bucket = Bucket::new("sessions").unwrap();
    let settings = settings_of(Profile::Timestamp);
    for coordinator in [node(1), node(3)] {
        let mut script = Script::lockstep(3, 3);
        script.faults().full_disks.insert(node(3));
        script.request(coordinator, Request::PutBucket { bucket: bucket.clone(), settings });
        script.wait(MINUTE);
        assert!(!has_settings(&script, node(3), &bucket));

        script.faults().full_disks.clear();
        script.wait(MINUTE);
        script.isolate(node(3), true);
        script.restart(node(3));
        assert_eq!(script.node(node(3)).buckets().get(&bucket).settings, settings);
    }
}
