//! The shares that restarts leave in a hash of counters (history 122).

use bytes::Bytes;
use dynamo_types::limits::OBJECT_BYTES_MAX;

use super::*;

/// With long names, few counters make a large state.
const COUNTERS: u8 = 8;
const NAME_BYTES: usize = 400_000;

fn increment(counter: u8) -> Command {
    Command::IncrementField { field: Bytes::from(vec![counter; NAME_BYTES]), by: 1 }
}

fn cluster() -> Typed {
    let mut script = Script::lockstep_with(3, 3, |options| {
        options.settling_period = 10 * SECOND;
        options.limits.value_bytes_max = 4 << 20;
        options.partitions = PartitionCount::new(1).unwrap();
    });
    script.config().bytes_in_flight_max = 256 << 20;
    script.hosts().into_iter().for_each(|at| script.restart(at));
    script.wait(SECOND);
    Typed::of(script)
}

/// Restarts a node, and increments all counters there. Returns how many increments have passed.
fn count_after_restart(cluster: &mut Typed, at: HostIndex) -> usize {
    cluster.script.restart(at);
    cluster.script.await_start(at);
    let reply = cluster.reply(at, &Vec::from_iter((0..COUNTERS).map(increment)));
    let refused = Failed(CommandError::TooLarge);
    updated(&reply).outcomes.iter().filter(|outcome| **outcome != refused).count()
}

#[test]
fn history_122_quick_restarts_fill_a_hash_only_so_far_that_it_can_be_deleted() {
    let mut cluster = cluster();
    let home = cluster.replicas[0];
    let passed = [(); 6].map(|()| count_after_restart(&mut cluster, home));
    assert_eq!(passed, [8, 8, 8, 8, 4, 0]);
    let entries = cluster.entries(home);
    assert_eq!(cluster.run(home, Command::Delete), Flag(true));
    assert!(cluster.entries(home) >= entries - 1, "only the deadline is gone, and no share");
}

#[test]
fn history_122_a_delete_passes_where_concurrent_updates_have_overfilled_a_hash() {
    let mut cluster = cluster();
    let [a, b, _] = cluster.three();
    cluster.script.isolate(a, true);
    for at in [a, a, a, b, b, b] {
        assert_eq!(count_after_restart(&mut cluster, at), 8);
    }
    cluster.script.isolate(a, false);
    cluster.script.wait(SECOND);
    assert!(is_invalid(&cluster.reply(a, &[increment(0)]), Invalid::ValueTooLarge));
    assert_eq!(cluster.run(a, Command::Delete), Flag(true));
    for at in cluster.three() {
        assert_eq!(cluster.run(at, Command::Length { kind: Kind::Hash }), Integer(0));
        assert!(cluster.record(at).value_bytes() < OBJECT_BYTES_MAX);
    }
}
