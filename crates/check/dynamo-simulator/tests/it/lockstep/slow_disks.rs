//! Puts while disks have fallen behind, and the bookkeeping of refused stores.

use core::time::Duration;

use dynamo_messages::{Failure, Options, Reply, Request};
use dynamo_simulator::script::Script;

use super::{id, node};

const LONG: Duration = Duration::from_secs(5);

fn slow_down(script: &mut Script, slow: u8, delay: Duration) {
    script.call(node(1), |machine, now| machine.note_disk_delay(now, id(slow), delay));
}

fn is_refused(script: &mut Script, options: Options) -> bool {
    let mut put = script.mutation("k", Some("v"), &[]);
    put.options = options;
    script.call(node(1), |machine, now| machine.are_disks_too_slow_for(now, &put))
}

#[test]
fn a_put_is_refused_only_while_fewer_than_w_disks_are_quick_enough_for_its_timeout() {
    let mut script = Script::lockstep(3, 3);
    let usual = Options::default();
    slow_down(&mut script, 2, LONG);
    assert!(!is_refused(&mut script, usual));
    assert!(is_refused(&mut script, Options { w: Some(3), ..usual }));
    slow_down(&mut script, 3, LONG);
    assert!(is_refused(&mut script, usual));
    assert!(!is_refused(&mut script, Options { w: Some(1), ..usual }));
    assert!(is_refused(&mut script, Options { timeout_ms: Some(10_000), ..usual }));
    assert!(!is_refused(&mut script, Options { timeout_ms: Some(10_002), ..usual }));
    slow_down(&mut script, 3, Duration::ZERO);
    assert!(!is_refused(&mut script, usual));
    slow_down(&mut script, 3, LONG);
    script.wait(Duration::from_secs(1));
    assert!(!is_refused(&mut script, usual), "delays that nobody repeats expire");
}

#[test]
fn a_fallback_counts_for_a_slow_replica_unless_the_quorum_is_strict() {
    let mut script = Script::lockstep(4, 3);
    let (replicas, _) = script.replicas_of("k");
    replicas[..2].iter().for_each(|slow| slow_down(&mut script, slow.0 + 1, LONG));
    let usual = Options { timeout_ms: Some(8_000), ..Options::default() };
    assert!(!is_refused(&mut script, usual));
    assert!(is_refused(&mut script, Options { strict: true, ..usual }));
}

#[test]
fn a_node_with_a_slow_disk_lets_another_replica_coordinate() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_disks.insert(node(1));
    slow_down(&mut script, 1, LONG);
    // At this node, the second put would wait for the store of the first.
    let context = script.write(node(1), "k", "first", &[]);
    script.write(node(1), "k", "second", &[&context]);
    assert_eq!(script.counters(node(1)).puts_forwarded, 2);
}

#[test]
fn a_put_is_not_forwarded_while_all_disks_are_about_as_slow() {
    let mut script = Script::lockstep(3, 3);
    for (slow, ms) in [(3, 300), (2, 600), (1, 620)] {
        slow_down(&mut script, slow, Duration::from_millis(ms));
    }
    script.write(node(1), "k", "v", &[]);
    assert_eq!(script.counters(node(1)).puts_forwarded, 0);
}

#[test]
fn a_full_write_queue_is_reported_as_overload_and_not_as_a_full_disk() {
    let mut script = Script::lockstep(3, 3);
    script.faults().full_queues.extend((1..=3).map(node));
    let put = Request::Mutate(script.mutation("k", Some("v"), &[]));
    let reply = script.request(node(1), put);
    assert!(matches!(reply, Reply::Failed(Failure::Overloaded { .. })), "{reply:?}");
    script.faults().full_queues = [node(2)].into();
    script.write(node(1), "k", "v", &[]);
}

#[test]
fn a_refused_store_leaves_the_count_of_deleted_records_as_it_was() {
    let mut script = Script::lockstep(3, 3);
    let refuse = |script: &mut Script, value, context: &str| {
        script.faults().full_disks.extend((1..=3).map(node));
        let request = Request::Mutate(script.mutation("k", value, &[context]));
        assert_eq!(script.request(node(1), request), Reply::Failed(Failure::StorageFull));
        script.faults().full_disks.clear();
        [1, 2, 3].map(|number| script.node(node(number)).dead_records())
    };
    let context = script.write(node(1), "k", "v", &[]);
    assert_eq!(refuse(&mut script, None, &context), [0; 3]);
    script.delete(node(1), "k", &[&context]);
    assert_eq!(refuse(&mut script, Some("again"), ""), [1; 3]);
}
